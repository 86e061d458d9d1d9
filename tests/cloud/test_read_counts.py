"""Counts the statements that reach PostgreSQL for idle clusters and for the console's pages."""

import contextlib
import json
import os
import re
import signal
from pathlib import Path

import pytest
from daemons import instance, pid, steps
from installation import Cloud
from kms_keys import create
from postgres import Postgres
from processes import wait_for
from visitor import visit

pytestmark = pytest.mark.slow


@contextlib.contextmanager
def statements(postgres):
    """Yields a list, which afterwards has the statements that the server ran meanwhile, with their values."""
    log, found = Path(postgres.directory, "log"), []
    start = log.stat().st_size
    yield found
    found += re.split(r"LOG:  (?:statement|execute [^:]*): ", log.read_bytes()[start:].decode())[1:]


def wait_for_passes(cloud, clusters, seconds):
    """Waits until each cluster has had a pass that many seconds after its latest one."""

    def last_passes():
        jobs = json.loads(cloud.command("status", "--json", check=False).stdout)["state"]["reconciler"]["jobs"]
        times = {job["name"]: job["last_pass"] for job in jobs}
        return [times.get(cluster.id, 0) for cluster in clusters]

    due = max(last_passes()) + seconds
    wait_for(lambda: min(last_passes()) >= due)


def test_an_idle_cluster_costs_no_statement_and_is_still_maintained():
    with Postgres(log_statement="all") as postgres, Cloud(database=postgres.url) as cloud:
        account = cloud.create_account()
        clusters = active, empty, uninitialized = [account.create_cluster() for _ in range(3)]
        active.bring_up("ab")
        uninitialized.create_hsm()
        uninitialized.wait("UNINITIALIZED", 1)
        wait_for(active.backups)

        def reads():
            with statements(postgres) as found:
                wait_for_passes(cloud, clusters, seconds=3)
            return [it for it in found if "FROM hand_over" in it or any(cluster.id in it for cluster in clusters)]

        wait_for(lambda: not reads(), reads, timeout=60)

        victim = instance(cloud, active.describe()["Hsms"][0]["HsmId"])
        starts = steps(cloud).count((victim.name, "start"))
        os.kill(pid(victim), signal.SIGKILL)
        wait_for(lambda: steps(cloud).count((victim.name, "start")) > starts)
        active.wait("ACTIVE", 2)
        empty.create_hsm()
        empty.wait("UNINITIALIZED", 1)
        uninitialized.initialize()


def test_a_page_reads_the_keys_and_aliases_that_are_not_cached_together():
    limits = {"requests_per_second": 0, "preload_mib": 0}
    with Postgres(log_statement="all") as postgres, Cloud(database=postgres.url, limits=limits) as cloud:
        account = cloud.create_account()
        aliased, *doomed = (create(account.kms).split("/")[1] for _ in range(25))
        for number, key in enumerate(doomed):
            account.kms.create_alias(AliasName=f"alias/name-{number}", TargetKeyId=aliased)
            account.kms.schedule_key_deletion(KeyId=key)

        for path, table, text in ("keys", "kms_keys", doomed[-1]), ("home", "kms_keys", doomed[0]), (f"keys/{aliased}", "kms_aliases", "name-23"):
            cloud.front_end.kill()
            cloud.front_end.start()
            wait_for(lambda: not any(value for name, value in cloud.front_end.metrics().items() if name.startswith("cache_loading")))
            visitor = visit(account)
            with statements(postgres) as found:
                assert text in visitor.get(path).body
            assert 0 < sum(f"FROM {table} " in it for it in found) <= 4, path
