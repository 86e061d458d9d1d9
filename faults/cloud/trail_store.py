"""The directory that holds a run's trail. It can go away, and is read as an auditor would."""

import contextlib
import gzip
import json
import threading
from collections.abc import Iterator
from pathlib import Path

DIGEST_SECONDS = 5


class TrailStore:
    def __init__(self, parent: Path) -> None:
        self.directory = parent / "trail"
        self.directory.mkdir()
        self.settings = {"trail": {"url": self.directory.as_uri(), "digest_seconds": DIGEST_SECONDS}, "event_log": {"segment_seconds": 2}}
        self.lock, self.outages = threading.Lock(), 0
        self.digests: set[Path] = set()
        self.requests: set[str] = set()

    @contextlib.contextmanager
    def unreachable(self) -> Iterator[None]:
        away = self.directory.with_name("unmounted")
        with self.lock:
            self.outages += 1
            if self.outages == 1:
                self.directory.rename(away)
        try:
            yield
        finally:
            with self.lock:
                self.outages -= 1
                if not self.outages:
                    away.rename(self.directory)

    def signed_requests(self, account: str) -> set[str]:
        """The request ids in the log files that the account's digests list."""
        for digest in set(self.directory.glob(f"AWSLogs/{account}/CloudTrail-Digest/**/*.json.gz")) - self.digests:
            for file in json.loads(gzip.decompress(digest.read_bytes()))["logFiles"]:
                events = json.loads(gzip.decompress((self.directory / file["s3Object"]).read_bytes()))["Records"]
                self.requests.update(event["requestID"] for event in events)
            self.digests.add(digest)
        return self.requests
