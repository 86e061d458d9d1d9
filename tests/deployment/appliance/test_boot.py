"""One host, and everything that the provider can change about its boot."""

import hashlib
import socket

import pytest
from machine import Machine
from processes import run

ZERO = "0" * 64
TELNET_BREAK = b"\xff\xf3"


def digest(file):
    return hashlib.sha256(file.read_bytes()).hexdigest()


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    key = tmp_path_factory.mktemp("provider") / "key"
    certificate = run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-subj", "/CN=x").stdout
    return f'[provider]\nca = """{certificate}"""\ncertificate = """{certificate}"""\nkey = """{key.read_text()}"""\n'


@pytest.fixture
def host(tmp_path, image, provider):
    with Machine(tmp_path, 20) as machine:
        machine.install(image, provider)
        yield machine


def test_the_image_boots_into_standby_as_measured_and_only_when_started_directly(host, image):
    host.power_on().wait_for_daemon()
    direct = host.measured
    assert direct["pcr4"] in image.expected["pcr4"]
    assert [direct[f"pcr{index}"] for index in (9, 11, 12, 13)] == [image.expected["pcr9"], image.expected["pcr11"], ZERO, ZERO]
    assert [port for port in (22, 23, 2223, 2224, 2225) if host.listens(port)] == [2225]

    # The terminal echoes, but nothing reads it. Break and "b" would be SysRq's reboot.
    with socket.socket(socket.AF_UNIX) as serial:
        serial.connect(str(host.directory / "console.sock"))
        serial.sendall(b"\x03echo $((6 * 7))nd\n" + TELNET_BREAK + b"b\nthe end\n")
        host.wait_until(lambda: "the end" in host.console)
    assert host.listens(2225) and "42nd" not in host.console and "restarting" not in host.console
    host.power_off()

    # A boot loader could extend PCR 11 as it likes. This one leaves the same value, and PCR 4 gives it away.
    before = digest(host.data_disk)
    loader = next(image.efi.parents[1].glob("tree-*/usr/lib/systemd/boot/efi/systemd-bootx64.efi"))
    run("mmove", "-i", host.boot_partition, "::EFI/BOOT/BOOTX64.EFI", "::appliance.efi")
    run("mcopy", "-i", host.boot_partition, loader, "::EFI/BOOT/BOOTX64.EFI")
    host.add_boot_file("loader/entries/appliance.conf", "efi /appliance.efi\n")
    assert "is sealed to another image" in host.power_on().outcome()
    assert host.measured["pcr11"] == direct["pcr11"] and host.measured["pcr4"] not in image.expected["pcr4"]
    assert digest(host.data_disk) == before


def test_a_changed_command_line_starts_nothing(host, image):
    host.power_on("-kernel", image.efi, "-append", "console=ttyS0 quiet init=/bin/sh single")
    assert "the kernel command line was changed" in host.outcome()


def test_an_added_credential_starts_nothing(host):
    host.add_boot_file("loader/credentials/passwd.plaintext-password.root.cred", "secret")
    assert "credentials or system extensions were added" in host.power_on().outcome()


def test_a_configuration_cannot_choose_the_sealing(host, image, provider):
    host.install(image, f'sealing.provider = "file"\n{provider}')
    assert "line 1: unknown field `sealing`" in host.power_on().outcome()
    assert not any(host.data_disk.read_bytes()[:4096])


def test_a_host_without_an_iommu_starts_nothing(host):
    assert "no IOMMU is active" in host.power_on(iommu=False).outcome()


def test_the_default_image_ignores_smbios_add_ons_and_a_disk_with_a_file_system(host, default_image, provider):
    host.install(default_image, provider)
    host.add_boot_file("loader/addons/shell.addon.efi", default_image.efi)
    run("mke2fs", "-q", "-t", "ext4", host.data_disk)
    before = digest(host.data_disk)
    run("truncate", "--size=256M", host.directory / "nvme.img")
    nvme = ["-drive", "if=none,id=nvme,format=raw,file=nvme.img", "-device", "nvme,drive=nvme,serial=1"]
    host.power_on(*nvme, "-smbios", "type=11,value=io.systemd.stub.kernel-cmdline-extra=init=/bin/sh").wait_for_daemon()
    assert host.measured["pcr9"] == default_image.expected["pcr9"] and host.measured["pcr4"] in default_image.expected["pcr4"]
    assert "creating the data volume on /dev/nvme0n1" in host.console and digest(host.data_disk) == before
