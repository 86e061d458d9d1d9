"""External key stores in the operator's tasks, on two front ends, and beside the previous release."""

import contextlib
import itertools
from unittest import mock

import pytest
from backup_store import delete_state, directory_store, drill, kill_everything, restore, wait_until_shipped
from disasters import dump_database, query, restore_database, stop
from external_stores import connected_store, credential, external_key
from faulty_proxy import FIRST, SECOND, URL, faulty_proxy
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, state
from postgres import Postgres
from previous_release import previous_programs
from processes import wait_for
from tenant import refused
from test_accounts import edit_account, operate
from test_merge import fails, merge

pytestmark = pytest.mark.slow


@pytest.fixture
def proxy(tmp_path):
    with faulty_proxy(tmp_path) as proxy:
        yield proxy


@pytest.fixture
def cloud(proxy):
    with directory_store() as table, Cloud(backup=table, xks_endpoints=[proxy.endpoint()]) as cloud:
        yield cloud


def populate(cloud, prefix="/a"):
    """An account, its store, a key in that, and a ciphertext."""
    account = cloud.create_account()
    store = connected_store(account.kms, URL, prefix, FIRST)
    key = external_key(account.kms, store)
    return account, store, key, encrypt(account.kms, key)


def test_backups_have_the_inner_keys_and_name_the_outer_ones(cloud, proxy, tmp_path):
    account, store, _, blob = populate(cloud)
    note = f"Not covered: the outer keys of the external key store {store} (1). Account {account.id} keeps them behind {URL}"
    wait_until_shipped(cloud)
    calls = len(proxy.requests)
    assert note in cloud.command("backup", "export", "--output", tmp_path / "files").stderr
    for done in cloud.command("check", "keys"), drill(cloud, "--scratch", tmp_path):
        assert note in done.stdout and "Warning" not in done.stdout, done.stdout

    kill_everything(cloud)
    delete_state(cloud)
    endpoints = cloud.settings.pop("xks_endpoints")
    restored = restore(cloud).stdout
    assert note in restored and f"Warning: {store} cannot be used" in restored
    cloud.front_end.start()
    with refused("KMSInvalidStateException", "xks_endpoints"):
        account.kms.decrypt(CiphertextBlob=blob)
    assert len(proxy.requests) == calls
    stop(cloud)
    cloud.settings["xks_endpoints"] = endpoints
    cloud.front_end.start()
    assert_decrypts(account.kms, blob)


def test_check_keys_finds_an_inner_key_without_a_record_and_a_merge_brings_everything_back(cloud, proxy):
    account, store, _, first = populate(cloud)
    wait_until_shipped(cloud)
    dump = dump_database(cloud)
    account.kms.update_custom_key_store(CustomKeyStoreId=store, **credential(SECOND))
    other, new_store, key, second = populate(cloud, "/b")
    other.kms.update_custom_key_store(CustomKeyStoreId=new_store, **credential(SECOND))
    del proxy.credentials[FIRST[0]]
    third = encrypt(account.kms, lost := external_key(account.kms, store, "lost"))
    wait_until_shipped(cloud)
    stop(cloud)
    restore_database(cloud, dump)

    listed = cloud.command("check", "keys", check=False).stdout
    assert all(any(line.startswith("unknown service-1") and line.endswith(it) for line in listed.splitlines()) for it in (key, lost)), listed
    _, merged, left = merge(cloud)
    assert {store, new_store} <= set(merged) and not [it for it in left if "cks-" in it or "us-east-1" in it], left
    cloud.front_end.start()
    assert_decrypts(account.kms, first)
    assert_decrypts(account.kms, third)
    assert_decrypts(other.using(operate(cloud, "reset-root", "--account-id", other.id)).kms, second)
    with refused("XksKeyAlreadyInUseException"):
        external_key(account.kms, store, "lost")


def test_a_rotation_encrypts_the_credential_again_and_names_it(cloud):
    account, store, _, blob = populate(cloud)
    secret = "SELECT body ->> '$.proxy.secret' FROM kms_external_stores"
    before = query(cloud, secret)
    done = cloud.command("rotate", "credentials", cwd=cloud.directory, timeout=900)
    assert f"not replaced: {store}: account {account.id} must rotate its proxy's credential" in done.stdout
    assert query(cloud, secret) != before
    stop(cloud)
    cloud.front_end.start()
    assert_decrypts(account.kms, blob)


def test_closing_an_account_deletes_its_stores_and_inner_keys(cloud):
    (account, *_), (neighbor, store, _, blob) = populate(cloud), populate(cloud)
    operate(cloud, "close", "--account-id", account.id)
    edit_account(cloud, account, "$.state.Closed.delete_at", 1)
    wait_for(lambda: query(cloud, "SELECT id FROM kms_external_stores") == [(store,)], timeout=300)
    assert query(cloud, "SELECT scope FROM kms_outer_keys") == [(f"{store}/outer",)]
    wait_for(lambda: not query(cloud, "SELECT id FROM kms_disposals"))
    cloud.command("check", "keys")
    assert_decrypts(neighbor.kms, blob)


def test_another_front_end_follows_a_new_credential_and_a_disconnection(proxy):
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2, xks_endpoints=[proxy.endpoint()]) as cloud:
        account, store, key, blob = populate(cloud)
        other = account.client("kms", front_end=cloud.front_ends[0])
        assert_decrypts(other, blob)
        account.kms.update_custom_key_store(CustomKeyStoreId=store, **credential(SECOND))
        del proxy.credentials[FIRST[0]]
        wait_for(lambda: not fails(other.decrypt, CiphertextBlob=blob))
        account.kms.disconnect_custom_key_store(CustomKeyStoreId=store)
        wait_for(lambda: state(other, key) == "Unavailable")


def test_a_store_works_as_soon_as_a_front_end_calls_it_connected(proxy):
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2, xks_endpoints=[proxy.endpoint()]) as cloud:
        account, external, _, external_blob = populate(cloud)
        store = create_store(account.create_cluster().bring_up("ab"))
        assert connect(account.kms, store) == "CONNECTED"
        blobs = {external: external_blob, store: encrypt(account.kms, create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))}

        # Only one front end makes the connections, and the other learns of them with a delay.
        for front_end, store, _ in itertools.product(cloud.front_ends, blobs, range(3)):
            kms = account.client("kms", front_end=front_end)
            kms.disconnect_custom_key_store(CustomKeyStoreId=store)
            assert connect(kms, store) == "CONNECTED"
            assert_decrypts(kms, blobs[store])


def test_the_previous_release_uses_such_a_key_and_does_not_damage_it(proxy):
    programs = previous_programs()
    with contextlib.ExitStack() as stack:
        with mock.patch("installation.BIN", programs):
            cloud = stack.enter_context(Cloud(front_ends=2, xks_endpoints=[proxy.endpoint()]))
            account = cloud.create_account()
        old, new = account.client("kms", front_end=cloud.front_ends[0]), account.kms
        cloud.front_end.kill()
        cloud.front_end.start()
        key = external_key(new, connected_store(new, URL, "/a", FIRST))
        blob = encrypt(new, key)
        wait_for(lambda: state(old, key) == "Enabled")
        assert_decrypts(old, blob)
        assert_decrypts(new, encrypt(old, key))
        assert old.describe_custom_key_stores()["CustomKeyStores"] == new.describe_custom_key_stores()["CustomKeyStores"]
        old.update_key_description(KeyId=key, Description="rewritten")
        wait_for(lambda: new.describe_key(KeyId=key)["KeyMetadata"]["Description"])
        assert_decrypts(new, blob)
