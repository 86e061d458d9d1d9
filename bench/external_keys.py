"""Measures Encrypt with a key in an external key store, behind casemate-gateway, and with an ordinary key."""

import argparse
import contextlib
import sys

from external_stores import connected_store, external_key, gateway_endpoint
from gateways import CREDENTIALS, Cluster, Gateway
from installation import Cloud
from kms import CONTEXT, PLAINTEXT, Load, server_pids, signed
from kms_keys import create
from verdict import exit_code

ORDINARY, EXTERNAL = "Encrypt, ordinary key", "Encrypt, external key store"
TARGET = 0.4


def compare(gateway: Gateway, cloud: Cloud, rounds: int) -> dict[str, Load]:
    user = cloud.create_account().create_user("bench", {"Action": "kms:*", "Resource": "*"})
    store = connected_store(user.kms, "https://localhost", "/aws", CREDENTIALS["aws"])
    keys = {ORDINARY: create(user.kms), EXTERNAL: external_key(user.kms, store, gateway.cluster.aes("bench"))}
    address, pids, loads = cloud.front_end.address, [*server_pids(cloud), gateway.process.pid, *gateway.cluster.pids()], {}
    for name, key in keys.items():
        file = cloud.directory / name
        file.write_text(next(signed(address, user.credentials, "Encrypt", [{"KeyId": key, "Plaintext": PLAINTEXT} | CONTEXT])))
        loads[name] = Load(address, file, pids)
        loads[name].wrk(2)
    for load in [*loads.values()] * rounds:
        load.measure(seconds=3)
    return loads


def report(loads: dict[str, Load]) -> bool:
    """Prints the tables, and returns whether the target is met."""
    print("| operation | requests/s | p99, ms | CPU per request, µs | of that in the front end |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, it in loads.items():
        print(f"| {name} | {it['rate']:,.0f} | {it['p99']:.1f} | {it['cpu']:.0f} | {it['cpu'] - it['hsms']:.0f} |")
    ratio = loads[EXTERNAL]["rate"] / loads[ORDINARY]["rate"]
    print("\n| target | measured | met |\n| --- | ---: | --- |")
    print(f"| rate at least {TARGET} of an ordinary key's | {ratio:.2f} | {'yes' if ratio >= TARGET else 'no'} |")
    return ratio >= TARGET


def main() -> int:
    parser = argparse.ArgumentParser("bench/run external-keys", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one round, which is not judged")
    options = parser.parse_args()
    quotas = {"requests_per_second": 10_000_000, "writes_per_second": 0}
    with (
        contextlib.redirect_stdout(sys.stderr),
        Cluster() as cluster,
        Gateway(cluster) as gateway,
        Cloud(hsms={"service_hsms": 3}, kms=quotas, xks_endpoints=[gateway_endpoint(gateway)]) as cloud,
    ):
        loads = compare(gateway, cloud, 1 if options.quick else 5)
    return exit_code(report(loads) or options.quick)


if __name__ == "__main__":
    sys.exit(main())
