"""An installation with the pool driver, and hosts on loopback addresses."""

import json
import shutil
import subprocess
import threading

from installation import Cloud
from processes import BIN, wait_for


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

    def start(self):
        self.supervisor = Supervisor([*self.wrapper, self.program, "--config", self.directory / "hsmd.toml"], self.directory / "log")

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

    def __init__(self, hosts, **settings):
        super().__init__(**settings)
        self.hosts = hosts
        for number, host in enumerate(hosts, 1):
            host.address = host.address or f"127.{self.network}.128.{number}"
            host.directory = self.directory / "hosts" / host.address
            host.directory.mkdir(parents=True)
            self.callback(host.kill)
        entries = [{"address": host.address, "zone": host.zone, "attested": host.attested} | ({"machine": host.machine_name} if host.machine_name else {}) for host in hosts]
        self.settings |= {"driver": "pool", "pool": {"hosts": entries}}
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
