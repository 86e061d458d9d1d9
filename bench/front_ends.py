"""Measures KMS Encrypt on one front end and on two, with equal CPU quotas and PostgreSQL."""

import argparse
import contextlib
import sys
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from cgroups import cpu_quota
from installation import Cloud
from kms import CONNECTIONS, Load, kms_loads
from postgres import Postgres

TARGET = 1.8


def total_rate(loads: list[Load], seconds: int) -> float:
    with ThreadPoolExecutor(len(loads)) as pool:
        list(pool.map(lambda load: load.measure(seconds), loads))
    return sum(load.samples[-1]["rate"] for load in loads)


def main() -> int:
    parser = argparse.ArgumentParser("bench/run front-ends", description=__doc__)
    parser.add_argument("--percent", type=int, default=30, help="each front end's share of one core; the rest must suffice for wrk and the HSMs")
    parser.add_argument("--quick", action="store_true", help="one short round, which is not judged")
    options = parser.parse_args()
    rounds, seconds = (1, 5) if options.quick else (5, 8)
    quotas = {"requests_per_second": 10_000_000, "writes_per_second": 0}
    with (
        contextlib.redirect_stdout(sys.stderr),
        Postgres() as postgres,
        Cloud(database=postgres.url, front_ends=2, hsms={"service_hsms": 1 if options.quick else 3}, kms=quotas) as cloud,
        contextlib.ExitStack() as limits,
    ):
        requests = kms_loads(cloud, CONNECTIONS)["Encrypt"].requests
        loads = [Load(it.address, requests, [it.process.pid]) for it in cloud.front_ends]
        for load in loads:
            load.send(CONNECTIONS)
            limits.enter_context(cpu_quota(load.pids[0], options.percent))
        # One of them also runs the reconciler, so each takes its turn alone.
        samples = [(sum(total_rate([load], seconds) for load in loads) / 2, total_rate(loads, seconds)) for _ in range(rounds)]
    one, two = map(median, zip(*samples, strict=True))
    print(f"| front ends with {options.percent}% of a core each | Encrypt per second |\n| --- | ---: |\n| one | {one:,.0f} |\n| two | {two:,.0f} |")
    print(f"\nratio: {two / one:.2f} (target {TARGET})")
    return 0 if options.quick or two >= TARGET * one else 1


if __name__ == "__main__":
    sys.exit(main())
