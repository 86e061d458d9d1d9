"""Random calls are shipped, rolled back and merged. `SEEDS` sets the number of fresh seeds, and `SEED` the first.

An odd seed writes again before the merge. Every second pair of seeds rolls the HSMs back with the database.
Of the other pairs, every second one uses PostgreSQL. Each seed also runs with a backup that is behind when the
histories diverge, so that the store lacks their common state.
"""

import contextlib
import json
import os
import random
import re

import pytest
from backup_store import directory_store, restore, store_outage, wait_until_shipped
from disasters import differences, stop
from external_stores import connected_store, external_key
from faulty_proxy import FIRST, URL, faulty_proxy
from installation import Cloud
from issuer import Key
from kms_keys import assert_decrypts, connect, state
from postgres import Postgres
from processes import ROOT
from random_calls import EXEMPT, GROWING, ISSUERS, OPERATIONS, Caller
from signers import error_of
from snapshots import PostgresSnapshot, Snapshot

# These follow from other resources, or tell when both histories made the same change.
DERIVED = {"AttachmentCount", "PermissionsBoundaryUsageCount", "Aliases", "Roles", "CreateDate", "CreationDate", "LastUpdatedDate"}
# These combine several changes of a key, its replicas and its store. Decrypting checks their material.
COMBINED = {
    "KeyState", "Enabled", "Rotations", "CurrentKeyMaterialId", "ExpirationModel", "MultiRegionConfiguration", "DeletionDate",
    "PendingDeletionWindowInDays", "KeyRotationEnabled", "NextRotationDate", "RotationPeriodInDays", "KeyId",
}
SHARED_BY_REGIONS = {"KeyRotationEnabled", "NextRotationDate", "RotationPeriodInDays", "MultiRegionConfiguration"}


FIXED_SEEDS = [
    1666670747,  # The merge starts the waiting period of a primary key whose last replica is gone.
    359613187,  # The lost history deletes an unshipped alias, and the database replaces it.
    101672075,  # The database connects a key store whose disconnection was not shipped.
    511298625,  # The lost history deletes material whose import was not shipped, and imports it again.
    652204443,  # The database undoes an unshipped change of a record that the lost history deletes.
    8381987,  # A lost key returns to a key store that a conflict keeps disconnected.
]
# How the lost history's backup catches up, if it was behind.
LAGS = [None, "increment", "full backup"]


@pytest.fixture
def seed(request):
    offset = getattr(request, "param", 0)
    return offset if offset in FIXED_SEEDS else int(os.environ.get("SEED", 8 * random.getrandbits(28))) + offset


@pytest.fixture
def postgres(seed):
    with Postgres() if seed & 6 == 4 else contextlib.nullcontext() as server:
        yield server


@pytest.fixture
def cloud(tmp_path, postgres):
    database = {"database": postgres.url} if postgres else {}
    with faulty_proxy(tmp_path) as proxy, directory_store() as store:
        # No server has these URLs, so the keys must not be fetched.
        (tmp_path / "keys.json").write_text(json.dumps({"keys": [Key().jwk()]}))
        issuers = [{"url": it, "keys_file": str(tmp_path / "keys.json")} for it in ISSUERS]
        with Cloud(backup=store, xks_endpoints=[proxy.endpoint()], oidc_issuers=issuers, **database) as cloud:
            yield cloud


def test_every_writing_operation_is_generated_or_exempt():
    pages = "".join((ROOT / f"docs/reference/{it}.md").read_text() for it in ("iam", "kms"))
    assert sorted(re.findall(r"^\| `(\w+)` \| yes ", pages, re.MULTILINE)) == sorted([*OPERATIONS, *EXEMPT])


@pytest.mark.slow
def test_every_generated_operation_can_succeed(cloud):
    missing = set(OPERATIONS)
    for seed in range(20):
        if missing:
            caller = Caller(cloud.create_account(), seed)
            caller.call(GROWING * 2 + ["CreateKey"] * 5)
            caller.call(OPERATIONS + sorted(missing) * 2)
            missing -= caller.succeeded
    assert not missing


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0], indirect=True)
def test_a_repeated_merge_does_not_decide_the_conflict_of_a_key_whose_store_is_gone(cloud, seed):
    kms = cloud.create_account().kms
    store = connected_store(kms, URL, "/store", FIRST)
    wait_until_shipped(cloud)
    stop(cloud)
    snapshot = Snapshot(cloud, "database")
    cloud.front_end.start()
    external_key(kms, store)
    wait_until_shipped(cloud)
    stop(cloud)
    snapshot.roll_back()
    cloud.front_end.start()
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    kms.delete_custom_key_store(CustomKeyStoreId=store)

    assert "its key store no longer exists" in restore(cloud, "merge", check=False).stdout
    wait_until_shipped(cloud)
    assert "0 merged, 0 left" in restore(cloud, "merge").stdout
    assert kms.list_keys()["Keys"] == []


def shared_value(facts, name):
    """What all regions of a key have in common in the member `name`."""
    values = [json.loads(it) for member, it in facts if member == name]
    return [it["PrimaryKey"] for it in values] if name == "MultiRegionConfiguration" else values


def shared_values_in_conflict(merged, key, states, reasons):
    """The members in which a region follows another region, whose conflict keeps the database's value instead of the lost one."""
    names = set()
    for identity, kept in states[3].items():
        if identity.endswith(f":key/{key}") and any(("record", it) in kept for it in reasons):
            for name in SHARED_BY_REGIONS:
                lost, current, result = (shared_value(it.get(identity, ()), name) for it in states[1:])
                if lost != current == result == shared_value(merged, name):
                    names.add(name)
    return names


def assert_both_histories_hold(states, conflicts, shipped):
    """Outside a conflict, the result has what either history added, and nothing that either removed. `shipped` is the last state that both backups have."""
    # A conflict that only asks for a review must not change the result.
    reasons = {it["record"]: it["reason"] for it in conflicts if not it["reason"].startswith("the merge changes what it permits")}
    touched = " ".join(it for it in states[0] | states[2] if states[0].get(it) != states[2].get(it))
    for identity in set().union(*states):
        base, lost, current, merged = ({fact for fact in it.get(identity, ()) if fact[0] not in DERIVED} for it in states)
        named = [reasons[it] for name, it in base | lost | current if name == "record" and it in reasons]
        if ("Enabled", "true") in base and any(("KeyState", f'"{it}"') in lost | current for it in ("Disabled", "PendingDeletion")):
            assert ("Enabled", "false") in merged, identity
        if ("Status", '"Active"') in base - (lost & current):
            assert ("Status", '"Active"') not in merged, identity
        # The database has put the record back as the store has it, so it has no change that the lost deletion would discard.
        is_plain_deletion = base and not lost and current == {it for it in shipped.get(identity, ()) if it[0] not in DERIVED}
        if named or (is_plain_deletion and not merged):
            continue
        wrong = merged ^ ((lost | current) - (base - (lost & current)))
        relatives = [identity.split("/")[-1], *(json.loads(it) for name, it in merged if name == "CustomKeyStoreId")]
        if ":key/" in identity and any(it in touched for it in relatives):
            wrong = {it for it in wrong if it[0] not in COMBINED}
        # A key is unavailable while its key store is disconnected, and the merge reports only the key store as a conflict.
        is_store_held = any(it in reasons and ("ConnectionState", '"DISCONNECTED"') in states[3].get(it, ()) for it in relatives[1:])
        if is_store_held and ("KeyState", '"Unavailable"') in merged:
            wrong = {it for it in wrong if it[0] not in ("KeyState", "Enabled")}
        if ":key/mrk-" in identity:
            followed = shared_values_in_conflict(merged, relatives[0], states, reasons)
            wrong = {it for it in wrong if it[0] not in followed}
        assert not wrong, "\n".join(map(str, [identity, *(sorted(it & wrong) for it in (base, lost, current, merged))]))


def assert_no_material_is_lost(caller, conflicts):
    """Imported material may have been deleted, or be the subject of a conflict."""
    for store in caller.account.kms.describe_custom_key_stores()["CustomKeyStores"]:
        connect(caller.account.kms, store["CustomKeyStoreId"])
    for key, blob in caller.blobs:
        kms = caller.client_of(key)
        if any(key.split("/")[1] in it["record"] and re.search("imported|key store", it["reason"]) for it in conflicts):
            continue
        error_of(kms.cancel_key_deletion, KeyId=key)
        if state(kms, key) != "PendingImport":
            kms.enable_key(KeyId=key)
            assert_decrypts(kms, blob)


@pytest.mark.slow
@pytest.mark.parametrize("lag", LAGS)
@pytest.mark.parametrize("seed", [*range(int(os.environ.get("SEEDS", "6"))), *FIXED_SEEDS], indirect=True)
def test_a_merge_gives_back_exactly_what_was_lost(cloud, postgres, seed, lag):
    print(f"SEED={seed} SEEDS=1")
    caller, bystander = (Caller(cloud.create_account(), f"{seed}{it}") for it in "ab")
    caller.call(GROWING * 3 + ["CreateKey"] * 5)
    if lag:
        wait_until_shipped(cloud)
    shipped = caller.shown() if lag else {}
    with store_outage(cloud) if lag else contextlib.nullcontext():
        caller.call(OPERATIONS + (GROWING if lag else []))
        base, known = caller.shown(), list(caller.earlier)
        if not lag:
            wait_until_shipped(cloud)
        stop(cloud)
        snapshot = PostgresSnapshot(postgres) if postgres else Snapshot(cloud, "machine" if seed & 2 else "database")
        cloud.front_end.start()
        caller.call(OPERATIONS * 2)
        if lag == "full backup":
            stop(cloud)
    if lag == "full backup":
        cloud.command("backup", "claim")
        cloud.front_end.start()
    caller.call(GROWING)
    bystander.call(GROWING)
    before = {it: (it.shown(), it.allowed()) for it in (caller, bystander)}
    wait_until_shipped(cloud)
    stop(cloud)
    snapshot.roll_back()
    cloud.front_end.start()
    assert caller.shown() == base != before[caller][0]
    if seed & 1:
        caller.earlier = known
        caller.call(caller.random.sample(OPERATIONS * 2, caller.random.choice([10, 40, 120])))
    current = caller.shown()

    plan, done = (restore(cloud, "merge", *options, check=False) for options in (["--dry-run"], []))
    print(done.stdout, done.stderr)
    planned, applied = (re.findall(r"^(?:merged|left|conflict) .*", it.stdout, re.MULTILINE) for it in (plan, done))
    conflicts = json.loads(cloud.command("restore", "conflicts", "--json").stdout)
    assert planned == applied and "The merge is complete" in done.stdout and done.returncode == bool(conflicts)
    assert {it["account"] for it in conflicts} <= ({caller.account.id} if seed & 1 else set())
    # Without the common state, nothing shows whether the lost history had the material that it deleted, so that is a conflict.
    undecided = {it["record"].split("/")[1] for it in conflicts if lag and "imported or deleted its material" in it["reason"]}
    assert {key.split("/")[1] for kind, key in differences(done) if kind == "missing"} <= undecided
    wait_until_shipped(cloud)
    for it in [bystander] if seed & 1 else before:
        assert it.shown() == before[it][0]
        assert it.allowed() == before[it][1]
    assert_both_histories_hold([base, before[caller][0], current, caller.shown()], conflicts, shipped)
    assert_no_material_is_lost(caller, conflicts)
    # The material of an undecided key is still missing, for which a merge exits with 1.
    again = restore(cloud, "merge", check=False)
    missing, still_missing = ({key for kind, key in differences(it) if kind == "missing"} for it in (done, again))
    assert "0 merged, 0 left" in again.stdout and (still_missing, again.returncode) == (missing, bool(missing)), again.stdout + again.stderr
