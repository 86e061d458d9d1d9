"""A write in one round trip has an answer and an effect that the locked path could have had.

The same generated calls must also expose each way of weakening the guard. `SEED` sets the first seed.
"""

import contextlib
import os
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from direct_calls import Connection
from guard_proxy import BEGIN_IS_REFUSED, IN_THE_LOCKS_STATEMENT, GuardProxy
from kms_keys import create
from postgres import Postgres
from presumed_workload import FAST_COMMITS, KINDS, PAUSE_SECONDS, QUOTA, REVOCATION, SAME_CALL, SLOW_COMMITS, TAKEN_NAME, Episodes
from processes import loopback_network, wait_for
from serial_checker import violations
from serial_workload import QUOTAS
from signers import error_of
from test_serial_writes import SEEDS, restart, two_front_ends

pytestmark = pytest.mark.slow
ALL_KINDS = [*KINDS, *KINDS, REVOCATION, REVOCATION, SAME_CALL]
UNKNOWN_OUTCOMES = ("InternalFailure", "ServiceUnavailable")
ROUNDS_TO_EXPOSE = 5


@pytest.fixture(scope="module")
def site():
    with loopback_network() as network, Postgres() as server, GuardProxy(server, f"127.{network}.2.1") as proxy, two_front_ends(proxy.url) as cloud:
        yield cloud, proxy


def run_episodes(site, kinds, seeds, faults, overlap_share=0.5):
    """Returns the violations. `faults` encloses the generated calls."""
    cloud, proxy = site
    first = int(os.environ.get("SEED", random.getrandbits(31)))
    workloads = [Episodes(cloud, first + it, kinds, overlap_share) for it in range(seeds)]
    restart(cloud)

    proxy.server.sql(SLOW_COMMITS)
    with faults, ThreadPoolExecutor(seeds) as threads:
        list(threads.map(Episodes.run, workloads))
    proxy.server.sql(FAST_COMMITS)
    restart(cloud)

    found = []
    for workload in workloads:
        if proxy.unanswered:
            workload.calls = [replace(it, outcome=None) if it.outcome in UNKNOWN_OUTCOMES else it for it in workload.calls]
        workload.read_final_state()
        calls, events = workload.history()
        print(f"SEED={workload.seed} SEEDS=1: {Counter(it.outcome for it in calls)}")
        found += violations(calls, events, workload.initial, QUOTAS)
    return found


@contextlib.contextmanager
def weakened(proxy, weakness):
    proxy.weakness = weakness
    try:
        yield
    finally:
        proxy.weakness = None


@contextlib.contextmanager
def failing_over(proxy, standby):
    """Some commits lose their answer, and the primary dies while the calls go on."""
    primary = proxy.server
    primary.set("synchronous_standby_names", "*")
    wait_for(lambda: primary.sql("SELECT sync_state FROM pg_stat_replication") == "sync")

    def fail_over():
        time.sleep(random.uniform(3, 6) * PAUSE_SECONDS)
        primary.kill()
        standby.promote()
        proxy.server = standby

    proxy.loss_share = 0.25
    with ThreadPoolExecutor(1) as thread:
        failover = thread.submit(fail_over)
        yield
        failover.result()
    proxy.loss_share = 0


def test_presumed_writes_have_a_serial_order(site):
    before = site[1].guarded
    found = run_episodes(site, ALL_KINDS, SEEDS, contextlib.nullcontext())
    assert not found, "\n".join(found)
    assert site[1].guarded - before >= SEEDS * len(KINDS)


@pytest.mark.parametrize(
    ("weakness", "kinds", "overlap_share"),
    [
        ("no guard", [REVOCATION] * 3, 0.5),
        ("rows only exist", [REVOCATION, SAME_CALL] * 2, 0.5),
        ("absent rows are not checked", [TAKEN_NAME] * 2, 0),
        ("counts are not checked", [QUOTA] * 2, 0),
        (IN_THE_LOCKS_STATEMENT, [REVOCATION, SAME_CALL, SAME_CALL, SAME_CALL], 1),
    ],
    ids=lambda it: it if isinstance(it, str) else "",
)
def test_a_weakened_guard_is_exposed(site, weakness, kinds, overlap_share):
    rounds = (run_episodes(site, kinds, 3, weakened(site[1], weakness), overlap_share) for _ in range(ROUNDS_TO_EXPOSE))
    found = next(filter(None, rounds), None)
    assert found
    print(found[0])


def test_a_delayed_write_does_not_commit_after_its_call_has_failed(site):
    cloud, proxy = site
    account = cloud.create_account()
    kms, key = account.kms, {"KeyId": create(account.kms)}

    def has_timed_out():
        kms.disable_key(**key)
        proxy.stalls = True
        with Connection(cloud.front_end) as connection:
            connection.send(account.credentials, "kms:EnableKey", key, "stalled")
            return connection.receive()[0]

    wait_for(has_timed_out)
    # This changes no row that the delayed write has presumed.
    wait_for(lambda: error_of(kms.disable_key, **key) is None)
    proxy.resume.set()

    assert proxy.delivered.wait(60)
    restart(cloud)
    assert kms.describe_key(**key)["KeyMetadata"]["KeyState"] == "Disabled"


def test_a_write_whose_begin_is_refused_does_not_commit(site):
    cloud, proxy = site
    account = cloud.create_account()
    kms, key = account.kms, {"KeyId": create(account.kms)}

    def has_failed():
        kms.disable_key(**key)
        with weakened(proxy, BEGIN_IS_REFUSED), Connection(cloud.front_end) as connection:
            connection.send(account.credentials, "kms:EnableKey", key, "refused")
            return connection.receive()[0]

    wait_for(has_failed)
    assert proxy.refused
    restart(cloud)
    assert kms.describe_key(**key)["KeyMetadata"]["KeyState"] == "Disabled"


def test_presumed_writes_have_a_serial_order_through_a_failover_and_lost_answers():
    with contextlib.ExitStack() as stack:
        network, primary = stack.enter_context(loopback_network()), stack.enter_context(Postgres())
        standby = stack.enter_context(Postgres(primary=primary))
        proxy = stack.enter_context(GuardProxy(primary, f"127.{network}.2.1"))
        cloud = stack.enter_context(two_front_ends(proxy.url))

        found = run_episodes((cloud, proxy), ALL_KINDS, SEEDS, failing_over(proxy, standby))
        assert not found, "\n".join(found)
        assert proxy.unanswered
