"""Measures more writers than the database can serve, and a role with many sessions."""

import argparse
import asyncio
import contextlib
import itertools
import json
import random
import re
import resource
import ssl
import sys
import threading
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from urllib.parse import urlencode

from backup_store import directory_store, metric, wait_until_shipped
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from disasters import query, stop
from installation import Cloud
from kms import post
from postgres import Postgres
from processes import run
from records import editor, postgres_insert
from tenant import REGION, Account, policy
from verdict import exit_code

ENGINES = ["SQLite", "PostgreSQL"]
THROTTLED, OK = "throttled", "OK"
# The sessions of an hour, at 25 a second.
SESSIONS = 90_000
# What was measured, and whether it meets its target. A row without a target has `None`.
Rows = dict[str, tuple[str, bool | None]]


def number(cloud: Cloud, sql: str) -> int:
    url = cloud.settings.get("database")
    return int(run("psql", "-XAtc", sql, url).stdout if url else query(cloud, sql)[0][0])


def copy(cloud: Cloud, table: str, count: int, *texts: str) -> None:
    """Copies the record whose id contains the first text. The last six characters of each text become the copy's number."""
    columns = ["id", "scope", "body"]
    for text in texts:
        columns = [f"replace({it}, '{text}', '{text[:-6]}' || substr(CAST(1000000 + n AS TEXT), 2))" for it in columns]
    numbers = f"WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count})"
    rows = f"{numbers} SELECT {', '.join(columns)} FROM numbers, (SELECT * FROM {table} WHERE id LIKE '%{texts[0]}%' LIMIT 1) AS original"
    if url := cloud.settings.get("database"):
        run("psql", "-Xc", f"{postgres_insert(cloud.directory, table, rows)}; ANALYZE {table}", url)
    else:
        with editor(cloud.directory) as database:
            database.execute(f"INSERT INTO {table} {rows}")


def role_of(account_id: str) -> dict[str, str]:
    return {"RoleArn": f"arn:aws:iam::{account_id}:role/job", "RoleSessionName": "job"}


def create_accounts(cloud: Cloud, count: int) -> list[Account]:
    """Returns a session of each account's role."""
    created = json.loads(cloud.command("account", "create", "--account-id", "777777000000").stdout)
    first, hub = Account(cloud, created["Account"], created), cloud.create_account()
    trust = policy({"Principal": {"AWS": [first.id, hub.id]}, "Action": "sts:AssumeRole"})
    role = first.iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust)["Role"]["RoleId"]
    first.iam.put_role_policy(RoleName="job", PolicyName="all", PolicyDocument=policy({"Action": "*", "Resource": "*"}))
    stop(cloud)
    copy(cloud, "accounts", count, first.id)
    copy(cloud, "iam_entities", count, first.id, role)
    cloud.front_end.start()
    ids = [str(int(first.id) + 1 + it) for it in range(count)]
    return [Account(cloud, it, hub.sts.assume_role(**role_of(it))["Credentials"]) for it in ids]


def sign(account: Account, service: str, operation: str, parameters: dict[str, str]) -> bytes:
    if service == "kms":
        body, headers = json.dumps(parameters), {"content-type": "application/x-amz-json-1.1", "x-amz-target": f"TrentService.{operation}"}
    else:
        body, headers = urlencode(parameters | {"Action": operation}), {"content-type": "application/x-www-form-urlencoded"}
    front_end = account.cloud.front_end
    request = AWSRequest("POST", f"{front_end.url}/", headers | {"host": front_end.address}, body)
    credentials = Credentials(*(account.credentials[it] for it in ("AccessKeyId", "SecretAccessKey", "SessionToken")))
    SigV4Auth(credentials, service, REGION).add_auth(request)
    return post("/", dict(request.headers), body).encode()


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def call(self, request: bytes) -> tuple[str, float]:
        """The outcome, and the seconds that it took."""
        start = time.monotonic()
        self.writer.write(request)
        async with asyncio.timeout(120):
            head = await self.reader.readuntil(b"\r\n\r\n")
            body = await self.reader.readexactly(int(re.findall(rb"content-length: (\d+)", head.lower())[0]))
        outcome = OK if head.split()[1] == b"200" else THROTTLED if b"too many writes" in body else body.decode()[:200]
        return outcome, time.monotonic() - start


@contextlib.asynccontextmanager
async def connect(cloud: Cloud, context: ssl.SSLContext) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(*cloud.front_end.address.split(":"), ssl=context)
    with contextlib.closing(writer):
        yield Connection(reader, writer)


def writes_of(account: Account) -> list[bytes]:
    return [
        sign(account, "kms", "CreateKey", {}),
        sign(account, "sts", "AssumeRole", role_of(account.id)),
        *(sign(account, "iam", "UpdateRole", {"RoleName": "job", "Description": it}) for it in "ab"),
    ]


async def write(cloud: Cloud, accounts: list[Account], seconds: int, started: threading.Event) -> dict[str, list[float]]:
    """The duration of each call, by its outcome."""
    context, durations = ssl.create_default_context(cafile=cloud.ca), defaultdict(list)

    async def keep_writing(connection: Connection, requests: list[bytes]) -> None:
        end = time.monotonic() + seconds
        await asyncio.sleep(random.uniform(0, 2))
        while time.monotonic() < end:
            outcome, duration = await connection.call(random.choice(requests))
            durations[outcome].append(duration)
            await asyncio.sleep(0.01 if outcome == OK else random.uniform(0, 2))

    async with contextlib.AsyncExitStack() as stack:
        stack.callback(started.set)
        requests = list(map(writes_of, accounts))
        connections = [await stack.enter_async_context(connect(cloud, context)) for _ in accounts]
        started.set()
        await asyncio.gather(*map(keep_writing, connections, requests))
    return durations


def time_command(account: Account, delay: float) -> float:
    time.sleep(delay)
    start = time.monotonic()
    account.cloud.command("account", "resume", "--account-id", account.id)
    return time.monotonic() - start


def p99(durations: list[float]) -> float:
    return sorted(durations)[len(durations) * 99 // 100] if durations else 0


def overload(cloud: Cloud, accounts: list[Account], seconds: int) -> Rows:
    wait_until_shipped(cloud)
    lags: list[float] = []
    lapses, waiting, started = 0, 0, threading.Event()
    with ThreadPoolExecutor() as threads:
        load = threads.submit(asyncio.run, write(cloud, accounts, seconds, started))
        started.wait()
        command = threads.submit(time_command, accounts[0], seconds / 3)
        while not load.done():
            lags += metric(cloud.front_end, "lag_seconds").values()
            lapses += 2 - number(cloud, f"SELECT COUNT(*) FROM leases WHERE name IN ('backup', 'reconciler') AND expires > {time.time() * 1000:.0f}")
            waiting = max(waiting, number(cloud, "SELECT COUNT(*) FROM pending_events"))
            time.sleep(1)
    failures = load.result()
    served, throttled = failures.pop(OK, []), failures.pop(THROTTLED, [])
    print(*itertools.islice(failures, 5), sep="\n")
    assert served, "no write succeeded"
    return {
        "writes per second": (f"{len(served) / seconds:,.0f}", None),
        "throttled calls per second": (f"{len(throttled) / seconds:,.0f}", None),
        "other errors: none": (f"{sum(map(len, failures.values())):,}", not failures),
        "p99 of a write: under 5 s": (f"{p99(served):.2f} s", p99(served) < 5),
        "p99 of a throttled call: under 1 s": (f"{p99(throttled):.2f} s", p99(throttled) < 1),
        "lapsed leases: none": (str(lapses), not lapses),
        "longest backup lag: under 10 s": (f"{max(lags):.1f} s", max(lags) < 10),
        "most events waiting for the log": (f"{waiting:,}", None),
        "an operator's command: under 10 s": (f"{command.result():.1f} s", command.result() < 10),
    }


async def many_sessions(full: Account, empty: Account, sessions: int, calls: int) -> Rows:
    cloud, seconds = full.cloud, [0.0, 0.0]
    stop(cloud)
    copy(cloud, "iam_session_expiries", sessions, full.credentials["AccessKeyId"])
    cloud.front_end.start()
    requests = [sign(it, "sts", "AssumeRole", role_of(it.id)) for it in (full, empty)]
    async with connect(cloud, ssl.create_default_context(cafile=cloud.ca)) as connection:
        for _, index in itertools.product(range(calls), range(2)):
            outcome, duration = await connection.call(requests[index])
            assert outcome == OK, outcome
            seconds[index] += duration
    rate, ratio = calls / seconds[0], seconds[0] / seconds[1]
    return {
        f"`AssumeRole` per second, by one caller with {sessions:,} sessions: 25": (f"{rate:,.0f}", rate >= 25),
        "its time, relative to a new role: under 1.5": (f"{ratio:.2f}", ratio < 1.5),
    }


def measure(engine: str, options: argparse.Namespace) -> Rows:
    with contextlib.redirect_stdout(sys.stderr), directory_store() as backup, contextlib.ExitStack() as stack:
        database = {"database": stack.enter_context(Postgres(fsync="on")).url} if engine == "PostgreSQL" else {}
        cloud = stack.enter_context(Cloud(backup=backup, **database))
        full, empty, *writers = create_accounts(cloud, options.accounts + 2)
        sessions = asyncio.run(many_sessions(full, empty, *((2000, 20) if options.quick else (SESSIONS, 500))))
        return overload(cloud, writers, options.seconds) | sessions


def main() -> int:
    parser = argparse.ArgumentParser("bench/run writers", description=__doc__)
    parser.add_argument("--accounts", type=int, default=1000, help="the number of writers, each with an account")
    parser.add_argument("--seconds", type=int, default=60, help="how long they write, up to 240")
    parser.add_argument("--engine", choices=ENGINES, action="append", help="only this database")
    parser.add_argument("--quick", action="store_true", help="100 writers for 4 seconds, which is not judged")
    options = parser.parse_args()
    if options.quick:
        options.accounts, options.seconds = 100, 4
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    engines = options.engine or ENGINES
    results = [measure(engine, options) for engine in engines]
    print(f"| {options.accounts:,} writers | {' | '.join(engines)} |\n| --- |{' ---: |' * len(engines)}")
    for name in results[0]:
        cells = (text + (" (missed)" if met is False else "") for text, met in (rows[name] for rows in results))
        print(f"| {name} | {' | '.join(cells)} |")
    return exit_code(options.quick or all(met is not False for rows in results for _, met in rows.values()))


if __name__ == "__main__":
    sys.exit(main())
