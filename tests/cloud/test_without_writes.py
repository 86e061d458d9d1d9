"""docs/reference/reconciler.md: on one host, HSMs start again while the disk is full or the database is read-only."""

import contextlib
import json
import os
import signal
import subprocess
import time

import pytest
from backup_store import kill_everything
from daemons import generate_key, has_key, running
from disasters import stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from pool import Host, Pool
from postgres import Postgres
from processes import BIN, UNSHARE, run, wait_for
from remedies import wait_for_finding
from signers import error_of

pytestmark = pytest.mark.slow
# Several times as long as the restart of a daemon takes.
QUIET_SECONDS = 6


class SmallDisk(contextlib.ExitStack):
    """Moves a stopped installation to a small file system, which its front end and `run` see in place of its directory."""

    def __init__(self, cloud):
        super().__init__()
        self.cloud = cloud
        script = f'cd {cloud.directory} && mount -t tmpfs -o size=64m tmpfs "$PWD" && cp -a . "$PWD" && echo && exec cat'
        holder = self.enter_context(subprocess.Popen([*UNSHARE, "--mount", "sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout.readline()
        as_user = ["--user", "--preserve-credentials"] if os.getuid() else []
        cloud.front_end.wrapper = ["nsenter", f"--target={holder.pid}", "--mount", *as_user]
        self.callback(kill_everything, cloud)

    def run(self, *command):
        return run(*self.cloud.front_end.wrapper, *command, check=False)

    def fill(self):
        assert "No space left" in self.run("sh", "-c", f"cat /dev/zero >>{self.cloud.directory}/filler").stderr

    def delete_index(self):
        """Has SQLite delete the index of its log, which it does when the last connection closes."""
        database = self.cloud.directory / "metadata.sqlite"
        assert self.run("sqlite3", database, "PRAGMA wal_checkpoint").returncode == 0
        assert self.run("test", "-e", f"{database}-shm").returncode == 1

    def free(self):
        self.run("rm", self.cloud.directory / "filler")

    def findings(self):
        status = self.run(BIN / "casemate-cloud", "status", "--json", "--config", self.cloud.front_end.config)
        return {it["id"] for it in json.loads(status.stdout)["findings"]}


def kill_daemons(cloud):
    killed = set(running(cloud))
    for process in killed:
        os.kill(process, signal.SIGKILL)
    wait_for(lambda: not killed & set(running(cloud)))


def wait_until_served(cloud, kms, blob):
    wait_for(lambda: cloud.front_end.is_healthy() and not error_of(lambda: kms.decrypt(CiphertextBlob=blob)), cloud.front_end.log.read_text)
    assert_decrypts(kms, blob)


@pytest.mark.parametrize("case", ["shutdown", "power cut", "database elsewhere"])
def test_every_key_is_usable_after_a_reboot_on_a_full_disk(case):
    with contextlib.ExitStack() as stack:
        database = {"database": stack.enter_context(Postgres()).url} if case == "database elsewhere" else {}
        cloud = stack.enter_context(Cloud(hsms={"service_hsms": 3}, **database))
        account = cloud.create_account()
        kms, cluster = account.kms, account.create_cluster().bring_up()
        blob = encrypt(kms, create(kms))
        generate_key(cluster, "before")
        kill_everything(cloud)
        disk = stack.enter_context(SmallDisk(cloud))
        cloud.front_end.start()
        wait_for(lambda: len(running(cloud)) == 4)
        create(kms)
        generate_key(cluster, "moved")

        if case == "shutdown":
            stop(cloud)
        kill_everything(cloud)
        # A front end may exit with connections open. Without the index, whose space the filler takes, SQLite can only be read.
        if case == "shutdown":
            disk.delete_index()
        disk.fill()
        cloud.front_end.start(wait=False)

        wait_until_served(cloud, kms, blob)
        wait_for(lambda: len(running(cloud)) == 4)
        assert has_key(cluster, "before")
        if case == "shutdown":
            wait_for(lambda: "database_full" in disk.findings(), disk.findings)

        disk.free()
        wait_for(lambda: not error_of(lambda: create(kms)), cloud.front_end.log.read_text)
        generate_key(cluster, "afterwards")
        wait_for(lambda: "database_full" not in disk.findings(), disk.findings)


@pytest.fixture
def read_only():
    """Yields a cloud, a check that waits until its key works, and a function that runs SQL although the server is read-only."""
    with Postgres() as server, Cloud(database=server.url) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        server.set("default_transaction_read_only", "on")
        wait_for(lambda: "is read-only" in cloud.front_end.log.read_text())
        yield cloud, lambda: wait_until_served(cloud, kms, blob), lambda sql: server.sql(f"BEGIN READ WRITE; {sql}; COMMIT")


def assert_nothing_starts(cloud):
    time.sleep(QUIET_SECONDS)
    assert cloud.front_end.process.poll() is None and not running(cloud)


def test_a_read_only_database_delays_no_restart_but_a_stop_holds(read_only):
    cloud, wait_until_usable, _ = read_only
    kill_daemons(cloud)
    wait_until_usable()

    (before,) = running(cloud).items()
    cloud.command("cluster", "restart-hsm", before[1].name)
    wait_for(lambda: set(running(cloud)) - {before[0]})

    kill_everything(cloud)
    cloud.front_end.start(wait=False)
    wait_until_usable()

    cloud.command("installation", "stop-hsms")
    assert_nothing_starts(cloud)


def test_nothing_starts_during_a_recovery(read_only):
    cloud, wait_until_usable, write = read_only
    write("UPDATE leases SET holder = 'recovery', expires = expires + 3600000 WHERE name = 'reconciler'")
    kill_daemons(cloud)
    assert_nothing_starts(cloud)

    write("DELETE FROM leases")
    wait_until_usable()


def test_a_crashed_hsm_starts_while_the_database_refuses_even_reads():
    with Postgres() as server, Cloud(database=server.url, limits={"cache_staleness_seconds": 300}) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        assert_decrypts(kms, blob)
        server.kill()
        try:
            kill_daemons(cloud)
            wait_for(lambda: not error_of(lambda: kms.decrypt(CiphertextBlob=blob)), cloud.front_end.log.read_text)
        finally:
            server.start()


def test_a_result_that_cannot_be_written_fails_its_command_and_blocks_no_repetition():
    with Cloud() as cloud:
        for command in f"casemate-cloud account list --config {cloud.front_end.config}", f"casemate cluster backup-key generate --output {cloud.directory}/new":
            done = run("sh", "-c", f"{BIN}/{command} >/dev/full", check=False)
            assert done.returncode == 1 and "standard output: No space left" in done.stderr and "panicked" not in done.stderr, done

        kill_everything(cloud)
        with SmallDisk(cloud) as disk:
            generate = [BIN / "casemate", "cluster", "backup-key", "generate", "--output", cloud.directory / "newer"]
            disk.fill()
            assert "No space left" in disk.run(*generate).stderr
            disk.free()
            assert disk.run(*generate).returncode == 0


def test_status_says_that_the_repair_of_a_pool_waits_for_the_database():
    with Postgres() as server, Pool([Host("a")], database=server.url) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        server.set("default_transaction_read_only", "on")
        wait_for_finding(cloud, "cannot write to its database")
        cloud.hosts[0].kill()
        cloud.hosts[0].start()
        assert "waits until the database takes writes" in wait_for_finding(cloud, "service-1 does not answer")["action"]

        server.set("default_transaction_read_only", "off")
        wait_until_served(cloud, kms, blob)
