"""A write that follows another front end's change at once does not act on its own outdated caches."""

import contextlib

import pytest
from botocore.exceptions import ClientError
from installation import Cloud
from kms_keys import create
from postgres import Postgres
from processes import wait_for
from tenant import policy, refused

ROUNDS = range(5)


@pytest.fixture(scope="module")
def cloud():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2) as cloud:
        yield cloud


def is_accepted(call, **request):
    with contextlib.suppress(ClientError):
        return call(**request)


def test_no_grant_is_created_after_its_parent_or_its_key_has_ended(cloud):
    owner = cloud.create_account()
    user = owner.create_user("grantee")
    other = user.client("kms", front_end=cloud.front_ends[0])
    terms = {"KeyId": create(owner.kms), "GranteePrincipal": user.identity[0]}

    for _ in ROUNDS:
        parent = owner.kms.create_grant(**terms, Operations=["CreateGrant", "Encrypt"])["GrantId"]
        wait_for(lambda: is_accepted(other.create_grant, **terms, Operations=["Encrypt"]))
        owner.kms.disable_key(KeyId=terms["KeyId"])
        with refused("DisabledException"):
            other.create_grant(**terms, Operations=["Encrypt"])

        owner.kms.enable_key(KeyId=terms["KeyId"])
        wait_for(lambda: is_accepted(other.create_grant, **terms, Operations=["Encrypt"]))
        owner.kms.revoke_grant(KeyId=terms["KeyId"], GrantId=parent)
        with refused("AccessDeniedException"):
            other.create_grant(**terms, Operations=["Encrypt"])


@pytest.mark.parametrize("kind", ["key", "user"])
def test_one_retry_suffices_after_a_change_of_a_policy(cloud, kind):
    owner, everything = cloud.create_account(), {"Action": "*", "Resource": "*"}
    user, key = owner.create_user("writer", everything), create(owner.kms)
    other, request = user.client("kms", front_end=cloud.front_ends[0]), {"KeyId": key, "Description": "new"}

    for number in ROUNDS:
        wait_for(lambda: is_accepted(other.update_key_description, **request))
        statement = everything | {"Sid": f"s{number}"}
        if kind == "key":
            owner.kms.put_key_policy(KeyId=key, Policy=policy(statement | {"Principal": {"AWS": owner.id}}))
        else:
            owner.iam.put_user_policy(UserName="writer", PolicyName="more", PolicyDocument=policy(statement))
        assert is_accepted(other.update_key_description, **request) or other.update_key_description(**request)
