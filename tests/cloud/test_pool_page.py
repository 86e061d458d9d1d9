"""Follows docs/operate/pool.md on hosts in namespaces of their own, and then has each host die under load."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from postgres import Postgres
from processes import BIN, ROOT, run, wait_for
from tenant import Account

ADDRESSES = [f"10.0.0.{number}" for number in range(11, 15)]
# `systemctl` runs a unit's own command line, and restarts it as the units ask.
STAND_INS = {
    "ssh": 'pid=$(cat "$HOSTS/$1/pid"); shift; exec nsenter --target "$pid" --net --mount --pid --wd sh -c "$*"',
    "systemctl": r"""
        for name; do case $name in casemate-*) ;; *) continue ;; esac
            unit=$UNITS/$name.service
            if [ "$1" = restart ]; then kill "$(cat "/run/$name.pid")"; continue; fi
            echo "$name" >>/etc/enabled
            export CREDENTIALS_DIRECTORY=/run/credentials
            sed -n 's/^LoadCredential=\(.*\):\(.*\)/install -D \2 $CREDENTIALS_DIRECTORY\/\1/p' "$unit" | sh -e
            start=$(sed -z 's/\\\n//g' "$unit" | sed -n 's/^Environment=/export /p; s/^ExecStart=\/usr\/bin\//exec /p')
            while :; do sh -c "echo \$\$ >/run/$name.pid; $start" || :; sleep 0.2; done </dev/null >>"/var/lib/$name.log" 2>&1 &
        done""",
}


@pytest.mark.slow
def test_any_one_host_can_die_under_load():
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    if run(*unshare, "true", check=False).returncode != 0:
        pytest.skip("creating namespaces needs root")
    run(*unshare, "sh", "-ec", 'ip link set lo up; "$@"; exit', "sh", sys.executable, __file__, timeout=900)


class Machine:
    """Has its own processes, address, /etc and /var/lib. In it, the service's user is root."""

    def __init__(self, hosts, address):
        self.address, self.directory, self.link = address, hosts / address, f"host{address[-2:]}"
        (self.directory / "lib").mkdir(parents=True)
        (self.directory / "etc/casemate/pool").mkdir(parents=True)
        (self.directory / "etc/passwd").write_text("casemate-cloud:x:0:0::/:/bin/sh\n")
        (self.directory / "etc/group").write_text("casemate-cloud:x:0:\n")
        self.boot()

    def boot(self):
        mounts = "mount --bind etc /etc; mount --bind lib /var/lib; mount -t tmpfs none /run; mount -t tmpfs none /dev/shm"
        self.process = subprocess.Popen(
            ["unshare", "--net", "--pid", "--mount", "--kill-child", "sh", "-ec", f"{mounts}; echo; exec sleep infinity"],
            cwd=self.directory,
            stdout=subprocess.PIPE,
        )
        assert self.process.stdout.readline()
        self.init = int(run("pgrep", "-P", self.process.pid).stdout)
        (self.directory / "pid").write_text(str(self.init))
        run("ip", "link", "add", self.link, "up", "master", "switch", "type", "veth", "peer", "eth0", "netns", self.init)
        self.run(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up")
        if (self.directory / "etc/enabled").exists():
            self.run("systemctl start $(sort -u /etc/enabled)")

    def run(self, script, **options):
        return run("ssh", self.address, script, **options).stdout

    def configure(self, name, text):
        (self.directory / "etc/casemate" / name).write_text(text)

    def die(self):
        """The cable goes first, so that no peer is told."""
        run("ip", "link", "delete", self.link)
        os.kill(self.init, signal.SIGKILL)
        self.process.wait()

    def cloud(self, arguments):
        return self.run(f"casemate-cloud {arguments} --config /etc/casemate/cloud.toml", check=False)

    def pool(self):
        return {it["address"]: it["state"] for it in json.loads(self.cloud("pool list --json"))}

    def kms(self, account):
        return account.client("kms", "eu-central-1", SimpleNamespace(url=f"https://{self.address}:8443"))


def follow_page(machines, database):
    config = re.search("```toml\n(.*?)```", (ROOT / "docs/operate/pool.md").read_text(), re.DOTALL)[1]
    # The machines share the file system of their parent directory, whose disk nobody steals.
    (store := machines[0].directory.with_name("store")).mkdir()
    config = "disk_encrypted = true\n" + config.replace("/mnt/backup/casemate", str(store))
    # Only to keep the test short.
    config = config.replace("hsms = { ", "limits.requests_per_second = 0\nkms.writes_per_second = 0\nhsms = { grace_seconds = 3, ")
    first, front_ends, spare = machines[0], machines[:3], machines[3]
    state = first.directory / "lib/casemate-cloud"

    pool_key = first.run("casemate-cloud pool new-key")
    for machine in machines:
        machine.configure("pool.key", pool_key)
    config = config.replace("FINGERPRINT", first.run("casemate-cloud pool fingerprint /etc/casemate/pool.key").strip())

    def configure(text):
        for machine in front_ends:
            machine.configure("database-url", database)
            machine.configure("cloud.toml", text.replace(f"{first.address}:", f"{machine.address}:"))

    def start_host(machine):
        machine.configure("standby.toml", first.cloud(f"pool host-config {machine.address}"))
        machine.run("systemctl enable --now casemate-standby")

    configure(config)
    for machine in front_ends:
        machine.run("mkdir /var/lib/casemate-cloud")
    first.cloud("installation init --recovery-key /dev/shm/recovery.key")
    for machine in front_ends[1:]:
        run("cp", "-p", state / "credentials.json", state / "api.pem", *state.glob("*.crt"), machine.directory / "lib/casemate-cloud")
    for machine in front_ends:
        start_host(machine)
        machine.run("systemctl enable --now casemate-cloud")
    first.run(f"curl --fail --retry-connrefused --retry 60 --retry-delay 1 --cacert {state}/api-ca.crt https://{first.address}:8443/healthz")
    credentials = json.loads(first.cloud("account create --name payments"))
    configure(config.replace("pool.hosts = [", f'pool.hosts = [{{ address = "{spare.address}", zone = "a" }},'))
    for machine in front_ends:
        machine.run("systemctl restart casemate-cloud")
    start_host(spare)
    return Account(SimpleNamespace(ca=state / "api-ca.crt"), credentials["Account"], credentials)


@contextlib.contextmanager
def load(clients, sealed):
    """Creates keys and encrypts under them. `sealed` gets what was acknowledged."""
    done = threading.Event()

    def work(kms):
        while not done.wait(0.1):
            with contextlib.suppress(BotoCoreError, ClientError):
                key = kms.create_key()["KeyMetadata"]["KeyId"]
                sealed[key] = None
                sealed[key] = kms.encrypt(KeyId=key, Plaintext=key)["CiphertextBlob"]

    threads = [threading.Thread(target=work, args=[kms]) for kms in clients]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()


def lose(victim, machines, account, sealed):
    survivors = [machine for machine in machines[:3] if machine is not victim]
    watcher = survivors[0]

    def more_keys():
        count = len(sealed)
        wait_for(lambda: len(sealed) >= count + 10, lambda: watcher.cloud("status"))

    def is_repaired():
        states = sorted(watcher.pool().values())
        return states == ["running"] * 3 + ["unusable"] and "3 of 3 HSMs healthy" in watcher.cloud("status")

    def is_spread():
        """Each zone has one HSM, so one of the two hosts in the first zone is free."""
        states = watcher.pool()
        first, second, third, spare = (states[it] for it in ADDRESSES)
        return {first, spare} == {"free", "running"} and second == third == "running"

    def has_old_secrets():
        with contextlib.suppress(FileNotFoundError):
            return secrets.read_bytes() == old_secrets
        return False

    wait_for(is_spread, watcher.pool)
    assert watcher.pool()[victim.address] == "running"
    with load([machine.kms(account) for machine in survivors], sealed):
        more_keys()
        victim.die()
        more_keys()
        wait_for(is_repaired, lambda: watcher.cloud("status"))
        more_keys()
    secrets = victim.directory / "lib/casemate-standby/module.sealed"
    old_secrets = secrets.read_bytes()
    victim.boot()
    # The only host of a zone is free for just a moment, because an HSM moves back to it.
    wait_for(lambda: not has_old_secrets() and is_spread(), watcher.pool)
    wait_for(lambda: "serving" in victim.cloud("status"), lambda: victim.cloud("status"))
    assert secrets.exists() == (watcher.pool()[victim.address] == "running")
    assert not secrets.exists() or secrets.read_bytes() != old_secrets


def scenario(directory, database):
    (directory / "bin").mkdir()
    for name, script in STAND_INS.items():
        (directory / "bin" / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (directory / "bin" / name).chmod(0o755)
    os.environ.update(PATH=f"{directory}/bin:{BIN}:{os.environ['PATH']}", HOSTS=str(directory), UNITS=str(ROOT / "packaging"))
    run("ip", "link", "add", "switch", "up", "type", "bridge")
    run("ip", "address", "add", "10.0.0.1/24", "dev", "switch")
    machines = [Machine(directory, address) for address in ADDRESSES]
    try:
        account, sealed = follow_page(machines, database), {}
        for victim in machines[:3]:
            lose(victim, machines, account, sealed)
        kms = machines[0].kms(account)
        for key, blob in sealed.items():
            blob = blob or kms.encrypt(KeyId=key, Plaintext=key)["CiphertextBlob"]
            assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == key.encode()
        print(f"{len(sealed)} keys survived")
    finally:
        for machine in machines:
            machine.process.kill()
        for log in directory.glob("*/lib/*.log"):
            print(f"--- {log}", *log.read_text().splitlines()[-15:], sep="\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="casemate-pool-") as scratch, Postgres() as postgres:
        scenario(Path(scratch), postgres.url)
