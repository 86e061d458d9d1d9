"""Measures KMIP Get beside PyKMIP's server, and Locate among many objects beside few."""

import argparse
import contextlib
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from statistics import median

from fairness import cpu_ms
from gateways import Cluster, Gateway
from kmip_wire import Kmip, attribute, creation, decode, exchange, named, payload_of, request, uid
from processes import wait_for
from verdict import exit_code

CONNECTIONS, FEW = 8, 100
GET_TARGET, LOCATE_TARGET = 10, 2
MASK = attribute("Cryptographic Usage Mask", 12)
PYKMIP = "from kmip.services.server import KmipServer as S\nwith S(config_path='server.conf', log_path='./log') as s: s.serve()"


@dataclass
class Server:
    connect: Callable[[], socket.socket]
    pids: list[int]
    gets: list[bytes] = field(default_factory=list)
    rates: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)

    def fill(self, count: int, connections: int) -> None:
        """Creates named keys, and prepares a Get for the first few."""

        def create(numbers: range) -> None:
            with Kmip(self.connect(), minor=2) as client:
                for number in numbers:
                    identifier = client.call("CREATE", *creation(MASK, named(f"key-{number}"))).one("UNIQUE_IDENTIFIER")
                    if number < FEW:
                        client.get(identifier)
                        self.gets.append(request([("GET", [uid(identifier)])], minor=2))

        with ThreadPoolExecutor(connections) as pool:
            list(pool.map(create, [range(first, count, connections) for first in range(connections)]))

    def measure_get(self, seconds: float) -> None:
        def load(connection: socket.socket) -> int:
            reply, count = exchange(connection, self.gets[0]), 1
            payload_of(decode(reply).one("RESPONSE_MESSAGE").one("BATCH_ITEM"))
            while time.monotonic() < start + seconds:
                # Every success has this length. Decoding each reply would measure the client.
                assert len(exchange(connection, self.gets[count % len(self.gets)])) == len(reply)
                count += 1
            return count

        with contextlib.ExitStack() as stack, ThreadPoolExecutor(CONNECTIONS) as pool:
            connections = [stack.enter_context(self.connect()) for _ in range(CONNECTIONS)]
            cpu, start = sum(map(cpu_ms, self.pids)), time.monotonic()
            total = sum(pool.map(load, connections))
            self.rates.append(total / (time.monotonic() - start))
            self.cpu_us.append((sum(map(cpu_ms, self.pids)) - cpu) * 1000 / total)

    def locate_us(self, among: int, count: int) -> list[float]:
        samples = []
        with self.connect() as connection:
            for _ in range(count):
                message = request([("LOCATE", [named(f"key-{random.randrange(among)}")])], minor=2)
                start = time.perf_counter()
                reply = exchange(connection, message)
                samples.append((time.perf_counter() - start) * 1e6)
                payload_of(decode(reply).one("RESPONSE_MESSAGE").one("BATCH_ITEM")).one("UNIQUE_IDENTIFIER")
        return samples


def casemate(gateway: Gateway) -> Server:
    gateway.identity("alice")
    return Server(lambda: gateway.kmip_socket("alice"), [gateway.process.pid, *gateway.cluster.pids()])


@contextlib.contextmanager
def pykmip(beside: Gateway) -> Iterator[Server]:
    """On SQLite, with the gateway's certificate, and without its log of each request."""
    directory, tls, address = beside.directory / "pykmip", beside.settings["kmip"], (beside.host, 5697)
    (directory / "policies").mkdir(parents=True)
    settings = {"hostname": address[0], "port": address[1], "auth_suite": "TLS1.2", "logging_level": "ERROR"}
    settings |= {"certificate_path": tls["certificate"], "key_path": tls["key"], "ca_path": beside.ca}
    settings |= {"policy_path": directory / "policies", "database_path": directory / "keys.db"}
    (directory / "server.conf").write_text("[server]\n" + "".join(f"{key}={value}\n" for key, value in settings.items()))

    def connect() -> socket.socket:
        return beside.tls(beside.identity("alice")).wrap_socket(socket.create_connection(address, 60), server_hostname=beside.host)

    def listens() -> bool:
        assert process.poll() is None
        with contextlib.suppress(ConnectionRefusedError), connect():
            return True
        return False

    with subprocess.Popen([sys.executable, "-W", "ignore", "-c", PYKMIP], cwd=directory, start_new_session=True) as process:
        try:
            wait_for(listens)
            yield Server(connect, [process.pid])
        finally:
            # It has child processes.
            os.killpg(process.pid, signal.SIGKILL)


def main() -> int:
    parser = argparse.ArgumentParser("bench/run kmip", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one short round among 500 objects, which is not judged")
    options = parser.parse_args()
    many, rounds, seconds = (500, 1, 1) if options.quick else (100_000, 5, 3)
    with Cluster() as cluster, Gateway(cluster) as gateway:
        small = casemate(gateway)
        small.fill(FEW, CONNECTIONS)
        with pykmip(gateway) as other:
            other.fill(FEW, 1)
            for server in [small, other] * rounds:
                server.measure_get(seconds)
        with Cluster() as large_cluster, Gateway(large_cluster) as large_gateway:
            large, start = casemate(large_gateway), time.monotonic()
            large.fill(many, 64)
            creations = many / (time.monotonic() - start)
            samples = [(small.locate_us(FEW, 200), large.locate_us(many, 200)) for _ in range(rounds * 2)]
    few_us, many_us = (median(it for part in side for it in part) for side in zip(*samples, strict=True))

    print("| Get | requests/s | server CPU per request, µs |\n| --- | ---: | ---: |")
    for name, server in ("Casemate, gateway and three HSMs", small), ("PyKMIP's server", other):
        print(f"| {name} | {median(server.rates):,.0f} | {median(server.cpu_us):,.0f} |")
    print(f"\n| Locate by name | median, µs |\n| --- | ---: |\n| among {FEW} objects | {few_us:,.0f} |\n| among {many:,} | {many_us:,.0f} |")
    print(f"\nCreate with a name, over 64 connections: {creations:,.0f} per second.")
    speedup, slowdown = median(small.rates) / median(other.rates), many_us / few_us
    targets = [
        (f"Get at least {GET_TARGET} times the rate of PyKMIP's server", speedup, speedup >= GET_TARGET),
        (f"Locate among {many:,} within {LOCATE_TARGET} times its time among {FEW}", slowdown, slowdown <= LOCATE_TARGET),
    ]
    print("\n| target | measured | met |\n| --- | ---: | --- |")
    for target, ratio, met in targets:
        print(f"| {target} | {ratio:.2f} | {'yes' if met else 'no'} |")
    return exit_code(options.quick or all(met for _, _, met in targets))


if __name__ == "__main__":
    sys.exit(main())
