"""The acknowledged writes of a run, each with a probe that tries it."""

import threading
import time
from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError
from customer import FAILURES
from history import Recorder, Verification, Write

HOLDS, MOOT = "holds", "moot"
# Returns HOLDS, MOOT or what is wrong, or raises one of FAILURES.
Probe = Callable[[], str]
ATTEMPTS, RETRY_SECONDS = 3, 3


def outcome(probe: Probe) -> str:
    try:
        return probe()
    except ClientError as error:
        return error.response["Error"]["Code"]
    except FAILURES as error:
        return str(error)


class Ledger:
    def __init__(self, recorder: Recorder) -> None:
        self.recorder, self.lock = recorder, threading.Lock()
        self.probes: list[Probe] = []
        self.lost: set[int] = set()

    def add(self, began: float, kind: str, subject: str, streams: list[str], probe: Probe, response: dict[str, Any] | None = None) -> int:
        """Returns the write's id."""
        request_id = response and response["ResponseMetadata"].get("RequestId")
        with self.lock:
            self.recorder.add(Write(began, time.time(), len(self.probes), kind, subject, streams, request_id or None))
            self.probes.append(probe)
            return len(self.probes) - 1

    def verify(self) -> None:
        """Tries every write. A new failure is tried again, in case it was a passing error."""
        with self.lock:
            began, pending = time.time(), list(range(len(self.probes)))
        outcomes: dict[int, str] = {}
        for attempt in range(ATTEMPTS):
            time.sleep(RETRY_SECONDS if attempt and pending else 0)
            outcomes |= {id: outcome(self.probes[id]) for id in pending}
            pending = [id for id in pending if outcomes[id] not in (HOLDS, MOOT) and id not in self.lost]
        self.lost = {id for id, it in outcomes.items() if it not in (HOLDS, MOOT)}
        moot = [id for id, it in outcomes.items() if it == MOOT]
        self.recorder.add(Verification(began, time.time(), {str(id): outcomes[id] for id in sorted(self.lost)}, moot))
