"""An installation with the pool driver, and hosts on loopback addresses."""

import hashlib
import json
import shutil
import subprocess
import threading

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from installation import Cloud
from processes import BIN, run, wait_for


def new_pool_key():
    """Returns a pool key's file and its fingerprint."""
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(), hashlib.sha256(public).hexdigest()


class Supervisor:
    """Restarts a program whenever it exits, as a service manager does."""

    def __init__(self, command, log):
        self.command, self.log, self.pause = command, log, 0.1
        self.lock, self.stopping = threading.Lock(), threading.Event()
        self.process = self.spawn()
        self.thread = threading.Thread(target=self.supervise, daemon=True)
        self.thread.start()

    def spawn(self):
        with open(self.log, "a") as log:
            return subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stderr=log)

    def supervise(self):
        while not self.stopping.is_set():
            self.process.wait()
            self.stopping.wait(self.pause)
            with self.lock:
                if not self.stopping.is_set():
                    self.process = self.spawn()

    def kill(self):
        with self.lock:
            self.stopping.set()
            self.process.kill()
        self.thread.join()
        self.process.wait()


class Host:
    """A standby daemon. A subclass with its own `address`, `configure`, `start` and `kill` can be any machine."""

    attested = False
    address = None
    # A command that ends by executing its arguments.
    wrapper = ()
    program = BIN / "casemate-hsmd"

    def __init__(self, zone, machine=None):
        self.zone, self.machine_name, self.directory, self.supervisor = zone, machine, None, None

    def configure(self, text):
        """Installs the output of `pool host-config`."""
        (self.directory / "hsmd.toml").write_text(text.replace("/var/lib/casemate-standby", str(self.directory / "data")))

    def install_pool_key(self, text):
        """Takes effect at the next `start`."""
        (self.directory / "pool").mkdir(exist_ok=True)
        (self.directory / "pool.key").write_text(text)

    def reload_pool_key(self, text):
        """Does what the units' ExecReload does."""
        self.install_pool_key(text)
        run("dd", f"if={self.directory}/pool.key", f"of={self.directory}/pool.pipe", "oflag=nofollow", "conv=nocreat,notrunc")

    def name_recipients(self, text):
        (self.directory / "pool/next").write_text(text)
        (self.directory / "pool/next").rename(self.directory / "pool/recipients")

    def start(self):
        key = self.directory / "pool.key"
        others = ["--pool-key-pipe", self.directory / "pool.pipe", "--pool-recipients", self.directory / "pool/recipients"]
        options = ["--pool-key", key, *others] if key.exists() else []
        self.supervisor = Supervisor([*self.wrapper, self.program, *options, "--config", self.directory / "hsmd.toml"], self.directory / "log")

    def kill(self):
        """Cuts the power."""
        if self.supervisor:
            self.supervisor.kill()

    def wipe(self):
        shutil.rmtree(self.directory / "data")

    def has_keys(self):
        return (self.directory / "data/module.sealed").exists()


class Pool(Cloud):
    """`hosts` are objects like `Host`. Hosts with their own addresses need `hsms={"network": ...}`."""

    # Whether each new cluster gets a rule that admits every client.
    open_clusters = True

    def __init__(self, hosts, pool_key=True, **settings):
        super().__init__(**settings)
        self.hosts = hosts
        for number, host in enumerate(hosts, 1):
            host.address = host.address or f"127.{self.network}.128.{number}"
            host.directory = self.directory / "hosts" / host.address
            host.directory.mkdir(parents=True)
            self.callback(host.kill)
        entries = [{"address": host.address, "zone": host.zone, "attested": host.attested} | ({"machine": host.machine_name} if host.machine_name else {}) for host in hosts]
        self.settings |= {"driver": "pool", "pool": {"hosts": entries}}
        self.pool_key = None
        if pool_key:
            self.pool_key, self.settings["pool"]["key_sha256"] = new_pool_key()
        for front_end in self.front_ends:
            front_end.configure()

    def initialize(self):
        super().initialize()
        self.start_hosts()

    def start_hosts(self):
        for host in self.hosts:
            self.configure(host)
            host.start()

    def stop(self):
        for log in self.directory.glob("hosts/*/log"):
            print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")
        super().stop()

    def configure(self, host):
        host.configure(self.command("pool", "host-config", host.address).stdout)
        if self.pool_key and not host.attested:
            host.install_pool_key(self.pool_key)

    def name_recovery_key(self, file):
        """Does what root does on each host when the recovery key changes."""
        fingerprint = run(BIN / "casemate-cloud", "pool", "fingerprint", file).stdout
        for host in self.hosts:
            if not host.attested:
                host.name_recipients(fingerprint)

    def host(self, address):
        return next(host for host in self.hosts if host.address == address)

    def report(self):
        """`pool list`, by address."""
        return {it["address"]: it for it in json.loads(self.command("pool", "list", "--json").stdout)}

    def wait_for_state(self, host, state, timeout=120):
        def reached():
            line = self.report()[host.address]
            return line["state"] == state and line

        return wait_for(reached, self.report, timeout)
