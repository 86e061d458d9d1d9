"""docs/reference/database.md: a database that answers, but has a locked table, a limit on connections or a pooler."""

import contextlib
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from postgres import MessageProxy, PgBouncer, Postgres
from processes import loopback_network, wait_for
from remedies import status

pytestmark = pytest.mark.slow

POOL_SIZE = 6
SESSIONS = "SELECT COUNT(*) FROM pg_stat_activity WHERE usename = 'app'"


@contextlib.contextmanager
def installation(pool_size=POOL_SIZE, **settings):
    """Its role is no superuser, so that limits on connections apply to it."""
    with Postgres() as server:
        server.sql("CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app")
        url = f"postgres:///postgres?host={server.directory}&user=app&pool_size={pool_size}"
        with Cloud(database=url, **settings) as cloud:
            yield server, cloud


@contextlib.contextmanager
def holding(server, statement):
    """Keeps the locks of an administrator's statement."""
    with subprocess.Popen(["psql", "-XAtq", "-vON_ERROR_STOP=1", server.url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        print(f"BEGIN; {statement}; SELECT 'held';", file=psql.stdin, flush=True)
        assert psql.stdout.readline() == "held\n"
        yield


def outcome(call, **request):
    try:
        call(**request)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    return 200


@contextlib.contextmanager
def repeating(calls, pause=0.2):
    """Each call has a thread. Yields the results so far."""
    results, stopped = [], threading.Event()

    def repeat(call):
        while not stopped.wait(pause):
            results.append(call())

    with ThreadPoolExecutor(len(calls)) as threads:
        running = [threads.submit(repeat, call) for call in calls]
        try:
            yield results
        finally:
            stopped.set()
            for thread in running:
                thread.result()


def causes(cloud):
    return {finding["id"]: finding.get("cause") for finding in status(cloud)["findings"]}


def wait_for_full_caches(server, cloud):
    """A change evicts its record once more when the journal gives it a revision, so the poll must have seen that too."""
    wait_for(lambda: server.sql("SELECT COUNT(*) FROM unsealed") == "0")
    numbered = time.monotonic()
    wait_for(lambda: time.monotonic() - numbered > status(cloud)["state"]["database"]["staleness_seconds"])

    def are_full():
        return not any(cache["filling"] or cache["updating"] for cache in status(cloud)["state"]["caches"].values())

    wait_for(are_full)


@pytest.mark.parametrize(("statement", "list_status"), [("REINDEX TABLE kms_grants", 500), ("CREATE INDEX ON kms_grants (scope)", 200)])
def test_a_locked_table_fails_only_the_calls_that_need_it(statement, list_status):
    with installation() as (server, cloud):
        tenant, other = cloud.create_account(), cloud.create_account()
        key, other_key = create(tenant.kms), create(other.kms)
        grant = {"KeyId": key, "GranteePrincipal": f"arn:aws:iam::{other.id}:root", "Operations": ["Encrypt"]}
        wait_for_full_caches(server, cloud)

        def unrelated_calls():
            assert_decrypts(other.kms, encrypt(other.kms, other_key))
            other.kms.list_aliases()
            other.kms.update_key_description(KeyId=other_key, Description=str(time.time()))

        blocked = [lambda: outcome(tenant.kms.list_grants, KeyId=key), lambda: outcome(tenant.kms.create_grant, **grant)]
        with (
            holding(server, statement),
            repeating([lambda: int(server.sql(SESSIONS))]) as sessions,
            repeating(blocked * 2 * POOL_SIZE, pause=1) as outcomes,
            repeating([unrelated_calls]) as rounds,
        ):
            wait_for(lambda: outcomes.count(500) > 10 * POOL_SIZE and len(rounds) > 10, lambda: (outcomes, rounds))
            assert [call() for call in blocked] == [list_status, 500]

            # This write shares its lock and its transaction with those of the grants.
            tenant.kms.disable_key(KeyId=key)
            tenant.kms.enable_key(KeyId=key)
            assert causes(cloud)["table_locked"] == "kms_grants"

        assert max(sessions) <= POOL_SIZE + 1
        wait_for(lambda: [call() for call in blocked] == [200, 200])
        assert "table_locked" not in causes(cloud) and cloud.front_end.metrics()["database_reconnects_total"] == 0


def test_a_locked_row_fails_only_its_own_writes():
    with installation() as (server, cloud):
        tenant, other = cloud.create_account(), cloud.create_account()
        key, other_key = create(tenant.kms), create(other.kms)

        def describe(account, key):
            return outcome(account.kms.update_key_description, KeyId=key, Description=str(time.time()))

        with (
            holding(server, f"DO 'BEGIN PERFORM FROM kms_keys WHERE id LIKE ''%{key.rpartition('/')[2]}'' FOR UPDATE; END'"),
            repeating([lambda: describe(tenant, key)], pause=0) as blocked,
            repeating([lambda: describe(other, other_key)]) as unrelated,
        ):
            wait_for(lambda: len(blocked) >= 3)

        assert blocked[:3] == [500] * 3 and set(unrelated) == {200}


def test_a_key_that_is_not_cached_needs_only_the_table_of_keys():
    with installation() as (server, cloud):
        kms = cloud.create_account().kms
        key = create(kms)
        ciphertext = encrypt(kms, key)
        wait_for_full_caches(server, cloud)

        others = server.sql("SELECT string_agg(tablename, ',') FROM pg_tables WHERE tablename LIKE 'kms%' AND tablename NOT IN ('kms_keys', 'kms_search')")
        with holding(server, f"LOCK {others}"):
            wait_for(lambda: outcome(kms.list_aliases) == 500 and "table_locked" in causes(cloud))
            kms.update_key_description(KeyId=key, Description="evicts the key")
            assert_decrypts(kms, ciphertext)


@pytest.mark.parametrize("table", ["revision", "changes", "unsealed"])
def test_a_locked_journal_empties_no_cache(table):
    with installation(limits={"cache_staleness_seconds": 600}) as (server, cloud):
        tenant = cloud.create_account()
        kms, sts = tenant.kms, tenant.sts
        ciphertext = encrypt(kms, create(kms))
        wait_for_full_caches(server, cloud)

        with holding(server, "LOCK kms_keys"), repeating([lambda: assert_decrypts(kms, ciphertext)]) as decryptions:
            with holding(server, f"LOCK {table}"):
                wait_for(lambda: cloud.front_end.health("/readyz?current")[0] == 503)
                wait_for(lambda: table in (causes(cloud).get("table_locked") or ""))
                assert int(server.sql(SESSIONS)) <= POOL_SIZE + 1

                # No other front end would learn of this write.
                assert outcome(sts.get_session_token) == 500

            wait_for(lambda: cloud.front_end.health("/readyz?current")[0] == 200)
            before = len(decryptions)
            wait_for(lambda: len(decryptions) > before + 5, timeout=30)


def test_callers_share_the_connections_that_the_server_allows():
    with installation(pool_size=24) as (server, cloud):
        tenants = [cloud.create_account() for _ in range(8)]
        keys = [create(tenant.kms) for tenant in tenants]

        def work(tenant, key):
            name = f"user-{time.monotonic_ns()}"
            tenant.iam.create_user(UserName=name)
            tenant.iam.delete_user(UserName=name)
            tenant.ec2.delete_vpc(VpcId=tenant.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"])
            tenant.kms.update_key_description(KeyId=key, Description=name)
            tenant.kms.list_grants(KeyId=key)
            assert_decrypts(tenant.kms, encrypt(tenant.kms, key))

        # A limit closes no connection, so the administrator ends all of them, the poll's among them.
        server.sql("ALTER ROLE app CONNECTION LIMIT 3")
        server.sql("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'app'")
        wait_for(lambda: cloud.front_end.health() == (200, "ok"))
        reconnects = cloud.front_end.metrics()["database_reconnects_total"]

        with repeating([lambda pair=pair: work(*pair) for pair in zip(tenants, keys, strict=True)], pause=0) as rounds:
            wait_for(lambda: len(rounds) > 24, lambda: len(rounds))
            cause = causes(cloud)["connections_refused"]

        assert "the role's CONNECTION LIMIT is 3" in cause and "pool_size is 24" in cause
        assert cloud.front_end.metrics()["database_reconnects_total"] == reconnects


def test_callers_share_the_connections_that_a_pooler_serves():
    with (
        loopback_network() as network,
        Postgres() as server,
        PgBouncer(server, f"127.{network}.2.1", "session", 30) as pooler,
        Cloud(database=pooler.url) as cloud,
    ):
        kms = cloud.create_account().kms
        key = create(kms)

        with contextlib.ExitStack() as others:
            # Other clients take the pooler's remaining connections to the server.
            for _ in range(30):
                client = others.enter_context(subprocess.Popen(["psql", "-Xq", pooler.url], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL))
                others.callback(client.kill)
                client.stdin.write(b"SELECT 1;\n")
                client.stdin.flush()
            wait_for(lambda: int(server.sql("SELECT COUNT(*) FROM pg_stat_activity WHERE backend_type = 'client backend'")) > 30)

            with repeating([lambda: outcome(kms.list_grants, KeyId=key)] * 30, pause=0) as outcomes:
                wait_for(lambda: "pooler" in (causes(cloud).get("connections_refused") or ""))

        assert set(outcomes) == {200}


def test_waiting_writes_have_one_deadline_from_their_arrival():
    with installation() as (server, cloud):
        tenant = cloud.create_account()
        key = create(tenant.kms)

        def write(number):
            # Some arrive while the first wait.
            time.sleep(10 * (number % 2))
            start = time.monotonic()
            return outcome(tenant.kms.update_key_description, KeyId=key, Description=str(number)), time.monotonic() - start

        # Maintenance takes this lock to exclude every writer.
        with holding(server, "DO 'BEGIN PERFORM pg_advisory_xact_lock(2223, 0); END'"), ThreadPoolExecutor(250) as threads:
            outcomes, seconds = zip(*threads.map(write, range(250)), strict=True)

        # A second deadline would end after 50 seconds at the earliest.
        assert set(outcomes) == {500} and min(seconds) >= 30 and max(seconds) < 48


def test_nothing_is_pipelined_outside_a_transaction():
    with (
        loopback_network() as network,
        Postgres() as server,
        PgBouncer(server, f"127.{network}.2.1", "transaction", POOL_SIZE) as pooler,
        MessageProxy(pooler, f"127.{network}.2.2", delay=0.002) as proxy,
        Cloud(database=f"{proxy.url}&pool_size={POOL_SIZE}") as cloud,
    ):
        tenant = cloud.create_account()
        user = tenant.iam.create_user(UserName="app")["User"]["Arn"]
        key = create(tenant.kms)
        policy = tenant.kms.get_key_policy(KeyId=key)["Policy"]

        for _ in range(8):
            tenant.kms.put_key_policy(KeyId=key, Policy=policy)
        tenant.kms.create_grant(KeyId=key, GranteePrincipal=user, Operations=["Encrypt"])

        assert proxy.statements > 100 and proxy.unprotected == []
