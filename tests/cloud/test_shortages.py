"""A front end's machine that runs out of something: `status` says so first, and nothing else is blamed."""

import contextlib
import os
import resource
import socket
import time
from pathlib import Path

import pytest
from backup_store import directory_store, wait_until_shipped
from daemons import instances, running
from disasters import query, start_with_clock, stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from postgres import Postgres
from processes import BIN, UNSHARE, loopback_network, run, wait_for
from remedies import status, text, wait_for_text

pytestmark = pytest.mark.slow


def process_ids(cloud):
    return {it.name: (it / "pid").read_text() for it in instances(cloud)}


@contextlib.contextmanager
def limited(process, limit, value):
    before = resource.prlimit(process.pid, limit)
    resource.prlimit(process.pid, limit, (value, before[1]))
    yield
    resource.prlimit(process.pid, limit, before)


def test_a_lack_of_files_comes_first_and_restarts_no_hsm():
    _, allowed = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, allowed))

    with directory_store() as backup, Cloud(backup=backup, hsms={"service_hsms": 3, "grace_seconds": 2}) as cloud:
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        kms, front_end, before = cloud.create_account().kms, cloud.front_end, process_ids(cloud)
        blob = encrypt(kms, create(kms))
        host, port = front_end.address.split(":")

        # The limit falls after the start, so the front end cannot have fitted its connections to it.
        with limited(front_end.process, resource.RLIMIT_NOFILE, 1024), contextlib.ExitStack() as clients:
            for number in range(1050):
                source = f"127.{cloud.network}.2.{1 + number % 200}", 0
                clients.enter_context(socket.create_connection((host, int(port)), 5, source))
            wait_for_text(cloud, "cannot read its credentials")
            # After each answer, the API's listener competes for the file that was closed.
            for report in (text(cloud) for _ in range(10)):
                assert "First: The front end has run out of open files." in report and "Put the file back" not in report, report
            assert "Effect: The front end cannot read its credentials" in report

        wait_for(lambda: "run out of" not in text(cloud) or time.sleep(1), lambda: text(cloud))
        assert process_ids(cloud) == before and len(running(cloud)) == 3
        assert_decrypts(kms, blob)


def test_a_lack_of_memory_comes_first():
    with Cloud() as cloud:
        process = cloud.front_end.process
        wait_for_text(cloud, "Keys served: yes")
        used = int(Path(f"/proc/{process.pid}/status").read_text().split("VmData:")[1].split()[0]) << 10
        with limited(process, resource.RLIMIT_DATA, used + (12 << 20)):
            wait_for_text(cloud, "First: The front end has run out of memory.")


def test_a_full_disk_comes_first_and_no_hsm_is_replaced_for_it():
    with Postgres() as postgres, Cloud(database=postgres.url, hsms={"service_hsms": 3, "grace_seconds": 8}) as cloud:
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        front_end, victim, names = cloud.front_end, instances(cloud)[0], set(process_ids(cloud))
        stop(cloud)
        cloud.command("installation", "stop-hsms")

        # Only the front end and its HSMs see this small disk, which has no inode left for the HSM's start.
        mount = f"""cp -a {victim} {cloud.directory}/copy; mount -t tmpfs -o size=256m,nr_inodes=200,mode=700 tmpfs {victim}
            cp -a {cloud.directory}/copy/. {victim}; rm {victim}/pid; mkdir {victim}/filler
            seq 200 | (cd {victim}/filler; xargs touch) 2>/dev/null || true; exec "$@" """
        front_end.wrapper = [*UNSHARE, "--mount", "sh", "-ec", mount, "sh"]
        front_end.start()
        disk = Path(f"/proc/{front_end.process.pid}/root{victim}")

        try:
            wait_for_text(cloud, "has no free inode")
            time.sleep(12)
            assert {it.name for it in instances(cloud)} == names and (disk / "data/module.sealed").exists(), text(cloud)
            run("rm", "-r", disk / "filler")
            wait_for_text(cloud, "3 of 3 HSMs healthy")
            assert {it.name for it in instances(cloud)} == names
        finally:
            # `stop-hsms` does not see this daemon's process id.
            with contextlib.suppress(OSError, ValueError):
                (victim / "pid").write_text((disk / "pid").read_text())


def test_a_full_disk_comes_first_whether_or_not_a_front_end_runs():
    with Cloud() as cloud:
        front_end, events = cloud.front_end, cloud.directory / "events"
        front_end.kill()
        fill = f'mount -t tmpfs -o size=4m tmpfs {events}; cp /dev/zero {events}/filler 2>/dev/null || true; exec "$@"'
        front_end.wrapper = [*UNSHARE, "--mount", "sh", "-ec", fill, "sh"]
        first = "First: A disk has no space left."
        assert first in run(*front_end.wrapper, BIN / "casemate-cloud", "status", "--config", front_end.config, check=False).stdout

        front_end.start()
        wait_for_text(cloud, first)
        assert f"the disk of {events} has 0 KiB free" in text(cloud).replace("/./", "/")
        os.unlink(f"/proc/{front_end.process.pid}/root{events}/filler")
        wait_for(lambda: first not in text(cloud), lambda: text(cloud))


@pytest.mark.parametrize("offset", ["+400d", "+800d"])
def test_a_wrong_clock_comes_first_and_restarts_no_hsm(offset):
    with Postgres() as postgres, Cloud(database=postgres.url, hsms={"service_hsms": 3}) as cloud:
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        before = process_ids(cloud)
        stop(cloud)
        start_with_clock(cloud, offset, wait=False)
        wait_for(lambda: (status(cloud)["state"]["reconciler"] or {}).get("jobs"), lambda: text(cloud))
        wait_for_text(cloud, "First: The clock is not trusted.")
        time.sleep(5)
        assert process_ids(cloud) == before


def test_a_drill_without_space_at_any_step_names_the_space_and_is_not_recorded(tmp_path):
    with directory_store() as backup, Cloud(backup=backup) as cloud, loopback_network() as network:
        create(cloud.create_account().kms)
        wait_until_shipped(cloud)

        for kib in (32 << it for it in range(14)):
            small = [*UNSHARE, "--mount", "sh", "-ec", f'mount -t tmpfs -o size={kib}k tmpfs {tmp_path}; exec "$@"', "sh"]
            options = ["--recovery-key", cloud.recovery_key, "--network", f"127.{network}.128.0/17", "--scratch", tmp_path]
            done = run(*small, BIN / "casemate-cloud", "backup", "drill", "--config", cloud.front_end.config, *options, check=False)
            if done.returncode == 0:
                break
            assert "has run out of space" in done.stderr and f"free the disk of {tmp_path}" in done.stderr, (kib, done.stdout + done.stderr)
            assert not query(cloud, "SELECT value FROM properties WHERE name = 'note/backup/drill-failure'")
        assert done.returncode == 0 and kib > 64
