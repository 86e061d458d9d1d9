"""IAM and STS: what a policy says is what a caller can do."""

import json

from moving_files import stored_bytes
from processes import wait_for
from tenant import policy, refused

READ_ONLY = "arn:aws:iam::aws:policy/AWSCloudHSMReadOnlyAccess"
EVERYTHING = {"Action": "*", "Resource": "*"}
DENIED = "AccessDeniedException"


def test_permissions_follow_groups_policy_versions_and_boundaries(account):
    iam, user = account.iam, account.create_user("app")
    denial = f"User: arn:aws:iam::{account.id}:user/app is not authorized to perform: cloudhsm:DescribeClusters on resource: * "
    with refused(DENIED, denial + "because no identity-based policy allows"):
        user.hsm.describe_clusters()
    with refused("UnauthorizedOperation"):
        user.ec2.create_vpc(CidrBlock="10.0.0.0/16")
    with refused("AccessDenied"):
        user.iam.attach_user_policy(UserName="app", PolicyArn=READ_ONLY)

    arn = iam.create_policy(PolicyName="all", PolicyDocument="\ufeff" + policy(EVERYTHING) + "\r\n")["Policy"]["Arn"]
    iam.create_group(GroupName="team")
    iam.attach_group_policy(GroupName="team", PolicyArn=arn)
    iam.add_user_to_group(GroupName="team", UserName="app")
    assert [it["UserName"] for it in user.iam.get_group(GroupName="team")["Users"]] == ["app"]
    assert [it["GroupName"] for it in iam.list_groups_for_user(UserName="app")["Groups"]] == ["team"]
    assert iam.list_attached_group_policies(GroupName="team")["AttachedPolicies"][0]["PolicyArn"] == arn

    local = policy(
        EVERYTHING, EVERYTHING | {"Effect": "Deny", "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}}
    )
    iam.create_policy_version(PolicyArn=arn, PolicyDocument=local, SetAsDefault=True)
    assert iam.get_policy_version(PolicyArn=arn, VersionId="v2")["PolicyVersion"]["Document"] == json.loads(local)
    with refused(DENIED, denial + "with an explicit deny"):
        user.hsm.describe_clusters()
    iam.set_default_policy_version(PolicyArn=arn, VersionId="v1")
    iam.put_user_permissions_boundary(UserName="app", PermissionsBoundary=READ_ONLY)
    assert user.hsm.describe_clusters()["Clusters"] == []
    with refused("AccessDenied", "no permissions boundary allows"):
        user.iam.list_users()

    with refused("DeleteConflict"):
        iam.delete_policy(PolicyArn=arn)
    iam.remove_user_from_group(GroupName="team", UserName="app")
    with refused(DENIED):
        user.hsm.describe_clusters()
    iam.detach_group_policy(GroupName="team", PolicyArn=arn)
    iam.delete_group(GroupName="team")
    iam.delete_policy_version(PolicyArn=arn, VersionId="v2")
    iam.delete_policy(PolicyArn=arn)
    assert iam.list_policies(Scope="Local")["Policies"] == []


def test_tags_and_variables_select_resources(account):
    same_team = {"StringEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/team}"}}
    user = account.create_user("app", EVERYTHING | {"Condition": same_team})
    account.iam.tag_user(UserName="app", Tags=[{"Key": "Team", "Value": "red"}])
    red, blue = (account.create_cluster(TagList=[{"Key": "team", "Value": team}]) for team in ("red", "blue"))
    user.hsm.delete_cluster(ClusterId=red.id)
    with refused(DENIED, f":cluster/{blue.id} "):
        user.hsm.delete_cluster(ClusterId=blue.id)


def test_a_user_manages_only_their_own_keys(account):
    user = account.create_user("app", {"Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/${aws:username}"})
    account.create_user("other")
    second = user.iam.create_access_key()["AccessKey"]
    with refused("LimitExceeded"):
        user.iam.create_access_key()
    with refused("AccessDenied"):
        user.iam.create_access_key(UserName="other")
    with refused("NoSuchEntity"):
        user.iam.delete_access_key(AccessKeyId=account.credentials["AccessKeyId"])
    with refused("DeleteConflict", "access keys"):
        account.iam.delete_user(UserName="other")
    user.iam.update_access_key(AccessKeyId=user.credentials["AccessKeyId"], Status="Inactive")
    with refused("InvalidClientTokenId"):
        user.sts.get_caller_identity()
    assert {it["Status"] for it in user.using(second).iam.list_access_keys()["AccessKeyMetadata"]} == {
        "Active",
        "Inactive",
    }


def test_a_role_is_assumed_across_accounts(account, other_account):
    trust = policy(
        {
            "Principal": {"AWS": other_account.id},
            "Action": "sts:AssumeRole",
            "Condition": {"StringEquals": {"sts:ExternalId": "x1"}},
        }
    )
    arn = account.iam.create_role(RoleName="audit", Path="/ops/", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    account.iam.attach_role_policy(RoleName="audit", PolicyArn=READ_ONLY)
    request = {"RoleArn": arn, "RoleSessionName": "one", "ExternalId": "x1"}
    auditor = other_account.create_user("auditor", EVERYTHING)
    for caller, changed in [
        (other_account.create_user("intern"), {}),
        (account, {}),
        (auditor, {"ExternalId": "x2"}),
        (auditor, {"RoleArn": arn + "x"}),
        (auditor, {"Tags": [{"Key": "team", "Value": "red"}]}),
    ]:
        with refused("AccessDenied"):
            caller.sts.assume_role(**request | changed)
    with refused("ValidationError", "DurationSeconds exceeds the MaxSessionDuration set for this role"):
        auditor.sts.assume_role(**request, DurationSeconds=3601)

    narrow = policy({"Action": ["cloudhsm:DescribeClusters", "iam:*"], "Resource": "*"})
    session = account.using(auditor.sts.assume_role(**request, Policy=narrow)["Credentials"])
    assert session.sts.get_caller_identity()["Arn"] == f"arn:aws:sts::{account.id}:assumed-role/audit/one"
    assert session.hsm.describe_clusters()["Clusters"] == []
    with refused(DENIED, "no session policy allows"):
        session.hsm.describe_backups()
    with refused("AccessDenied", "no identity-based policy allows"):
        session.iam.list_roles()
    with refused("InvalidClientTokenId"):
        account.using(session.credentials | {"SessionToken": None}).sts.get_caller_identity()

    account.iam.detach_role_policy(RoleName="audit", PolicyArn=READ_ONLY)
    account.iam.delete_role(RoleName="audit")
    account.iam.create_role(RoleName="audit", Path="/ops/", AssumeRolePolicyDocument=trust)
    with refused("InvalidClientTokenId"):
        session.sts.get_caller_identity()


def test_invalid_entities_and_policies_are_refused(account, other_account):
    iam = account.iam
    iam.create_user(UserName="app")
    with refused("EntityAlreadyExists"):
        iam.create_user(UserName="APP")
    with refused("ValidationError"):
        iam.create_user(UserName="a/b")
    with refused("NoSuchEntity", "<app>&"):
        iam.get_policy(PolicyArn=f"arn:aws:iam::{account.id}:policy/<app>&\1")
    with refused("NoSuchEntity"):
        other_account.iam.get_user(UserName="app")
    with refused("MalformedPolicyDocument", "Resource"):
        iam.put_user_policy(UserName="app", PolicyName="p", PolicyDocument=policy({"Action": "*"}))
    with refused("AccessDenied", "built-in"):
        iam.create_policy_version(PolicyArn=READ_ONLY, PolicyDocument=policy(EVERYTHING))
    assert iam.list_user_policies(UserName="app")["PolicyNames"] == []


def test_calls_are_recorded_and_secrets_are_not_stored_in_the_clear(sqlite_cloud):
    cloud = sqlite_cloud
    user = cloud.create_account().create_user("app")
    session = user.using(user.sts.get_session_token()["Credentials"])
    with refused(DENIED):
        session.hsm.delete_cluster(ClusterId="cluster-aaaaaaaaaaa")
    key = session.credentials["AccessKeyId"]
    (event,) = wait_for(lambda: [it for it in cloud.events() if it["userIdentity"]["accessKeyId"] == key])
    expected = {
        "eventSource": "cloudhsm.amazonaws.com",
        "eventName": "DeleteCluster",
        "errorCode": "AccessDenied",
        "readOnly": False,
        "requestParameters": {"clusterId": "cluster-aaaaaaaaaaa"},
    }
    assert event | expected == event and event["userIdentity"]["type"] == "IAMUser"
    events = stored_bytes(cloud.directory, "events/**/*")
    assert event["requestID"].encode() in events
    stored = events + stored_bytes(cloud.directory, "metadata.*", "log-*")
    for secret in (
        user.credentials["SecretAccessKey"],
        session.credentials["SecretAccessKey"],
        session.credentials["SessionToken"],
    ):
        assert secret.encode() not in stored
