"""The backup store of a run: a faulty proxy that also records what the store accepts, and can roll the store back."""

import json
import threading
import time
from collections.abc import Callable
from typing import Any

from faulty_s3 import FaultyS3, bucket_and_key
from history import Recorder, Removed, Stored

BUCKET = "faults"
# An object begins with a magic number, a public key and a signature (docs/internals/formats.md).
HEADER_OFFSET = 8 + 32 + 64
# The status, the headers and the body.
Reply = tuple[int, list[tuple[str, Any]], bytes]


def is_restore_point(content: bytes) -> bool:
    if not content.startswith(b"CSMTOBJ"):
        return False
    length = int.from_bytes(content[HEADER_OFFSET : HEADER_OFFSET + 4])
    return json.loads(content[HEADER_OFFSET + 4 :][:length])["end"] == "point"


class RecordedStore(FaultyS3):
    def __init__(self, address: str, s3: Any, prefix: str, recorder: Recorder) -> None:
        self.prefix, self.recorder = prefix, recorder
        # Held during each upload, so that a rollback has all objects or none of the later ones.
        self.uploading = threading.Lock()
        self.names: list[str] = []
        super().__init__(s3, address=(address, 9000))
        self.settings = {"url": f"s3://{BUCKET}/{prefix}", "endpoint": self.endpoint}

    def upload(self, path: str, content: bytes, ask: Callable[[bytes], Reply]) -> Reply:
        with self.uploading:
            reply = ask(content)
            if reply[0] == 200:
                name = bucket_and_key(path)[1].removeprefix(f"{self.prefix}/")
                self.names.append(name)
                self.recorder.add(Stored(time.time(), name, is_restore_point(content)))
        return reply

    def snapshot(self) -> int:
        return len(self.names)

    def return_to(self, snapshot: int) -> int:
        """Returns the number of objects that are lost."""
        with self.uploading:
            lost, self.names = self.names[snapshot:], self.names[:snapshot]
            for name in reversed(lost):
                self.s3.delete_object(Bucket=BUCKET, Key=f"{self.prefix}/{name}")
                self.recorder.add(Removed(time.time(), name))
        return len(lost)
