"""Measures the memory of the HSMs of a full service cluster, while one of them catches up."""

import argparse
import contextlib
import sys
import tomllib
from pathlib import Path

from daemons import frozen, instances, pid
from installation import Cloud
from kms import QUOTAS, create_keys, memory_mib, peak_mib
from processes import wait_for
from remedies import wait_for_text
from service_cluster import ServiceCluster

# Just below the default of `limits.service_cluster_objects`.
FULL = 985_000
# Enough for the leader to drop the missed entries from its log. One caller creates them, so that each key is an entry.
MISSED_SHARE = 0.1


def client_address(daemon: Path) -> str:
    return tomllib.loads((daemon / "hsmd.toml").read_text())["listen"]


def catch_up(cluster: ServiceCluster, daemon: Path) -> bool:
    """Returns whether the daemon was seen to receive a snapshot."""
    sightings = []

    def is_level() -> bool:
        sightings.append((daemon / "data/snapshot-receiving").exists())
        return all(it["healthy"] and it["lag"] == 0 for it in cluster.hsms())

    wait_for(is_level, cluster.hsms, timeout=1800)
    return any(sightings)


def measure(keys: int) -> dict[str, float]:
    hsms, limits = {"service_hsms": 3, "grace_seconds": 86_400}, {"requests_per_second": 0, "objects_per_account": 0, "cpu_percent": 0}
    with Cloud(hsms=hsms, kms=QUOTAS | {"keys": keys + 10_000}, limits=limits) as cloud:
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        account, missed = cloud.create_account(), round(keys * MISSED_SHARE)
        create_keys(account, keys - missed)

        daemons = {client_address(it): it for it in instances(cloud)}
        cluster = ServiceCluster(cloud, *daemons)
        absent, follower, leader = (daemons[it["address"]] for it in sorted(cluster.hsms(), key=lambda it: it["leader"]))
        with frozen([absent]):
            create_keys(account, missed, connections=1)

        at_rest = memory_mib(pid(follower), "VmRSS")
        source = "a snapshot" if catch_up(cluster, absent) else "the log"
        peaks = {"that follower": follower, "the leader": leader, f"an HSM that missed {missed:,} keys and caught up from {source}": absent}
        return {"a follower at rest": at_rest} | {f"peak of {name}": peak_mib(pid(it)) for name, it in peaks.items()}


def main() -> None:
    parser = argparse.ArgumentParser("bench/run catch-up-memory", description=__doc__)
    parser.add_argument("--keys", type=int, default=FULL, help="the number of keys to create")
    parser.add_argument("--quick", action="store_true", help="300 keys, which are too few for a snapshot")
    options = parser.parse_args()
    keys = 300 if options.quick else options.keys
    with contextlib.redirect_stdout(sys.stderr):
        figures = measure(keys)

    print(f"| resident memory with {keys:,} KMS keys | MiB |\n| --- | ---: |")
    for name, mebibytes in figures.items():
        print(f"| {name} | {mebibytes:,.0f} |")


if __name__ == "__main__":
    main()
