"""docs/reference/backups.md: a record that was not shipped before the histories diverged, and that the database writes again.

The store then lacks the version from which both histories went on, so a difference between them is a conflict.
"""

import contextlib
import json
import sqlite3

import pytest
from backup_store import directory_store, restore, store_outage, wait_until_shipped
from disasters import dump_database, query, restore_database, stop
from external_stores import connected_store
from faulty_proxy import FIRST, URL, faulty_proxy
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, encrypt, import_material, state
from processes import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("catch_up", ["increment", "full backup"])]
MATERIAL = b"m" * 32


@pytest.fixture
def cloud(tmp_path):
    with faulty_proxy(tmp_path) as proxy, directory_store() as store, Cloud(backup=store, xks_endpoints=[proxy.endpoint()]) as cloud:
        yield cloud


def wait_until_numbered(cloud):
    wait_for(lambda: query(cloud, "SELECT COUNT(*) FROM unsealed") == [(0,)])


def numbered_dump(cloud):
    wait_until_numbered(cloud)
    return dump_database(cloud)


def merge_histories(cloud, catch_up, shared, lost, current, fork=numbered_dump):
    """Makes the `shared` and the `lost` calls while the store is away, and the `current` ones after the rollback.

    Returns the ids of the conflicts, by the last part of their records' ids.
    """
    with store_outage(cloud):
        shared()
        dump = fork(cloud)
        lost()
        cloud.create_account()
        stop(cloud)
    if catch_up == "full backup":
        cloud.command("backup", "claim")
    cloud.front_end.start()
    wait_until_shipped(cloud)
    restore_database(cloud, dump)
    cloud.front_end.start()
    current()

    done = restore(cloud, "merge", check=False)
    print(done.stdout, done.stderr)
    assert "The merge is complete" in done.stdout
    wait_until_shipped(cloud)
    return {it["record"].split("/")[-1]: it["id"] for it in json.loads(cloud.command("restore", "conflicts", "--json").stdout)}


def take_lost(cloud):
    cloud.command("restore", "resolve", "--all", "--take-lost")
    wait_until_shipped(cloud)


def test_an_alias_that_one_history_deleted_and_the_other_replaced_is_a_conflict(cloud, catch_up):
    kms = cloud.create_account().kms
    first, second = create(kms), create(kms)

    def current():
        kms.create_alias(AliasName="alias/new", TargetKeyId=second)
        kms.delete_alias(AliasName="alias/replaced")
        kms.create_alias(AliasName="alias/replaced", TargetKeyId=second)

    def aliases():
        return [it["AliasName"] for it in kms.list_aliases(KeyId=second)["Aliases"]]

    conflicts = merge_histories(
        cloud, catch_up, lambda: kms.create_alias(AliasName="alias/replaced", TargetKeyId=first), lambda: kms.delete_alias(AliasName="alias/replaced"), current
    )
    assert (set(conflicts), aliases()) == ({"replaced"}, ["alias/new", "alias/replaced"])
    take_lost(cloud)
    assert aliases() == ["alias/new"]


def test_that_also_holds_for_an_alias_that_the_journal_had_not_numbered_before_the_fork(cloud, catch_up):
    kms, names = cloud.create_account().kms, []
    first, second = create(kms), create(kms)

    def unnumbered_dump():
        names.append(f"alias/{len(names)}")
        kms.create_alias(AliasName=names[-1], TargetKeyId=first)
        dump = dump_database(cloud, f"dump-{len(names)}")
        with contextlib.closing(sqlite3.connect(dump)) as database:
            return any(names[-1] in records for (records,) in database.execute("SELECT records FROM unsealed")) and dump

    def current():
        # This alias can be in the same revision as the other, but it replaces nothing.
        kms.create_alias(AliasName="alias/new", TargetKeyId=first)
        wait_until_numbered(cloud)
        kms.update_alias(AliasName="alias/new", TargetKeyId=second)
        kms.delete_alias(AliasName=names[-1])
        kms.create_alias(AliasName=names[-1], TargetKeyId=second)

    conflicts = merge_histories(cloud, catch_up, lambda: None, lambda: kms.delete_alias(AliasName=names[-1]), current, lambda _: wait_for(unnumbered_dump))
    assert set(conflicts) == {names[-1].removeprefix("alias/")}
    take_lost(cloud)
    assert [it["AliasName"] for it in kms.list_aliases(KeyId=second)["Aliases"]] == ["alias/new"]


def test_a_primary_region_is_a_conflict_unless_only_one_history_is_known_to_have_moved_it(cloud, catch_up):
    account, regions = cloud.create_account(), ["us-east-1", "eu-west-1", "eu-north-1"]
    clients = [account.client("kms", it) for it in regions]
    # The index of each key's new primary before the fork, in the lost history and in the database.
    moves = [(1, None, 0), (1, 0, 2), (None, 1, 2), (1, 0, None), (None, 1, None), (None, None, 1)]
    keys = [create(account.kms, MultiRegion=True).split("/")[1] for _ in moves]
    for key in keys:
        for region in regions[1:]:
            account.kms.replicate_key(KeyId=key, ReplicaRegion=region)
    wait_until_shipped(cloud)

    def primary(key):
        (region,) = {it.describe_key(KeyId=key)["KeyMetadata"]["MultiRegionConfiguration"]["PrimaryKey"]["Region"] for it in clients}
        return regions.index(region)

    def move(phase):
        for key, targets in zip(keys, moves, strict=True):
            if targets[phase] is not None:
                clients[primary(key)].update_primary_region(KeyId=key, PrimaryRegion=regions[targets[phase]])

    def current():
        # The first revision after the fork is always in doubt.
        cloud.create_account()
        wait_until_numbered(cloud)
        move(2)

    conflicts = merge_histories(cloud, catch_up, lambda: move(0), lambda: move(1), current)
    assert (set(conflicts), [primary(it) for it in keys]) == (set(keys[:3]), [0, 2, 2, 0, 1, 1])
    take_lost(cloud)
    assert [primary(it) for it in keys] == [1, 0, 1, 0, 1, 1]


def test_a_replica_that_both_histories_created_undoes_no_change_of_the_rotation(cloud, catch_up):
    account, regions = cloud.create_account(), ["us-east-1", "us-west-2"]
    kms, clients = account.kms, [account.client("kms", it) for it in regions]
    # The period in days that the lost history and the database set. 0 disables the rotation.
    changes = [(0, None), (None, 0), (200, None), (None, 200), (200, 300)]
    keys = [create(kms, MultiRegion=True).split("/")[1] for _ in changes]
    for key in keys:
        kms.enable_key_rotation(KeyId=key, RotationPeriodInDays=100)
    wait_until_shipped(cloud)

    def change(phase):
        for key, days in zip(keys, changes, strict=True):
            if days[phase]:
                kms.enable_key_rotation(KeyId=key, RotationPeriodInDays=days[phase])
            elif days[phase] == 0:
                kms.disable_key_rotation(KeyId=key)
            kms.replicate_key(KeyId=key, ReplicaRegion=regions[1])

    def current():
        # The first revision after the fork is always in doubt.
        cloud.create_account()
        wait_until_numbered(cloud)
        change(1)

    def periods():
        return [{it.get_key_rotation_status(KeyId=key).get("RotationPeriodInDays", 0) for it in clients} for key in keys]

    merge_histories(cloud, catch_up, lambda: None, lambda: change(0), current)
    assert periods() == [{0}, {0}, {200}, {200}, {300}]
    take_lost(cloud)
    assert periods() == [{0}, {0}, {200}, {200}, {200}]


def test_a_key_store_that_only_one_history_has_disconnected_is_a_conflict(cloud, catch_up):
    kms = cloud.create_account().kms
    reconnected, disconnected, renamed = stores = [connected_store(kms, URL, f"/{it}", FIRST) for it in "abc"]
    kms.disconnect_custom_key_store(CustomKeyStoreId=disconnected)

    def shared():
        kms.disconnect_custom_key_store(CustomKeyStoreId=reconnected)
        connect(kms, disconnected)
        kms.update_custom_key_store(CustomKeyStoreId=renamed, NewCustomKeyStoreName="other")

    def current():
        connect(kms, reconnected)
        kms.disconnect_custom_key_store(CustomKeyStoreId=disconnected)
        for name in "third", "other":
            kms.update_custom_key_store(CustomKeyStoreId=renamed, NewCustomKeyStoreName=name)

    def states():
        return [kms.describe_custom_key_stores(CustomKeyStoreId=it)["CustomKeyStores"][0]["ConnectionState"] for it in stores]

    conflicts = merge_histories(cloud, catch_up, shared, lambda: None, current)
    assert (set(conflicts), states()) == ({reconnected, disconnected}, ["CONNECTED", "DISCONNECTED", "CONNECTED"])
    take_lost(cloud)
    assert states() == ["DISCONNECTED", "CONNECTED", "CONNECTED"]


def test_imported_material_that_only_one_history_has_deleted_is_a_conflict(cloud, catch_up):
    kms = cloud.create_account().kms
    deleted_since, deleted_in_lost = keys = [create(kms, Origin="EXTERNAL") for _ in range(2)]
    for key in keys:
        import_material(kms, key, MATERIAL)
    blob = encrypt(kms, deleted_since)
    for key in keys:
        kms.delete_imported_key_material(KeyId=key)

    def shared():
        for key in keys:
            import_material(kms, key, MATERIAL)

    def current():
        kms.delete_imported_key_material(KeyId=deleted_since)
        for description in "changed", "":
            kms.update_key_description(KeyId=deleted_in_lost, Description=description)

    conflicts = merge_histories(cloud, catch_up, shared, lambda: kms.delete_imported_key_material(KeyId=deleted_in_lost), current)
    assert (set(conflicts), [state(kms, it) for it in keys]) == ({it.split("/")[1] for it in keys}, ["PendingImport", "Enabled"])
    cloud.command("restore", "resolve", conflicts[deleted_in_lost.split("/")[1]], "--take-lost")
    cloud.command("restore", "resolve", "--all", "--keep")
    wait_until_shipped(cloud)
    assert [state(kms, it) for it in keys] == ["PendingImport"] * 2
    import_material(kms, deleted_since, MATERIAL)
    assert_decrypts(kms, blob)
