"""Events have the members that AWS's published CloudTrail records have, and that detection rules match."""

import functools
import json
import os
import re
from typing import Any

import pytest
from event_history import records
from installation import Cloud
from kms_keys import create, import_material
from processes import ROOT
from tenant import Account, policy

EVERYTHING = {"Action": "*", "Resource": "*"}
# For each operation, members that its CloudTrail record has. `>` stands for `requestParameters.`, and `<` for `responseElements.`.
MEMBERS = {
    "AddUserToGroup": ">userName >groupName",
    "AssumeRole": ">roleArn >roleSessionName >durationSeconds <assumedRoleUser.arn <assumedRoleUser.assumedRoleId <credentials.accessKeyId <credentials.expiration",
    "AttachRolePolicy": ">roleName >policyArn",
    "AttachUserPolicy": ">userName >policyArn",
    "AuthorizeSecurityGroupIngress": ">groupId >ipPermissions.items.0.fromPort >ipPermissions.items.0.ipRanges.items.0.cidrIp <_return <requestId",
    "CancelKeyDeletion": ">keyId <keyId",
    "CreateAccessKey": ">userName <accessKey.accessKeyId <accessKey.createDate <accessKey.status <accessKey.userName",
    "CreateAlias": ">aliasName >targetKeyId resources.1.ARN",
    "CreateGrant": ">keyId >granteePrincipal >operations.0 >constraints.encryptionContextSubset.Team <grantId",
    "CreateKey": ">keyUsage >keySpec >origin >bypassPolicyLockoutSafetyCheck <keyMetadata.aWSAccountId <keyMetadata.keyId <keyMetadata.keyState resources.0.ARN",
    "CreateRole": ">roleName >assumeRolePolicyDocument <role.arn <role.roleId <role.assumeRolePolicyDocument",
    "CreateSecurityGroup": ">groupName >groupDescription <groupId",
    "CreateUser": ">userName >tags.0.key >tags.0.value <user.arn <user.userId <user.createDate <user.tags.0.key",
    "GetSessionToken": ">durationSeconds <credentials.accessKeyId",
    "ImportKeyMaterial": ">keyId >expirationModel",
    "PutKeyPolicy": ">keyId >policyName >policy >bypassPolicyLockoutSafetyCheck",
    "RetireGrant": "additionalEventData.grantId resources.0.ARN",
    "ScheduleKeyDeletion": ">keyId >pendingWindowInDays <keyId <deletionDate <keyState <pendingWindowInDays",
    "TagResource": ">keyId >tags.0.tagKey >tags.0.tagValue",
    "UpdateAssumeRolePolicy": ">roleName >policyDocument",
}
# The tests of web identities and of login profiles call these.
NOT_CALLED = re.compile("OpenIDConnect|WebIdentity|LoginProfile")


def member(event: dict, path: str) -> Any:
    parts = path.replace(">", "requestParameters.").replace("<", "responseElements.").split(".")
    return functools.reduce(lambda value, part: value[int(part) if part.isdigit() else part], parts, event)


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
    ec2.delete_subnet(SubnetId=ec2.create_subnet(VpcId=vpc, CidrBlock="10.0.1.0/24")["Subnet"]["SubnetId"])
    group = ec2.create_security_group(VpcId=vpc, GroupName="open", Description="open")["GroupId"]
    rule = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
    for verb in ("authorize", "revoke"):
        for direction in ("ingress", "egress"):
            getattr(ec2, f"{verb}_security_group_{direction}")(GroupId=group, IpPermissions=[rule])
    ec2.delete_security_group(GroupId=group)
    ec2.delete_vpc(VpcId=vpc)


def change_keys(account: Account) -> None:
    kms, root = account.kms, f"arn:aws:iam::{account.id}:root"
    key, imported = create(kms), create(kms, Origin="EXTERNAL")
    import_material(kms, imported, os.urandom(32))
    kms.create_alias(AliasName="alias/app", TargetKeyId=key)
    kms.tag_resource(KeyId=key, Tags=[{"TagKey": "team", "TagValue": "web"}])
    kms.put_key_policy(KeyId=key, Policy=policy(EVERYTHING | {"Principal": {"AWS": root}}))
    constraints = {"EncryptionContextSubset": {"Team": "web"}}
    grant = kms.create_grant(KeyId=key, GranteePrincipal=root, RetiringPrincipal=root, Operations=["Decrypt"], Constraints=constraints)
    kms.retire_grant(GrantToken=grant["GrantToken"])
    kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    kms.cancel_key_deletion(KeyId=key)


@pytest.fixture(scope="module")
def account(sqlite_cloud: Cloud) -> Account:
    account = sqlite_cloud.create_account()
    for change in (change_identities, change_networks, change_keys):
        change(account)
    return account


@pytest.fixture(scope="module")
def events(account: Account) -> dict[str, dict]:
    """The newest event of each operation."""
    return {event["eventName"]: event for event in reversed(records(account.client("cloudtrail")))}


@pytest.mark.parametrize("operation", MEMBERS)
def test_an_event_has_cloudtrails_members(events: dict[str, dict], operation: str) -> None:
    assert None not in [member(events[operation], path) for path in MEMBERS[operation].split()]


def test_every_iam_and_ec2_parameter_has_cloudtrails_spelling_beside_its_own(events: dict[str, dict]) -> None:
    ec2 = (ROOT / "docs/reference/cloudhsm.md").read_text().split("## EC2")[1]
    rows = re.findall(r"`(\w+)` \| yes \| `(\w+)`", (ROOT / "docs/reference/iam.md").read_text() + ec2)
    assert len(rows) > 50
    for name, read_only in (row for row in rows if not NOT_CALLED.search(row[0])):
        parameters = events[name]["requestParameters"]
        assert json.dumps(events[name]["readOnly"]) == read_only, name
        for sent in {it for it in parameters if it[0].isupper() and "." not in it} - {"Action", "Version"}:
            assert str(parameters[sent[0].lower() + sent[1:]]).lower() == parameters[sent].lower(), (name, sent)
    ingress = events["AuthorizeSecurityGroupIngress"]
    assert (member(ingress, ">ipPermissions.items.0.fromPort"), ingress["requestParameters"]["IpPermissions.1.FromPort"]) == (22, "22")


def test_the_event_of_a_session_names_its_role(account: Account, events: dict[str, dict]) -> None:
    identity, role = events["GetCallerIdentity"]["userIdentity"], member(events["CreateRole"], "<role")
    issuer = {"type": "Role", "principalId": role["roleId"], "arn": role["arn"], "accountId": account.id, "userName": "deploy"}
    assert (identity["type"], identity["sessionContext"]["sessionIssuer"]) == ("AssumedRole", issuer)
    assert identity["sessionContext"]["attributes"] == {"creationDate": events["AssumeRole"]["eventTime"], "mfaAuthenticated": "false"}


def test_a_look_up_by_key_id_includes_the_creation(account: Account) -> None:
    key = account.kms.create_key()["KeyMetadata"]["KeyId"]
    assert [event["eventName"] for event in records(account.client("cloudtrail"), ResourceName=key)] == ["CreateKey"]
