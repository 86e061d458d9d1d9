"""docs/operate/backup.md and docs/reference/backups.md: what is unknown about a store or a record is never taken for a "no"."""

import collections
import shutil
import time

import pytest
from backup_store import delete_state, directory_store, kill_everything, logs, restore, s3_store, store_directory, wait_until_shipped
from disasters import query, stop
from faulty_s3 import FaultyS3
from installation import Cloud, read_events
from kms_keys import assert_decrypts, create, encrypt, state
from memory_s3 import MemoryS3
from minio import BUCKET, locked_bucket
from processes import wait_for
from remedies import follow_status, status, text, wait_for_finding, wait_for_lines
from snapshots import Snapshot, empty, start_later
from test_stores import bucket, ship_key, use, wait_for_ids

pytestmark = pytest.mark.slow


@pytest.fixture
def cloud():
    with directory_store() as store, Cloud(backup=store) as cloud:
        yield cloud


def claims(server):
    return [it for it in server.names if "/claims/" in it]


def test_a_mirror_under_another_endpoint_counts_as_a_move():
    with MemoryS3(delay=0) as old, MemoryS3(delay=0) as new, Cloud(backup=old.table("backup")) as cloud:
        kms = cloud.create_account().kms
        ship_key(cloud, kms)
        stop(cloud)
        new.objects, new.names = old.objects.copy(), old.names.copy()
        old.is_down = True
        use(cloud, new.table("backup"))
        assert old.endpoint in wait_for_ids(cloud, "store_unmarked")["store_unmarked"]["cause"]
        blob = ship_key(cloud, kms)
        old.is_down = False
        wait_for_ids(cloud)

        empty(cloud, "machine")
        cloud.settings["backup"] = old.table("backup")
        assert f"has moved to s3://backup at {new.endpoint}" in restore(cloud, check=False).stderr
        cloud.settings["backup"] = new.table("backup")
        restore(cloud)
        cloud.front_end.start()
        assert_decrypts(kms, blob)


def moves(server):
    return sum("/claims/move-" in it for it in server.names)


def test_a_server_that_replicates_in_both_directions_stays_marked():
    with MemoryS3(delay=0) as old, MemoryS3(delay=0) as new, Cloud(backup=old.table("backup")) as cloud:
        kms = cloud.create_account().kms
        ship_key(cloud, kms)
        new.objects, new.names = old.objects, old.names
        use(cloud, new.table("backup"))
        # The mark, and its withdrawal by the front end, which finds it in its own store.
        wait_for(lambda: moves(old) == 2, lambda: text(cloud) + logs(cloud))
        wait_for_ids(cloud)
        assert not new.uploads

        old.objects, old.names = new.objects.copy(), new.names.copy()
        blob = ship_key(cloud, kms)
        empty(cloud, "machine")
        cloud.settings["backup"] = old.table("backup")
        assert f"has moved to s3://backup at {new.endpoint}" in restore(cloud, check=False).stderr

        with MemoryS3(delay=0) as replica:
            replica.objects, replica.names = new.objects, new.names
            cloud.settings["backup"] = replica.table("backup")
            restore(cloud)
        cloud.settings["backup"] = new.table("backup")
        cloud.front_end.start()
        assert_decrypts(kms, blob)


@pytest.mark.parametrize("old_server", ["same", "another"])
def test_a_mark_that_names_only_a_url_gets_its_server_or_is_reported(old_server):
    """Every mark by release 0.8.0 has this form."""
    with MemoryS3(delay=0) as old, MemoryS3(delay=0) as new:
        former = (new if old_server == "same" else old).table("backup") | {"url": "s3://backup/old"}
        present = new.table("backup") | {"url": "s3://backup/new"}
        with Cloud(backup=former) as cloud:
            wait_until_shipped(cloud)
            cloud.command("backup", "move", "--to", present["url"])
            assert moves(old) + moves(new) == 1

            use(cloud, present)
            if old_server == "another":
                wait_for(lambda: "has its `[backup]` table" in text(cloud), lambda: text(cloud))
                assert status(cloud)["claims"]["safe"]["answer"] != "yes"
                cloud.settings["backup"] = former
                cloud.front_end.configure()
                cloud.command("backup", "move", "--to", present["url"])
            wait_for(lambda: moves(old) + moves(new) == 2, lambda: text(cloud) + logs(cloud))
            wait_for_ids(cloud)

            empty(cloud, "machine")
            cloud.settings["backup"] = former
            assert f"has moved to {present['url']} at {new.endpoint}" in restore(cloud, check=False).stderr
            cloud.settings["backup"] = present
            restore(cloud)


@pytest.mark.parametrize("old_server", ["same", "another"])
def test_after_a_rollback_the_successors_url_on_another_server_is_not_taken_for_the_successor(old_server):
    with MemoryS3(delay=0) as old, MemoryS3(delay=0) as new, MemoryS3(delay=0) as wrong:
        former = (new if old_server == "same" else old).table("backup") | {"url": "s3://backup/old"}
        right, mistaken = (it.table("backup") | {"url": "s3://backup/new"} for it in (new, wrong))
        with Cloud(backup=former) as cloud:
            kms = cloud.create_account().kms
            wait_until_shipped(cloud)
            snapshot = Snapshot(cloud, "machine")
            cloud.front_end.start()
            wait_until_shipped(cloud)
            cloud.command("backup", "move", "--to", right["url"])
            use(cloud, right)
            if old_server == "another":
                wait_for(lambda: "has its `[backup]` table" in text(cloud), lambda: text(cloud))
                cloud.settings["backup"] = former
                cloud.front_end.configure()
                cloud.command("backup", "move", "--to", right["url"])
            wait_for(lambda: sum("/old/claims/move-" in it for it in [*old.names, *new.names]) == 2)
            wait_for_ids(cloud)
            ship_key(cloud, kms)

            snapshot.roll_back()
            cloud.settings["backup"] = former
            cloud.front_end.start()
            wait_until_shipped(cloud)
            assert f"later writes are in {right['url']} at {new.endpoint}" in restore(cloud, "merge", check=False).stdout
            assert new.endpoint in wait_for_ids(cloud, "store_moved")["store_moved"]["cause"]
            assert new.endpoint in cloud.command("backup", "move", "--to", mistaken["url"]).stdout
            use(cloud, mistaken)
            wait_for_ids(cloud, "store_unmarked")
            assert status(cloud)["claims"]["safe"]["answer"] != "yes"


def test_a_new_name_for_the_same_server_needs_no_command():
    with bucket() as (server, _, through_proxy), Cloud(backup=server.table("backup")) as cloud:
        wait_until_shipped(cloud)
        use(cloud, through_proxy)
        wait_for(lambda: "another name of the same server" in logs(cloud))
        wait_for_ids(cloud)

        before = claims(server)
        use(cloud, server.table("backup"))
        wait_for_ids(cloud)
        assert claims(server) == before and not any("move-" in it for it in before)


@pytest.mark.parametrize("real_server", [locked_bucket, s3_store], ids=["MinIO", "SeaweedFS"])
def test_a_real_server_is_recognized_under_a_new_name(real_server):
    with real_server() as (table, s3, *others), FaultyS3(s3) as proxy, Cloud(backup=table) as cloud:
        wait_until_shipped(cloud)
        use(cloud, table | {"endpoint": proxy.endpoint})
        wait_for(lambda: "another name of the same server" in logs(cloud), lambda: logs(cloud))
        wait_for_ids(cloud)

        administrator = others[0] if others else s3
        assert not administrator.list_multipart_uploads(Bucket=BUCKET).get("Uploads")


@pytest.mark.parametrize("asked", ["old", "new"])
def test_between_a_move_and_the_switch_a_restore_takes_the_later_store(cloud, asked):
    kms, old = cloud.create_account().kms, store_directory(cloud)
    wait_until_shipped(cloud)
    with directory_store() as new:
        cloud.command("backup", "move", "--to", new["url"])
        shutil.copytree(old, new["url"].removeprefix("file://"), dirs_exist_ok=True)
        blob = ship_key(cloud, kms)
        empty(cloud, "machine")

        if asked == "new":
            cloud.settings["backup"] = new
            away = old.rename(old.with_name("away"))
            refusal = restore(cloud, check=False).stderr
            assert f"is a copy of {old.as_uri()}" in refusal and "--generation 1" in refusal
            away.rename(old)
        assert f"{old.as_uri()} has the last writes" in restore(cloud).stdout

        cloud.settings["backup"] = new
        cloud.front_end.start()
        assert_decrypts(kms, blob)
        wait_until_shipped(cloud)
        wait_for_ids(cloud)


@pytest.mark.parametrize("has_mount_point", [False, True])
def test_hsms_prove_that_an_empty_database_is_not_new_while_the_store_is_down(cloud, has_mount_point):
    kms, store = cloud.create_account().kms, store_directory(cloud)
    blob = ship_key(cloud, kms)
    empty(cloud, "database")
    away = store.rename(store.with_name("away"))
    if has_mount_point:
        store.mkdir()

    assert [it["id"] for it in status(cloud)["findings"]] == ["database_empty"] and "restore database" in text(cloud)
    cloud.front_end.start(wait=False)
    assert cloud.front_end.process.wait(60) != 0 and "restore database" in logs(cloud)

    away.rename(store)
    follow_status(cloud)
    assert_decrypts(kms, blob)


class Secretive(MemoryS3):
    """Answers as Amazon S3 does to a user who may list only a prefix."""

    def answer(self, method, name, query, headers, body):
        code, fields, content = super().answer(method, name, query, headers, body)
        return 403 if code == 404 else code, fields, content


def test_backups_go_on_if_the_store_answers_403_for_a_missing_object():
    with Secretive(delay=0) as server, Cloud(backup=server.table("backup")) as cloud:
        kms = cloud.create_account().kms
        ship_key(cloud, kms)
        use(cloud, cloud.settings["backup"])
        ship_key(cloud, kms)
        # The check for a second writer asks for the chain's next object.
        asked = server.requests["backups"]
        wait_for(lambda: server.requests["backups"] > asked + 30)
        blob = ship_key(cloud, kms)
        assert "Forbidden" not in logs(cloud) and len(claims(server)) == 1

        empty(cloud, "machine")
        restore(cloud)
        cloud.front_end.start()
        assert_decrypts(kms, blob)


class Undeleting(MemoryS3):
    """`refusal` is the status with which it answers a deletion that it does not make."""

    refusal = None

    def answer(self, method, name, query, headers, body):
        if method != "POST" or not self.refusal:
            return super().answer(method, name, query, headers, body)
        kept = self.objects.copy(), self.names.copy()
        _, fields, content = super().answer(method, name, query, headers, body)
        self.objects, self.names = kept
        return self.refusal, fields, content


@pytest.mark.parametrize("refusal", [403, 200])
def test_a_store_that_deletes_nothing_gives_a_finding(refusal):
    with Undeleting(delay=0) as server, Cloud(backup=server.table("backup") | {"retention_days": 1}) as cloud:
        wait_until_shipped(cloud)
        cloud.command("backup", "claim")
        wait_for(lambda: any(f"/{2:010}/metadata/" in it for it in server.names))
        wait_until_shipped(cloud)
        server.refusal = refusal

        def restart_later():
            late = start_later(cloud, 3)
            cloud.command("deletions", "resume", env=late, check=False)

        restart_later()
        assert ("403" if refusal == 403 else "still lists") in wait_for_finding(cloud, "Expired backups stay")["cause"]

        server.refusal = None
        restart_later()
        wait_for(lambda: "Expired backups stay" not in text(cloud))
        assert not any(f"backups/{1:010}/metadata/" in it for it in server.names)


def test_a_key_whose_row_was_deleted_returns_by_the_command_that_status_names(cloud):
    kms = cloud.create_account().kms
    key, disabled = create(kms), create(kms)
    kms.create_alias(AliasName="alias/orders", TargetKeyId=key)
    blobs = [encrypt(kms, key)]
    kms.rotate_key_on_demand(KeyId=key)
    blobs.append(encrypt(kms, key))
    kms.disable_key(KeyId=disabled)
    wait_until_shipped(cloud)
    stop(cloud)
    query(cloud, "DELETE FROM kms_keys")
    cloud.front_end.start()
    # The newest full backup lacks the keys too.
    cloud.command("backup", "claim")
    wait_for(lambda: list(store_directory(cloud).glob(f"backups/{2:010}/metadata/*/*")))

    (line,) = wait_for_lines(cloud, "without a record")
    assert "restore merge" in line and follow_status(cloud).count("its record had vanished") == 2

    assert (state(kms, key), state(kms, disabled)) == ("Enabled", "Disabled")
    assert [it["AliasName"] for it in kms.list_aliases(KeyId=key)["Aliases"]] == ["alias/orders"]
    for blob in blobs:
        assert_decrypts(kms, blob)


def test_a_search_that_lacked_the_earlier_recovery_key_is_offered_again(cloud):
    kms, new_key = cloud.create_account().kms, cloud.directory / "new.key"
    blob = ship_key(cloud, kms)
    stop(cloud)
    query(cloud, "DELETE FROM kms_keys")
    cloud.command("rotate", "recovery-key", "--new-key", new_key)
    cloud.front_end.start()
    cloud.command("backup", "claim")
    wait_for(lambda: list(store_directory(cloud).glob(f"backups/{2:010}/metadata/*/*")))
    wait_for_lines(cloud, "without a record")

    merged = cloud.command("restore", "merge", "--recovery-key", new_key, check=False)
    assert "Some backups were not searched" in merged.stdout + merged.stderr
    cloud.front_end.kill()
    cloud.front_end.start()
    (line,) = wait_for_lines(cloud, "without a record")
    assert "restore merge" in line and "No backup has" not in text(cloud)

    cloud.command("restore", "merge", "--recovery-key", new_key, "--recovery-key", cloud.recovery_key)
    assert_decrypts(kms, blob)


def test_a_row_that_was_deleted_before_a_rotation_of_the_credentials_returns_only_if_it_is_trusted(cloud):
    kms, new_key = cloud.create_account().kms, cloud.directory / "new.key"
    blob = ship_key(cloud, kms)
    stop(cloud)
    query(cloud, "DELETE FROM kms_keys")
    cloud.front_end.start()
    cloud.command("rotate", "credentials", "--new-key", new_key)
    merge = ["restore", "merge", "--recovery-key", new_key, "--recovery-key", cloud.recovery_key]

    refused = cloud.command(*merge, check=False)
    assert refused.returncode == 1 and "if you trust the records from then, add --catch-up" in refused.stdout
    assert kms.list_keys()["Keys"] == []

    cloud.command(*merge, "--catch-up")
    assert_decrypts(kms, blob)
    cloud.command("check", "records")


def test_a_restore_into_a_new_directory_keeps_its_own_events(cloud):
    wait_until_shipped(cloud)
    kill_everything(cloud)
    delete_state(cloud)
    cloud.settings["hsms"]["directory"] = "new/state"

    done = restore(cloud)

    phases = [it["requestParameters"]["phase"] for it in read_events(cloud.directory / "new/state/events") if it["eventName"] == "RestoreAll"]
    assert phases == ["started", "ended"] and "no event log" not in done.stderr


class Counting(MemoryS3):
    def __init__(self):
        super().__init__(delay=0)
        self.kinds = collections.Counter()

    def answer(self, method, name, query, headers, body):
        self.kinds["LIST" if "list-type" in query else method] += 1
        return super().answer(method, name, query, headers, body)


def test_an_idle_installation_makes_no_more_requests_than_the_manual_says():
    with Counting() as server, Cloud(backup=server.table("backup")) as cloud:
        wait_for(lambda: status(cloud)["state"]["backup"]["read_back"]["completed"])
        time.sleep(15)
        server.kinds.clear()
        began = time.monotonic()
        time.sleep(60)
        daily = {kind: round(count * 86_400 / (time.monotonic() - began)) for kind, count in server.kinds.copy().items()}

        print(daily)
        assert 0 < sum(daily.values()) < 140_000 and daily["LIST"] < 25_000
