"""Compares a cluster of one near and two distant HSMs with one of a single near HSM."""

import argparse
import contextlib
import io
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from cgroups import cpu_quota
from daemons import running
from distant_zones import HOME, NETWORK, ZONES, DistantZones
from kms import QUOTAS, signing
from pool import Pool
from remedies import wait_for_text
from signing_worker import signer
from verdict import exit_code
from zones import ISOLATED

ROUND_TRIP_MS = 2
CLIENTS, QUOTA_PERCENT = 12, 24
LONE, CROWD = "one caller", f"{CLIENTS} processes that saturate the near HSM"
TARGETS = {f"PKCS#11, P-256, {LONE}": 0.9, f"KMS, P-256, {LONE}": 0.9, f"PKCS#11, RSA-2048, {CROWD}": 2}


class Site:
    """An installation whose service cluster and customer's cluster each have one near HSM."""

    def __init__(self, stack: contextlib.ExitStack, zones: DistantZones, letters: str, numbers: range) -> None:
        hosts = [zones.host(zone, number) for zone in letters for number in numbers]
        self.cloud = stack.enter_context(Pool(hosts, hsms={"network": NETWORK, "service_hsms": len(letters)}, kms=QUOTAS))
        cluster = self.cloud.create_account().create_cluster().bring_up(letters)
        wait_for_text(self.cloud, f"{len(letters)} of {len(letters)} HSM")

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
            for pid in running(self.cloud):
                quotas.enter_context(cpu_quota(pid, QUOTA_PERCENT))
            return sum(pool.map(lambda worker: worker(1, seconds * 1000)["rate"], self.crowd))


def measure(rounds: int, seconds: int) -> bool:
    with contextlib.redirect_stdout(io.StringIO()), contextlib.ExitStack() as stack:
        zones = stack.enter_context(DistantZones())
        zones.set_round_trip(ROUND_TRIP_MS)
        sites, rates = [Site(stack, zones, HOME, range(3, 5)), Site(stack, zones, ZONES, range(5, 7))], []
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
