"""Measures many active accounts on PostgreSQL, with backup and the trail on a store that takes 30 ms."""

import argparse
import contextlib
import gzip
import math
import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import mean, median

from disasters import stop
from installation import Cloud
from kms import QUOTAS, cpu_micros, peak_mib, server_pids
from memory_s3 import MemoryS3
from postgres import Postgres
from processes import run, wait_for
from tenant_load import Requests, create_tenant
from verdict import exit_code

STORE_DELAY, RATIO_TARGET, RECOVERY_POINT = 0.03, 0.55, 10
# In seconds of waiting: a queue has not grown if it ends within the slack of its start, and never exceeds the peak.
QUEUE_SLACK, QUEUE_PEAK = 5, 60
CATCH_UP_LIMIT = 240
# The default of `event_log.segment_seconds`.
SEGMENT_SECONDS = 50
SAMPLES_MIN = 4
AREAS = ["log files", "digests", "event log", "backups"]
Target = tuple[str, str, bool]


@dataclass
class Phase:
    totals: dict[str, int]
    # How much each counter grew, by its kind and name.
    growth: Counter
    ages: list[dict[str, float]]

    @property
    def rate(self) -> float:
        return self.totals["requests"] * 1e6 / self.totals["micros"]

    def per_request(self, kind: str, name: str) -> float:
        return self.growth[kind, name] / self.totals["requests"]


@dataclass
class Site:
    cloud: Cloud
    postgres: Postgres
    store: MemoryS3

    def file_ages(self, pattern: str) -> list[float]:
        """The seconds since each file of the event log was written, in order."""
        ages = []
        for file in (self.cloud.directory / "events").glob(pattern):
            with contextlib.suppress(FileNotFoundError):
                ages += [] if "-copy" in file.name else [time.time() - file.stat().st_mtime]
        return sorted(ages)

    def ages(self) -> dict[str, float]:
        """How many seconds the oldest item of each queue has waited."""
        metrics = self.cloud.front_end.metrics().items()
        ages = {name.split('"')[1]: value for name, value in metrics if name.startswith("queue_age_seconds")}
        # The newest segment is still open.
        ages["compression"] = max(self.file_ages("*.jsonl")[1:], default=0)
        # The metric includes the time for which changes are collected.
        ages["trail"] = max([ages["trail"] - SEGMENT_SECONDS, 0, *self.file_ages("undelivered/*.gz")])
        return ages | {"backup": max((value for name, value in metrics if name.startswith("backup_lag_seconds")), default=math.inf)}

    def has_caught_up(self) -> bool:
        time.sleep(1)
        ages = self.ages()
        return ages.pop("backup") <= RECOVERY_POINT and not ages["trail_digests"] and max(ages.values()) <= QUEUE_SLACK

    def database_cpu(self) -> float:
        server = Path(self.postgres.directory, "data/postmaster.pid").read_text().split()[0]
        ticks = 0
        for pid in [server, *run("pgrep", "-P", server).stdout.split()]:
            with contextlib.suppress(OSError):
                # These fields include the children that have exited.
                ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
        return ticks * 1e6 / os.sysconf("SC_CLK_TCK")

    def counters(self) -> Counter:
        front_end, *hsms = map(cpu_micros, server_pids(self.cloud))
        tables = self.postgres.sql("SELECT relname, pg_total_relation_size(relid) FROM pg_stat_user_tables").split()
        kinds = {
            "cpu": {"front end": front_end, "HSMs": sum(hsms), "PostgreSQL": self.database_cpu(), "load and store": sum(os.times()[:4]) * 1e6},
            "table": dict(row.split("|") for row in tables),
            "requests": self.store.requests.copy(),
            "uploaded": self.store.uploaded.copy(),
            "files": {area: len(self.store.files(area)) for area in AREAS},
        }
        return Counter({(kind, name): int(value) for kind, values in kinds.items() for name, value in values.items()})

    def measure(self, requests: Requests, seconds: float) -> Phase:
        ages: list[dict[str, float]] = []
        before, end = self.counters(), time.monotonic() + seconds
        with requests.running() as totals:
            while time.monotonic() < end or len(ages) < SAMPLES_MIN:
                time.sleep(1)
                ages.append(self.ages())
        assert totals["requests"], "no call was answered"
        phase = Phase(totals, self.counters() - before, ages)
        print(f"{requests.files[0].name}: {phase.rate:,.0f} requests/s, {totals}")
        return phase

    def restart_with_digests_in(self, seconds: float) -> None:
        """Periods end at multiples of their length, so the length decides when the next round of digests begins."""
        stop(self.cloud)
        self.cloud.settings["trail"]["digest_seconds"] = min(range(900, 3601), key=lambda period: abs(-time.time() % period - seconds))
        self.cloud.front_end.start()
        time.sleep(2)
        wait_for(self.has_caught_up, self.ages, timeout=300)

    def catch_up(self, requests: Requests, outage: float) -> float:
        """The seconds from the end of a store's outage until all queues are short, while the load continues."""
        with requests.running():
            self.store.is_down = True
            time.sleep(outage)
            self.store.is_down, start = False, time.monotonic()
            print(f"after the outage: {self.ages()}")
            while not self.has_caught_up():
                if time.monotonic() - start > CATCH_UP_LIMIT:
                    return math.inf
            return time.monotonic() - start

    def count_events(self, area: str) -> int:
        return sum(gzip.decompress(file).count(b'{"eventVersion":') for file in self.store.files(area).values())


def table(header: list[str], rows: list[list[str]]) -> str:
    return "".join(f"| {' | '.join(row)} |\n" for row in [header, ["---", *["---:"] * (len(header) - 1)], *rows])


def queue_summaries(mix: Phase) -> dict[str, tuple[float, float, float]]:
    """Each queue's median age in the first and in the last fifth, and its greatest."""
    fifth, series = max(len(mix.ages) // 5, 1), {name: [it[name] for it in mix.ages] for name in mix.ages[0]}
    return {name: (median(ages[:fifth]), median(ages[-fifth:]), max(ages)) for name, ages in series.items()}


def tables(before: Phase, mix: Phase, after: Phase) -> list[str]:
    parts, phases = ["front end", "HSMs", "PostgreSQL", "load and store"], {"one key, before": before, "all accounts": mix, "one key, after": after}
    loads = [[name, f"{it.rate:,.0f}", f"{it.totals['p99'] / 1000:.0f}", *(f"{it.per_request('cpu', part):.0f}" for part in parts)] for name, it in phases.items()]
    queues = [[name, *(f"{age:.1f}" for age in ages)] for name, ages in queue_summaries(mix).items()]
    areas = [[it, *(f"{mix.growth[kind, it]:,}" for kind in ["requests", "files"]), f"{mix.per_request('uploaded', it):.1f}"] for it in AREAS]
    grown = [[name, f"{mix.per_request(kind, name):.1f}"] for (kind, name), _ in mix.growth.most_common() if kind == "table"]
    return [
        table(["load", "requests/s", "p99, ms", *(f"{part}, µs of CPU" for part in parts)], loads),
        table(["queue", "age at the start, s", "at the end", "greatest"], queues),
        table([f"store, during {mix.totals['requests']:,} calls", "requests", "new gzip files", "bytes per call"], areas),
        table(["table of the database", "growth, bytes per call"], grown[:12]),
    ]


def measure(site: Site, accounts: int, seconds: int) -> tuple[list[str], list[Target]]:
    cloud, start = site.cloud, time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        tenants = list(pool.map(create_tenant, [cloud] * accounts))
    print(f"created {accounts:,} accounts in {time.monotonic() - start:.0f} s")
    one_key = Requests(cloud, "one-key", [tenants[0].encrypt], [tenants[0].encrypt])
    mixed = Requests(cloud, "mix", [call for it in tenants for call in it.reads], [call for it in tenants for call in it.writes])
    site.restart_with_digests_in(0.8 * seconds)
    before, mix = site.measure(one_key, seconds / 10), site.measure(mixed, seconds)
    # This takes the mix's last segment out of the next phase.
    site.measure(one_key, seconds / 30)
    after = site.measure(one_key, seconds / 10)
    outage = seconds / 5
    catch_up = site.catch_up(mixed, outage)
    dropped = sum(value for name, value in cloud.front_end.metrics().items() if name.endswith("events_dropped_total"))
    memory = f"The front end's peak memory was {peak_mib(cloud.front_end.process.pid):.0f} MiB.\n"
    stop(cloud)
    delivered, logged = site.count_events("log files"), site.count_events("event log")
    answered, failed = one_key.answered + mixed.answered, one_key.failed + mixed.failed

    ratio, queues = mix.rate / mean([before.rate, after.rate]), queue_summaries(mix)
    growing = [name for name, (first, last, peak) in queues.items() if last > first + QUEUE_SLACK or peak > QUEUE_PEAK]
    return [*tables(before, mix, after), memory], [
        (f"at least {RATIO_TARGET} of the rate of Encrypt with one key", f"{ratio:.2f}", ratio >= RATIO_TARGET),
        ("no queue grows", ", ".join(growing) or "none", not growing),
        (f"the recovery point stays within {RECOVERY_POINT} s", f"{queues['backup'][2]:.1f} s", queues["backup"][2] <= RECOVERY_POINT),
        (f"under load, it catches up within {CATCH_UP_LIMIT} s after {outage:.0f} s without the store", f"{catch_up:.0f} s", catch_up <= CATCH_UP_LIMIT),
        ("no call fails, and no event is dropped", f"{failed:,} and {dropped:,.0f}", not failed and not dropped),
        ("the trail has as many events as the log", f"{delivered:,} of {logged:,}", delivered == logged >= answered),
    ]


def main() -> int:
    parser = argparse.ArgumentParser("bench/run tenants", description=__doc__)
    parser.add_argument("--accounts", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=300, choices=range(5, 401), metavar="5..400", help="the length of the mixed load")
    parser.add_argument("--quick", action="store_true", help="five accounts for five seconds, which is not judged")
    options = parser.parse_args()
    accounts, seconds = (5, 5) if options.quick else (options.accounts, options.seconds)
    with (
        contextlib.redirect_stdout(sys.stderr),
        MemoryS3(STORE_DELAY) as store,
        Postgres(fsync="on") as postgres,
        Cloud(database=postgres.url, hsms={"service_hsms": 3}, kms=QUOTAS, backup=store.table("backup"), trail=store.table("trail")) as cloud,
    ):
        parts, targets = measure(Site(cloud, postgres, store), accounts, seconds)
    rows = [[target, measured, "yes" if met else "no"] for target, measured, met in targets]
    print(*parts, table([f"target, with {accounts:,} accounts for {seconds} s", "measured", "met"], rows), sep="\n", end="")
    # The last two do not depend on the machine's speed, so a miss is an error.
    if not options.quick and not all(met for _, _, met in targets[-2:]):
        return 1
    return exit_code(options.quick or all(met for _, _, met in targets))


if __name__ == "__main__":
    sys.exit(main())
