"""The control plane crashes, or loses sight of its HSMs."""

import contextlib
import json
import os
import shutil
import signal
import threading
import time

import pytest
from application import application
from botocore.exceptions import BotoCoreError
from daemons import (
    delete_hsms,
    generate_key,
    has_key,
    instance,
    instances,
    lose,
    pid,
    restart,
    revive,
    running,
    steps,
    wait_for_replacement,
)
from installation import Cloud
from postgres import Postgres
from processes import wait_for
from tenant import ADMIN


class Crashes(threading.Thread):
    """Kills and restarts the front end whenever it logs a step for the first time.

    A step is logged after its effect and before that is recorded."""

    def __init__(self, cloud):
        super().__init__()
        self.cloud, self.seen, self.last, self.done = cloud, set(), time.monotonic(), threading.Event()

    def run(self):
        size = 0
        while not self.done.wait(0.001):
            if size != (size := self.cloud.front_end.log.stat().st_size) and (new := set(steps(self.cloud)) - self.seen):
                self.cloud.front_end.kill()
                self.seen |= new
                self.last = time.monotonic()
                self.cloud.front_end.start(wait=False)

    def converge(self, cluster, state, hsms, action):
        # The call's own effect can kill the front end before it answers.
        with contextlib.suppress(BotoCoreError):
            action()
        self.last = time.monotonic()

        def settled():
            with contextlib.suppress(BotoCoreError):
                return time.monotonic() - self.last > 2 and cluster.wait(state, hsms) and time.monotonic() - self.last > 2

        wait_for(settled, timeout=300)
        assert sorted(running(self.cloud).values()) == instances(self.cloud)
        assert len(instances(self.cloud)) == 1 + hsms + (hsms == 2)


@pytest.mark.slow
def test_a_crash_at_every_step_leaves_no_orphan_and_loses_no_key():
    with Cloud(hsms={"grace_seconds": 2}) as cloud:
        account = cloud.create_account()
        cluster, crashes = account.create_cluster(), Crashes(cloud)
        crashes.start()
        cloud.callback(crashes.join)
        cloud.callback(crashes.done.set)
        crashes.converge(cluster, "UNINITIALIZED", 1, cluster.create_hsm)
        crashes.converge(cluster, "INITIALIZED", 1, cluster.initialize)
        cluster.configure()
        crashes.converge(cluster, "ACTIVE", 1, lambda: cluster.casemate("cluster", "activate", "--password", "adminpassword"))
        cluster.casemate("user", "create", "--username", "app", "--role", "crypto-user", "--password", "userpassword", env=ADMIN)
        first = cluster.describe()["Hsms"][0]["HsmId"]
        lost = instance(cloud, first)
        with application(cluster):
            crashes.converge(cluster, "ACTIVE", 2, lambda: cluster.create_hsm("b"))
            lose(lost)
            crashes.converge(cluster, "ACTIVE", 2, lambda: wait_for(lambda: not lost.exists()))
            crashes.converge(cluster, "ACTIVE", 1, lambda: account.hsm.delete_hsm(ClusterId=cluster.id, HsmId=first))
        cluster.configure()
        generate_key(cluster, "precious")
        crashes.converge(cluster, "ACTIVE", 0, lambda: delete_hsms(cluster, wait=False))
        assert not account.ec2.describe_network_interfaces()["NetworkInterfaces"]
        crashes.converge(cluster, "ACTIVE", 1, cluster.create_hsm)
        cluster.configure()
        assert has_key(cluster, "precious")
        assert {backup["BackupState"] for backup in account.hsm.describe_backups()["Backups"]} == {"READY"}
        expected = {"provision", "start", "bind", "initialize", "back-up", "admit", "retire", "remove", "destroy", "close", "dissolve", "restore"}
        assert expected <= {step for _, step in crashes.seen}


@pytest.mark.slow
@pytest.mark.parametrize(("service_hsms", "zones"), [(1, "a"), (3, "ab")])
def test_everything_comes_back_after_a_power_loss(service_hsms, zones):
    with Cloud(hsms={"service_hsms": service_hsms}) as cloud:
        cluster = cloud.create_account().create_cluster().bring_up(zones)
        generate_key(cluster, "precious")
        before = instances(cloud)
        cloud.front_end.kill()
        for directory in before:
            os.kill(pid(directory), signal.SIGKILL)
        wait_for(lambda: not running(cloud))
        cloud.front_end.start()
        wait_for(lambda: sorted(running(cloud).values()) == before)
        assert has_key(cluster, "precious")
        generate_key(cluster, "writable")
        cluster.wait("ACTIVE", len(zones))


@pytest.mark.slow
def test_unreachable_hsms_are_never_destroyed():
    with Cloud(hsms={"grace_seconds": 1}) as cloud:
        cluster = cloud.create_account().create_cluster().bring_up("ab")
        before = running(cloud)
        # With another CA, the control plane reaches no provider port.
        genuine, wrong = cloud.directory / "credentials.json", cloud.directory / "wrong.json"
        credentials = json.loads(genuine.read_text())
        wrong.write_text(json.dumps(credentials | {"authorities": [credentials["provider_root"]]}))
        restart(cloud, credentials=str(wrong))
        with application(cluster):
            wait_for(lambda: cluster.describe()["State"] == "DEGRADED", cluster.describe)
            delete_hsms(cluster, wait=False)
            wait_for(lambda: "only after a backup" in cluster.describe()["StateMessage"], cluster.describe)
            time.sleep(3)
        generate_key(cluster, "precious")
        assert running(cloud) == before

        restart(cloud, credentials=str(genuine))
        cluster.wait("ACTIVE", 0)
        revive(cluster)
        assert has_key(cluster, "precious")


@pytest.mark.slow
def test_a_lost_majority_is_rebuilt_from_the_survivor_only_on_request():
    with Cloud(hsms={"grace_seconds": 2}) as cloud:
        cluster = cloud.create_account().create_cluster().bring_up("abc")
        hung = instances(cloud, "hsm-")[0]
        os.kill(pid(hung), signal.SIGSTOP)
        wait_for_replacement(cluster, hung, 3)

        generate_key(cluster, "precious")
        before = instances(cloud, "hsm-")
        assert has_key(cluster, "precious")
        lose(*before[:2])
        wait_for(lambda: cluster.describe()["State"] == "DEGRADED", cluster.describe)
        time.sleep(3)
        assert instances(cloud, "hsm-") == before
        delete_hsms(cluster)
        revive(cluster)
        assert has_key(cluster, "precious")


@pytest.mark.slow
def test_an_old_database_destroys_nothing():
    with Cloud(hsms={"grace_seconds": 1}) as cloud:
        account, old = cloud.create_account(), cloud.directory / "old"
        cloud.front_end.kill()
        old.mkdir()
        for file in cloud.directory.glob("metadata.sqlite*"):
            shutil.copy(file, old)
        cloud.front_end.start()
        cluster = account.create_cluster().bring_up()
        cloud.front_end.kill()
        for file in cloud.directory.glob("metadata.sqlite*"):
            file.unlink()
        shutil.copytree(old, cloud.directory, dirs_exist_ok=True)
        cloud.front_end.start()
        wait_for(lambda: "the database does not know" in cloud.front_end.log.read_text())
        time.sleep(2)
        generate_key(cluster, "still-there")


@pytest.mark.slow
def test_the_second_front_end_takes_over():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2) as cloud:
        cluster = cloud.create_account().create_cluster()
        cluster.create_hsm()
        cloud.front_ends[0].kill()
        cluster.initialize()
        assert len(instances(cloud, "hsm-")) == 1
