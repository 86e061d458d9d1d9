"""The event history finds what a person did, and names them."""

import pytest
from kms_keys import create, encrypt
from processes import wait_for
from tenant import policy, refused
from test_console import history
from visitor import Visitor, visit

EVERYTHING = {"Action": "*", "Resource": "*"}


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def test_a_users_events_include_the_calls_of_its_role_sessions(root):
    key, visitor = create(root.kms), visit(root)
    role = root.iam.create_role(RoleName="staff", AssumeRolePolicyDocument=policy({"Principal": {"AWS": root.id}, "Action": "sts:AssumeRole"}))["Role"]
    root.iam.put_role_policy(RoleName="staff", PolicyName="all", PolicyDocument=policy(EVERYTHING))
    for name in "ana", "bo":
        caller = root.create_user(name, EVERYTHING)
        for step in "first", "chained":
            caller = root.using(caller.sts.assume_role(RoleArn=role["Arn"], RoleSessionName=step)["Credentials"])
            encrypt(caller.kms, key, EncryptionContext={"by": f"{name} {step}"})

    (link,) = (it["href"] for it in visitor.get("users/details", name="ana").find("a") if "/events?" in it["href"])
    events, _ = history(visitor, f"{link}&q=Encrypt&service=kms")
    assert [it["requestParameters"]["encryptionContext"]["by"] for it in events] == ["ana chained", "ana first"]


def test_a_refused_credential_names_its_user(root):
    user = root.create_user("ana")
    arn, _ = user.identity
    assert Visitor(root.cloud.front_end).sign_in(user.credentials | {"SecretAccessKey": "wrong"}).status == 403
    root.iam.update_access_key(UserName="ana", AccessKeyId=user.credentials["AccessKeyId"], Status="Inactive")
    assert Visitor(root.cloud.front_end).sign_in(user.credentials).status == 403
    with refused("UnrecognizedClientException"):
        user.kms.list_keys()

    visitor = visit(root)
    events = wait_for(lambda: len(found := history(visitor, outcome="failed")[0]) == 3 and found)
    assert {(it["userIdentity"]["arn"], it["userIdentity"]["userName"]) for it in events} == {(arn, "ana")}


def test_a_word_does_not_match_the_names_of_members(root):
    create(root.kms, Description="for a user")
    create(root.kms)
    assert [it["requestParameters"]["description"] for it in history(visit(root), q="user", service="kms")[0]] == ["for a user"]
