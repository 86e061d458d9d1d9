"""Tries to use each revoked key, grant and access key on each front end, as soon as the revocation must hold there."""

import collections
import http.client
import re
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from history import RevokedCall
from processes import ROOT
from serving_rules import REVOCATION_SECONDS
from testbed import Testbed

SAMPLE_BALANCER = ROOT / "packaging/ansible/roles/casemate/templates/haproxy.cfg.j2"
PAUSE_SECONDS = 0.5
# Calls the front end with that index. Returns why the call failed, or `None` if it succeeded.
Use = Callable[[int], str | None]


def first_check(configuration: str) -> str:
    """The path of the first health check in a configuration of HAProxy."""
    return re.findall(r"^\s*option httpchk GET (\S+)", configuration, re.MULTILINE)[0]


@dataclass(frozen=True)
class Revoked:
    write: int
    due: float
    use: Use


class RevocationProber:
    def __init__(self, bed: Testbed) -> None:
        self.bed = bed
        self.check = first_check(SAMPLE_BALANCER.read_text())
        # For each front end, the oldest first.
        self.untried: list[collections.deque[Revoked]] = [collections.deque() for _ in bed.cloud.front_ends]

    def add(self, write: int, use: Use) -> None:
        """The revocation has just been acknowledged."""
        for untried in self.untried:
            untried.append(Revoked(write, time.time() + REVOCATION_SECONDS, use))

    def run(self, front_end: int, stop: threading.Event) -> None:
        """Revocations wait while the front end fails the check, and so are tried at the moment when it returns to the balancer."""
        untried = self.untried[front_end]
        while not stop.wait(PAUSE_SECONDS):
            while untried and untried[0].due < time.time() and not stop.is_set() and self.passes_check(front_end):
                self.attempt(front_end, untried.popleft())

    def attempt(self, front_end: int, revoked: Revoked) -> None:
        began = time.time()
        failure = revoked.use(front_end)
        ended = time.time()

        self.bed.recorder.add(RevokedCall(began, ended, front_end, revoked.write, failure, self.passes_check(front_end)))

    def passes_check(self, front_end: int) -> bool:
        try:
            status, _ = self.bed.cloud.front_ends[front_end].request("GET", self.check)
        except (OSError, http.client.HTTPException):
            return False
        return status == 200
