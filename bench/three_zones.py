"""Measures KMS and STS in three zones that are 2 and 20 ms apart, beside Vault with Raft. It needs root."""

import argparse
import contextlib
import os
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from distant_zones import HOME, DistantZones
from kms import CONNECTIONS
from pki import Pki
from turns import ROUNDS, in_turn, rounds_line
from verdict import exit_code
from zoned_cloud import REPORT, TAG_KEYS, TAG_SUBNETS, ZonedCloud
from zoned_vault import ZonedVault
from zones import ISOLATED

NEAR_MS, FAR_MS = 2, 20
WRITES = ["CreateGrant", "AssumeRole", "CreateAlias", "TagResource", "PutKeyPolicy"]
CROWDS = {f"{operation}, {callers} callers": (operation, callers) for operation in WRITES[:2] for callers in (8, 32)}
GRANTS_PER_SECOND = 5
UNDISTURBED = f"Encrypt, {CONNECTIONS} callers"
DISTURBED = f"{UNDISTURBED}, while the key gets {GRANTS_PER_SECOND} grants a second"
ROUND_TRIP = "a round trip, as measured"
OTHER_CALLS = ["CreateRole", "DeleteRole", "CreateNetworkInterface", TAG_KEYS, TAG_SUBNETS, REPORT]
LATENCIES, RATES = [ROUND_TRIP, *WRITES, "CreateKey", *OTHER_CALLS, "Encrypt"], [*CROWDS, UNDISTURBED, DISTURBED]

# These hold at FAR_MS. An `Encrypt` that left its zone would take a whole round trip.
# A commit also waits for the standby, so a write of one round trip needs two, and the other calls need at most five.
LATENCY_TARGETS_MS = dict.fromkeys(WRITES, 5 * FAR_MS // 2) | dict.fromkeys(OTHER_CALLS, 6 * FAR_MS) | {"CreateKey": 140, "Encrypt": FAR_MS // 2}
RATE_TARGETS = {8: 40, 32: 100}
# This holds at NEAR_MS.
DISTURBED_TARGET = 0.5

System = ZonedCloud | ZonedVault
# For each round trip and system, the rounds of each row.
Samples = dict[tuple[int, str], dict[str, list[float]]]


def one_round(system: System, seconds: int, is_reversed: bool) -> Iterator[tuple[str, float]]:
    """Each kind of load has a key of its own, so that none pays for the grants of another."""
    server = system.server
    for operation, next_request in (system.calls_on_new_key() | system.other_calls()).items():
        yield operation, server.latency_ms(next_request, seconds / 2)

    for row, (operation, callers) in CROWDS.items():
        yield row, server.rate(system.calls_on_new_key()[operation], callers, seconds)

    calls = system.calls_on_new_key()
    for row in (DISTURBED, UNDISTURBED) if is_reversed else (UNDISTURBED, DISTURBED):
        with server.calling(calls["CreateGrant"], GRANTS_PER_SECOND) if row == DISTURBED else contextlib.nullcontext():
            rate = server.steady_rate(calls["Encrypt"](), CONNECTIONS, seconds)
        yield row, rate


def measure(round_trips: list[int], with_vault: bool, rounds: int, seconds: int) -> Samples:
    samples: Samples = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="casemate-zones-")))
        zones, pki = stack.enter_context(DistantZones()), Pki(directory / "pki")
        zones.set_round_trip(NEAR_MS)
        cloud = ZonedCloud(stack, zones, pki)
        systems: list[System] = [cloud, ZonedVault(stack, zones, pki, directory)] if with_vault else [cloud]

        for round_trip in round_trips:
            zones.set_round_trip(round_trip)
            cloud.remeasure_hsms()
            for system in in_turn(systems, rounds):
                rows = samples[round_trip, system.name]
                rows[ROUND_TRIP].append(zones.measure_round_trip())
                for row, figure in one_round(system, seconds, is_reversed=len(rows[ROUND_TRIP]) % 2 == 0):
                    print(f"{system.name} at {round_trip} ms, {row}: {figure:.1f}", file=sys.stderr)
                    rows[row].append(figure)
                assert system.leader_zone() != HOME, f"{system.name} has elected a leader in the callers' zone; repeat on a quieter machine"
    return samples


def print_table(heading: str, rows: list[str], samples: Samples, digits: int) -> None:
    print(f"| {heading} |", *(f"{name} at {round_trip} ms |" for round_trip, name in samples))
    print("| --- |" + " ---: |" * len(samples))
    for row in rows:
        print(f"| {row} |", *(f"{median(it[row]):,.{digits}f} |" if row in it else "– |" for it in samples.values()))
    print()


def targets(samples: Samples) -> Iterator[tuple[str, float, bool]]:
    if far := samples.get((FAR_MS, ZonedCloud.name)):
        for row, limit in LATENCY_TARGETS_MS.items():
            yield f"at {FAR_MS} ms, {row}: at most {limit} ms", median(far[row]), median(far[row]) <= limit
        for row, (_, callers) in CROWDS.items():
            yield f"at {FAR_MS} ms, {row}: at least {RATE_TARGETS[callers]} a second", median(far[row]), median(far[row]) >= RATE_TARGETS[callers]

    if far and (vault := samples.get((FAR_MS, ZonedVault.name))):
        for row in filter(vault.__contains__, WRITES):
            ratio = median(far[row]) / median(vault[row])
            yield f"at {FAR_MS} ms, {row}: at most Vault's time", ratio, ratio <= 1

    if near := samples.get((NEAR_MS, ZonedCloud.name)):
        share = median(disturbed / quiet for disturbed, quiet in zip(near[DISTURBED], near[UNDISTURBED], strict=True))
        yield f"at {NEAR_MS} ms, {DISTURBED}: at least {DISTURBED_TARGET} of the rate without", share, share >= DISTURBED_TARGET


def report(samples: Samples) -> bool:
    """Prints the tables, and returns whether all targets are met."""
    print_table("median latency of one caller, ms", LATENCIES, samples, digits=1)
    print_table("calls per second in one account", RATES, samples, digits=0)
    for (round_trip, name), rows in samples.items():
        print(rounds_line(f"{name} at {round_trip} ms, Encrypt with new grants against without", rows[DISTURBED], rows[UNDISTURBED]))

    print("\n| target | measured | met |\n| --- | ---: | --- |")
    judged = list(targets(samples))
    for target, figure, is_met in judged:
        print(f"| {target} | {figure:.2f} | {'yes' if is_met else 'no'} |")
    return all(is_met for _, _, is_met in judged)


def main() -> int:
    parser = argparse.ArgumentParser("bench/run zones", description=__doc__)
    parser.add_argument("--no-vault", action="store_true", help="measure only Casemate")
    parser.add_argument("--round-trips", type=int, nargs="+", default=[NEAR_MS, FAR_MS], metavar="MS", help="the round trips between zones")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="the number of rounds at each round trip")
    parser.add_argument("--quick", action="store_true", help="one short round, which is not judged")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, *sys.argv, "--isolated"])

    rounds, seconds = (1, 1) if options.quick else (options.rounds, 2)
    with contextlib.redirect_stdout(sys.stderr):
        samples = measure(options.round_trips, not options.no_vault, rounds, seconds)
    return exit_code(report(samples) or options.quick)


if __name__ == "__main__":
    sys.exit(main())
