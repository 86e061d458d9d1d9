"""The calls that Vault, Ansible, Cloud Custodian and Terraform's modules make beyond the core operations."""

from pathlib import Path
from typing import Any

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from event_history import records
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from opentofu import workspace
from processes import wait_for
from tenant import REGION, Account, policy, refused

EVERYTHING = {"Action": "*", "Resource": "*"}
TRUST = policy({"Principal": {"Service": "ec2.amazonaws.com"}, "Action": "sts:AssumeRole"})
TEAM = [{"Key": "team", "Value": "web"}]
AUTO_SCALING = "autoscaling.amazonaws.com"


@pytest.fixture
def owner(sqlite_cloud: Cloud) -> Account:
    return sqlite_cloud.create_account()


def test_a_signed_request_can_be_forwarded_as_vault_does(owner: Account) -> None:
    body = b"Action=GetCallerIdentity&Version=2011-06-15"
    request = AWSRequest("POST", "https://sts.amazonaws.com/", {"Content-Type": "application/x-www-form-urlencoded"}, body)
    SigV4Auth(Credentials(owner.credentials["AccessKeyId"], owner.credentials["SecretAccessKey"]), "sts", REGION).add_auth(request)
    # Only the Host header has AWS's name. The connection goes to the front end.
    status, text = owner.cloud.front_end.request("POST", "//", body, dict(request.headers) | {"Host": "sts.amazonaws.com"})
    assert status == 200 and text.startswith("<GetCallerIdentityResponse") and f"<Account>{owner.id}<" in text
    assert owner.sts.get_caller_identity()["ResponseMetadata"]["HTTPHeaders"]["content-type"] == "text/xml"


def test_a_session_that_is_too_long_is_refused_in_the_words_that_sign_in_tools_expect(owner: Account) -> None:
    trust = policy({"Principal": {"AWS": owner.id}, "Action": "sts:AssumeRole"})
    role = owner.iam.create_role(RoleName="long", AssumeRolePolicyDocument=trust, MaxSessionDuration=7200)["Role"]
    owner.iam.put_role_policy(RoleName="long", PolicyName="all", PolicyDocument=policy(EVERYTHING))
    user, request = owner.create_user("person", EVERYTHING), {"RoleArn": role["Arn"], "RoleSessionName": "job"}

    session = owner.using(user.sts.assume_role(**request, DurationSeconds=7200)["Credentials"])
    session.sts.assume_role(**request, DurationSeconds=3600)
    for caller, seconds, words in [
        (user, 7201, "DurationSeconds exceeds the MaxSessionDuration set for this role"),
        (session, 3601, "DurationSeconds exceeds the 1 hour session limit for roles assumed by role chaining"),
        (user, 43201, "43200"),
    ]:
        with refused("ValidationError", words):
            caller.sts.assume_role(**request, DurationSeconds=seconds)


def test_inventory_tools_read_the_summary_and_can_skip_the_rest(owner: Account) -> None:
    iam, auditor = owner.iam, owner.create_user("auditor")
    with refused("AccessDenied"):
        auditor.iam.get_account_summary()
    iam.attach_user_policy(UserName="auditor", PolicyArn="arn:aws:iam::aws:policy/SecurityAudit")
    iam.create_policy(PolicyName="unused", PolicyDocument=policy(EVERYTHING))
    iam.create_instance_profile(InstanceProfileName="web")
    for name in "ab":
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST)

    summary = auditor.iam.get_account_summary()["SummaryMap"]
    assert set(summary) == set(iam.meta.service_model.shape_for("summaryKeyType").enum)
    counts = {"Users": 1, "Groups": 0, "Roles": 2, "Policies": 1, "PolicyVersionsInUse": 1, "InstanceProfiles": 1, "Providers": 0}
    assert summary.items() >= (counts | {"AccountAccessKeysPresent": 1, "AccountMFAEnabled": 0, "UsersQuota": 1000}).items()

    with refused("NoSuchEntity", "Password Policy"):
        auditor.iam.get_account_password_policy()
    with refused("AccessDenied", "does not record"):
        iam.generate_service_last_accessed_details(Arn=auditor.identity[0])


def test_an_instance_profile_holds_one_role(account: Account, other_account: Account) -> None:
    iam, web = account.iam, {"InstanceProfileName": "web"}
    for name in "app", "other":
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST)
    created = iam.create_instance_profile(**web, Path="/ops/", Tags=TEAM)["InstanceProfile"]
    assert (created["Arn"], created["Roles"], created["Tags"]) == (f"arn:aws:iam::{account.id}:instance-profile/ops/web", [], TEAM)
    iam.create_instance_profile(InstanceProfileName="idle")
    with refused("EntityAlreadyExists"):
        iam.create_instance_profile(InstanceProfileName="WEB")
    with refused("NoSuchEntity"):
        other_account.iam.get_instance_profile(**web)

    iam.add_role_to_instance_profile(**web, RoleName="app")
    with refused("LimitExceeded", "InstanceSessionsPerInstanceProfile"):
        iam.add_role_to_instance_profile(**web, RoleName="other")
    with refused("NoSuchEntity", "Role other in Instance Profile web"):
        iam.remove_role_from_instance_profile(**web, RoleName="other")
    for delete in lambda: iam.delete_role(RoleName="app"), lambda: iam.delete_instance_profile(**web):
        with refused("DeleteConflict", "instance profile"):
            delete()
    (listed,) = iam.list_instance_profiles_for_role(RoleName="app")["InstanceProfiles"]
    assert [role["RoleName"] for role in listed["Roles"]] == ["app"] and "Tags" not in listed
    assert iam.list_instance_profiles(PathPrefix="/ops/")["InstanceProfiles"] == [listed]
    pages = iam.get_paginator("list_instance_profiles").paginate(MaxItems=1)
    assert [[it["InstanceProfileName"] for it in page["InstanceProfiles"]] for page in pages] == [["idle"], ["web"]]
    details = iam.get_account_authorization_details(Filter=["Role"])["RoleDetailList"]
    assert [role["InstanceProfileList"] for role in details] == [[listed], []]

    iam.untag_instance_profile(**web, TagKeys=["TEAM"])
    assert iam.list_instance_profile_tags(**web)["Tags"] == []
    iam.remove_role_from_instance_profile(**web, RoleName="app")
    iam.delete_role(RoleName="app")
    iam.delete_instance_profile(**web)
    with refused("NoSuchEntity"):
        iam.get_instance_profile(**web)


def test_adding_a_role_to_a_profile_needs_pass_role(owner: Account) -> None:
    to_ec2 = {"StringEquals": {"iam:PassedToService": "ec2.amazonaws.com"}}
    passing = {"Action": "iam:PassRole", "Resource": "arn:aws:iam::*:role/app", "Condition": to_ec2}
    iam = owner.create_user("deployer", {"Action": "iam:*InstanceProfile", "Resource": "*"}, passing).iam
    iam.create_instance_profile(InstanceProfileName="web")
    for name in "admin", "app":
        owner.iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST)
    with refused("AccessDenied", "iam:PassRole"):
        iam.add_role_to_instance_profile(InstanceProfileName="web", RoleName="admin")
    iam.add_role_to_instance_profile(InstanceProfileName="web", RoleName="app")


def test_a_service_linked_role_can_be_named_but_not_changed_or_assumed(owner: Account) -> None:
    condition = {"StringEquals": {"iam:AWSServiceName": AUTO_SCALING}}
    limited = owner.create_user("limited", {"Action": "iam:CreateServiceLinkedRole", "Resource": "*", "Condition": condition}).iam
    iam, named = owner.iam, {"RoleName": "AWSServiceRoleForAutoScaling"}
    arn = f"arn:aws:iam::{owner.id}:role/aws-service-role/{AUTO_SCALING}/AWSServiceRoleForAutoScaling"
    key_policy = policy(EVERYTHING | {"Principal": {"AWS": [owner.id, arn]}})
    with refused("MalformedPolicyDocumentException"):
        create(owner.kms, Policy=key_policy)
    with refused("AccessDenied"):
        limited.create_service_linked_role(AWSServiceName="rds.amazonaws.com")
    assert limited.create_service_linked_role(AWSServiceName=AUTO_SCALING)["Role"]["Arn"] == arn
    create(owner.kms, Policy=key_policy)
    assert iam.create_service_linked_role(AWSServiceName=AUTO_SCALING, CustomSuffix="web")["Role"]["Arn"] == f"{arn}_web"
    for message, request in {
        "has been taken": {"AWSServiceName": AUTO_SCALING},
        "suffix is not allowed": {"AWSServiceName": "rds.amazonaws.com", "CustomSuffix": "web"},
        "with CreateRole": {"AWSServiceName": "unknown.amazonaws.com"},
    }.items():
        with refused("InvalidInput", message):
            iam.create_service_linked_role(**request)

    iam.create_instance_profile(InstanceProfileName="web")
    for change, request in [
        (iam.update_assume_role_policy, {"PolicyDocument": policy({"Principal": "*", "Action": "sts:AssumeRole"})}),
        (iam.put_role_policy, {"PolicyName": "all", "PolicyDocument": policy(EVERYTHING)}),
        (iam.attach_role_policy, {"PolicyArn": "arn:aws:iam::aws:policy/AdministratorAccess"}),
        (iam.add_role_to_instance_profile, {"InstanceProfileName": "web"}),
        (iam.delete_role, {}),
    ]:
        with refused("UnmodifiableEntity"):
            change(**named, **request)
    with refused("AccessDenied"):
        owner.sts.assume_role(RoleArn=arn, RoleSessionName="one")
    iam.tag_role(**named, Tags=TEAM)
    iam.update_role(**named, Description="scales")

    iam.create_role(RoleName="plain", Path=f"/aws-service-role/{AUTO_SCALING}/", AssumeRolePolicyDocument=TRUST)
    with refused("NoSuchEntity", "not a service-linked role"):
        iam.delete_service_linked_role(RoleName="plain")
    iam.delete_role(RoleName="plain")
    task = iam.delete_service_linked_role(**named)["DeletionTaskId"]
    assert iam.get_service_linked_role_deletion_status(DeletionTaskId=task)["Status"] == "SUCCEEDED"
    with refused("NoSuchEntity"):
        iam.get_role(**named)


def tagged(tagging: Any) -> set[str]:
    pages = tagging.get_paginator("get_resources").paginate(TagFilters=[{"Key": "owner", "Values": ["a + b=c"]}])
    return {it["ResourceARN"] for page in pages for it in page["ResourceTagMappingList"]}


def test_tag_resources_reaches_every_service(owner: Account) -> None:
    cluster = f"arn:aws:cloudhsm:{REGION}:{owner.id}:cluster/{owner.create_cluster().id}"
    tagging, prefix = owner.client("resourcegroupstaggingapi"), f"arn:aws:ec2:{REGION}:{owner.id}"
    vpc = owner.ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"]
    group = owner.ec2.create_security_group(VpcId=vpc, GroupName="tagged", Description="x")["GroupId"]
    listed = [create(owner.kms), cluster, f"{prefix}:vpc/{vpc}", f"{prefix}:security-group/{group}"]
    role = owner.iam.create_role(RoleName="tagged", Path="/ops/", AssumeRolePolicyDocument=TRUST)["Role"]["Arn"]
    managed = owner.iam.create_policy(PolicyName="tagged", PolicyDocument=policy(EVERYTHING))["Policy"]["Arn"]
    arns, tags = [*listed, role, managed], [{"Key": "owner", "Value": "a + b=c"}]

    assert tagging.tag_resources(ResourceARNList=arns, Tags={"owner": "a + b=c"})["FailedResourcesMap"] == {}
    assert tagged(tagging) == set(listed)
    assert owner.iam.list_role_tags(RoleName="tagged")["Tags"] == owner.iam.list_policy_tags(PolicyArn=managed)["Tags"] == tags
    assert tagging.untag_resources(ResourceARNList=arns, TagKeys=["owner"])["FailedResourcesMap"] == {}
    assert tagged(tagging) == set() and owner.iam.list_role_tags(RoleName="tagged")["Tags"] == []


def test_tag_resources_needs_the_permission_of_each_service_and_reports_each_failure(owner: Account) -> None:
    mine, other = create(owner.kms), create(owner.kms)
    request = {"ResourceARNList": [mine], "Tags": {"team": "web"}}
    with refused("AccessDeniedException", "tag:TagResources"):
        owner.create_user("keeper", {"Action": "kms:*", "Resource": "*"}).client("resourcegroupstaggingapi").tag_resources(**request)
    tagger = owner.create_user("tagger", {"Action": "tag:*", "Resource": "*"}, {"Action": "kms:TagResource", "Resource": mine})
    tagging = tagger.client("resourcegroupstaggingapi")
    unusable = [mine.replace(REGION, "eu-west-1"), mine.replace(owner.id, "111122223333"), "arn:aws:s3:::bucket", "key"]
    failed = tagging.tag_resources(**request | {"ResourceARNList": [other, *unusable, mine]})["FailedResourcesMap"]
    assert {arn: it["ErrorCode"] for arn, it in failed.items()} == {other: "AccessDeniedException"} | dict.fromkeys(unusable, "InvalidParameterException")
    assert [len(owner.kms.list_resource_tags(KeyId=key)["Tags"]) for key in (mine, other)] == [1, 0]
    for wrong in {"Tags": {}}, {"Tags": {"aws:x": "y"}}, {"ResourceARNList": [mine] * 21}:
        with refused("InvalidParameterException"):
            tagging.tag_resources(**request | wrong)

    def writes() -> set[tuple]:
        events = records(owner.client("cloudtrail"), Username="tagger")
        return {(it["eventName"], it.get("errorCode")) for it in events if not it["readOnly"]}

    wait_for(lambda: writes() >= {("TagResources", None), ("TagResource", None), ("TagResource", "AccessDenied")}, writes)


def test_a_sound_ciphertext_in_another_region_is_denied_and_not_called_invalid(owner: Account) -> None:
    west, blob = owner.client("kms", "eu-west-1"), encrypt(owner.kms, create(owner.kms))
    with refused("AccessDeniedException", "does not exist in this Region"):
        west.decrypt(CiphertextBlob=blob)
    with refused("AccessDeniedException", "kms:ReEncryptFrom"):
        west.re_encrypt(CiphertextBlob=blob, DestinationKeyId=create(west))
    assert_decrypts(owner.kms, blob)


def test_rotation_checks_the_state_before_the_key_spec(owner: Account) -> None:
    kms = owner.kms
    key = create(kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
    for code in "UnsupportedOperationException", "DisabledException":
        for rotate in kms.rotate_key_on_demand, kms.enable_key_rotation, kms.disable_key_rotation:
            with refused(code):
                rotate(KeyId=key)
        kms.disable_key(KeyId=key)
    with refused("KMSInvalidStateException", "pending import"):
        kms.rotate_key_on_demand(KeyId=create(kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY", Origin="EXTERNAL"))


CONFIGURATION = """
resource "aws_iam_service_linked_role" "scaling" {
  aws_service_name = "autoscaling.amazonaws.com"
  description      = "scales"
}

resource "aws_iam_role" "web" {
  assume_role_policy = aws_iam_role_trust
}

resource "aws_iam_instance_profile" "web" {
  role = aws_iam_role.web.name
  tags = { team = "web" }
}
"""


@pytest.mark.slow
def test_opentofu_manages_profiles_and_linked_roles(owner: Account, tmp_path: Path) -> None:
    tofu = workspace(tmp_path, owner, CONFIGURATION.replace("aws_iam_role_trust", f"jsonencode({TRUST})"))
    tofu("apply", "-auto-approve")
    assert len(owner.iam.list_roles()["Roles"]) == 2 and owner.iam.list_instance_profiles()["InstanceProfiles"][0]["Roles"]
    assert "No changes" in tofu("plan", "-detailed-exitcode")
    tofu("destroy", "-auto-approve")
    assert owner.iam.list_roles()["Roles"] == owner.iam.list_instance_profiles()["InstanceProfiles"] == []
