"""Runs docs/security/attested-custody.md as a customer, on daemons with software TPMs and a stand-in for the image."""

import hashlib
import json
import os
import re
import struct
import time

import pytest
from measured import MeasuredHost
from pool import Host, Pool
from processes import BIN, ROOT, run

PAGE = (ROOT / "docs/security/attested-custody.md").read_text()
SEPARATOR, APPLICATION = 4, 0x80000003
FIRMWARE = [(index, SEPARATOR, bytes(4)) for index in (0, 2, 4, 7)]
OPTIONAL_HEADER, HEADERS_BYTES = 0x58, 0x400


def follow(place, directory, env, replace=("", "")):
    script = "".join(re.findall(f"```sh on={place}\n(.*?)```", PAGE, re.DOTALL)).replace(*replace)
    assert script
    shell = ["timeout", 900, "bash", "-eux", "-o", "pipefail", "-c", script]
    return run(*shell, cwd=directory, env={"PATH": f"{BIN}:{os.environ['PATH']}"} | env, timeout=1000).stdout


def sha256(data):
    return hashlib.sha256(data).digest()


def efi_program(sections):
    """Returns a PE32+ file that cannot run, and the part of it that firmware hashes."""
    head = bytearray(HEADERS_BYTES)
    struct.pack_into("<2s58xI4s2xH12xH2xH", head, 0, b"MZ", 0x40, b"PE", len(sections), 240, 0x20B)
    struct.pack_into("<I", head, OPTIONAL_HEADER + 60, HEADERS_BYTES)
    offset = HEADERS_BYTES
    for row, (name, data) in enumerate(sections.items()):
        struct.pack_into("<8s4I", head, OPTIONAL_HEADER + 240 + 40 * row, name.encode(), len(data), offset, len(data), offset)
        offset += len(data)
    file = bytes(head) + b"".join(sections.values())
    checksum, signatures = OPTIONAL_HEADER + 64, OPTIONAL_HEADER + 144
    return file, file[:checksum] + file[checksum + 4 : signatures] + file[signatures + 8 :]


def appliance():
    """Returns an image, and the PCR and data of each measurement of its boot."""
    kernel, kernel_hashed = efi_program({".text": b"kernel"})
    sections = {".linux": kernel, ".osrel": b'PRETTY_NAME="stand-in"\n', ".cmdline": b"quiet", ".initrd": b"initrd"}
    image, image_hashed = efi_program(sections | {".sdmagic": b"systemd-stub 252"})
    stub = [(11, part) for name, data in sections.items() for part in (name.encode() + b"\0", data)]
    return image, [(4, image_hashed), *stub, (4, kernel_hashed), (9, "quiet\0".encode("utf-16-le")), (9, b"initrd")]


def event_log(events):
    specification = struct.pack("<16s8xIHHx", b"Spec ID Event03", 1, 0x0B, 32)
    header = struct.pack("<II20xI", 0, 3, len(specification)) + specification
    return header + b"".join(struct.pack("<IIIH32sI", index, kind, 1, 0x0B, sha256(data), len(data)) + data for index, kind, data in events)


class InspectedHost(MeasuredHost):
    """Its TPM has its maker's certificates, and the customer inspects it before the appliance boots."""

    def __init__(self, zone, name, customer):
        super().__init__(zone)
        self.name, self.customer = name, customer

    def start(self):
        (self.directory / "state").mkdir()
        run("swtpm_setup", "--tpm2", "--tpmstate", self.directory / "state", "--create-ek-cert", "--config", self.customer / "maker/setup.conf")
        super().start()

    def boot(self, env):
        follow("host", self.customer, env | {"host": self.name})
        for index, data in [(index, data) for index, _, data in FIRMWARE] + appliance()[1]:
            run("tpm2_pcrextend", f"{index}:sha256={sha256(data).hex()}", env=env)


def set_up_maker(directory):
    directory.mkdir()
    files = {"signingkey": "key.pem", "issuercert": "issuercert.pem", "certserial": "serial", "statedir": ""}
    (directory / "ca.conf").write_text("".join(f"{key} = {directory / name}\n" for key, name in files.items()))
    (directory / "ca.options").touch()
    tool = f"create_certs_tool = swtpm_localca\ncreate_certs_tool_config = {directory}/ca.conf\ncreate_certs_tool_options = {directory}/ca.options\n"
    (directory / "setup.conf").write_text(tool)


@pytest.mark.slow
def test_a_customer_follows_the_guide(tmp_path):
    assert set(re.findall("```sh(.*)", PAGE)) == {" on=host", " on=reference", " on=customer"}
    set_up_maker(tmp_path / "maker")
    hosts = [InspectedHost(zone, f"host{number}", tmp_path) for number, zone in enumerate("abca", 1)]
    with Pool([Host("a"), *hosts]) as cloud:
        (tmp_path / "measurements").write_bytes(event_log([*FIRMWARE, (4, APPLICATION, bytes(32))]))
        follow("reference", tmp_path, {}, ("/sys/kernel/security/tpm0/binary_bios_measurements", "measurements"))
        (tmp_path / "casemate-appliance.efi").write_bytes(appliance()[0])
        for name, source in {"tpm-root.crt": "swtpm-localca-rootca-cert.pem", "tpm-intermediate.crt": "issuercert.pem"}.items():
            (tmp_path / name).write_bytes((tmp_path / "maker" / source).read_bytes())
        account = cloud.create_account()
        assert account.subnets
        env = {"MACHINE": "127.0.0.1", "HOME": str(tmp_path), "AWS_EC2_METADATA_DISABLED": "true", "NOT_BEFORE": time.strftime("%FT%TZ", time.gmtime())}
        output = follow("customer", tmp_path, account.environment | env)
    assert output.count("verified: every HSM") == 3
    assert "the provider offers the backup of" in output
    assert len(json.loads((tmp_path / "report.json").read_text())["answers"]) == 2
