"""Measures KMS Encrypt on one front end and on two, with equal CPU quotas and PostgreSQL."""

import argparse
import contextlib
import sys
from concurrent.futures import ThreadPoolExecutor
from statistics import mean, median

from cgroups import cpu_quota
from installation import Cloud
from kms import CONNECTIONS, Load, kms_loads
from postgres import Postgres
from turns import ROUNDS, in_turn, rounds_line
from verdict import exit_code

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
    rounds, seconds = (1, 5) if options.quick else (ROUNDS, 8)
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
        first: list[float] = []
        second: list[float] = []
        both: list[float] = []
        for running, rates in in_turn([(loads[:1], first), (loads, both), (loads[1:], second)], rounds):
            rates.append(total_rate(running, seconds))
    alone = list(map(mean, zip(first, second, strict=True)))
    one, two = median(alone), median(both)
    print(f"| front ends with {options.percent}% of a core each | Encrypt per second |\n| --- | ---: |\n| one | {one:,.0f} |\n| two | {two:,.0f} |")
    print(f"\nratio: {two / one:.2f} (target {TARGET})")
    print(rounds_line("two against one", both, alone))
    return exit_code(options.quick or two >= TARGET * one)


if __name__ == "__main__":
    sys.exit(main())
