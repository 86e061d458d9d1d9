"""Concurrent writes and revocations through two front ends have a serial order.

`SEEDS` sets the number of seeds in each slow test, and `SEED` the first. A seed fixes the calls, but not how they interleave.
"""

import contextlib
import os
import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from installation import Cloud
from postgres import PgBouncer, Postgres
from previous_release import previous_front_end
from processes import loopback_network, wait_for
from serial_checker import violations
from serial_workload import QUOTAS, Workload

SEEDS = int(os.environ.get("SEEDS", "6"))


def two_front_ends(url):
    return Cloud(database=url, front_ends=2, limits={"requests_per_second": 0, "cpu_percent": 0, "kib_per_second": 0})


def restart(cloud, older=None):
    """Ends the abandoned calls, and leaves no cache outdated."""
    for front_end in cloud.front_ends:
        front_end.process.terminate()
    assert [it.process.wait(60) for it in cloud.front_ends] == [0, 0]
    for index, front_end in enumerate(cloud.front_ends):
        with previous_front_end(cloud) if index == older else contextlib.nullcontext():
            front_end.start(wait=False)
    for front_end in cloud.front_ends:
        wait_for(front_end.is_healthy, front_end.log.read_text)


def assert_serial(cloud, seeds, older=None, faults=None):
    """The front end with the index `older` runs the previous release during the calls."""
    first = int(os.environ.get("SEED", random.getrandbits(31)))
    workloads = [Workload(cloud, first + it) for it in range(seeds)]
    restart(cloud, older)
    with faults or contextlib.nullcontext():
        for workload in workloads:
            workload.run()
    restart(cloud)
    for workload in workloads:
        if faults:
            workload.calls = [replace(it, outcome=None) if it.outcome == "InternalFailure" else it for it in workload.calls]
        workload.read_final_state()
        calls, events = workload.history()
        print(f"SEED={workload.seed} SEEDS=1: {Counter(it.outcome for it in calls)}")
        found = violations(calls, events, workload.initial, QUOTAS)
        assert not found, "\n".join(found)


@contextlib.contextmanager
def ending_transactions(server):
    """The server ends the connections that hold a lock, so some calls fail after they have decided."""
    stopped = threading.Event()

    def end_some():
        ended = 0
        while not stopped.wait(0.2):
            ended += server.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted").count("t")
        return ended

    with ThreadPoolExecutor(1) as thread:
        ended = thread.submit(end_some)
        try:
            yield
        finally:
            stopped.set()
        assert ended.result()


@pytest.mark.slow
def test_concurrent_writes_have_a_serial_order():
    with Postgres() as server, two_front_ends(server.url) as cloud:
        assert_serial(cloud, SEEDS)


@pytest.mark.slow
def test_writes_through_pgbouncer_have_a_serial_order():
    with (
        loopback_network() as network,
        Postgres() as server,
        PgBouncer(server, f"127.{network}.2.1", "transaction", 12) as pooler,
        two_front_ends(f"{pooler.url}?pool_size=6") as cloud,
    ):
        assert_serial(cloud, SEEDS)


@pytest.mark.slow
def test_writes_beside_the_previous_release_have_a_serial_order():
    with Postgres() as server, two_front_ends(server.url) as cloud:
        assert_serial(cloud, SEEDS, older=1)


@pytest.mark.slow
def test_no_answer_rests_on_a_transaction_that_failed():
    with Postgres() as server, two_front_ends(server.url) as cloud:
        assert_serial(cloud, SEEDS, faults=ending_transactions(server))
