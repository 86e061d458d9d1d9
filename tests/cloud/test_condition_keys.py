"""Every condition key that AWS documents has the right value, or the manual says that it never applies."""

import fnmatch
import re
import time
from pathlib import Path

import pytest
from backups import tagged_backup
from botocore import xform_name
from installation import Cloud
from issuer import Server
from kms_keys import create, encrypt
from processes import ROOT
from tenant import REGION, policy, refused

DOCUMENTED = [line.split() for line in Path(__file__).with_name("condition_keys.txt").read_text().splitlines() if line[0] != "#"]
NEVER = re.findall("`(.*?)`", (ROOT / "docs/use/cloud/identity.md").read_text().split("### Keys that never apply")[1].split("\n#")[0])
TAGS = [{"Key": "team", "Value": "web"}]
TAG_VALUES = {"aws:TagKeys": "team"} | dict.fromkeys(["aws:RequestTag/*", "aws:ResourceTag/*", "iam:ResourceTag/*", "ec2:ResourceTag/*"], "web")
EVERYTHING = {"Action": "*", "Resource": "*"}


@pytest.fixture(scope="module")
def owner(sqlite_cloud):
    return tagged_backup(sqlite_cloud)[0]


@pytest.fixture(scope="module")
def user(owner):
    user = owner.create_user("probe")
    owner.cloud.command("account", "register-service", "--access-key-id", user.credentials["AccessKeyId"], "--service", "s3")
    return user


def rows(service):
    """The operation, the resource type and the keys that can apply."""
    for action, resource, *keys in DOCUMENTED:
        if action.startswith(f"{service}:"):
            yield action.split(":")[1], resource, [key for key in keys if not any(fnmatch.fnmatch(key, never) for never in NEVER)]


def call(client, operation, members):
    """Calls with those of `members` that the operation has."""
    known = client.meta.service_model.operation_model(operation).input_shape.members
    return getattr(client, xform_name(operation))(**{name: value for name, value in members.items() if name in known})


def expect(owner, action, resource, values, attempt):
    """The denial names the first key with another value. If there is none, a last statement stops the call."""
    arn = "*" if resource == "*" else f"arn:aws:*:*:*:{resource}/*"
    deny = {"Effect": "Deny", "Action": action, "Resource": arn}
    wrong = [deny | {"Sid": key, "Condition": {"StringNotEquals": {key.replace("*", "team"): value}}} for key, value in values.items()]
    owner.iam.put_user_policy(UserName="probe", PolicyName="probe", PolicyDocument=policy(EVERYTHING, *wrong, deny | {"Sid": "AllSupplied"}))
    with pytest.raises(Exception, match=f"perform: {action} on .*statement AllSupplied"):
        attempt()


def check(owner, client, service, members, values, variants, wants=lambda resource: True):
    """`variants` has, for some operations, the operations that need their permission, with other members and values (None: absent)."""
    for name, resource, keys in (row for row in rows(service) if wants(row[1])):
        for operation, other_members, other_values in variants.get((name, resource)) or variants.get(name) or [(name, {}, {})]:
            request = {member: value for member, value in (members | other_members).items() if value is not None}
            wanted = {key: (TAG_VALUES | values | other_values)[key] for key in keys}
            wanted = {key: value for key, value in wanted.items() if value is not None}
            expect(owner, f"{service}:{name}", resource, wanted, lambda operation=operation, request=request: call(client, operation, request))


@pytest.mark.parametrize("service", ["cloudhsm", "ec2", "iam", "kms", "sts"])
def test_the_reference_names_every_key_that_can_apply(service):
    page = (ROOT / "docs/reference/condition-keys.md").read_text().lower()
    named = set(re.findall(r"`([^`]+:[^`]+)`", page.split(f"## {service}\n")[1].split("\n## ")[0]))
    # The page on workload identity describes the claims of tokens, whose keys begin with a domain.
    assert named == {key.lower() for _, _, keys in rows(service) for key in keys if ".com:" not in key}


def test_kms(owner, user):
    tags, context, arn = [{"TagKey": "team", "TagValue": "web"}], {"Team": "web"}, user.identity[0]
    key, valid_to, source = create(owner.kms, MultiRegion=True, Tags=tags), int(time.time()) + 3600, "arn:aws:s3:::a-bucket-name"
    owner.kms.create_alias(AliasName="alias/probe", TargetKeyId=key)
    subset = {"EncryptionContextSubset": context}
    grant = owner.kms.create_grant(KeyId=key, GranteePrincipal=arn, Operations=["RetireGrant"], Constraints=subset)["GrantId"]
    # Each pair is a member of requests and the condition key that has its value.
    copied = {
        ("EncapsulationAlgorithm", "EncapsulationAlgorithm"): "ML_KEM",
        ("ExpirationModel", "ExpirationModel"): "KEY_MATERIAL_EXPIRES",
        ("GranteePrincipal", "GranteePrincipal"): arn,
        ("KeyAgreementAlgorithm", "KeyAgreementAlgorithm"): "ECDH",
        ("KeyPairSpec", "DataKeyPairSpec"): "RSA_3072",
        ("MacAlgorithm", "MacAlgorithm"): "HMAC_SHA_384",
        ("MessageType", "MessageType"): "DIGEST",
        ("PendingWindowInDays", "ScheduleKeyDeletionPendingWindowInDays"): 9,
        ("PrimaryRegion", "PrimaryRegion"): "eu-west-1",
        ("ReplicaRegion", "ReplicaRegion"): "eu-west-2",
        ("RetiringPrincipal", "RetiringPrincipal"): arn,
        ("RotationPeriodInDays", "RotationPeriodInDays"): 100,
        ("SigningAlgorithm", "SigningAlgorithm"): "ECDSA_SHA_256",
        ("ValidTo", "ValidTo"): valid_to,
        ("WrappingAlgorithm", "WrappingAlgorithm"): "RSAES_OAEP_SHA_1",
        ("WrappingKeySpec", "WrappingKeySpec"): "RSA_4096",
        ("BypassPolicyLockoutSafetyCheck", "BypassPolicyLockoutSafetyCheck"): True,
        ("MultiRegion", "MultiRegion"): True,
    }
    members = (
        {member: value for (member, _), value in copied.items()}
        | dict.fromkeys(["Plaintext", "Message", "Mac", "Signature", "PublicKey", "ImportToken", "EncryptedKeyMaterial"], b"x")
        | dict.fromkeys(["Description", "Policy", "CustomKeyStoreId", "SharedSecretCiphertextBlob"], "x")
        | dict.fromkeys(["EncryptionContext", "SourceEncryptionContext", "DestinationEncryptionContext"], context)
        | dict.fromkeys(["SourceKeyId", "DestinationKeyId", "AliasName"], "alias/probe")
        | {"KeyId": key, "TargetKeyId": key, "GrantId": grant, "CiphertextBlob": encrypt(owner.kms, key), "NumberOfBytes": 16}
        | {"Tags": tags, "TagKeys": ["team"], "Operations": ["Decrypt"], "Constraints": subset | {"SourceArn": source}}
    )
    values = {f"kms:{name}": value for (_, name), value in copied.items()} | {
        "kms:CallerAccount": owner.id,
        "kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT",
        "kms:EncryptionContext:*": "web",
        "kms:EncryptionContextKeys": "Team",
        "kms:GrantConstraintSourceArn": source,
        "kms:GrantConstraintType": "EncryptionContextSubset",
        "kms:GranteeServicePrincipal": None,
        "kms:GrantIsForAWSResource": True,
        "kms:GrantOperations": "Decrypt",
        "kms:KeyOrigin": "AWS_KMS",
        "kms:KeySpec": "SYMMETRIC_DEFAULT",
        "kms:KeyUsage": "ENCRYPT_DECRYPT",
        "kms:MultiRegionKeyType": "PRIMARY",
        "kms:ReEncryptOnSameKey": True,
        "kms:RequestAlias": "alias/probe",
        "kms:ResourceAliases": "alias/probe",
        "kms:RetiringServicePrincipal": None,
        "kms:TrailingDaysWithoutKeyUsage": 0,
        "kms:ViaService": f"s3.{REGION}.amazonaws.com",
    }
    to_service = dict.fromkeys(["GranteePrincipal", "RetiringPrincipal"]) | {
        "GranteeServicePrincipal": "s3.amazonaws.com",
        "RetiringServicePrincipal": "rds.amazonaws.com",
    }
    variants = {name: [(name, {"KeyId": "alias/probe"}, {})] for name, _, keys in rows("kms") if "kms:RequestAlias" in keys} | {
        "CreateCustomKeyStore": [("CreateCustomKeyStore", {"CustomKeyStoreName": "x"}, {})],
        "CreateGrant": [("CreateGrant", {}, {}), ("CreateGrant", to_service, {f"kms:{name}": it for name, it in to_service.items()})],
        "CreateKey": [("CreateKey", {"CustomKeyStoreId": None}, {})],
        "ReEncryptFrom": [("ReEncrypt", {}, {})],
        "ReEncryptTo": [("ReEncrypt", {}, {})],
    }
    check(owner, user.kms, "kms", members, values, variants)


def test_iam_and_sts(owner, user):
    document = policy(EVERYTHING)
    arn = owner.iam.create_policy(PolicyName="target", PolicyDocument=document, Tags=TAGS)["Policy"]["Arn"]
    trust = policy({"Principal": {"AWS": owner.id}, "Action": "sts:*"})
    role = owner.iam.create_role(RoleName="target", AssumeRolePolicyDocument=trust, PermissionsBoundary=arn, Tags=TAGS)["Role"]["Arn"]
    owner.iam.create_user(UserName="target", PermissionsBoundary=arn, Tags=TAGS)
    owner.iam.create_instance_profile(InstanceProfileName="target", Tags=TAGS)
    members = dict.fromkeys(["UserName", "RoleName", "GroupName", "PolicyName", "InstanceProfileName"], "target")
    members |= {"Tags": TAGS, "TagKeys": ["team"], "AWSServiceName": "rds.amazonaws.com"}
    members |= {"DeletionTaskId": "task/aws-service-role/rds.amazonaws.com/AWSServiceRoleForRDS/AROA"}
    members |= {"PolicyArn": arn, "PermissionsBoundary": arn, "VersionId": "v1", "Description": "x", "ActionNames": ["kms:Sign"]}
    members |= {"PolicyDocument": document, "AssumeRolePolicyDocument": trust, "Status": "Active"}
    members["AccessKeyId"] = owner.iam.create_access_key(UserName="target")["AccessKey"]["AccessKeyId"]
    sources = {kind: {"PolicySourceArn": f"arn:aws:iam::{owner.id}:{kind}/target"} for kind in ("user", "role")}
    variants = {("SimulatePrincipalPolicy", kind): [("SimulatePrincipalPolicy", source, {})] for kind, source in sources.items()}
    # A service-linked role has no tags before it is created or after it is deleted.
    untagged = dict.fromkeys(["aws:ResourceTag/*", "iam:ResourceTag/*"])
    variants |= {name: [(name, {}, untagged)] for name in ("CreateServiceLinkedRole", "GetServiceLinkedRoleDeletionStatus")}
    variants["PassRole"] = [("AddRoleToInstanceProfile", {}, {})]
    values = {"iam:PolicyARN": arn, "iam:PermissionsBoundary": arn}
    values |= {"iam:AWSServiceName": "rds.amazonaws.com", "iam:PassedToService": "ec2.amazonaws.com"}
    check(owner, user.iam, "iam", members, values, variants, lambda resource: resource != "oidc-provider")

    copied = {"ExternalId": "shared", "RoleSessionName": "session", "SourceIdentity": "alice"}
    members = copied | {"RoleArn": role, "Name": "visitor", "Tags": TAGS, "TransitiveTagKeys": ["team"]}
    values = {f"sts:{name}": value for name, value in copied.items()} | {"sts:TransitiveTagKeys": "team"}
    # Only the session of a token has its claims.
    issuers = ["accounts.google.com", "cognito-identity.amazonaws.com"]
    values |= {f"{issuer}:{claim}": None for issuer in issuers for claim in ["amr", "aud", "sub"]}
    check(owner, user.sts, "sts", members, values, dict.fromkeys(["TagSession", "SetSourceIdentity"], (("AssumeRole", {}, {}),)))


@pytest.mark.slow
def test_oidc_providers(tmp_path):
    with Server(tmp_path) as server:
        cloud, url = Cloud(), server.url("main")
        cloud.settings["oidc_issuers"] = [{"url": url, "ca_file": str(server.ca)}]
        with cloud:
            owner = cloud.create_account()
            arn = owner.iam.create_open_id_connect_provider(Url=url, Tags=TAGS)["OpenIDConnectProviderArn"]
            members = {"Url": url, "OpenIDConnectProviderArn": arn, "ClientID": "x", "ThumbprintList": ["0" * 40]}
            members |= {"Tags": TAGS, "TagKeys": ["team"]}
            check(owner, owner.create_user("probe").iam, "iam", members, {}, {}, lambda resource: resource == "oidc-provider")


def test_tagging(owner, user):
    """AWS's reference lists no keys for these actions. They have those of the services' own tagging actions."""
    tagging = user.client("resourcegroupstaggingapi")
    members = {"ResourceARNList": [user.identity[0]], "Tags": {"team": "web"}, "TagKeys": ["team"]}
    expect(owner, "tag:TagResources", "*", {"aws:TagKeys": "team", "aws:RequestTag/*": "web"}, lambda: call(tagging, "TagResources", members))
    expect(owner, "tag:UntagResources", "*", {"aws:TagKeys": "team"}, lambda: call(tagging, "UntagResources", members))


def test_cloudhsm(owner, user):
    backup, cluster = tagged_backup(owner.cloud)[1], owner.create_cluster(TagList=TAGS)
    members = dict.fromkeys(["BackupId", "SourceBackupId"], backup["BackupId"]) | {
        "AvailabilityZone": f"{REGION}a",
        "ClusterId": cluster.id,
        "DestinationRegion": "eu-west-1",
        "HsmType": "hsm2m.medium",
        "NeverExpires": True,
        "ResourceArn": backup["BackupArn"],
        "SignedCert": "x",
        "SubnetIds": owner.subnets,
        "TagKeyList": ["team"],
        "TagList": TAGS,
        "TrustAnchor": "x",
    }
    ids = {"backup": backup["BackupId"], "cluster": cluster.id}
    variants = {(name, kind): [(name, {"ResourceId": ids[kind]}, {})] for name, kind, _ in rows("cloudhsm")}
    check(owner, user.hsm, "cloudhsm", members, {}, variants)


def test_ec2(owner, user):
    ec2, subnet = owner.ec2, owner.ec2.describe_subnets(SubnetIds=owner.subnets[:1])["Subnets"][0]
    vpc, prefix = subnet["VpcId"], f"arn:aws:ec2:{REGION}:{owner.id}"
    group = ec2.create_security_group(GroupName="target", Description="x", VpcId=vpc)["GroupId"]
    interface = ec2.create_network_interface(SubnetId=subnet["SubnetId"])["NetworkInterface"]["NetworkInterfaceId"]
    ids = {"vpc": vpc, "subnet": subnet["SubnetId"], "security-group": group, "network-interface": interface}
    (rule,) = ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [group]}])["SecurityGroupRules"]
    ids["security-group-rule"] = rule["SecurityGroupRuleId"]
    ec2.create_tags(Resources=list(ids.values()), Tags=TAGS)
    members = {"VpcId": vpc, "SubnetId": subnet["SubnetId"], "GroupId": group, "Description": "x", "Attribute": "enableDnsSupport"}
    members |= {"NetworkInterfaceId": interface, "Groups": [group], "SecurityGroupRules": [{"SecurityGroupRuleId": rule["SecurityGroupRuleId"]}]}
    members |= {"Tags": TAGS, "TagSpecifications": [{"ResourceType": "vpc", "Tags": TAGS}], "EnableDnsHostnames": {"Value": True}}
    values = {
        "ec2:Attribute": "EnableDnsHostnames",
        "ec2:Attribute/*": None,
        "ec2:AvailabilityZone": f"{REGION}a",
        "ec2:AvailabilityZoneId": subnet["AvailabilityZoneId"],
        "ec2:CreateAction": None,
        "ec2:NetworkInterfaceID": interface,
        "ec2:Region": REGION,
        "ec2:SecurityGroupID": group,
        "ec2:Subnet": f"{prefix}:subnet/{subnet['SubnetId']}",
        "ec2:SubnetID": subnet["SubnetId"],
        "ec2:Tenancy": "default",
        "ec2:Vpc": f"{prefix}:vpc/{vpc}",
        "ec2:VpcID": vpc,
    }
    variants = {(name, kind): [(name, {"Resources": [it]}, {})] for name in ("CreateTags", "DeleteTags") for kind, it in ids.items()} | {
        "CreateNetworkInterface": [("CreateNetworkInterface", {}, {"ec2:NetworkInterfaceID": "*"})],
        "ModifyNetworkInterfaceAttribute": [("ModifyNetworkInterfaceAttribute", {"Description": None}, {"ec2:Attribute": "Groups"})],
        "ModifySubnetAttribute": [("ModifySubnetAttribute", {"MapPublicIpOnLaunch": {"Value": True}}, {"ec2:Attribute": "MapPublicIpOnLaunch"})],
        ("CreateVpc", "vpc"): [("CreateVpc", {}, {"ec2:VpcID": "*"})],
        ("CreateSubnet", "subnet"): [("CreateSubnet", {}, {"ec2:SubnetID": "*"})],
        ("CreateSecurityGroup", "security-group"): [("CreateSecurityGroup", {}, {"ec2:SecurityGroupID": "*"})],
        ("CreateSecurityGroup", "vpc"): [("CreateSecurityGroup", {"GroupName": "new"}, {})],
    }
    check(owner, user.ec2, "ec2", members, values, variants)
    expect(owner, "ec2:CreateTags", "vpc", {"ec2:CreateAction": "CreateVpc"}, lambda: call(user.ec2, "CreateVpc", members))
    attribute = {"ec2:Attribute/EnableDnsHostnames": True}
    expect(owner, "ec2:ModifyVpcAttribute", "vpc", attribute, lambda: call(user.ec2, "ModifyVpcAttribute", members))
    # A request without tags deletes them all.
    expect(owner, "ec2:DeleteTags", "vpc", {"aws:TagKeys": "team"}, lambda: user.ec2.delete_tags(Resources=[vpc]))


def test_global_keys(owner, user):
    owner.iam.tag_user(UserName="probe", Tags=TAGS)
    arn, user_id = user.identity
    kms = user.client("kms", region="eu-west-1")
    kms.meta.events.register("before-send", lambda request, **_: request.headers.update({"Referer": "there", "User-Agent": "agent"}))
    values = dict.fromkeys(["aws:CalledVia", "aws:CalledViaFirst", "aws:CalledViaLast"], "s3.amazonaws.com") | {
        "aws:PrincipalAccount": owner.id,
        "aws:PrincipalArn": arn,
        "aws:PrincipalIsAWSService": False,
        "aws:PrincipalTag/*": "web",
        "aws:PrincipalType": "User",
        "aws:referer": "there",
        "aws:RequestedRegion": "eu-west-1",
        "aws:ResourceAccount": owner.id,
        "aws:SecureTransport": True,
        "aws:UserAgent": "agent",
        "aws:userid": user_id,
        "aws:username": "probe",
        "aws:ViaAWSService": True,
    }
    expect(owner, "kms:ListKeys", "*", values, kms.list_keys)

    role = owner.iam.create_role(RoleName="timed", AssumeRolePolicyDocument=policy({"Principal": {"AWS": arn}, "Action": "sts:*"}))["Role"]
    recent = dict.fromkeys(["aws:CurrentTime", "aws:EpochTime", "aws:TokenIssueTime"], int(time.time()) - 60)
    condition = {"DateGreaterThan": recent, "Bool": {"aws:MultiFactorAuthPresent": False}, "StringEquals": {"aws:SourceIdentity": "alice"}}
    owner.iam.put_role_policy(RoleName="timed", PolicyName="p", PolicyDocument=policy(EVERYTHING | {"Action": "kms:*", "Condition": condition}))
    named, unnamed = (
        user.using(user.sts.assume_role(RoleArn=role["Arn"], RoleSessionName="one", **it)["Credentials"]) for it in ({"SourceIdentity": "alice"}, {})
    )
    assert "Keys" in named.kms.list_keys()
    with refused("AccessDeniedException"):
        unnamed.kms.list_keys()
