"""The IAM calls that tools make to change, inspect and delete what they created, and the search by tag."""

import pytest
from kms_keys import create, encrypt
from opentofu import workspace
from tenant import policy, refused

EVERYTHING = {"Action": "*", "Resource": "*"}
POWER_USER = "arn:aws:iam::aws:policy/AWSKeyManagementServicePowerUser"
TEAM = [{"Key": "team", "Value": "web"}]

CONFIGURATION = """
variable "name" {}
data "aws_caller_identity" "me" {}

resource "aws_iam_user" "app" {
  name          = var.name
  path          = "/${var.name}/"
  force_destroy = true
  tags          = { name = var.name }
}
resource "aws_iam_group" "team" { name = var.name }
resource "aws_iam_role" "admin" {
  name                  = "admin"
  description           = var.name
  force_detach_policies = true
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = data.aws_caller_identity.me.arn } }]
  })
}
resource "aws_iam_policy" "keys" {
  name   = "keys"
  policy = jsonencode({ Version = "2012-10-17", Statement = [{ Sid = var.name, Effect = "Allow", Action = "kms:Decrypt", Resource = "*" }] })
}
resource "aws_iam_policy_attachment" "keys" {
  name       = "keys"
  roles      = [aws_iam_role.admin.name]
  policy_arn = aws_iam_policy.keys.arn
}
data "aws_iam_principal_policy_simulation" "admin" {
  depends_on        = [aws_iam_policy_attachment.keys]
  policy_source_arn = aws_iam_role.admin.arn
  action_names      = ["kms:Decrypt"]
}
output "allowed" { value = data.aws_iam_principal_policy_simulation.admin.all_allowed }
"""


@pytest.fixture(scope="module")
def owner(sqlite_cloud):
    return sqlite_cloud.create_account()


@pytest.mark.slow
def test_opentofu_edits_and_destroys_identities(sqlite_cloud, tmp_path):
    account = sqlite_cloud.create_account()
    iam, tofu = account.iam, workspace(tmp_path, account, CONFIGURATION)
    tofu("apply", "-auto-approve", "-var=name=one")
    assert "allowed = true" in tofu("apply", "-auto-approve", "-var=name=two")
    assert iam.get_role(RoleName="admin")["Role"]["Description"] == "two"
    iam.create_access_key(UserName="two")
    iam.attach_user_policy(UserName="two", PolicyArn=POWER_USER)
    tofu("destroy", "-auto-approve", "-var=name=two")
    assert iam.list_users()["Users"] == iam.list_roles()["Roles"] == iam.list_groups()["Groups"] == []


def test_a_user_has_no_other_credentials_to_delete(owner):
    iam, nobody, name = owner.iam, owner.create_user("bare"), {"UserName": "bare"}
    for operation, request, member in [
        ("list_mfa_devices", name, "MFADevices"),
        ("list_ssh_public_keys", name, "SSHPublicKeys"),
        ("list_signing_certificates", name, "Certificates"),
        ("list_service_specific_credentials", name, "ServiceSpecificCredentials"),
        ("list_virtual_mfa_devices", {}, "VirtualMFADevices"),
        ("list_account_aliases", {}, "AccountAliases"),
        ("list_saml_providers", {}, "SAMLProviderList"),
        ("list_server_certificates", {}, "ServerCertificateMetadataList"),
    ]:
        assert getattr(iam, operation)(**request)[member] == []
        with refused("AccessDenied"):
            getattr(nobody.iam, operation)(**request)
    with refused("NoSuchEntity", "login profile"):
        iam.delete_login_profile(**name)


def test_a_renamed_user_keeps_its_keys_groups_and_denials(owner):
    iam, user = owner.iam, owner.create_user("before", {"Action": "iam:UpdateUser", "Resource": "arn:aws:iam::*:user/before"})
    iam.create_group(GroupName="before")
    iam.put_group_policy(GroupName="before", PolicyName="keys", PolicyDocument=policy(EVERYTHING | {"Action": "kms:*"}))
    iam.add_user_to_group(GroupName="before", UserName="before")
    deny = EVERYTHING | {"Effect": "Deny", "Action": "kms:Encrypt", "Principal": {"AWS": user.identity[0]}}
    key = create(owner.kms, Policy=policy(EVERYTHING | {"Principal": {"AWS": owner.id}}, deny))
    with refused("AccessDenied", "user/admin"):
        user.iam.update_user(UserName="before", NewUserName="admin")
    iam.create_user(UserName="taken")
    with refused("EntityAlreadyExists"):
        iam.update_user(UserName="before", NewUserName="TAKEN")
    iam.update_user(UserName="before", NewUserName="after", NewPath="/new/")
    iam.update_group(GroupName="before", NewGroupName="Before")
    assert user.identity[0].endswith(":user/new/after") and user.kms.describe_key(KeyId=key)
    assert [it["GroupName"] for it in iam.list_groups_for_user(UserName="after")["Groups"]] == ["Before"]
    with refused("AccessDeniedException", "explicit deny"):
        encrypt(user.kms, key)
    with refused("NoSuchEntity"):
        iam.get_user(UserName="before")


def test_the_holders_of_a_managed_policy(owner):
    iam, user = owner.iam, owner.create_user("power")
    iam.attach_user_policy(UserName="power", PolicyArn=POWER_USER)
    iam.create_role(RoleName="bounded", AssumeRolePolicyDocument=policy({"Principal": "*", "Action": "sts:*"}), PermissionsBoundary=POWER_USER)
    assert iam.update_role_description(RoleName="bounded", Description="new")["Role"]["Description"] == "new"
    with refused("AccessDeniedException"):
        encrypt(user.kms, create(user.kms))
    for request, users, roles in [({}, 1, 1), ({"EntityFilter": "Role"}, 0, 1), ({"PolicyUsageFilter": "PermissionsPolicy"}, 1, 0)]:
        holders = iam.list_entities_for_policy(PolicyArn=POWER_USER, **request)
        assert [len(holders[name]) for name in ("PolicyUsers", "PolicyRoles", "PolicyGroups")] == [users, roles, 0]


def test_a_simulation_decides_as_a_call_would(owner):
    mine = {"Action": "kms:*", "Resource": "arn:aws:kms:*:*:key/${aws:username}"}
    user = owner.create_user(
        "app", mine, {"Effect": "Deny", "Action": "kms:Sign", "Resource": "*", "Condition": {"Bool": {"aws:SecureTransport": False}}}
    )
    own, other = (f"arn:aws:kms:us-east-1:{owner.id}:key/{name}" for name in ("app", "other"))
    request = {"PolicySourceArn": user.identity[0], "ActionNames": ["kms:Decrypt", "kms:Sign"], "ResourceArns": [own, other]}

    def results(**more):
        pages = owner.iam.get_paginator("simulate_principal_policy").paginate(**request | more, PaginationConfig={"PageSize": 3})
        return [result for page in pages for result in page["EvaluationResults"]]

    def decisions(**more):
        return " ".join(result["EvalDecision"] for result in results(**more))

    assert decisions() == "allowed implicitDeny allowed implicitDeny"
    assert (results()[0]["MatchedStatements"], results()[2]["MissingContextValues"]) == ([{"SourcePolicyId": "inline"}], ["aws:securetransport"])
    insecure = [{"ContextKeyName": "aws:SecureTransport", "ContextKeyValues": ["false"], "ContextKeyType": "boolean"}]
    assert decisions(ContextEntries=insecure) == "allowed implicitDeny explicitDeny explicitDeny"
    assert decisions(PolicyInputList=[policy(EVERYTHING)]) == "allowed allowed allowed allowed"
    assert (
        decisions(PermissionsBoundaryPolicyInputList=[policy(EVERYTHING | {"Action": "kms:Sign"})])
        == "implicitDeny implicitDeny allowed implicitDeny"
    )
    assert decisions(ResourcePolicy=policy({"Principal": "*", "Action": "kms:Decrypt", "Resource": other})) == "allowed allowed allowed implicitDeny"
    with refused("AccessDenied"):
        user.iam.simulate_principal_policy(**request)
    with refused("InvalidInput", "malformed"):
        results(PolicyInputList=["{"])


@pytest.mark.parametrize("protocol", ["json", "smithy-rpc-v2-cbor"])
def test_resources_are_found_by_tag(sqlite_cloud, owner, protocol):
    account = sqlite_cloud.create_account()
    tagging = account.client("resourcegroupstaggingapi", protocol=protocol)
    web, shop, _, _ = (
        create(kms, Tags=[{"TagKey": "team", "TagValue": it} for it in teams])
        for kms, teams in [(account.kms, ["web"]), (account.kms, ["shop"]), (account.kms, []), (owner.kms, ["web"])]
    )
    cluster = account.create_cluster(TagList=TEAM)
    account.ec2.create_tags(Resources=account.subnets[:1], Tags=TEAM)

    def found(**request):
        pages = tagging.get_paginator("get_resources").paginate(**request, ResourcesPerPage=2)
        return sorted(it["ResourceARN"] for page in pages for it in page["ResourceTagMappingList"])

    assert found(ResourceTypeFilters=["kms:key"], TagFilters=[{"Key": "team", "Values": ["web"]}]) == [web]
    assert found(ResourceTypeFilters=["kms"], TagFilters=[{"Key": "team"}]) == sorted([web, shop])
    assert [arn.split("/")[1] for arn in found(TagFilters=[{"Key": "team", "Values": ["web"]}])] == [
        cluster.id,
        account.subnets[0],
        web.split("/")[1],
    ]
    assert tagging.get_resources(ResourceARNList=[web])["ResourceTagMappingList"] == [{"ResourceARN": web, "Tags": TEAM}]
    assert found(TagFilters=[{"Key": "team"}, {"Key": "other"}]) == []
    with refused("AccessDeniedException", "tag:GetResources"):
        account.create_user("nobody").client("resourcegroupstaggingapi").get_resources()
    account.hsm.delete_cluster(ClusterId=cluster.id)
