"""Measures the control plane: cluster creation, replacement, DescribeClusters and idle memory.

Exits with 1 if a target is missed.
"""

import argparse
import contextlib
import io
import os
import statistics
import sys
import time
from pathlib import Path

import conftest  # noqa: F401  (keeps AWS clients away from real credentials)
from application import application
from daemons import instances, lose, wait_for_replacement
from installation import Cloud
from verdict import exit_code

GRACE_SECONDS = 5


def resident_mib(process: int) -> float:
    return int(Path(f"/proc/{process}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def measure(cloud: Cloud, clusters: int, calls: int) -> list[tuple[str, float, int, str]]:
    """Returns each figure with its name, upper limit and unit."""
    account = cloud.create_account()
    subnets = account.subnets
    start = time.monotonic()
    cluster = account.create_cluster(SubnetIds=subnets).bring_up("abc")
    created = time.monotonic() - start

    with application(cluster):
        lost, start = instances(cloud, "hsm-")[0], time.monotonic()
        lose(lost)
        wait_for_replacement(cluster, lost, 3)
        replaced = time.monotonic() - start - GRACE_SECONDS

    for _ in range(clusters - 1):
        account.create_cluster().bring_up()
    # From the signed request to the end of the body: boto3's own parsing is not the service's time.
    sent: list[float] = []
    received: list[float] = []
    account.hsm.meta.events.register("before-send", lambda **_: sent.append(time.monotonic()))
    account.hsm.meta.events.register("before-parse", lambda **_: received.append(time.monotonic()))
    for _ in range(calls):
        assert len(account.hsm.describe_clusters(MaxResults=25)["Clusters"]) == min(clusters, 25)
    latencies = [(end - begin) * 1000 for begin, end in zip(sent, received, strict=True)]
    return [
        ("create-cluster to three active HSMs", created, 15, "s"),
        ("replacement after the grace period, no application error", replaced, 15, "s"),
        (f"DescribeClusters p99 with {clusters} active clusters", statistics.quantiles(latencies, n=100, method="inclusive")[98], 20, "ms"),
        (f"resident memory of the idle front end with {clusters} clusters", resident_mib(cloud.front_end.process.pid), 100, "MiB"),
    ]


def main() -> int:
    parser = argparse.ArgumentParser("bench/run cloud", description=__doc__)
    parser.add_argument("--clusters", type=int, default=30, help="the first has three HSMs, the others one")
    parser.add_argument("--calls", type=int, default=1000)
    options = parser.parse_args()
    quotas = {"clusters": options.clusters, "hsms": options.clusters + 2}
    with contextlib.redirect_stdout(io.StringIO()), Cloud(hsms={"service_hsms": 3, "grace_seconds": GRACE_SECONDS}, quotas=quotas) as cloud:
        figures = measure(cloud, options.clusters, options.calls)
    print("| what | measured | target |\n| --- | --- | --- |")
    for name, value, limit, unit in figures:
        print(f"| {name} | {value:.1f} {unit} | under {limit} {unit} |")
    return exit_code(all(value < limit for _, value, limit, _ in figures))


if __name__ == "__main__":
    sys.exit(main())
