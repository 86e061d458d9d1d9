"""The JSON outcome of the commands that the playbook runs, as the playbook's own filter reads it."""

import json
import sys

import pytest
from backup_store import delete_state, directory_store, drill, kill_everything, restore, wait_until_shipped
from daemons import instance, lose
from disasters import dump_database, restore_database, stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from pool import Host, Pool
from processes import ROOT

sys.path.insert(0, str(ROOT / "packaging/ansible/filter_plugins"))
import casemate_outcomes as playbook

pytestmark = pytest.mark.slow


def outcome(done, result):
    """Also checks what holds for every outcome."""
    printed = json.loads(done.stdout)
    assert printed["result"] == result, done.stdout + done.stderr
    assert (done.returncode == 0) == (result == "complete")
    assert all(it["text"] in done.stderr for it in printed["facts"])
    read = playbook.outcome({"stdout": done.stdout, "stderr": done.stderr, "rc": done.returncode})
    assert read["result"] == result
    return read


def facts(command, kind):
    return [it for it in command["facts"] if it["kind"] == kind]


def rotate(cloud, *options):
    return cloud.command("rotate", "credentials", "--json", *options, cwd=cloud.directory, timeout=900, check=False)


def recover(cloud, *options):
    return cloud.command("cluster", "recover", "--json", "--recovery-key", cloud.recovery_key, *options, check=False)


def test_a_restore_says_whether_it_has_begun_and_whether_it_has_ended():
    with directory_store() as store, Cloud(backup=store) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        wait_until_shipped(cloud)
        assert outcome(drill(cloud, "--json"), "complete")["message"] == ["The drill passed."]
        assert outcome(restore(cloud, "all", "--json", check=False), "refused")["message"]

        kill_everything(cloud)
        delete_state(cloud)
        absent = outcome(restore(cloud, "all", "--json", key=cloud.directory / "absent.key", check=False), "refused")
        assert "absent.key" in absent["message"][0] and not absent["facts"]

        restored = outcome(restore(cloud, "all", "--json"), "complete")
        assert {it["stream"] for it in facts(restored, "copy")} >= {"metadata", "service-1"}
        report = "\n".join(playbook.summary(restored))
        assert "deletions resume" in report and "Loading the database" not in report
        cloud.front_end.start()
        assert_decrypts(kms, blob)


def test_a_recovery_that_lacks_a_key_has_ended_and_one_with_a_majority_is_unneeded():
    with Cloud() as cloud:
        older = cloud.directory / "older" / (first := max(cloud.directory.glob("backups/*.backup"))).name
        older.parent.mkdir()
        older.write_bytes(first.read_bytes())
        key = create(cloud.create_account().kms)
        stop(cloud)
        assert not outcome(recover(cloud), "unneeded")["facts"]

        lose(instance(cloud, "service-1"))
        missing = facts(outcome(recover(cloud, "--backup", older, "--exact"), "incomplete"), "material")
        assert [(it["difference"], it["location"], it["arn"].endswith(key)) for it in missing] == [("missing", "service-1", True)]


def test_the_report_of_a_recovery_and_a_merge_lists_no_key_that_the_merge_has_brought_back():
    with directory_store() as store, Cloud(backup=store) as cloud:
        kms = cloud.create_account().kms
        wait_until_shipped(cloud)
        dump = dump_database(cloud)
        key = create(kms)
        wait_until_shipped(cloud)
        stop(cloud)
        restore_database(cloud, dump)
        lose(instance(cloud, "service-1"))

        recovery = outcome(recover(cloud), "complete")
        assert [it["difference"] for it in facts(recovery, "material")] == ["unknown"]
        merge = outcome(restore(cloud, "merge", "--json"), "complete")

        report = playbook.recovery_report(recovery, merge, {"findings": [], "releases": [], "has_losses": False})
        assert "keys" not in report and any(it.startswith("merged kms_keys") and key.split("/")[-1] in it for it in report["database"])


def test_a_rotation_says_whether_it_has_begun_and_what_it_needs():
    with Pool([Host(zone) for zone in "ab"]) as cloud:
        stop(cloud)
        outcome(rotate(cloud, "--timeout", 1), "refused")
        outcome(rotate(cloud, "--resume"), "refused")

        cloud.front_end.start()
        addresses = [host.address for host in cloud.hosts]
        stopped = outcome(rotate(cloud), "stopped")
        assert [it["name"] for it in facts(stopped, "leftover")] == addresses and "host_configuration" not in stopped["needs"]

        cloud.name_recovery_key(cloud.directory / "recovery-2.key")
        stopped = outcome(rotate(cloud, "--resume"), "stopped")
        assert stopped["needs"] == ["host_configuration"] and [it["name"] for it in facts(stopped, "leftover")] == addresses
        assert all(cloud.report()[it]["needs_config"] for it in addresses)

        (service,) = (host for host in cloud.hosts if host.has_keys())
        for host in cloud.hosts:
            host.kill()
            cloud.configure(host)
            host.start()
        cloud.wait_for_state(service, "running")
        complete = outcome(rotate(cloud, "--resume"), "complete")
        assert not complete["needs"] and facts(complete, "not_replaced")
        assert not any(it["needs_config"] for it in cloud.report().values())
