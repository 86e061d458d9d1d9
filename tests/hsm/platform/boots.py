"""Writes two tiny unified kernel images, and the event logs of machines that boot them, into the current directory.

The images and what they measure come from packaging/appliance, so that the tests compare `casemate` with the build.
"""

import hashlib
import struct
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "packaging/appliance"))
import assemble
import uki

SEPARATOR, TAG, IPL, APPLICATION, ACTION, AUTHORITY = 4, 6, 0xD, 0x80000003, 0x80000007, 0x800000E0
CALLING = b"Calling EFI Application from Boot Option"


def program(section, content):
    """A PE32+ file with one section, and space for the headers of more."""
    file = bytearray(b"MZ".ljust(0x3C, b"\0") + struct.pack("<I4sHH12xHH", 0x40, b"PE", 0x8664, 1, 240, 0))
    file += struct.pack("<H34xI16xIII", 0x20B, 64, 0x2000, 576, 0x1234).ljust(240, b"\0")
    file += uki.SECTION_HEADER.pack(section, len(content), 0x1000, 64, 576, 0)
    return bytes(file.ljust(576, b"\0") + content.ljust(64, b"\0"))


def load(path, measured):
    name = f"{path}\0".encode("utf-16-le")
    nodes = struct.pack("<BBH", 4, 4, 4 + len(name)) + name + b"\x7f\xff\x04\x00"
    return 4, APPLICATION, measured, struct.pack("<24xQ", len(nodes)) + nodes


def firmware(*programs):
    separators = [(pcr, SEPARATOR, bytes(4), bytes(4)) for pcr in (0, 1, 2, 4, 7)]
    return [(0, 8, b"1.0", b"1.0"), *programs, (4, ACTION, CALLING, CALLING), *separators]


def appliance(image):
    sections = [(11, IPL, it, name.encode("utf-16-le")) for name, content in image.sections.items() for it in (f"{name}\0".encode(), content)]
    inputs = [(9, TAG, it, bytes(8)) for it in (f"{image.command_line}\0".encode("utf-16-le"), image.initrd)]
    return [load("\\EFI\\BOOT\\BOOTX64.EFI", uki.authenticode(image.file)), *sections, load("", uki.authenticode(image.linux)), *inputs]


def write(name, events):
    """Writes NAME.log and the arguments of tpm2_pcrextend for that boot."""
    header = b"Spec ID Event03\0" + struct.pack("<I4BIHHB", 0, 0, 2, 0, 2, 1, 0x0B, 32, 0)
    log = struct.pack("<II20xI", 0, 3, len(header)) + header
    for pcr, kind, measured, data in events:
        log += struct.pack("<IIIH32sI", pcr, kind, 1, 0x0B, hashlib.sha256(measured).digest(), len(data)) + data
    Path(f"{name}.log").write_bytes(log)
    Path(f"{name}.extensions").write_text(" ".join(f"{pcr}:sha256={hashlib.sha256(it).hexdigest()}" for pcr, _, it, _ in events))


server = firmware(load("\\vendor\\inventory.efi", b"inventory"))
for version in ("1", "2"):
    stub, kernel = program(b".sdmagic", b"#### LoaderInfo: systemd-stub 252 ####"), program(b".text", b"kernel")
    image = uki.Image(stub, kernel, f'PRETTY_NAME="release {version}"\n', "console=ttyS0", f"initrd {version}".encode())
    Path(f"{version}.efi").write_bytes(image.file)
    Path(f"{version}.toml").write_text(assemble.measurements(f"release {version}", image))
    # A signature follows the sections, and changes the checksum and one directory entry.
    signed, headers = bytearray(image.file + bytes(range(16))), uki.Headers(image.file)
    struct.pack_into("<II", signed, headers.certificate_entry, len(image.file), 16)
    struct.pack_into("<I", signed, headers.checksum, 99)
    Path(f"{version}-signed.efi").write_bytes(signed)
    write(f"server-{version}", server + appliance(image))
    write(f"plain-{version}", firmware() + appliance(image))
write("server-linux", [*server, load("\\shimx64.efi", b"shim"), (7, AUTHORITY, b"sbat", b""), load("\\grubx64.efi", b"grub"), (9, IPL, b"a", b"grub.cfg")])
