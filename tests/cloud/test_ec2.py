"""VPCs, subnets and security groups."""

from tenant import refused


def test_a_network_is_built_and_taken_down_in_order(account, other_account):
    ec2, tags = account.ec2, [{"Key": "Name", "Value": "prod é"}]
    with refused("DryRunOperation"):
        ec2.create_vpc(CidrBlock="10.0.0.0/16", DryRun=True)
    for block, code in [
        ("10.0.0.0/8", "InvalidVpc.Range"),
        ("127.0.0.0/16", "InvalidVpc.Range"),
        ("ten", "InvalidParameterValue"),
    ]:
        with refused(code):
            ec2.create_vpc(CidrBlock=block)
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16", TagSpecifications=[{"ResourceType": "vpc", "Tags": tags}])["Vpc"][
        "VpcId"
    ]
    zone = ec2.describe_availability_zones()["AvailabilityZones"][1]
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.0.1.0/24", AvailabilityZoneId=zone["ZoneId"])["Subnet"]
    assert (subnet["AvailabilityZone"], subnet["AvailableIpAddressCount"]) == ("us-east-1b", 251)
    for block, code in [("10.0.1.128/25", "InvalidSubnet.Conflict"), ("10.1.0.0/24", "InvalidSubnet.Range")]:
        with refused(code):
            ec2.create_subnet(VpcId=vpc, CidrBlock=block)

    named = [{"Name": "tag:Name", "Values": ["prod*"]}]
    assert [it["Tags"] for it in ec2.describe_vpcs(Filters=named)["Vpcs"]] == [tags]
    ec2.delete_tags(Resources=[vpc], Tags=[{"Key": "Name"}])
    assert ec2.describe_vpcs(Filters=named)["Vpcs"] == []
    with refused("InvalidParameterValue", "colour"):
        ec2.describe_vpcs(Filters=[{"Name": "colour", "Values": ["red"]}])
    with refused("InvalidVpcID.NotFound"):
        other_account.ec2.describe_vpcs(VpcIds=[vpc])
    with refused("InvalidSubnetID.NotFound"):
        other_account.ec2.delete_subnet(SubnetId=subnet["SubnetId"])
    with refused("DependencyViolation"):
        ec2.delete_vpc(VpcId=vpc)
    ec2.delete_subnet(SubnetId=subnet["SubnetId"])
    ec2.delete_vpc(VpcId=vpc)
    assert ec2.describe_vpcs()["Vpcs"] == ec2.describe_security_groups()["SecurityGroups"] == []


def test_security_group_rules(account, other_account):
    ec2, group = account.ec2, account.create_cluster().describe()["SecurityGroup"]
    clients = ec2.create_security_group(GroupName="clients", Description="<a> & b")["GroupId"]
    assert ec2.describe_security_groups(GroupNames=["clients"])["SecurityGroups"][0]["Description"] == "<a> & b"
    rule = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2223, "UserIdGroupPairs": [{"GroupId": clients}]}
    (added,) = ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])["SecurityGroupRules"]
    assert (
        added
        in ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [group]}])["SecurityGroupRules"]
    )
    for caller, changed, code in [
        (ec2, {}, "InvalidPermission.Duplicate"),
        (ec2, {"ToPort": 1}, "InvalidParameterValue"),
        (ec2, {"IpProtocol": "tcp accept"}, "InvalidParameterValue"),
        (other_account.ec2, {}, "InvalidGroup.NotFound"),
    ]:
        with refused(code):
            caller.authorize_security_group_ingress(GroupId=group, IpPermissions=[rule | changed])
    for used in group, clients:
        with refused("DependencyViolation"):
            ec2.delete_security_group(GroupId=used)
    ec2.revoke_security_group_ingress(GroupId=group, SecurityGroupRuleIds=[added["SecurityGroupRuleId"]])
    with refused("InvalidPermission.NotFound"):
        ec2.revoke_security_group_ingress(GroupId=group, IpPermissions=[rule])
    ec2.delete_security_group(GroupId=clients)


def test_a_rule_is_changed_in_place(account, other_account):
    ec2, tags = account.ec2, [{"Key": "team", "Value": "web"}]
    group = ec2.create_security_group(GroupName="edited", Description="x", VpcId=ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"])["GroupId"]
    wide = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}], "Ipv6Ranges": [{"CidrIpv6": "::/0"}]}
    tagged = [{"ResourceType": "security-group-rule", "Tags": tags}]
    v4, v6 = ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=[wide], TagSpecifications=tagged)["SecurityGroupRules"]
    ids = [it["SecurityGroupRuleId"] for it in (v4, v6)]
    assert (v6["CidrIpv6"], v6["Tags"]) == ("::/0", tags)

    def read():
        return [ec2.describe_security_group_rules(SecurityGroupRuleIds=[it])["SecurityGroupRules"][0] for it in ids]

    def modify(content, caller=ec2, rule=ids[0]):
        caller.modify_security_group_rules(GroupId=group, SecurityGroupRules=[{"SecurityGroupRuleId": rule, "SecurityGroupRule": content}])

    narrow = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2223, "CidrIpv4": "10.9.1.0/24", "Description": "web"}
    modify(narrow)
    for code, attempt in [
        ("InvalidPermission.Duplicate", lambda: modify(narrow, rule=ids[1])),
        ("InvalidParameterValue", lambda: modify(narrow | {"CidrIpv6": "::/0"})),
        ("InvalidGroup.NotFound", lambda: modify({"IpProtocol": "-1", "ReferencedGroupId": "sg-0"})),
        ("InvalidGroup.NotFound", lambda: modify(narrow, other_account.ec2)),
        ("InvalidSecurityGroupRuleId.NotFound", lambda: modify(narrow, rule="sgr-0")),
        ("InvalidSecurityGroupRuleId.NotFound", lambda: other_account.ec2.delete_tags(Resources=ids)),
        ("TagLimitExceeded", lambda: ec2.create_tags(Resources=ids, Tags=[{"Key": f"{it:0120}", "Value": "x" * 250} for it in range(49)])),
    ]:
        with refused(code):
            attempt()
    assert read() == [v4 | narrow, v6]
    ec2.delete_tags(Resources=ids)
    ec2.update_security_group_rule_descriptions_ingress(GroupId=group, SecurityGroupRuleDescriptions=[{"SecurityGroupRuleId": ids[0]}])
    described = [{"IpProtocol": "-1", "Ipv6Ranges": [{"CidrIpv6": "::/0", "Description": "new"}]}]
    ec2.update_security_group_rule_descriptions_ingress(GroupId=group, IpPermissions=described)
    assert [(it.get("Description"), it["Tags"]) for it in read()] == [(None, []), ("new", [])]
