"""Reads NIST's response files."""

import os
from collections.abc import Iterator
from pathlib import Path


class Vector(dict[str, str]):
    """The fields of one vector by their names in upper case, with the bracketed lines above it."""

    section: list[str]

    def data(self, *names: str) -> bytes:
        return b"".join(bytes.fromhex(self[name].zfill(len(self[name]) + len(self[name]) % 2)) for name in names)

    def number(self, name: str) -> int:
        return int(self[name], 16)


def read(pattern: str, *last: str) -> Iterator[Vector]:
    """A vector ends with one of the fields `last`, and inherits the fields that it does not repeat."""
    paths = sorted(Path(os.environ["VECTORS"]).glob(pattern))
    assert paths, pattern
    for path in paths:
        fields: dict[str, str] = {}
        section: list[str] = []
        continues = False
        for line in map(str.strip, path.read_text().splitlines()):
            if not line or line.startswith("#"):
                continue
            if line.startswith("["):
                section = [*(section if continues else []), line.strip("[]")]
            continues = line.startswith("[")
            name, _, value = line.partition("=")
            name = name.strip().upper()
            fields[name] = value.strip()
            if name in last:
                vector = Vector(fields)
                vector.section = section
                yield vector
                del fields[name]
