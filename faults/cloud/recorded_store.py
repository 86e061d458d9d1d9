"""The backup store of a run: a faulty proxy that also records what the store accepts, and can roll the store back or damage its objects."""

import io
import itertools
import json
import threading
import time
from collections.abc import Callable
from typing import Any

from faulty_s3 import FaultyS3, bucket_and_key
from history import METADATA, Recorder, Removed, Stored, Unreadable

BUCKET = "faults"
# An object begins with a magic number, a public key and a signature (docs/internals/formats.md).
HEADER_OFFSET = 8 + 32 + 64
# The protobuf field of a cluster's backup header that holds its time.
TIME_FIELD = 6
# The status, the headers and the body.
Reply = tuple[int, list[tuple[str, Any]], bytes]


def header_of(content: bytes) -> dict[str, Any]:
    if not content.startswith(b"CSMTOBJ"):
        return {}
    length = int.from_bytes(content[HEADER_OFFSET : HEADER_OFFSET + 4])
    return json.loads(content[HEADER_OFFSET + 4 :][:length])


def read_varint(data: io.BytesIO) -> int:
    (byte,) = data.read(1)
    return byte if byte < 0x80 else byte & 0x7F | read_varint(data) << 7


def copy_time_in(name: str, cursor: str) -> float | None:
    """The cursor is the database's position, or the header of a cluster's backup, which has only numbers and strings."""
    if f"/{METADATA}/" in name:
        return json.loads(cursor)["time"] / 1000
    header = bytes.fromhex("" if "/files/" in name else cursor)
    data = io.BytesIO(header)
    while data.tell() < len(header):
        (field, wire_type), value = divmod(read_varint(data), 8), read_varint(data)
        if field == TIME_FIELD:
            return value / 1000
        data.seek(value if wire_type else 0, io.SEEK_CUR)
    return None


class RecordedStore(FaultyS3):
    def __init__(self, address: str, s3: Any, prefix: str, recorder: Recorder) -> None:
        self.prefix, self.recorder = prefix, recorder
        # Held during each upload, so that a rollback has all objects or none of the later ones.
        self.uploading = threading.Lock()
        self.names: list[str] = []
        self.points: set[str] = set()
        super().__init__(s3, address=(address, 9000))
        self.settings = {"url": f"s3://{BUCKET}/{prefix}", "endpoint": self.endpoint}

    def upload(self, path: str, content: bytes, ask: Callable[[bytes], Reply]) -> Reply:
        with self.uploading:
            reply = ask(content)
            if reply[0] == 200:
                name = bucket_and_key(path)[1].removeprefix(f"{self.prefix}/")
                self.names.append(name)
                header = header_of(content)
                if header.get("end") == "point":
                    self.points.add(name)
                    self.recorder.add(Stored(time.time(), name, True, copy_time_in(name, header["cursor"])))
                else:
                    self.recorder.add(Stored(time.time(), name, False))
        return reply

    def chains(self, stream: str) -> list[list[str]]:
        """The restore points of each chain that has one, in order."""
        with self.uploading:
            points = sorted(it for it in self.names if it in self.points and f"/{stream}/" in it)
        return [list(chain) for _, chain in itertools.groupby(points, key=lambda it: it.rpartition("/")[0])]

    def damage(self, name: str, way: str) -> None:
        self.recorder.add(Unreadable(time.time(), name))
        self.unreadable[f"{self.prefix}/{name}"] = way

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
