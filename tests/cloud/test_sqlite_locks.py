"""A front end shares its SQLite file with the operator's commands."""

import fcntl

import pytest

# SQLite's readers lock these bytes. Without a reader, a command that exits deletes the write-ahead log.
SHARED_BYTES, SHARED_START = 510, 0x4000_0002


def test_a_front_end_keeps_its_lock_on_the_database(sqlite_cloud):
    with (sqlite_cloud.directory / "metadata.sqlite").open("r+b") as file, pytest.raises(BlockingIOError):
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, SHARED_BYTES, SHARED_START)
