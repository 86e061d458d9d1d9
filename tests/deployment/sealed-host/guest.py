"""A Debian machine under QEMU: UEFI firmware, a TPM, a GPT disk with a swap partition, and a second disk that stands for the backup server."""

import base64
import contextlib
import json
import os
import shutil
import socket
import subprocess
import time

from processes import BIN, ROOT, run, wait_for

OVMF = "/usr/share/OVMF/OVMF_{}_4M.fd"
SYSTEM_MIB, SWAP_MIB = 2048, 256
SECONDS_MAX = 1200
FSTAB = """\
/dev/vda1 / ext4 defaults 0 0
/dev/vda2 none swap sw 0 0
/dev/vdb /mnt/backup ext4 defaults 0 0
"""
NETWORK = "[Match]\nType=ether\n[Network]\nAddress=10.0.2.15/24\n"
# The agent logs a command's arguments, so the script arrives on its standard input.
SHELL = 'cd /root; export HOME=/root PATH=/usr/sbin:/usr/bin; exec bash -eo pipefail -c "$(cat)" 2>&1'


def create_disks(directory):
    """The packages are in root's home directory, and are not installed."""
    tree = directory / "tree"
    tree.mkdir(parents=True)
    run("tar", "-C", tree, "-xf", os.environ["SYSTEM"])
    run(ROOT / "tests/deployment/playbook/package", "HEAD", BIN, tree / "root", timeout=SECONDS_MAX)
    (directory / "offline").mkdir()
    for package in tree.glob("root/*.deb"):
        shutil.copy(package, directory / "offline")
    (tree / "mnt/backup").mkdir()
    (tree / "etc/fstab").write_text(FSTAB)
    (tree / "etc/hostname").write_text("kms\n")
    (tree / "etc/hosts").write_text("127.0.0.1 localhost kms\n")
    allow_ssh(tree, directory / "login")
    for name in "vmlinuz", "initrd.img":
        shutil.copyfile(tree / name, directory / name)

    system, swap = directory / "system.img", directory / "swap"
    run("truncate", f"--size={SYSTEM_MIB + SWAP_MIB + 2}M", system)
    run("sfdisk", system, input=f"label: gpt\nstart=1MiB,size={SYSTEM_MIB}MiB,type=linux\nsize={SWAP_MIB}MiB,type=swap\n")
    run("mkfs.ext4", "-d", tree, "-E", f"offset={1 << 20},nodiscard", system, f"{SYSTEM_MIB}M")
    run("truncate", f"--size={SWAP_MIB}M", swap)
    run("mkswap", swap)
    run("dd", f"if={swap}", f"of={system}", "bs=1M", f"seek={SYSTEM_MIB + 1}", "count=1", "conv=notrunc")
    swap.unlink()
    shutil.rmtree(tree)

    run("mkfs.ext4", directory / "backup.img", "1G")
    shutil.copyfile(OVMF.format("VARS"), directory / "variables.fd")
    run("swtpm_setup", "--tpm2", "--tpmstate", directory, "--pcr-banks", "sha256")


def allow_ssh(tree, key):
    """Lets the owner of a new key log in as root."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    (tree / "root/.ssh").mkdir(mode=0o700, exist_ok=True)
    shutil.copyfile(f"{key}.pub", tree / "root/.ssh/authorized_keys")
    (tree / "etc/systemd/network/operator.network").write_text(NETWORK)
    (tree / "etc/systemd/system/multi-user.target.wants/systemd-networkd.service").symlink_to("/lib/systemd/system/systemd-networkd.service")


def copy(source, destination):
    run("cp", "--archive", "--sparse=always", "--no-target-directory", source, destination)


class Channel:
    """QEMU's monitor or the guest's agent, which both exchange lines of JSON."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(SECONDS_MAX)
        wait_for(lambda: self.socket.connect_ex(str(path)) == 0)
        self.lines = self.socket.makefile()

    def send(self, command, **arguments):
        self.socket.sendall(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")

    def call(self, command, **arguments):
        self.send(command, **arguments)
        while "return" not in (answer := json.loads(self.lines.readline())):
            assert "error" not in answer, answer
        return answer["return"]

    def close(self):
        self.lines.close()
        self.socket.close()


class Guest:
    """All of its state is in its directory, so a copy of that is a snapshot."""

    def __init__(self, directory):
        self.directory, self.disk = directory, directory / "system.img"
        self.processes, self.channels = [], []
        self.kernel_options = "root=/dev/vda1 rw console=ttyS0 quiet mitigations=off"

    def start(self, *options):
        for old in self.directory.glob("*.sock"):
            old.unlink()
        self.spawn("swtpm", "socket", "--tpm2", "--tpmstate", "dir=.", "--ctrl", "type=unixio,path=tpm.sock")
        wait_for((self.directory / "tpm.sock").exists)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.ssh_port = probe.getsockname()[1]
        command = f"""qemu-system-x86_64 -nodefaults -display none -no-reboot -machine q35,smm=off -accel tcg -m 768 -smp 1
            -cpu Westmere,+rdrand,+pclmulqdq -kernel vmlinuz -initrd initrd.img -serial file:console.log
            -drive if=pflash,format=raw,readonly=on,file={OVMF.format("CODE")} -drive if=pflash,format=raw,file=variables.fd
            -chardev socket,id=tpm,path=tpm.sock -tpmdev emulator,id=tpm,chardev=tpm -device tpm-tis,tpmdev=tpm
            -drive if=virtio,format=raw,cache=unsafe,file=system.img -drive if=virtio,format=raw,cache=unsafe,file=backup.img
            -netdev user,id=operator,restrict=on,hostfwd=tcp:127.0.0.1:{self.ssh_port}-:22 -device virtio-net,netdev=operator,romfile=
            -device virtio-serial -chardev socket,id=agent,path=agent.sock,server=on,wait=off
            -device virtserialport,chardev=agent,name=org.qemu.guest_agent.0 -qmp unix:monitor.sock,server=on,wait=off"""
        self.spawn(*command.split(), "-append", self.kernel_options, *options)
        self.channels = self.monitor, self.agent = [Channel(self.directory / f"{it}.sock") for it in ("monitor", "agent")]
        self.monitor.call("qmp_capabilities")

    def spawn(self, *command):
        self.processes.append(subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL))

    def boot(self):
        self.start()
        self.agent.call("guest-ping")

    def cut_power(self):
        for channel in self.channels:
            channel.close()
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def reboot(self):
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")
        self.processes[-1].wait(SECONDS_MAX)
        self.cut_power()
        self.boot()

    def suspend(self):
        self.monitor.call("stop")
        self.monitor.call("migrate-set-parameters", **{"max-bandwidth": 1 << 40})
        self.monitor.call("migrate", uri="exec:cat >memory")
        wait_for(lambda: self.monitor.call("query-migrate")["status"] == "completed")
        self.cut_power()

    def resume(self):
        self.start("-incoming", "exec:cat memory")
        wait_for(lambda: self.monitor.call("query-status")["status"] != "inmigrate")
        self.monitor.call("cont")
        (self.directory / "memory").unlink()

    def run(self, script, succeeds=True):
        """Runs as root, in root's home directory, and returns both outputs. With `succeeds=None`, either result will do."""
        stdin = {"input-data": base64.b64encode(script.encode()).decode()}
        pid = self.agent.call("guest-exec", path="/bin/bash", arg=["-c", SHELL], **stdin, **{"capture-output": True})["pid"]
        start = time.monotonic()
        while not (result := self.agent.call("guest-exec-status", pid=pid))["exited"]:
            assert time.monotonic() - start < SECONDS_MAX, script
            time.sleep(min(2, 0.2 + (time.monotonic() - start) / 10))
        output = base64.b64decode(result.get("out-data", "")).decode(errors="replace")
        # pytest shows this only for a failed test.
        print(f"$ {script.strip()[:300]} ({time.monotonic() - start:.0f} s)\n{output[-1500:]}", flush=True)
        assert succeeds in (None, result.get("exitcode") == 0), f"{script}\n{output}"
        return output

    def run_remotely(self, script, succeeds=True):
        """Runs on the operator's own machine, in the directory of the offline kit. `SERVER` leads to this guest."""
        options = f"-F none -i {self.directory}/login -o Port={self.ssh_port} -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error"
        clients = "".join(f'{it}() {{ command {it} {options} "$@"; }}\n' for it in ("ssh", "scp"))
        self.run("systemctl start ssh systemd-networkd")
        start, variables = time.monotonic(), {"SERVER": "root@127.0.0.1", "ADDRESS": "127.0.0.1"}
        done = run("bash", "-eo", "pipefail", "-c", f"exec 2>&1\n{clients}{script}", cwd=self.directory / "offline", env=variables, input="", check=False, timeout=SECONDS_MAX)
        print(f"operator$ {script.strip()[:300]} ({time.monotonic() - start:.0f} s)\n{done.stdout[-1500:]}", flush=True)
        assert succeeds == (done.returncode == 0), f"{script}\n{done.stdout}"
        return done.stdout

    def close(self):
        self.cut_power()
        with contextlib.suppress(OSError):
            print(*(self.directory / "console.log").read_text(errors="replace").splitlines()[-20:], sep="\n")
