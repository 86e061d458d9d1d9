"""Calls of every operation that changes something."""

import json
import os
import re

from issuer import AUDIENCE
from kms_keys import connect, create, create_store, import_material
from processes import ROOT, wait_for
from tenant import Account, policy

EVERYTHING = {"Action": "*", "Resource": "*"}
OTHER_REGION = "eu-west-1"
# No user has a login profile, so this always fails.
NEVER_SUCCEEDS = "DeleteLoginProfile"


def writes(page: str, section: str | None = None) -> dict[str, bool]:
    """The operations that write, from the reference, each with its `readOnly`."""
    text = (ROOT / f"docs/reference/{page}.md").read_text()
    if section:
        text = text.split(section)[1].split("\n## ")[0]
    return {name: json.loads(read_only) for name, read_only in re.findall(r"`(\w+)` \| yes \| `(\w+)`", text) if name != NEVER_SUCCEEDS}


def change_identities(account: Account) -> None:
    iam, document, tags = account.iam, policy(EVERYTHING), [{"Key": "team", "Value": "web"}]
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:*"})
    managed = {"PolicyArn": iam.create_policy(PolicyName="all", PolicyDocument=document)["Policy"]["Arn"]}
    user, group, role = {"UserName": "ana"}, {"GroupName": "team"}, {"RoleName": "deploy"}
    iam.create_user(**user, Tags=tags)
    iam.create_group(**group)
    arn = iam.create_role(**role, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.update_assume_role_policy(**role, PolicyDocument=trust)
    iam.update_role(**role, MaxSessionDuration=7200)
    iam.update_role_description(**role, Description="deploys")
    iam.update_user(**user, NewPath="/staff/")
    iam.update_group(**group, NewPath="/staff/")
    iam.add_user_to_group(**user, **group)
    iam.remove_user_from_group(**user, **group)
    key = iam.create_access_key(**user)["AccessKey"]
    account.using(key).sts.get_session_token(DurationSeconds=900)
    iam.update_access_key(**user, AccessKeyId=key["AccessKeyId"], Status="Inactive")
    iam.delete_access_key(**user, AccessKeyId=key["AccessKeyId"])
    session = account.sts.assume_role(RoleArn=arn, RoleSessionName="build", DurationSeconds=900)
    account.using(session["Credentials"]).sts.get_caller_identity()
    account.sts.get_federation_token(Name="job", DurationSeconds=900)
    profile = {"InstanceProfileName": "web"}
    iam.create_instance_profile(**profile)
    iam.add_role_to_instance_profile(**profile, **role)
    iam.tag_instance_profile(**profile, Tags=tags)
    iam.untag_instance_profile(**profile, TagKeys=["team"])
    iam.remove_role_from_instance_profile(**profile, **role)
    iam.delete_instance_profile(**profile)
    iam.delete_service_linked_role(RoleName=iam.create_service_linked_role(AWSServiceName="rds.amazonaws.com")["Role"]["RoleName"])
    iam.create_policy_version(**managed, PolicyDocument=document)
    iam.set_default_policy_version(**managed, VersionId="v2")
    iam.delete_policy_version(**managed, VersionId="v1")
    for kind, named in [("user", user), ("role", role), ("policy", managed)]:
        getattr(iam, f"tag_{kind}")(**named, Tags=tags)
        getattr(iam, f"untag_{kind}")(**named, TagKeys=["team"])
    for kind, named in [("user", user), ("role", role)]:
        getattr(iam, f"put_{kind}_permissions_boundary")(**named, PermissionsBoundary=managed["PolicyArn"])
        getattr(iam, f"delete_{kind}_permissions_boundary")(**named)
    for kind, named in [("user", user), ("role", role), ("group", group)]:
        getattr(iam, f"attach_{kind}_policy")(**named, **managed)
        getattr(iam, f"detach_{kind}_policy")(**named, **managed)
        getattr(iam, f"put_{kind}_policy")(**named, PolicyName="inline", PolicyDocument=document)
        getattr(iam, f"delete_{kind}_policy")(**named, PolicyName="inline")
        getattr(iam, f"delete_{kind}")(**named)
    iam.delete_policy(**managed)


def change_networks(account: Account) -> None:
    ec2, tags = account.ec2, [{"Key": "team", "Value": "web"}]
    ec2.create_default_vpc()
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    ec2.modify_vpc_attribute(VpcId=vpc, EnableDnsSupport={"Value": False})
    ec2.create_tags(Resources=[vpc], Tags=tags)
    ec2.delete_tags(Resources=[vpc], Tags=tags)
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.0.1.0/24")["Subnet"]["SubnetId"]
    interface = ec2.create_network_interface(SubnetId=subnet)["NetworkInterface"]["NetworkInterfaceId"]
    ec2.modify_network_interface_attribute(NetworkInterfaceId=interface, Description={"Value": "web"})
    ec2.delete_network_interface(NetworkInterfaceId=interface)
    ec2.modify_subnet_attribute(SubnetId=subnet, MapPublicIpOnLaunch={"Value": True})
    ec2.delete_subnet(SubnetId=subnet)
    group = ec2.create_security_group(VpcId=vpc, GroupName="open", Description="open")["GroupId"]
    rule = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
    for direction in ("ingress", "egress"):
        (added,) = getattr(ec2, f"authorize_security_group_{direction}")(GroupId=group, IpPermissions=[rule])["SecurityGroupRules"]
        named = {"SecurityGroupRuleId": added["SecurityGroupRuleId"]}
        same = {it: added[it] for it in ("IpProtocol", "FromPort", "ToPort", "CidrIpv4")}
        getattr(ec2, f"update_security_group_rule_descriptions_{direction}")(GroupId=group, SecurityGroupRuleDescriptions=[named | {"Description": "ssh"}])
        ec2.modify_security_group_rules(GroupId=group, SecurityGroupRules=[named | {"SecurityGroupRule": same}])
        getattr(ec2, f"revoke_security_group_{direction}")(GroupId=group, IpPermissions=[rule])
    ec2.delete_security_group(GroupId=group)
    ec2.delete_vpc(VpcId=vpc)


def change_providers(account: Account, issuer: str, token: str) -> None:
    iam, tags = account.iam, [{"Key": "team", "Value": "web"}]
    arn = iam.create_open_id_connect_provider(Url=issuer, ClientIDList=[AUDIENCE], ThumbprintList=["a" * 40])["OpenIDConnectProviderArn"]
    trust = policy({"Principal": {"Federated": arn}, "Action": "sts:AssumeRoleWithWebIdentity"})
    role = iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    account.sts.assume_role_with_web_identity(RoleArn=role, RoleSessionName="job", WebIdentityToken=token, DurationSeconds=900)
    provider = {"OpenIDConnectProviderArn": arn}
    iam.add_client_id_to_open_id_connect_provider(**provider, ClientID="other")
    iam.remove_client_id_from_open_id_connect_provider(**provider, ClientID="other")
    iam.update_open_id_connect_provider_thumbprint(**provider, ThumbprintList=["b" * 40])
    iam.tag_open_id_connect_provider(**provider, Tags=tags)
    iam.untag_open_id_connect_provider(**provider, TagKeys=["team"])
    iam.delete_open_id_connect_provider(**provider)


def change_keys(account: Account) -> None:
    kms, root = account.kms, f"arn:aws:iam::{account.id}:root"
    imported, shared, key = create(kms, Origin="EXTERNAL"), create(kms, MultiRegion=True), create(kms)
    import_material(kms, imported, os.urandom(32))
    kms.delete_imported_key_material(KeyId=imported)
    kms.replicate_key(KeyId=shared, ReplicaRegion=OTHER_REGION)
    kms.update_primary_region(KeyId=shared, PrimaryRegion=OTHER_REGION)
    kms.create_alias(AliasName="alias/app", TargetKeyId=imported)
    kms.update_alias(AliasName="alias/app", TargetKeyId=key)
    kms.delete_alias(AliasName="alias/app")
    kms.tag_resource(KeyId=key, Tags=[{"TagKey": "team", "TagValue": "web"}])
    kms.untag_resource(KeyId=key, TagKeys=["team"])
    kms.update_key_description(KeyId=key, Description="orders")
    kms.put_key_policy(KeyId=key, Policy=policy(EVERYTHING | {"Principal": {"AWS": root}}))
    constraints = {"EncryptionContextSubset": {"Team": "web"}}
    grant = {"KeyId": key, "GranteePrincipal": root, "RetiringPrincipal": root, "Operations": ["Decrypt"], "Constraints": constraints}
    kms.retire_grant(GrantToken=kms.create_grant(**grant)["GrantToken"])
    kms.revoke_grant(KeyId=key, GrantId=kms.create_grant(**grant)["GrantId"])
    for operation in ("enable_key_rotation", "disable_key_rotation", "rotate_key_on_demand", "disable_key", "enable_key"):
        getattr(kms, operation)(KeyId=key)
    kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    kms.cancel_key_deletion(KeyId=key)


def change_clusters(account: Account) -> None:
    hsm, kms, cluster = account.hsm, account.kms, account.create_cluster().bring_up("ab")
    store = {"CustomKeyStoreId": create_store(cluster)}
    assert connect(kms, store["CustomKeyStoreId"]) == "CONNECTED"
    kms.disconnect_custom_key_store(**store)
    kms.update_custom_key_store(**store, NewCustomKeyStoreName="renamed")
    kms.delete_custom_key_store(**store)
    hsm.modify_cluster(ClusterId=cluster.id, BackupRetentionPolicy={"Type": "DAYS", "Value": "30"})
    hsm.tag_resource(ResourceId=cluster.id, TagList=[{"Key": "team", "Value": "web"}])
    hsm.untag_resource(ResourceId=cluster.id, TagKeyList=["team"])
    backup = wait_for(cluster.backups)[0]
    named, arn = {"BackupId": backup["BackupId"]}, backup["BackupArn"]
    shared = policy({"Principal": {"AWS": "111122223333"}, "Action": "cloudhsm:DescribeBackups", "Resource": arn})
    hsm.put_resource_policy(ResourceArn=arn, Policy=shared)
    hsm.delete_resource_policy(ResourceArn=arn)
    hsm.copy_backup_to_region(**named, DestinationRegion=OTHER_REGION)
    hsm.modify_backup_attributes(**named, NeverExpires=False)
    hsm.delete_backup(**named)
    hsm.restore_backup(**named)
    cluster.delete()


def change_tags(account: Account) -> None:
    tagging, resources = account.client("resourcegroupstaggingapi"), {"ResourceARNList": [create(account.kms)]}
    assert not tagging.tag_resources(**resources, Tags={"team": "web"})["FailedResourcesMap"]
    assert not tagging.untag_resources(**resources, TagKeys=["team"])["FailedResourcesMap"]
