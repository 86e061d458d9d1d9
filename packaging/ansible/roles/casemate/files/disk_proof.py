"""Proves again and again that this machine can write."""

import os
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

PAUSE_SECONDS, VALID_SECONDS = 2, 10
# PostgreSQL needs room for a few segments of WAL.
FREE_MIB_MIN = 64


class Attempt(NamedTuple):
    """The last attempt that has ended."""

    proved_at: float
    failure: str | None = None


def fault(last: Attempt, now: float) -> str | None:
    if now - last.proved_at <= VALID_SECONDS:
        return None
    return last.failure or f"a write has hung for more than {VALID_SECONDS} seconds"


def write(directory: str) -> str | None:
    """Returns why it has failed."""
    try:
        space = os.statvfs(directory)
        if (free := space.f_bavail * space.f_frsize >> 20) < FREE_MIB_MIN:
            return f"only {free} MiB are free"
        file = os.open(f"{directory}/.casemate-proof", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.write(file, os.urandom(16))
            os.fdatasync(file)
        finally:
            os.close(file)
    except OSError as error:
        return f"a write fails: {error.strerror}"
    return None


class Proof:
    """The attempts have a thread of their own, so the proof expires although one of them hangs."""

    def __init__(self, attempt: Callable[[], str | None]) -> None:
        self.last = Attempt(time.monotonic())
        threading.Thread(target=self.repeat, args=[attempt], daemon=True).start()

    def repeat(self, attempt: Callable[[], str | None]) -> None:
        while True:
            failure = attempt()
            self.last = Attempt(self.last.proved_at, failure) if failure else Attempt(time.monotonic())
            time.sleep(PAUSE_SECONDS)

    def fault(self) -> str | None:
        return fault(self.last, time.monotonic())
