"""Measures the memory of the HSMs of a cluster that is as full as a service cluster gets, while one of them catches up."""

import argparse
import contextlib
import json
import sys
from pathlib import Path

from daemons import frozen, pid
from gateways import Cluster
from kms import CONNECTIONS, memory_mib, peak_mib
from processes import BIN, run, wait_for
from regression import PKCS11_OPTIONS, compile_c

# The default of `limits.service_cluster_objects`.
FULL = 990_000
# Enough for the leader to drop the missed entries from its log. One caller creates them, so that each key is an entry.
MISSED_SHARE = 0.1
WAIT_SECONDS = 1800


def catch_up(cluster: Cluster, daemon: Path) -> bool:
    """Returns whether the daemon was seen to receive a snapshot."""
    sightings = []

    def is_level() -> bool:
        sightings.append((daemon / "data/snapshot-receiving").exists())
        status = run(BIN / "casemate", "cluster", "status", "--json", env=cluster.environment("admin"), check=False)
        hsms = json.loads(status.stdout).get("data", {}).get("hsms")
        return bool(hsms) and all(it["healthy"] and it["lag"] == 0 for it in hsms)

    wait_for(is_level, timeout=WAIT_SECONDS)
    return any(sightings)


def measure(keys: int) -> dict[str, float]:
    with Cluster() as cluster:
        generator = compile_c("key_generator.c", cluster.directory / "key_generator", "-pthread", *PKCS11_OPTIONS)

        def create_keys(count: int, threads: int) -> None:
            run(generator, BIN / "libcasemate_pkcs11.so", "app:app-password", count, threads, env=cluster.environment("app"), timeout=WAIT_SECONDS)

        missed = round(keys * MISSED_SHARE)
        create_keys(keys - missed, CONNECTIONS)

        numbers = sorted([1, 2, 3], key=cluster.leader().__eq__)
        absent, follower, leader = (cluster.config.parent / f"hsm-{it}" for it in numbers)
        with frozen([absent]):
            create_keys(missed, 1)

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
