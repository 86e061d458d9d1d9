"""The S3 server that the runs of one command share."""

import configparser
import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from backup_store import s3_store
from recorded_store import BUCKET

STARTS_MAX, IDLE_SECONDS, IDLE_SHARE_MAX = 5, 3, 0.15


def children_cpu_seconds() -> float:
    """Of the running children of this process."""
    ticks = 0
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = file.read_text().rsplit(") ", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12]) if int(fields[1]) == os.getpid() else 0
    return ticks / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def store_server() -> Iterator[tuple[dict[str, Any], dict[str, str]]]:
    """Yields a `[backup]` table, and the access key as boto3 takes it.

    After some starts, SeaweedFS keeps a whole core busy while it is idle. It is then started again, because that would starve the runs.
    """
    for start in range(1, STARTS_MAX + 1):
        with s3_store() as (backup, s3):
            s3.create_bucket(Bucket=BUCKET)
            s3.put_object(Bucket=BUCKET, Key="first", Body=b"creates the volumes")
            before = children_cpu_seconds()
            time.sleep(IDLE_SECONDS)
            if children_cpu_seconds() - before < IDLE_SECONDS * IDLE_SHARE_MAX or start == STARTS_MAX:
                profiles = configparser.ConfigParser()
                profiles.read(backup["credentials_file"])
                yield backup, dict(profiles["default"])
                return
        print("The S3 server is busy although it is idle, so it starts again.", flush=True)
