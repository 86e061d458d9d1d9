"""Assembles a unified kernel image, and predicts the PCR values that booting it produces."""

import functools
import hashlib
import struct
from dataclasses import dataclass

STUB_VERSION = b"systemd-stub 252"
PAGE_BYTES = 4096
SECTION_HEADER = struct.Struct("<8sIIII12xI")
READ_ONLY_DATA = 0x40000040


class Headers:
    """The offsets of fields in a PE32+ file, and its sections."""

    def __init__(self, file: bytes) -> None:
        coff = struct.unpack_from("<I", file, 0x3C)[0] + 4
        optional = coff + 20
        self.section_count, self.symbol_table = coff + 2, coff + 8
        self.image_size, self.checksum, self.certificate_entry = optional + 56, optional + 64, optional + 144
        self.file_alignment = struct.unpack_from("<I", file, optional + 36)[0]
        self.size = struct.unpack_from("<I", file, optional + 60)[0]
        self.section_table = optional + struct.unpack_from("<H", file, coff + 16)[0]
        count = struct.unpack_from("<H", file, self.section_count)[0]
        rows = [SECTION_HEADER.unpack_from(file, self.section_table + index * SECTION_HEADER.size) for index in range(count)]
        self.extents = sorted((offset, size) for _, _, _, size, offset, _ in rows)


def round_up(value: int, unit: int) -> int:
    return value + -value % unit


def append_sections(stub: bytes, sections: dict[str, bytes]) -> bytes:
    """Unlike objcopy, this writes no time and does not depend on the version of binutils."""
    headers = Headers(stub)
    count = len(headers.extents)
    if headers.section_table + (count + len(sections)) * SECTION_HEADER.size > headers.size:
        raise ValueError("the stub has no space for more sections")
    # The symbol table follows the last section, and is dropped.
    file = bytearray(stub[: sum(headers.extents[-1])])
    struct.pack_into("<II", file, headers.symbol_table, 0, 0)
    address = round_up(struct.unpack_from("<I", file, headers.image_size)[0], PAGE_BYTES)
    for name, content in sections.items():
        size = round_up(len(content), headers.file_alignment)
        row = headers.section_table + count * SECTION_HEADER.size
        SECTION_HEADER.pack_into(file, row, name.encode(), len(content), address, size, len(file), READ_ONLY_DATA)
        file += content.ljust(size, b"\0")
        address, count = round_up(address + size, PAGE_BYTES), count + 1
    struct.pack_into("<H", file, headers.section_count, count)
    struct.pack_into("<I", file, headers.image_size, address)
    struct.pack_into("<I", file, headers.checksum, 0)
    return bytes(file)


def authenticode(file: bytes) -> bytes:
    """The bytes of a PE file that firmware hashes: all but the checksum and signatures."""
    headers = Headers(file)
    entry = headers.certificate_entry
    parts = [file[: headers.checksum], file[headers.checksum + 4 : entry], file[entry + 8 : headers.size]]
    parts += [file[offset : offset + size] for offset, size in headers.extents]
    hashed = headers.size + sum(size for _, size in headers.extents)
    signatures = struct.unpack_from("<I", file, entry + 4)[0]
    return b"".join([*parts, file[hashed : len(file) - signatures]])


def extend(events: list[bytes]) -> bytes:
    """The value of a SHA-256 PCR after measuring these events."""
    value = bytes(32)
    for event in events:
        value = hashlib.sha256(value + hashlib.sha256(event).digest()).digest()
    return value


@dataclass
class Image:
    stub: bytes
    linux: bytes
    os_release: str
    command_line: str
    initrd: bytes

    def __post_init__(self) -> None:
        if STUB_VERSION not in self.stub:
            raise ValueError(f"the measurements are known only for {STUB_VERSION.decode()}, of Debian 12")

    @property
    def sections(self) -> dict[str, bytes]:
        """In the order in which the stub measures them."""
        return {".linux": self.linux, ".osrel": self.os_release.encode(), ".cmdline": self.command_line.encode(), ".initrd": self.initrd}

    @functools.cached_property
    def file(self) -> bytes:
        return append_sections(self.stub, self.sections)

    def pcr4(self) -> list[bytes]:
        """Every chain in which the firmware starts this image and no other program.

        Firmware may omit the first event (TCG PC Client Platform Firmware Profile). Under Secure Boot, the stub
        loads the kernel without the firmware's checks, and so without its measurement.
        """
        chain = [bytes(4), authenticode(self.file)]
        starts, ends = [[b"Calling EFI Application from Boot Option"], []], [[authenticode(self.linux)], []]
        return [extend(start + chain + end) for start in starts for end in ends]

    def pcr9(self) -> bytes:
        """Linux measures the command line and the initrd that it receives."""
        return extend([f"{self.command_line}\0".encode("utf-16-le"), self.initrd])

    def pcr11(self) -> bytes:
        return extend([event for name, content in self.sections.items() for event in (f"{name}\0".encode(), content)])
