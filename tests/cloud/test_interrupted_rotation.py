"""Losses and further commands while `rotate credentials` is half done. The planner's simulation has all combinations."""

import contextlib
import json
import shutil
import subprocess
import time

import pytest
from backup_store import directory_store, wait_until_shipped
from disasters import dump_database, restore_database, stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from pool import Host, Pool
from processes import BIN, wait_for
from remedies import carry_out, follow_status, paste, printed_steps, status, text, wait_for_lines

pytestmark = pytest.mark.slow
# A line that the rotation prints in each stage.
STAGES = {"announced": "Added new", "moving": "uses the new", "retired": "accepts the old"}
# Well below the 90 seconds for which a recovery repeats a failing step.
AT_ONCE_SECONDS = 45
# The findings of a pool that has no pool key, and whose service cluster has one HSM.
ONE_HSM = ["zone_exposed", "pool_key_unset"]
BLOCKED = "Maintenance of service-1 is blocked"


@contextlib.contextmanager
def pool_with_key():
    """Yields the installation, and a function that fails unless its key works."""
    with directory_store() as backup, Pool([Host(zone) for zone in "abc"], pool_key=False, hsms={"grace_seconds": 2}, backup=backup) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        wait_until_shipped(cloud)
        yield cloud, lambda: assert_decrypts(kms, blob)


def kill_at(cloud, words, *arguments):
    command = [BIN / "casemate-cloud", *arguments, "--config", cloud.front_end.config]
    with subprocess.Popen(command, cwd=cloud.directory, stdout=subprocess.PIPE, text=True) as process:
        assert any(words in line for line in process.stdout), words
        process.kill()


def interrupt_rotation(cloud, stage):
    kill_at(cloud, STAGES[stage], "rotate", "credentials")
    wait_until_shipped(cloud)


def is_rotating(cloud):
    return "rotation" in json.loads((cloud.directory / "credentials.json").read_text())


def keys(cloud):
    return [word for key in cloud.directory.glob("*.key") for word in ("--recovery-key", str(key))]


def lose_disks(hosts):
    for host in hosts:
        host.kill()
        host.wipe()
        host.start()


def configure(cloud, hosts):
    for host in hosts:
        host.kill()
        cloud.configure(host)
        host.start()


def hosts_that_stop(cloud, *command):
    """Returns the addresses whose configuration the command asks for."""
    began = time.monotonic()
    done = cloud.command(*command, *keys(cloud), "--json", check=False, timeout=300)
    printed = json.loads(done.stdout)

    assert (printed["result"], printed["needs"]) == ("stopped", ["host_configuration"]), done.stderr
    assert "pool host-config" in printed["message"] and "Add a host" not in done.stderr
    assert time.monotonic() - began < AT_ONCE_SECONDS
    return [it["name"] for it in printed["facts"] if it["kind"] == "leftover"]


def steps_of(cloud, finding_id):
    return [step for it in status(cloud)["findings"] if it["id"] == finding_id for step in it["remedy"]]


def configuration_of(host):
    return {"do": "repair_host", "address": host.address, "needs_config": True}


@pytest.mark.parametrize("stage", ["moving", "retired"])
def test_status_leads_from_lost_service_disks_to_the_end_of_the_rotation(stage):
    with pool_with_key() as (cloud, assert_key_works):
        interrupt_rotation(cloud, stage)
        lose_disks([it for it in cloud.hosts if it.has_keys()])

        wait_for(lambda: {"do": "stop_front_ends"} in steps_of(cloud, "service_blocked"), lambda: text(cloud))
        assert steps_of(cloud, "service_blocked")[0] == configuration_of(cloud.hosts[0])
        assert "Add " not in text(cloud)
        resumed = cloud.command("rotate", "credentials", "--resume", check=False, timeout=AT_ONCE_SECONDS)
        assert "service-1 must be recovered first" in resumed.stderr

        stop(cloud)
        assert hosts_that_stop(cloud, "cluster", "recover") == [it.address for it in cloud.hosts]
        assert not any(it.has_keys() for it in cloud.hosts)

        follow_status(cloud, lasting=ONE_HSM)
        assert not is_rotating(cloud)
        assert_key_works()


@pytest.mark.parametrize("stage", ["moving", "retired"])
def test_a_restore_names_the_outdated_hosts_and_continues_once_they_have_the_new_ca(stage):
    with pool_with_key() as (cloud, assert_key_works):
        interrupt_rotation(cloud, stage)
        cloud.front_end.kill()
        lose_disks(cloud.hosts)
        shutil.rmtree(cloud.directory / "backups")
        for file in [cloud.directory / "credentials.json", *cloud.directory.glob("metadata.sqlite*")]:
            file.unlink()

        assert hosts_that_stop(cloud, "restore", "all") == [it.address for it in cloud.hosts]
        assert steps_of(cloud, "cannot_open") == list(map(configuration_of, cloud.hosts))

        configure(cloud, cloud.hosts)
        assert "The installation is restored" in cloud.command("restore", "all", *keys(cloud), timeout=300).stdout
        follow_status(cloud, lasting=ONE_HSM)
        assert not is_rotating(cloud)
        assert_key_works()


def test_an_interrupted_recovery_has_a_remedy():
    with pool_with_key() as (cloud, assert_key_works):
        stop(cloud)
        lose_disks([it for it in cloud.hosts if it.has_keys()])
        kill_at(cloud, "copy service-1", "cluster", "recover", *keys(cloud))

        cloud.front_end.start(wait=False)
        wait_for(lambda: steps_of(cloud, "service_blocked"), lambda: text(cloud))
        assert "its recovery was interrupted" in text(cloud)
        follow_status(cloud, lasting=ONE_HSM)
        assert_key_works()


def test_lost_service_disks_and_a_database_from_before_the_rotation_do_not_wait_for_each_other():
    with pool_with_key() as (cloud, assert_key_works):
        dump = dump_database(cloud)
        interrupt_rotation(cloud, "retired")
        restore_database(cloud, dump)
        lose_disks([it for it in cloud.hosts if it.has_keys()])

        # Only the operator can vouch for such a database, so no remedy has this option.
        merge = ["restore", "merge", "--catch-up", *keys(cloud)]
        assert "service-1 does not answer" in cloud.command(*merge, check=False, timeout=300).stderr

        cloud.front_end.start(wait=False)
        wait_for_lines(cloud, BLOCKED)
        (steps,) = (steps for head, steps in printed_steps(cloud).items() if BLOCKED in head)
        carry_out(cloud, steps, None)
        cloud.command(*merge, timeout=300)
        follow_status(cloud, lasting=ONE_HSM)
        assert not is_rotating(cloud)
        assert_key_works()


@pytest.mark.parametrize("stage", STAGES)
def test_the_advised_command_finishes_a_rotation_after_its_recovery_key_was_replaced(stage):
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        kill_at(cloud, STAGES[stage], "rotate", "credentials")
        # As if the rotation had been killed before it named its key.
        for suffix in ("key", "pub"):
            (cloud.directory / f"recovery-2.{suffix}").rename(cloud.directory / f"recovery-2.pending.{suffix}")

        cloud.command("rotate", "recovery-key", "--new-key", "replaced.key", cwd=cloud.directory)
        stop(cloud)
        cloud.front_end.start()

        (line,) = wait_for_lines(cloud, "A rotation")
        assert "The rotation is complete." in paste(cloud, line).stdout
        assert sorted(it.name for it in cloud.directory.glob("*.key")) == ["recovery-2.key", "recovery.key", "replaced.key"]
