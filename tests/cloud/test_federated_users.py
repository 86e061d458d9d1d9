"""GetFederationToken: a federated user never has more than who obtained it, and ends with them."""

import time
from typing import Any

import pytest
from event_history import records
from installation import Cloud
from kms_keys import create, encrypt
from processes import wait_for
from tenant import Account, policy, refused
from test_accounts import operate, wait_until_ended, works

EVERYTHING = {"Action": "*", "Resource": "*"}
DENIED = "AccessDeniedException"


@pytest.fixture
def owner(sqlite_cloud: Cloud) -> Account:
    return sqlite_cloud.create_account()


def federate(issuer: Account, *statements: dict, **request: Any) -> Account:
    request = {"Name": "job"} | ({"Policy": policy(*statements)} if statements else {}) | request
    return issuer.using(issuer.sts.get_federation_token(**request)["Credentials"])


def test_permissions_are_the_intersection_of_the_users_the_boundarys_and_the_sessions(owner: Account) -> None:
    broker = owner.create_user("broker", {"Action": ["sts:GetFederationToken", "kms:ListKeys", "kms:ListAliases"], "Resource": "*"})
    job = federate(broker, {"Action": ["kms:ListKeys", "kms:GenerateRandom"], "Resource": "*"})
    assert job.identity == (f"arn:aws:sts::{owner.id}:federated-user/job", f"{owner.id}:job")
    assert job.kms.list_keys()["Keys"] == []
    with refused(DENIED, "no session policy"):
        job.kms.list_aliases()
    with refused(DENIED, "no identity-based policy"):
        job.kms.generate_random(NumberOfBytes=1)
    for issuer in broker, owner:
        with refused(DENIED, "no session policy"):
            federate(issuer).kms.list_keys()
        assert federate(issuer, PolicyArns=[{"arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}]).kms.list_keys()["Keys"] == []
    owner.iam.put_user_permissions_boundary(UserName="broker", PermissionsBoundary="arn:aws:iam::aws:policy/IAMReadOnlyAccess")
    with refused(DENIED, "no permissions boundary"):
        job.kms.list_keys()
    with refused("AccessDenied", "no permissions boundary"):
        federate(broker)


def test_it_calls_neither_iam_nor_sts_and_only_a_long_term_key_obtains_it(owner: Account) -> None:
    trust = policy({"Principal": "*", "Action": "sts:AssumeRole"})
    role = {"RoleArn": owner.iam.create_role(RoleName="open", AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "one"}
    owner.iam.put_role_policy(RoleName="open", PolicyName="all", PolicyDocument=policy(EVERYTHING))
    job = federate(owner, EVERYTHING)
    for attempt in job.iam.list_users, job.sts.get_session_token, lambda: job.sts.assume_role(**role):
        with refused("AccessDenied"):
            attempt()
    for session in job.credentials, owner.sts.assume_role(**role)["Credentials"], owner.sts.get_session_token()["Credentials"]:
        with refused("AccessDenied", "session credentials"):
            federate(owner.using(session))


def test_names_tags_and_lifetimes(owner: Account) -> None:
    only = {"Action": "sts:GetFederationToken", "Resource": f"arn:aws:sts::{owner.id}:federated-user/job"}
    broker, tags = owner.create_user("broker", only), [{"Key": "team", "Value": "web"}]
    with refused("AccessDenied", "federated-user/other"):
        federate(broker, Name="other")
    with refused("AccessDenied", "sts:TagSession"):
        federate(broker, Tags=tags)
    with refused("ValidationError", "policyArns"):
        federate(broker, PolicyArns=[{"arn": f"arn:aws:iam::{owner.id}:policy/absent"}])
    for issuer, hours in (broker, 12), (owner, 1):
        assert round((federate(issuer).credentials["Expiration"].timestamp() - time.time()) / 3600) == hours
    keys = {"aws:PrincipalTag/team": "web", "aws:PrincipalType": "FederatedUser", "aws:PrincipalArn": only["Resource"], "aws:userid": f"{owner.id}:job"}
    described = EVERYTHING | {"Condition": {"StringEquals": keys, "Null": {"aws:username": "true"}}}
    assert federate(owner, described, Tags=tags).kms.list_keys()["Keys"] == []
    with refused(DENIED):
        federate(owner, described).kms.list_keys()


def test_key_policies_and_grants_that_name_the_user_apply_within_the_session_policy(owner: Account) -> None:
    broker = owner.create_user("broker", {"Action": "sts:GetFederationToken", "Resource": "*"})
    wide, empty = federate(broker, EVERYTHING), federate(broker, Name="empty")
    root, user = EVERYTHING | {"Principal": {"AWS": owner.id}}, EVERYTHING | {"Principal": {"AWS": broker.identity[0]}}
    allowed, granted = create(owner.kms, Policy=policy(root, user)), create(owner.kms)
    owner.kms.create_grant(KeyId=granted, GranteePrincipal=broker.identity[0], Operations=["Encrypt"])
    for key in allowed, granted:
        assert encrypt(wide.kms, key)
        with refused(DENIED, "no session policy"):
            encrypt(empty.kms, key)
    direct = EVERYTHING | {"Principal": {"AWS": [wide.identity[0], empty.identity[0]]}}
    assert encrypt(empty.kms, create(owner.kms, Policy=policy(root, direct)))
    forbidden = create(owner.kms, Policy=policy(root, direct, user | {"Effect": "Deny"}))
    owner.iam.update_user(UserName="broker", NewUserName="renamed")
    with refused(DENIED, "explicit deny"):
        encrypt(wide.kms, forbidden)


def test_it_ends_with_its_key_its_user_and_its_account(owner: Account) -> None:
    cloud, named = owner.cloud, ("--account-id", owner.id)
    leaked, deleted, other = (owner.create_user(name, EVERYTHING) for name in ("leaked", "deleted", "other"))
    of_leaked, of_deleted, of_other, of_root = map(federate, (leaked, deleted, other, owner))
    operate(cloud, "disable-key", "--access-key-id", leaked.credentials["AccessKeyId"])
    owner.recreate_user("deleted", EVERYTHING)
    wait_until_ended(of_leaked, of_deleted)
    assert works(of_other) and works(of_root)
    owner = owner.using(operate(cloud, "reset-root", *named))
    wait_until_ended(of_root)
    assert works(of_other)

    operate(cloud, "suspend", *named)
    wait_until_ended(of_other)
    operate(cloud, "resume", *named)
    wait_for(lambda: works(other))
    assert not works(of_other)
    of_other, of_root = federate(other), federate(owner)
    owner.iam.delete_access_key(AccessKeyId=owner.credentials["AccessKeyId"])
    wait_until_ended(of_root)
    cloud.command("account", "revoke-credentials", *named)
    wait_until_ended(of_other)


def test_its_events_name_who_obtained_it(owner: Account) -> None:
    broker = owner.create_user("broker", EVERYTHING)
    job = federate(broker, EVERYTHING)
    create(job.kms)
    trail = owner.client("cloudtrail")
    identity = wait_for(lambda: records(trail, EventName="CreateKey"))[0]["userIdentity"]
    arn, user_id = broker.identity
    assert (identity["type"], identity["arn"]) == ("FederatedUser", job.identity[0])
    issuer = {"type": "IAMUser", "principalId": user_id, "arn": arn, "accountId": owner.id, "userName": "broker"}
    assert identity["sessionContext"]["sessionIssuer"] == issuer
    issued = wait_for(lambda: records(trail, EventName="GetFederationToken"))[0]["responseElements"]
    assert set(issued["credentials"]) == {"accessKeyId", "expiration"} and issued["federatedUser"]["arn"] == job.identity[0]
