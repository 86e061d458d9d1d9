"""Compares a cluster of one near and two distant HSMs with one of a single near HSM."""

import argparse
import contextlib
import io
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from cgroups import cpu_quota
from installation import Cloud
from kms import QUOTAS, server_pids, signing
from processes import run
from signing_worker import signer
from verdict import exit_code
from zones import ISOLATED

ROUND_TRIP_SECONDS = 0.002
HSM_PORT, PROXY_PORT, PROXY_SOURCE = 2223, 12223, "127.255.255.1"
CLIENTS, QUOTA_PERCENT = 12, 24
LONE, CROWD = "one caller", f"{CLIENTS} processes that saturate the near HSM"
TARGETS = {f"PKCS#11, P-256, {LONE}": 0.9, f"KMS, P-256, {LONE}": 0.9, f"PKCS#11, RSA-2048, {CROWD}": 2}


def in_background(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def copy(source: socket.socket, sink: socket.socket, delay: float) -> None:
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            if delay:
                time.sleep(delay)
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


def move_away(address: str) -> None:
    """Delays new connections to an HSM through a proxy, because not every kernel has netem."""
    listener = socket.create_server((address, PROXY_PORT))

    def serve() -> None:
        while True:
            client = listener.accept()[0]
            with contextlib.suppress(ConnectionRefusedError):
                hsm = socket.create_connection((address, HSM_PORT), source_address=(PROXY_SOURCE, 0))
                in_background(copy, client, hsm, ROUND_TRIP_SECONDS)
                in_background(copy, hsm, client, 0)

    in_background(serve)
    rule = f"ip daddr {address} tcp dport {HSM_PORT} ip saddr != {PROXY_SOURCE} dnat to {address}:{PROXY_PORT}"
    run("nft", "-f", "-", input=f"table ip bench {{\nchain out {{\ntype nat hook output priority -100;\n{rule}\n}}\n}}\n")


def hsm_addresses() -> list[str]:
    lines = run("ss", "-Hltn", f"sport = {HSM_PORT}").stdout.splitlines()
    return [line.split()[3].rpartition(":")[0] for line in lines]


class Site:
    """An installation whose service cluster and customer's cluster each have one near HSM."""

    def __init__(self, stack: contextlib.ExitStack, zones: str) -> None:
        before = set(hsm_addresses())
        self.cloud = stack.enter_context(Cloud(hsms={"service_hsms": len(zones)}, kms=QUOTAS))
        service = sorted(set(hsm_addresses()) - before)
        cluster = self.cloud.create_account().create_cluster().bring_up(zones)
        assert len(service) == len(zones), service
        for address in service[1:] + cluster.addresses()[1:]:
            move_away(address)
        self.cloud.front_end.kill()
        self.cloud.front_end.start()
        self.lone, self.load = signer(stack, cluster), signing(self.cloud)
        self.crowd = [signer(stack, cluster, "sign-rsa2048") for _ in range(CLIENTS)]
        self.load.connections = 1
        for worker in self.crowd:
            worker(1, 1)

    def through_pkcs11(self, seconds: int) -> float:
        return self.lone(1, seconds * 1000)["rate"]

    def through_kms(self, seconds: int) -> float:
        self.load.measure(seconds)
        return self.load.samples[-1]["rate"]

    def saturated(self, seconds: int) -> float:
        with contextlib.ExitStack() as quotas, ThreadPoolExecutor(CLIENTS) as pool:
            for pid in server_pids(self.cloud)[1:]:
                quotas.enter_context(cpu_quota(pid, QUOTA_PERCENT))
            return sum(pool.map(lambda worker: worker(1, seconds * 1000)["rate"], self.crowd))


def measure(rounds: int, seconds: int) -> bool:
    with contextlib.redirect_stdout(io.StringIO()), contextlib.ExitStack() as stack:
        sites, rates = [Site(stack, "a"), Site(stack, "abc")], []
        for rate in Site.through_pkcs11, Site.through_kms, Site.saturated:
            # In the first round, the clients connect to all HSMs and measure them.
            rates.append([[rate(site, seconds) for site in sites] for _ in range(1 + rounds)][1:])
    print("| signatures per second | the near HSM alone | with two distant ones | ratio | target |\n| --- | ---: | ---: | ---: | ---: |")
    is_met = True
    for (name, target), samples in zip(TARGETS.items(), rates, strict=True):
        alone, spread = map(median, zip(*samples, strict=True))
        ratio = median(three / one for one, three in samples)
        print(f"| {name} | {alone:,.0f} | {spread:,.0f} | {ratio:.2f} | {target} |")
        is_met &= ratio >= target
    return is_met


if __name__ == "__main__":
    parser = argparse.ArgumentParser("bench/run distant-hsms", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run once, without judging")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, *sys.argv, "--isolated"])
    is_met = measure(1, 1) if arguments.quick else measure(7, 2)
    sys.exit(exit_code(is_met or arguments.quick))
