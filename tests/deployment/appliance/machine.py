"""A host under QEMU: UEFI firmware, a TPM, a boot disk and a data disk, all in the provider's hands."""

import re
import shutil
import socket
import subprocess
import tomllib

from processes import run, wait_for

BRIDGE, NETWORK = "hosts", "192.0.2"
# The address of the machine that runs the tests.
GATEWAY = f"{NETWORK}.10"
OVMF = "/usr/share/OVMF/OVMF_{}_4M.fd"
MIB = 1 << 20
BOOT_SECONDS_MAX = 900


class Machine:
    def __init__(self, directory, number):
        self.directory, self.number, self.address = directory / f"host{number}", number, f"{NETWORK}.{number}"
        self.directory.mkdir()
        self.boot_disk, self.data_disk, self.log = (self.directory / name for name in ("boot.img", "data.img", "console.log"))
        self.boot_partition = f"{self.boot_disk}@@2M"
        self.processes = []
        self.blank_data_disk()
        # Every further bank would hash the image again.
        run("swtpm_setup", "--tpm2", "--tpmstate", self.directory, "--pcr-banks", "sha256")
        tap = f"tap{number}"
        run("ip", "-batch", "-", input=f"tuntap add {tap} mode tap\nlink set {tap} master {BRIDGE} up\n")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.power_off()
        run("ip", "link", "delete", f"tap{self.number}")

    def blank_data_disk(self):
        with open(self.data_disk, "wb") as disk:
            disk.truncate(256 * MIB)

    def install(self, image, provider):
        """Writes the boot disk as the manual does. `provider` is the configuration without its [network]."""
        shutil.copyfile(image.disk, self.boot_disk)
        network = f'[network]\naddress = "{self.address}/24"\ngateway = "{GATEWAY}"\n'
        raft = "[raft]\nheartbeat_ms = 1000\nelection_timeout_ms = 5000\nlink_timeout_ms = 30000\n"
        run("dd", f"of={self.boot_disk}", "bs=1M", "seek=1", "conv=sync,notrunc", "iflag=fullblock", input=f"{provider}\n{network}{raft}")

    def add_boot_file(self, name, content):
        """Puts a text, or a copy of a file, two directories deep into the EFI system partition."""
        file = self.directory / "added" / name
        file.parent.mkdir(parents=True)
        file.write_bytes(content.encode() if isinstance(content, str) else content.read_bytes())
        run("mcopy", "-s", "-i", self.boot_partition, file.parents[1], "::")

    def power_on(self, *options, iommu=True):
        assert not self.processes
        self.log.write_text("")
        shutil.copyfile(OVMF.format("VARS"), self.directory / "variables.fd")
        (self.directory / "tpm.sock").unlink(missing_ok=True)
        self.start(["swtpm", "socket", "--tpm2", "--tpmstate", "dir=.", "--ctrl", "type=unixio,path=tpm.sock"])
        wait_for((self.directory / "tpm.sock").exists)
        command = f"""qemu-system-x86_64 -nodefaults -display none -no-reboot -machine q35,smm=off -accel tcg -m 512 -smp 1
            -cpu Westmere,+rdrand,+pclmulqdq {"-device intel-iommu,intremap=off" if iommu else ""}
            -drive if=pflash,format=raw,readonly=on,file={OVMF.format("CODE")} -drive if=pflash,format=raw,file=variables.fd
            -chardev socket,id=tpm,path=tpm.sock -tpmdev emulator,id=tpm,chardev=tpm -device tpm-crb,tpmdev=tpm
            -drive if=none,id=boot,format=raw,file=boot.img -device virtio-blk-pci,drive=boot,bootindex=1
            -drive if=none,id=data,format=raw,file=data.img -device virtio-blk-pci,drive=data
            -netdev tap,id=net,ifname=tap{self.number},script=no,downscript=no
            -device virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:{self.number:02x}
            -chardev socket,id=console,path=console.sock,server=on,wait=off,telnet=on,logfile=console.log -serial chardev:console"""
        self.start([*command.split(), *options])
        return self

    def start(self, command):
        self.processes.append(subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL))

    def power_off(self):
        """Cuts the power."""
        if self.processes:
            # pytest shows this only for a failed test.
            print(f"--- {self.address}", *self.console.splitlines()[-30:], sep="\n")
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    @property
    def console(self):
        return self.log.read_text(errors="replace")

    def wait_until(self, condition):
        def reached():
            assert self.processes[-1].poll() is None, f"the machine stopped:\n{self.console}"
            return condition()

        return wait_for(reached, lambda: self.console, BOOT_SECONDS_MAX)

    def outcome(self):
        """Waits for init's last word."""
        return self.wait_until(lambda: re.search(r"casemate-init: (cannot start: .*|starting the daemon.*)\n", self.console))[1]

    def wait_for_daemon(self, port=2225):
        assert self.outcome() == f"starting the daemon at {self.address}"
        self.wait_until(lambda: self.listens(port))

    def listens(self, port):
        with socket.socket() as probe:
            probe.settimeout(10)
            return probe.connect_ex((self.address, port)) == 0

    @property
    def tables(self):
        """What init printed about the host, its firmware and the image, by kind of table."""
        text = re.search(r"this host is\n(.*?)casemate-init:", self.console, re.DOTALL)[1]
        return {kind: table for table, kind in re.findall(r"(\[\[(\w+)\]\]\n(?:\w.*\n)+)", text)}

    @property
    def measured(self):
        return tomllib.loads(self.tables["image"])["image"][0]
