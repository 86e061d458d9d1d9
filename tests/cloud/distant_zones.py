"""Three zones with a delay between them, for a process that runs under `zones.ISOLATED`."""

import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from statistics import median
from typing import Self, TypeVar

from pool import Host
from processes import ROOT, run
from zones import Machine

ZONES = "abc"
# The zone of the process itself.
HOME = "b"
NETWORK = "10.0.0.0/22"
# The last bytes of the addresses that each zone has.
NUMBERS = range(2, 10)
Created = TypeVar("Created")


def address(zone: str, number: int = 2) -> str:
    return f"10.0.{ZONES.index(zone) + 1}.{number}"


class DistantZones(contextlib.ExitStack):
    """A context manager. Each zone is a network namespace, and a router passes what goes between them through the delay line."""

    def __enter__(self) -> Self:
        self.router = Machine(None)
        self.machines = {zone: Machine(address(zone)) for zone in ZONES if zone != HOME}
        self.start_delay_line()
        for zone in ZONES:
            self.connect(zone)
        return self

    def start_delay_line(self) -> None:
        program = f"{self.enter_context(tempfile.TemporaryDirectory(prefix='casemate-delay-'))}/delay_line"
        run("cc", "-O2", "-Wall", "-Werror", "-o", program, ROOT / "tests/support/delay_line.c")

        # A packet returns from the device with a source that is routed elsewhere.
        run(*self.router.exec, "sysctl", "net.ipv4.ip_forward=1", "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.default.rp_filter=0")
        self.router.ip("tuntap add delay mode tun", "link set delay up txqueuelen 10000", "route add default dev delay table 100")
        command = [*self.router.exec, program, "delay"]
        self.delay_line = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, text=True, bufsize=1))

    def connect(self, zone: str) -> None:
        link, gateway = f"zone-{zone}", address(zone, 1)
        namespace = self.machines[zone].name if zone != HOME else os.getpid()
        self.router.ip(
            f"link add {link} up type veth peer eth0 netns {namespace}",
            f"address add {gateway}/24 dev {link}",
            f"rule add iif {link} table 100",
        )

        addresses = [f"address add {address(zone, number)}/24 dev eth0" for number in NUMBERS]
        commands = [*addresses, "link set eth0 up", f"route add {NETWORK} via {gateway}"]
        run(*self.wrapper(zone), "ip", "-batch", "-", input="\n".join(commands))

    def wrapper(self, zone: str) -> list[str]:
        """A command that executes its arguments in the zone."""
        return self.machines[zone].exec if zone != HOME else []

    def within(self, zone: str, create: Callable[[], Created]) -> Created:
        """The sockets and processes that `create` makes are in the zone."""
        return self.machines[zone].within(create) if zone != HOME else create()

    def host(self, zone: str, number: int) -> Host:
        host = Host(zone)
        host.address, host.wrapper = address(zone, number), self.wrapper(zone)
        return host

    def set_round_trip(self, milliseconds: float) -> None:
        print(round(milliseconds * 1000 / 2), file=self.delay_line.stdin)

    def measure_round_trip(self) -> float:
        """The median milliseconds of a TCP handshake with another zone."""
        zone, times = next(iter(self.machines)), []
        with self.within(zone, lambda: socket.create_server((address(zone), 0))) as server:
            for _ in range(9):
                start = time.perf_counter()
                with socket.create_connection(server.getsockname(), timeout=10):
                    times.append(time.perf_counter() - start)
        return median(times) * 1000
