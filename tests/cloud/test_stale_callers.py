"""A thief who keeps calling can neither outrun a revocation nor throttle it."""

import contextlib
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from installation import Cloud
from kms_keys import create
from processes import wait_for
from tenant import policy

EVERYTHING = {"Action": "*", "Resource": "*"}


@contextlib.contextmanager
def repeating(call, threads=3):
    """Repeats `call` from before the body until after it, and yields the outcomes so far."""
    outcomes, stop = [], threading.Event()

    def repeat():
        while not stop.is_set():
            try:
                outcomes.append(call() and "OK")
            except ClientError as error:
                outcomes.append(error.response["Error"]["Code"])

    with ThreadPoolExecutor(threads) as pool:
        running = [pool.submit(repeat) for _ in range(threads)]
        try:
            wait_for(lambda: outcomes)
            yield outcomes
        finally:
            stop.set()
        for thread in running:
            thread.result()


def test_a_thief_keeps_no_key_through_a_reset_of_the_root_user(cloud):
    account = cloud.create_account()
    iam = account.iam
    with repeating(iam.create_access_key) as outcomes:
        renewed = json.loads(cloud.command("account", "reset-root", "--account-id", account.id).stdout)
        wait_for(lambda: "InvalidClientTokenId" in outcomes)
    keys = account.using(renewed).iam.list_access_keys()["AccessKeyMetadata"]
    assert [key["AccessKeyId"] for key in keys] == [renewed["AccessKeyId"]]


def test_a_thief_cannot_undo_a_deny_through_another_front_end(postgres_cloud):
    account = postgres_cloud.create_account()
    iam = account.create_user("thief", EVERYTHING).client("iam", front_end=postgres_cloud.front_ends[0])
    lock = {"UserName": "thief", "PolicyName": "lock"}
    with repeating(lambda: iam.delete_user_policy(**lock)) as outcomes:
        account.iam.put_user_policy(**lock, PolicyDocument=policy(EVERYTHING | {"Effect": "Deny"}))
        wait_for(lambda: {"OK", "AccessDenied"} & set(outcomes))
    assert "OK" not in outcomes and account.iam.get_user_policy(**lock)


def test_a_thief_cannot_undo_a_key_policy_through_another_front_end(postgres_cloud):
    account = postgres_cloud.create_account()
    thief, admin = account.create_user("thief"), EVERYTHING | {"Principal": {"AWS": account.id}}
    stolen = policy(admin, EVERYTHING | {"Principal": {"AWS": thief.identity[0]}})
    key, kms = create(account.kms, Policy=stolen), thief.client("kms", front_end=postgres_cloud.front_ends[0])
    with repeating(lambda: kms.put_key_policy(KeyId=key, Policy=stolen)) as outcomes:
        wait_for(lambda: "OK" in outcomes)
        outcomes.clear()
        account.kms.put_key_policy(KeyId=key, Policy=policy(admin))
        wait_for(lambda: "AccessDeniedException" in outcomes, lambda: set(outcomes), timeout=30)
    assert account.kms.get_key_policy(KeyId=key)["Policy"] == policy(admin)


@pytest.mark.slow
def test_a_stolen_key_cannot_throttle_its_own_revocation():
    with Cloud(limits={"requests_per_second": 4}, kms={"requests_per_second": 8, "writes_per_second": 4}) as cloud:
        account = cloud.create_account()
        thief, key = account.create_user("thief"), create(account.kms)
        iam, kms, throttled = thief.iam, thief.kms, {"Throttling", "ThrottlingException"}
        for flood, revoke in [
            (lambda: kms.enable_key(KeyId=key), lambda: account.kms.disable_key(KeyId=key)),
            (iam.list_users, lambda: account.iam.delete_access_key(UserName="thief", AccessKeyId=thief.credentials["AccessKeyId"])),
        ]:
            with repeating(flood) as outcomes:
                wait_for(lambda: sum(it in throttled for it in outcomes) > 50)
                revoke()
