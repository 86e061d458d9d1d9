"""Edits the database's records with the installation's key, as a front end would.

A test uses this to stand in for time or for an earlier release, and a benchmark to copy records.
"""

import contextlib
import hmac
import json
import re
import sqlite3
from collections.abc import Iterator
from pathlib import Path

TABLES = "SELECT tbl_name FROM sqlite_master WHERE type = 'index' AND name = tbl_name || '_by_scope'"
MAC = ',"MAC":"[0-9A-F]{32}"| MAC:[0-9A-F]{32}'


def record_key(directory: Path) -> bytes:
    secret: str = json.loads((directory / "credentials.json").read_text())["service_secret"]
    return hmac.digest(secret.encode(), b"record-mac", "sha256")


def authentic(key: bytes, table: str, record: str, scope: str, body: str) -> str:
    """The body with a new MAC, as docs/internals/formats.md describes it."""
    content = re.sub(MAC, "", body)
    parts = (part.encode() for part in (table, record, scope, content))
    mac = hmac.digest(key, b"".join(len(part).to_bytes(8, "big") + part for part in parts), "sha256")[:16].hex().upper()
    return content and content[:-1] + (f',"MAC":"{mac}"}}' if content[-1] == "}" else f' MAC:{mac}"')


@contextlib.contextmanager
def editor(directory: Path) -> Iterator[sqlite3.Connection]:
    """A transaction on an installation's SQLite file, in which every record that is written gets its MAC."""
    key = record_key(directory)
    with contextlib.closing(sqlite3.connect(directory / "metadata.sqlite", timeout=60)) as database, database:
        database.create_function("authentic", 4, lambda *row: authentic(key, *row))
        for (table,) in database.execute(TABLES).fetchall():
            update = f"UPDATE {table} SET body = authentic('{table}', id, scope, body) WHERE id = NEW.id"
            for event in "INSERT", "UPDATE":
                database.execute(f"CREATE TEMP TRIGGER {table}_{event} AFTER {event} ON {table} BEGIN {update}; END")
        yield database


def postgres_insert(directory: Path, table: str, rows: str) -> str:
    """A statement that inserts the id, scope and body that the query `rows` yields, each with its MAC."""
    inner, outer = (bytes(byte ^ pad for byte in record_key(directory).ljust(64, b"\0")).hex() for pad in (0x36, 0x5C))
    parts = (f"convert_to({column}, 'UTF8')" for column in (f"'{table}'", "id", "scope", "content"))
    message = " || ".join(f"int8send(length({part})) || {part}" for part in parts)
    mac = f"upper(left(encode(sha256(decode('{outer}', 'hex') || sha256(decode('{inner}', 'hex') || {message})), 'hex'), 32))"
    end = f"""CASE right(content, 1) WHEN '}}' THEN ',"MAC":"' || {mac} || '"}}' ELSE ' MAC:' || {mac} || '"' END"""
    # The offset keeps PostgreSQL from computing the content again for each use.
    contents = f"SELECT id, scope, regexp_replace(body, '{MAC}', '') AS content FROM ({rows}) AS given (id, scope, body) OFFSET 0"
    return f"INSERT INTO {table} SELECT id, scope, left(content, -1) || {end} FROM ({contents}) AS copies"
