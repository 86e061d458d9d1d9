"""Records what `status` tells the operator, and what `DescribeClusters` tells the customer."""

import itertools
import json
import re
import threading
import time
from dataclasses import dataclass
from typing import Any

from customer import Customer
from history import NO_STATUS, SERVICE, Daemon, Recovery, Sample
from processes import BIN, run
from testbed import TIME, Testbed, parse_time

PAUSE_SECONDS = 1.5


@dataclass(frozen=True)
class View:
    time: float
    # As `status --json` prints them.
    findings: list[dict[str, Any]]
    cluster: dict[str, Any] | None


def active_hsms(cluster: dict[str, Any] | None) -> int:
    return len(cluster["Hsms"]) if cluster and all(it["State"] == "ACTIVE" for it in [cluster, *cluster["Hsms"]]) else 0


def describe(finding: dict[str, Any]) -> str:
    return " ".join(filter(None, [finding["summary"], finding.get("cause")]))


class Observer:
    def __init__(self, bed: Testbed, customer: Customer) -> None:
        self.bed, self.customer = bed, customer
        # The latest, by front end.
        self.views: dict[int, View] = {}
        self.copy_times: set[str] = set()

    def run(self, stop: threading.Event) -> None:
        for index in itertools.cycle(range(len(self.bed.cloud.front_ends))):
            if stop.wait(PAUSE_SECONDS):
                return
            self.bed.start_front_ends()
            cluster = self.customer.describe()
            self.note_recovery(cluster)
            self.sample(index, cluster)

    def note_recovery(self, cluster: dict[str, Any] | None) -> None:
        if cluster:
            shown = set(re.findall(rf"copy of ({TIME})", cluster.get("StateMessage", "")))
            for text in shown - self.copy_times:
                self.bed.recorder.add(Recovery(time.time(), time.time(), cluster["ClusterId"], parse_time(text), "return"))
            self.copy_times |= shown

    def sample(self, index: int, cluster: dict[str, Any] | None) -> None:
        # Without a front end, `status` would open the database, which a restore expects to be empty.
        with self.bed.front_ends_lock:
            if self.bed.front_end_faults[index]:
                return
            began = time.time()
            done = run(BIN / "casemate-cloud", "status", "--json", "--config", self.bed.cloud.front_ends[index].config, check=False)
        status: dict[str, Any] = json.loads(done.stdout) if done.stdout else {"findings": [{"summary": NO_STATUS, "cause": done.stderr}], "state": {}}
        # A front end that has lost the database cannot know which HSMs were added or replaced since.
        daemons = [] if self.bed.links[index].is_stalled else self.daemons(status["state"].get("hosts") or [])
        self.bed.daemons = daemons or self.bed.daemons
        self.views[index] = View(began, status["findings"], cluster)
        is_empty = cluster is not None and not cluster["Hsms"]
        claims = {name: it["answer"] for name, it in status.get("claims", {}).items()}
        ids = [it["id"] for it in status["findings"] if "id" in it]
        self.bed.recorder.add(Sample(began, time.time(), list(map(describe, status["findings"])), daemons, active_hsms(cluster), is_empty, index, claims, ids))

    def daemons(self, hosts: list[dict[str, Any]]) -> list[Daemon]:
        indexes = {host.address: index for index, host in enumerate(self.bed.cloud.hosts)}
        return [
            Daemon(name, SERVICE if name.startswith(SERVICE) else self.customer.cluster.id, index, it["zone"], it["state"] == "running", "witness" in name)
            for it in hosts
            if (name := it["daemon"]) and (index := indexes.get(it["address"])) is not None
        ]
