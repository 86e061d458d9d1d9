"""Calls that share a database transaction or query."""

from concurrent.futures import ThreadPoolExecutor

from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt


def test_concurrent_creations_fill_the_quota_exactly():
    with Cloud(kms={"keys": 13, "writes_per_second": 0}) as cloud, ThreadPoolExecutor(30) as pool:
        kms = cloud.create_account().kms
        calls = [pool.submit(create, kms) for _ in range(30)]
        errors = [call.exception().response["Error"]["Code"] for call in calls if call.exception()]
        assert errors == ["LimitExceededException"] * 17
        keys = {call.result() for call in calls if not call.exception()}
        assert keys == {key["KeyArn"] for key in kms.list_keys()["Keys"]}
        list(pool.map(lambda key: assert_decrypts(kms, encrypt(kms, key)), keys))


def test_keys_that_are_read_together_keep_their_own_grants_and_last_use(account):
    kms, user = account.kms, account.create_user("grantee")
    keys = [create(kms) for _ in range(12)]
    arn = user.client("sts").get_caller_identity()["Arn"]
    for key in keys[::2]:
        kms.create_grant(KeyId=key, GranteePrincipal=arn, Operations=["Encrypt"])
    with ThreadPoolExecutor(12) as pool:
        calls = [pool.submit(encrypt, user.kms, key) for key in keys]
    assert [call.exception() is None for call in calls] == [True, False] * 6
    first = kms.get_key_last_usage(KeyId=keys[0])["KeyLastUsage"]
    assert first["Operation"] == "Encrypt" and not kms.get_key_last_usage(KeyId=keys[1])["KeyLastUsage"]
    # A key that leaves the cache is not recorded again within the hour.
    kms.update_key_description(KeyId=keys[0], Description="reloaded")
    kms.generate_data_key(KeyId=keys[0], KeySpec="AES_256")
    assert kms.get_key_last_usage(KeyId=keys[0])["KeyLastUsage"] == first
