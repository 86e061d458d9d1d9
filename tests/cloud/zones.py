"""A pool in three zones with relays, and customers' machines on VXLANs, all in network namespaces of the test."""

import contextlib
import ctypes
import itertools
import json
import os
import re
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from pool import Pool, Supervisor
from processes import BIN, ROOT, run, wait_for
from tenant import REGION

UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
# What follows these words runs in namespaces of its own.
ISOLATED = [*UNSHARE, "sh", "-ec", 'mount -t tmpfs tmpfs /run; ip link set lo up; "$@"; exit', "sh"]
NUMBERS = itertools.count(100)


def with_capabilities_of(unit):
    """What follows these words has no capability that the systemd unit lacks."""
    names = re.search(r"^CapabilityBoundingSet=(.*)$", (ROOT / "packaging" / unit).read_text(), re.MULTILINE)[1].split()
    return ["setpriv", "--bounding-set=" + ",+".join(["-all", *(it.removeprefix("CAP_").lower() for it in names)])]


def isolate(scenario):
    """Runs a function of a test module, which must have no arguments."""
    if run(*UNSHARE, "true", check=False).returncode != 0:
        pytest.skip("creating namespaces needs root")
    script = f"from {scenario.__module__} import {scenario.__name__} as scenario; scenario()"
    print(run(*ISOLATED, sys.executable, "-c", script, cwd=os.path.dirname(__file__), timeout=900).stdout)


def handshake(connection):
    """Returns the TLS connection, or `None` if it ends before any answer."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with connection, contextlib.suppress(ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
        connection.settimeout(30)
        return context.wrap_socket(connection)
    return None


def answers(connection):
    secured = connection and handshake(connection)
    with secured or contextlib.nullcontext():
        return bool(secured)


class Machine:
    def __init__(self, address):
        self.name, self.address = f"machine{next(NUMBERS)}", address
        self.exec = ["nsenter", f"--net=/run/netns/{self.name}"]
        run("ip", "netns", "add", self.name)
        self.ip("link set lo up")

    def ip(self, *commands):
        run(*self.exec, "ip", "-batch", "-", input="\n".join(commands))

    def plug(self):
        """Connects it to the provider's network."""
        run("ip", "link", "add", self.name, "up", "master", "switch", "type", "veth", "peer", "eth0", "netns", self.name)
        self.ip(f"address add {self.address}/24 dev eth0", "link set eth0 up")
        return self

    def within(self, create):
        """Calls `create` in the machine's network."""

        def work():
            with open(f"/run/netns/{self.name}") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return create()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(work).result()

    def connect(self, address, port=2223, source=None):
        """Returns a TCP connection, or `None`."""
        with contextlib.suppress(OSError):
            return self.within(lambda: socket.create_connection((address, port), 2, source and (source, 0)))
        return None

    def reaches(self, address, **options):
        return answers(self.connect(address, **options))


class Zone(Machine):
    """One machine with a relay and all the zone's hosts."""

    def __init__(self, first, hosts):
        super().__init__(f"10.0.0.{first}")
        self.hosts, self.relay, self.directory = hosts, None, None
        self.plug()
        for number, host in enumerate(hosts, first + 1):
            host.address, host.wrapper = f"10.0.0.{number}", self.exec
            self.ip(f"address add {host.address}/24 dev eth0")

    def start_relay(self):
        program = [*self.exec, *with_capabilities_of("casemate-relay.service"), BIN / "casemate-cloud"]
        self.relay = Supervisor([*program, "pool", "relay", self.directory / "relay.toml"], self.directory / "log")

    def kill_relay(self):
        if self.relay:
            self.relay.kill()

    def lose(self):
        """The cable goes first, so that no peer is told."""
        run("ip", "link", "set", self.name, "down")
        self.kill_relay()
        for host in self.hosts:
            host.kill()


class Site(Pool):
    open_clusters = False

    def __init__(self, hosts, hsms=None, **settings):
        run("ip", "-batch", "-", input="link add switch address 02:00:00:00:00:01 up type bridge\naddress add 10.0.0.1/24 dev switch")
        self.hypervisor = Machine("10.0.0.2").plug()
        self.zones = {letter: Zone(10 * number, [it for it in hosts if it.zone == letter]) for number, letter in enumerate("abc", 1)}
        super().__init__(hosts, hsms={"network": "10.0.0.0/24", "grace_seconds": 3600} | (hsms or {}), **settings)
        self.settings["pool"]["relays"] = [{"address": zone.address, "zone": letter} for letter, zone in self.zones.items()]
        self.front_end.configure()

    def initialize(self):
        super().initialize()
        for zone in self.zones.values():
            zone.directory = self.directory / "hosts" / zone.address
            zone.directory.mkdir()
            self.callback(zone.kill_relay)
            self.renew_relay(zone)

    def renew_relay(self, zone, settings=""):
        zone.kill_relay()
        config = self.command("pool", "relay-config", zone.address).stdout
        (zone.directory / "relay.toml").write_text(settings + config.replace("/var/lib/casemate-relay", "data"))
        zone.start_relay()

    def findings(self):
        return "\n".join(f"{it['summary']} {it['cause']}" for it in json.loads(self.command("status", "--json", check=False).stdout)["findings"])

    def wait_for_finding(self, text, present=True):
        wait_for(lambda: (text in self.findings()) == present, self.findings)


class Customer:
    """An account, and a VXLAN from its machines' hypervisor to every zone. All customers have 10.1.0.0/16."""

    def __init__(self, site):
        self.site, self.account, self.number = site, site.create_account(), next(NUMBERS)
        self.link, self.ends = f"vxlan{self.number}", [site.hypervisor, *site.zones.values()]
        for end in self.ends:
            self.create_link(end)
        self.member, self.stranger = self.machine("10.1.1.20"), self.machine("10.1.1.21")

    def create_link(self, end):
        end.ip(f"link add {self.link} up type vxlan id {self.number} dstport 4789 local {end.address} dev eth0")
        for other in self.ends:
            if other is not end:
                run(*end.exec, "bridge", "fdb", "append", "00:00:00:00:00:00", "dev", self.link, "dst", other.address)

    def machine(self, address):
        machine = Machine(address)
        self.site.hypervisor.ip(f"link add link {self.link} name own netns {machine.name} type macvlan mode bridge")
        machine.ip(f"address add {address}/16 dev own", "link set own up")
        return machine

    def add_router(self):
        """Afterwards `member` reaches the other subnets only through it."""
        router = self.machine("10.1.1.1")
        router.ip("address flush dev own", *(f"address add 10.1.{number}.1/24 dev own" for number in (1, 2, 3)))
        run(*router.exec, "sysctl", "net.ipv4.ip_forward=1", "net.ipv4.conf.all.send_redirects=0", "net.ipv4.conf.own.send_redirects=0")
        self.member.ip("address flush dev own", f"address add {self.member.address}/24 dev own", "route add 10.1.0.0/16 via 10.1.1.1")
        run(*self.member.exec, "sysctl", "net.ipv4.conf.own.arp_ignore=2")
        return self

    def bind_subnets(self):
        ec2 = self.account.ec2
        vpc = ec2.create_vpc(CidrBlock="10.1.0.0/16")["Vpc"]["VpcId"]
        created = [ec2.create_subnet(VpcId=vpc, AvailabilityZone=REGION + zone, CidrBlock=f"10.1.{number}.0/24") for number, zone in enumerate("abc", 1)]
        self.account.subnets = [it["Subnet"]["SubnetId"] for it in created]
        for subnet in self.account.subnets:
            self.site.command("pool", "bind", subnet, "--link", self.link)
        return self

    def use(self, cluster):
        """Admits `member`, and runs the cluster's commands there."""
        cluster.admit(f"{self.member.address}/32")
        cluster.wrapper = self.member.exec
        cluster.configure = lambda: cluster.casemate("configure", "--hsm-ca-cert", cluster.ca, "-a", *cluster.addresses())
        return cluster
