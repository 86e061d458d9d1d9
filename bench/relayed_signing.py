"""Compares P-256 signing through a relay with a direct connection, and times a rule's effect."""

import argparse
import contextlib
import io
import os
import statistics
import sys
import time

from pool import Host
from processes import wait_for
from signing_worker import signer
from tenant import Cluster
from verdict import exit_code
from zones import ISOLATED, Customer, Site

RATIO_MIN, CHANGE_SECONDS_MAX = 0.7, 3


def time_changes(customer: Customer, cluster: Cluster) -> list[float]:
    """From the answer to an authorization, and to its revocation, until the HSM acts on it."""
    (address,) = cluster.addresses()

    def until(admitted: bool) -> float:
        start = time.monotonic()
        wait_for(lambda: customer.stranger.reaches(address) == admitted)
        return time.monotonic() - start

    rule = cluster.admit(f"{customer.stranger.address}/32")
    opened = until(True)
    customer.account.ec2.revoke_security_group_ingress(**rule)
    return [opened, until(False)]


def measure(rounds: int, milliseconds: int) -> bool:
    with contextlib.redirect_stdout(io.StringIO()), Site([Host(zone) for zone in "abc"]) as site:
        customer, direct = Customer(site).bind_subnets(), site.create_account().create_cluster()
        direct.admit("10.0.0.1/32")
        relayed = customer.use(customer.account.create_cluster()).bring_up("b")
        signers = [signer(site, direct.bring_up("c")), signer(site, relayed)]
        rates = [[it(32, milliseconds)["rate"] for it in signers] for _ in range(rounds)]
        latencies = [[it(1, milliseconds)["p50"] for it in signers] for _ in range(rounds)]
        site.zones["c"].lose()
        longest = max(seconds for _ in range(rounds) for seconds in time_changes(customer, relayed))
    for name, samples in {"signatures per second, 32 threads": rates, "median latency in µs, 1 thread": latencies}.items():
        print(name, "direct {:.0f}, through a relay {:.0f}".format(*map(statistics.median, zip(*samples, strict=True))), sep=": ")
    ratio = statistics.median(through / without for without, through in rates)
    print(f"ratio of the rates: {ratio:.2f} (target {RATIO_MIN})")
    print(f"longest time until a rule takes effect, with another zone lost: {longest:.1f} s (target {CHANGE_SECONDS_MAX})")
    return ratio >= RATIO_MIN and longest <= CHANGE_SECONDS_MAX


if __name__ == "__main__":
    parser = argparse.ArgumentParser("bench/run relay", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run once, without judging")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, *sys.argv, "--isolated"])
    is_met = measure(1, 200) if arguments.quick else measure(5, 2000)
    sys.exit(exit_code(is_met or arguments.quick))
