"""Measures what one tenant can cost the others."""

import argparse
import contextlib
import http.client
import json
import ssl
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from full_account import Case, FullAccount
from installation import Cloud
from kms import PLAINTEXT, QUOTAS, post, signed
from postgres import Postgres
from processes import wait_for
from remedies import status
from tenant import Account
from verdict import exit_code

SLOWDOWN_TARGET = 3
ACCOUNTS, CONCURRENCY_TARGET = 16, 4
FLOOD_CONNECTIONS = 32
# It never waits for the database, so it delays others more than costlier requests do.
DENIED = "Encrypt, denied by 210 policies"
Request = tuple[dict[str, str], str]


class Signed(Exception):
    """Carries a request out of botocore before it is sent."""


def sign(case: Case, count: int) -> list[Request]:
    def capture(request: Any, **_: object) -> None:
        headers = {name: it.decode() if isinstance(it, bytes) else it for name, it in request.headers.items() if name != "Content-Length"}
        headers |= {"Host": case.caller.cloud.front_end.address} | ({"User-Agent": "a" * 30_000} if "User-Agent" in case.name else {})
        raise Signed(headers, request.body.decode() if isinstance(request.body, bytes) else request.body)

    client, requests = case.caller.client(case.service, protocol="json" if case.service == "cloudhsmv2" else None), []
    client.meta.events.register("before-send", capture)
    for number in range(count):
        try:
            getattr(client, case.operation)(**case.parameters(number))
        except Signed as request:
            requests.append((request.args[0], request.args[1]))
    return requests


def cpu_ms(pid: int) -> float:
    """Of all threads of a process, from its POSIX CPU clock."""
    return time.clock_gettime((~pid << 3) | 2) * 1000


@dataclass
class Cost:
    case: Case
    first: float
    later: float


def measure_cpu(cloud: Cloud, case: Case, rounds: int) -> Cost:
    pid, samples = cloud.front_end.process.pid, []
    context = ssl.create_default_context(cafile=cloud.ca)
    requests = sign(case, rounds + 1)
    with contextlib.closing(http.client.HTTPSConnection(cloud.front_end.address, context=context, timeout=300)) as connection:
        connection.connect()
        for headers, body in requests:
            before = cpu_ms(pid)
            connection.request("POST", "/", body, headers)
            response = connection.getresponse()
            reply = response.read().decode()
            # The event is written just after the reply.
            time.sleep(0.02)
            samples.append(cpu_ms(pid) - before)
            assert case.error in reply and (response.status == 200) != bool(case.error), f"{case.name}: {reply[:500]}"
    print(f"{case.name}: {samples[0]:.1f}, then {median(samples[1:]):.1f} ms", file=sys.stderr)
    return Cost(case, samples[0], median(samples[1:]))


class Wrk(subprocess.Popen):
    def __init__(self, cloud: Cloud, name: str, requests: list[str], connections: int, seconds: int) -> None:
        file = cloud.directory / name
        file.write_text("\0".join(requests))
        options = ["-t1", f"-c{connections}", f"-d{seconds}", "--timeout=60", "-s", str(Path(__file__).with_name("kms.lua"))]
        super().__init__(["wrk", *options, cloud.front_end.url, "--", file], stdout=subprocess.PIPE, text=True)

    def totals(self) -> dict[str, int]:
        totals = json.loads(self.communicate()[0].splitlines()[-1])
        assert totals["requests"] and not totals["errors"], totals
        return totals


def encrypt_p99(victim: Account, key: str, flood: list[Case], seconds: int) -> float:
    cloud = victim.cloud
    encrypt = list(signed(cloud.front_end.address, victim.credentials, "Encrypt", [{"KeyId": key, "Plaintext": PLAINTEXT}]))
    with contextlib.ExitStack() as stack:
        if flood:
            requests = [post("/", *request) for case in flood for request in sign(case, 4)]
            stack.callback(stack.enter_context(Wrk(cloud, "flood", requests, FLOOD_CONNECTIONS, seconds + 60)).terminate)
            time.sleep(2)
        return Wrk(cloud, "victim", encrypt, 1, seconds).totals()["p99"] / 1000


def has_filled_caches(cloud: Cloud) -> bool:
    """Filling them would count as the requests' CPU time, and raise the quiet latency."""
    time.sleep(1)
    return not any(it["filling"] for it in status(cloud)["state"]["caches"].values())


def measure_isolation(database: str | None, scale: float, rounds: int, seconds: int) -> tuple[list[Cost], dict[str, float]]:
    settings = {"database": database} if database else {}
    with Cloud(**settings) as cloud:
        cases, victim = FullAccount(cloud.create_account(), database, scale).fill(), cloud.create_account()
        key = victim.kms.create_key()["KeyMetadata"]["Arn"]
        # The default limits, except that one connection must not exhaust the victim's rate.
        cloud.settings |= {"limits": {}, "kms": {"requests_per_second": 100_000}}
        cloud.front_end.kill()
        cloud.front_end.start()
        wait_for(lambda: has_filled_caches(cloud), lambda: status(cloud))
        costs = [measure_cpu(cloud, case, rounds) for case in cases]
        victim.kms.encrypt(KeyId=key, Plaintext=b"warm")
        worst = {cost.case.service: cost.case for cost in sorted(costs, key=lambda cost: cost.later)}
        chosen = [case for case in cases if case.name == DENIED] + [worst[it] for it in ("kms", "iam", "ec2")]
        floods = {"nothing": [], "all of the above": cases} | {case.name: [case] for case in chosen}
        return costs, {name: encrypt_p99(victim, key, flood, seconds) for name, flood in floods.items()}


def measure_writes(seconds: int) -> list[float]:
    """Writes per second over one connection, and over 16 by one account and by 16."""
    with Postgres(fsync="on", commit_delay=5000, commit_siblings=0) as server, Cloud(database=server.url, kms=QUOTAS) as cloud:
        requests = []
        for account in [cloud.create_account() for _ in range(ACCOUNTS)]:
            key = account.kms.create_key()["KeyMetadata"]["Arn"]
            inputs = [{"KeyId": key, "Description": str(number)} for number in range(500)]
            requests.append(list(signed(cloud.front_end.address, account.credentials, "UpdateKeyDescription", inputs)))
        rates = []
        for loads, connections in (requests[:1], 1), (requests[:1], ACCOUNTS), (requests, 1):
            clients = [Wrk(cloud, f"writes-{number}", load, connections, seconds) for number, load in enumerate(loads)]
            rates.append(sum(it["requests"] * 1e6 / it["micros"] for it in map(Wrk.totals, clients)))
        return rates


def report_isolation(costs: list[Cost], p99: dict[str, float]) -> list[tuple[str, str, bool]]:
    print("| request | front-end CPU, ms | the first one, ms |\n| --- | ---: | ---: |")
    for cost in costs:
        print(f"| {cost.case.name} | {cost.later:.1f} | {cost.first:.1f} |")
    print("\n| one tenant sends | another's Encrypt p99, ms | relative |\n| --- | ---: | ---: |")
    for name, millis in p99.items():
        print(f"| {name} | {millis:.2f} | {millis / p99['nothing']:.1f} |")
    slowdown = max(p99.values()) / p99["nothing"]
    return [(f"Encrypt p99 within {SLOWDOWN_TARGET} times its quiet value", f"{slowdown:.1f}", slowdown <= SLOWDOWN_TARGET)]


def main() -> int:
    parser = argparse.ArgumentParser("bench/run fairness", description=__doc__)
    parser.add_argument("--sqlite", action="store_true", help="measure isolation on SQLite, whose work counts as the front end's")
    parser.add_argument("--only", choices=["isolation", "writes"])
    parser.add_argument("--quick", action="store_true", help="a short run at a fiftieth of the quotas, which is not judged")
    options = parser.parse_args()
    scale, rounds = (0.02, 1) if options.quick else (1.0, 5)
    targets = []
    if options.only != "writes":
        with contextlib.redirect_stdout(sys.stderr), contextlib.nullcontext() if options.sqlite else Postgres() as server:
            measured = measure_isolation(server and server.url, scale, rounds, seconds=5)
        targets += report_isolation(*measured)
    if options.only != "isolation":
        with contextlib.redirect_stdout(sys.stderr):
            alone, *crowds = measure_writes(seconds=5)
        # The first crowd must share its commits, and the second must not wait for each other's.
        for accounts, rate in zip(["one account", f"{ACCOUNTS} accounts"], crowds, strict=True):
            target = f"with a 5 ms commit, {ACCOUNTS} callers in {accounts} write at least {CONCURRENCY_TARGET} times as fast as one caller"
            targets.append((target, f"{rate:,.0f}/s against {alone:,.0f}/s", rate >= CONCURRENCY_TARGET * alone))
    print("\n| target | measured | met |\n| --- | ---: | --- |")
    for target, figure, met in targets:
        print(f"| {target} | {figure} | {'yes' if met else 'no'} |")
    return exit_code(options.quick or all(met for _, _, met in targets))


if __name__ == "__main__":
    sys.exit(main())
