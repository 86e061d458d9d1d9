"""docs/reference/backups.md: nothing is replaced or destroyed without proof, and the result is checked."""

import contextlib
import json
import re
import shutil
import time

import pytest
from backup_store import delete_state, directory_store, drill, kill_everything, logs, restore, store_directory, wait_until_shipped
from daemons import generate_key, has_key, running
from disasters import differences, dump_database, query, restore_database, stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt, state
from postgres import Postgres
from processes import wait_for
from records import editor
from remedies import finding, follow_status, open_findings, paste, status, wait_for_finding, wait_for_lines
from signers import Signer, error_of
from snapshots import Snapshot, empty, start_later
from tenant import Account

pytestmark = pytest.mark.slow


@pytest.fixture
def cloud():
    with directory_store() as store, Cloud(backup=store) as cloud:
        yield cloud


def chains(cloud, stream="service-1"):
    return sorted(store_directory(cloud).glob(f"backups/*/{stream}/*"))


def test_the_chain_of_rolled_back_hsms_outlasts_retention_until_a_period_after_it_is_given_up(cloud):
    account = cloud.create_account()
    snapshot = Snapshot(cloud, "service HSMs")
    cloud.front_end.start()
    signer = Signer(account)
    wait_until_shipped(cloud)
    abandoned = chains(cloud)[-1]
    snapshot.roll_back()
    cloud.front_end.start()
    lost = wait_for_finding(cloud, "service-1 has lost writes.")
    assert lost["severity"] == "critical" and str(abandoned.relative_to(store_directory(cloud))) in lost["cause"]
    assert signer.arn in wait_for_finding(cloud, "service-1 lacks 1 key materials")["cause"]
    assert cloud.front_end.metrics()["abandoned_chains"] == cloud.front_end.metrics()['missing_key_materials{owner="provider"}'] == 1
    assert "restore merge" in cloud.command("check", "keys", "--acknowledge", check=False).stderr
    plan = restore(cloud, "merge", "--dry-run")
    assert "wanted service-1 " in plan.stdout and not plan.stderr
    wait_until_shipped(cloud)
    assert drill(cloud, check=False).returncode == 1

    late = start_later(cloud, 32)
    assert "service-1 has lost writes" in cloud.command("deletions", "resume", check=False, env=late).stderr
    time.sleep(15)
    assert abandoned.exists()
    assert differences(cloud.command("restore", "accept-loss", env=late)) == [("missing", signer.arn)]
    cloud.command("restore", "reopen", abandoned.relative_to(store_directory(cloud)), env=late)
    assert "service-1 has lost writes" in cloud.command("deletions", "resume", check=False, env=late).stderr
    cloud.command("restore", "accept-loss", env=late)
    time.sleep(15)
    assert abandoned.exists()
    cloud.command("deletions", "resume", env=start_later(cloud, 64))
    wait_for(lambda: not abandoned.exists(), lambda: cloud.command("status", check=False).stdout)
    wait_for(lambda: not finding(cloud, "service-1 lacks"))


def test_a_clusters_lost_writes_are_offered_although_the_database_has_lost_its_record_of_them(cloud):
    def metadata():
        return set(store_directory(cloud).glob("backups/*/metadata/*/*"))

    account = cloud.create_account()
    cluster = account.create_cluster().bring_up()
    snapshot, dump = Snapshot(cloud, "a tenant's HSMs"), dump_database(cloud)
    cloud.front_end.start()
    create(account.kms)
    wait_for(lambda: cluster.casemate("cluster", "status", check=False).returncode == 0)
    generate_key(cluster, "lost")
    wait_until_shipped(cloud, cluster)
    snapshot.roll_back()
    shipped = metadata()
    cloud.front_end.start()
    wait_for_finding(cloud, f"{cluster.id} has lost writes.")
    wait_until_shipped(cloud, cluster)
    restore_database(cloud, dump)
    for path in metadata() - shipped:
        path.unlink()
    cloud.front_end.start()
    wait_for_finding(cloud, "The database has lost writes.")
    wait_until_shipped(cloud, cluster)
    (backup,) = re.findall(rf"^offered {cluster.id} (\S+)$", restore(cloud, "merge", check=False).stdout, re.MULTILINE)
    assert "offered" not in restore(cloud, "merge", check=False).stdout
    clone = account.create_cluster(SourceBackupId=backup)
    clone.ca = cluster.ca
    clone.create_hsm()
    clone.wait("ACTIVE", 1)
    clone.configure()
    assert has_key(clone, "lost") and not has_key(cluster, "lost")


def test_without_a_store_a_merge_searches_the_local_backups_and_names_the_rest():
    with Cloud() as cloud:
        account = cloud.create_account()
        snapshot = Snapshot(cloud, "service HSMs")
        cloud.front_end.start()
        saved = Signer(account)
        cloud.command("backup", "export", "--output", cloud.directory / "backups")
        lost = Signer(account)
        snapshot.roll_back()
        cloud.front_end.start()
        assert wait_for_finding(cloud, "lacks 2 key materials")["remedy"][0]["command"][1:3] == ["restore", "merge"]
        done = paste(cloud, *wait_for_lines(cloud, "lacks 2 key materials"))
        assert (done.returncode, differences(done)) == (1, [("missing", lost.arn)]), done
        saved.sign()
        assert paste(cloud, *wait_for_lines(cloud, "lacks 1 key materials")).returncode == 0
        wait_for(lambda: not finding(cloud, "lacks"))
        assert not list(cloud.directory.glob("merge-*")) and len(running(cloud)) == 1


def test_serve_refuses_an_empty_database_and_leaves_the_store_alone(cloud):
    signer = Signer(cloud.create_account())
    wait_until_shipped(cloud)
    empty(cloud, "database")
    before = sorted(store_directory(cloud).rglob("*"))
    refusal = cloud.command("serve", check=False)
    assert refusal.returncode == 2 and "`casemate-cloud restore database " in refusal.stderr
    assert sorted(store_directory(cloud).rglob("*")) == before
    assert re.match(r"Keys served: no, .* First: The database is empty", cloud.command("status", check=False).stdout)
    assert paste(cloud, *wait_for_lines(cloud, "The database is empty")).returncode == 0
    cloud.front_end.start()
    signer.sign()


def test_a_rolled_back_machine_is_merged_before_anything_has_started(cloud):
    account = cloud.create_account()
    kms, rotated = account.kms, create(account.kms)
    wait_until_shipped(cloud)
    snapshot = Snapshot(cloud, "machine")
    cloud.front_end.start()
    kms.rotate_key_on_demand(KeyId=rotated)
    signer, blob = Signer(account), encrypt(kms, rotated)
    wait_until_shipped(cloud)
    snapshot.roll_back()
    merged = restore(cloud, "merge")
    assert merged.stdout.count("\nrecovered ") == 2
    # The only warning is about the installation's own HSM, which was killed.
    assert all(f"{cloud.directory}/instances/" in line for line in merged.stderr.splitlines()), merged.stderr
    assert "merge" not in follow_status(cloud)
    signer.sign()
    for it in blob, encrypt(kms, rotated):
        assert_decrypts(kms, it)


def test_a_cluster_from_after_the_snapshot_of_a_machine_is_restored_whole(cloud):
    account = cloud.create_account()
    wait_until_shipped(cloud)
    snapshot = Snapshot(cloud, "machine")
    cloud.front_end.start()
    cluster = account.create_cluster().bring_up()
    generate_key(cluster, "own")
    wait_until_shipped(cloud, cluster)
    snapshot.roll_back()

    def customer(command):
        if "delete-hsm" in command:
            error_of(account.hsm.delete_hsm, ClusterId=cluster.id, HsmId=command[command.index("--hsm-id") + 1])

    follow_status(cloud, customer)
    if not cluster.describe()["Hsms"]:
        cluster.create_hsm()
    cluster.wait("ACTIVE", 1)
    cluster.configure()
    assert has_key(cluster, "own")


def test_keys_return_from_a_lost_sites_store(cloud):
    account, lost_store = cloud.create_account(), cloud.settings["backup"]["url"]
    kms, rotated = account.kms, create(account.kms)
    wait_until_shipped(cloud)
    with directory_store() as replica:
        stop(cloud)
        shutil.copytree(store_directory(cloud), replica["url"].removeprefix("file://"), dirs_exist_ok=True)
        cloud.front_end.start()
        kms.rotate_key_on_demand(KeyId=rotated)
        signers, blob = [Signer(account)], encrypt(kms, rotated)
        wait_until_shipped(cloud)
        empty(cloud, "machine")
        cloud.settings["backup"] = replica
        restore(cloud)
        cloud.front_end.start()
        signers.append(Signer(account))
        wait_until_shipped(cloud)

        options = ["--from", lost_store, "--recovery-key", cloud.recovery_key]
        assert cloud.command("restore", "merge", *options).stdout.count("\nrecovered ") == 2
        assert "0 merged, 0 left" in cloud.command("restore", "merge", *options).stdout
        follow_status(cloud)
        for signer in signers:
            signer.sign()
        for it in blob, encrypt(kms, rotated):
            assert_decrypts(kms, it)
        drill(cloud)


def test_commits_are_durable_although_postgresql_defaults_to_asynchronous_ones():
    with Postgres(synchronous_commit="off", wal_writer_delay="10s") as postgres, Cloud(database=postgres.url) as cloud:
        account = cloud.create_account()
        signers = [Signer(account) for _ in range(3)]
        postgres.kill()
        postgres.start()
        assert (postgres.sql("SHOW synchronous_commit"), postgres.sql("SELECT COUNT(*) FROM kms_keys")) == ("off", "3")
        cloud.front_end.kill()
        cloud.front_end.start()
        for signer in signers:
            signer.sign()


def test_material_is_destroyed_if_its_creation_has_failed_and_kept_if_the_commit_was_lost():
    with Cloud() as cloud:
        kms = cloud.create_account().kms
        query(cloud, "CREATE TABLE ended AS SELECT * FROM kms_disposals")
        query(cloud, "CREATE TRIGGER keep AFTER DELETE ON kms_disposals BEGIN INSERT INTO ended VALUES (OLD.id, OLD.scope, OLD.body); END")
        key = create(kms)
        query(cloud, "CREATE TRIGGER fail BEFORE INSERT ON kms_keys BEGIN SELECT RAISE(ABORT, 'refused'); END")
        assert error_of(kms.create_key) == "KMSInternalException"
        wait_for(lambda: query(cloud, "SELECT id FROM kms_disposals WHERE body NOT LIKE '%expires%'"))
        ((material,),) = query(cloud, "SELECT id FROM ended")
        # The commit that stored the first key is undone, and 15 minutes pass.
        kill_everything(cloud)
        query(cloud, "INSERT INTO kms_disposals SELECT * FROM ended")
        query(cloud, "DELETE FROM kms_keys")
        with editor(cloud.directory) as database:
            database.execute("UPDATE kms_disposals SET body = json_replace(body, iif(id = ?, '$.expires', '$.due'), 1)", (material,))
        cloud.front_end.start()
        wait_for(lambda: not query(cloud, "SELECT id FROM kms_disposals"))
        assert key in wait_for_finding(cloud, "service-1 has 1 key materials without a record")["cause"]

        assert "not listed as unknown" in cloud.command("check", "keys", "--release", "kms-0", check=False).stderr
        cloud.command("check", "keys", "--release", material)
        wait_for(lambda: not query(cloud, "SELECT id FROM kms_disposals"))
        cloud.command("check", "keys")


def test_a_clones_writes_are_explained_planned_and_discarded(cloud):
    account = cloud.create_account()
    key = create(account.kms)
    wait_until_shipped(cloud)
    with contextlib.closing(Cloud(backup=cloud.settings["backup"])) as clone:
        # On one machine, the clone's HSM needs another address. Its database keeps production's identity.
        restore(clone, key=cloud.recovery_key)
        (clone.directory / "api.pem").unlink()
        own = {table: query(clone, f"SELECT * FROM {table}") for table in ("deployments", "addresses", "cluster_histories")}
        restore_database(clone, dump_database(cloud))
        for table, rows in own.items():
            query(clone, f"DELETE FROM {table}")
            for row in rows:
                query(clone, f"INSERT INTO {table} VALUES (:id, :scope, :body)", **dict(zip(("id", "scope", "body"), row, strict=True)))
        clone.front_end.start()
        wait_until_shipped(clone)
        Account(clone, account.id, account.credentials).kms.disable_key(KeyId=key)
        wait_until_shipped(clone)
        cause = wait_for_finding(cloud, "Another installation writes")["cause"]
        assert cloud.front_end.address in cause and clone.front_end.address in cause
    cloud.command("backup", "claim")
    wait_for(lambda: not finding(cloud, "Another installation writes"))
    lost = wait_for_finding(cloud, "The database has lost writes.")
    assert re.search(rf"from \S+Z up to \S+Z .*{clone.front_end.address}.*{cloud.front_end.address}", lost["cause"])
    assert "rolled back" in lost["action"] and "clone" in lost["action"]
    assert lost["remedy"][0]["command"][-1] == "--dry-run"

    plan = restore(cloud, "merge", "--dry-run").stdout
    assert f"{key.split('/')[1]}: changed enabled" in plan and "Nothing was changed" in plan
    assert json.loads(query(cloud, "SELECT body FROM kms_keys")[0][0])["enabled"] and finding(cloud, "The database has lost writes.")
    wait_until_shipped(cloud)
    assert lost["choices"][1]["command"][1:] == ["restore", "accept-loss"]
    assert paste(cloud, wait_for_lines(cloud, "The database has lost writes.", "Choice")[-1] + " --yes").returncode == 0
    wait_for(lambda: not open_findings(status(cloud)), lambda: status(cloud)["findings"])
    assert state(account.kms, key) == "Enabled"


@pytest.mark.parametrize("has_base", [True, False], ids=["after a backup", "before any backup"])
def test_a_database_that_is_put_back_after_a_rollback_is_no_second_installation(has_base):
    with directory_store() as store, Cloud(**({"backup": store} if has_base else {})) as cloud:
        kms = cloud.create_account().kms
        if has_base:
            wait_until_shipped(cloud)
        stop(cloud)
        older = dump_database(cloud, "older")

        cloud.settings["backup"] = store
        cloud.front_end.start()
        blobs = [encrypt(kms, create(kms))]
        wait_until_shipped(cloud)
        stop(cloud)
        whole = dump_database(cloud, "whole")

        restore_database(cloud, older)
        cloud.front_end.start()
        blobs.append(encrypt(kms, create(kms)))
        wait_until_shipped(cloud)

        restore_database(cloud, whole)
        cloud.front_end.start()
        wait_until_shipped(cloud)
        assert "--dry-run" not in wait_for_finding(cloud, "The database has lost writes.")["remedy"][0]["command"]
        assert ("The store has no state that this history shares" in follow_status(cloud)) != has_base
        for blob in blobs:
            assert_decrypts(kms, blob)


def test_a_staging_copy_has_the_keys_and_cannot_touch_production(cloud, tmp_path):
    account = cloud.create_account()
    key, cluster = create(account.kms), account.create_cluster().bring_up()
    blob = encrypt(account.kms, key)
    wait_until_shipped(cloud, cluster)
    assert "give the copy its own" in restore(cloud, "copy", check=False).stderr
    daemons = running(cloud)
    with contextlib.closing(Cloud(backup=cloud.settings["backup"], trail={"url": tmp_path.as_uri()})) as copy:
        own = copy.settings["hsms"]
        copy.settings["hsms"] = cloud.settings["hsms"]
        assert "another `hsms.network`" in restore(copy, "copy", key=cloud.recovery_key, check=False).stderr
        copy.settings["hsms"] = own
        delete_state(copy)
        stop(cloud)
        before = sorted(store_directory(cloud).rglob("*"))
        restore(copy, "copy", key=cloud.recovery_key)
        copy.front_end.start()
        staged = Account(copy, account.id, account.credentials)
        assert_decrypts(staged.kms, blob)
        staged.kms.disable_key(KeyId=key)
        (hsm,) = staged.hsm.describe_clusters()["Clusters"][0]["Hsms"]
        assert hsm["EniIp"].startswith(f"127.{copy.network}.")
        staged.hsm.delete_hsm(ClusterId=cluster.id, HsmId=hsm["HsmId"])
        wait_for(lambda: not staged.hsm.describe_clusters()["Clusters"][0]["Hsms"])
        assert "staging copy" in copy.command("status").stdout
        stop(copy)
    assert (sorted(store_directory(cloud).rglob("*")), list(tmp_path.iterdir()), running(cloud)) == (before, [], daemons)
    assert follow_status(cloud) == ""
    assert_decrypts(account.kms, blob)


@pytest.mark.parametrize("stream", ["files", "metadata", "service-1"])
def test_a_flipped_bit_in_the_only_full_backup_is_noticed_at_a_start_and_replaced(cloud, stream):
    Signer(cloud.create_account())
    wait_until_shipped(cloud)
    stop(cloud)
    victim = chains(cloud, stream)[-1] / f"{0:010}"
    victim.write_bytes((content := victim.read_bytes())[:-1] + bytes([content[-1] ^ 1]))
    assert drill(cloud, check=False).returncode == 1
    cloud.front_end.start()
    assert f"{victim.relative_to(store_directory(cloud))} was changed" in wait_for_finding(cloud, "read-back of the backup failed")["cause"]
    assert follow_status(cloud) == "" and cloud.front_end.metrics()["backup_read_back_failed"] == 1
    assert re.search(r"keys checked +\d+ s ago; 1 materials\nbackup read back +\d+ s ago\nlast damage .*\nlast drill +never", cloud.command("status").stdout)
    drill(cloud)
    wait_for(lambda: re.search(r"last drill +\d+ s ago", cloud.command("status").stdout))


def test_a_rotation_does_not_finish_without_its_new_recovery_key(cloud, tmp_path):
    new_key, moved = cloud.directory / "new.key", tmp_path / "moved.key"
    signer = Signer(cloud.create_account())
    wait_until_shipped(cloud)

    def advance(*options, **settings):
        found = re.search(r"is in state (\S+),", cloud.command("rotate", "credentials", "--advance", "none", check=False).stderr)[1]
        return cloud.command("rotate", "credentials", "--advance", found, *options, **settings)

    advance("--new-key", new_key)
    new_key.rename(moved)
    for options in [], ["--new-key", cloud.recovery_key]:
        assert "does not hold the new recovery key" in cloud.command("rotate", "credentials", "--resume", *options, check=False).stderr
    advance("--new-key", moved)
    moved.unlink()
    assert "rotate recovery-key" in advance(check=False).stderr
    cloud.command("rotate", "recovery-key", "--new-key", third := cloud.directory / "third.key")
    stop(cloud)
    cloud.front_end.start()
    assert "is complete" in cloud.command("rotate", "credentials", "--resume", "--new-key", third).stdout, logs(cloud)
    drill(cloud, key=third)
    signer.sign()
