"""Measures the XKS proxy beside KMS with wrk, and its longest answer while an HSM is killed."""

import argparse
import contextlib
import sys
import time

from aws_kms import AwsKms, body
from gateways import Cluster, Gateway
from installation import Cloud
from kms import Load, kms_loads, post
from processes import wait_for
from verdict import exit_code
from xks_load import durations_around_kill

KMS, PLAIN, CHECKED = "KMS Encrypt", "XKS encrypt", "XKS encrypt with an integrity value"
# About the size of the encryption context that KMS is measured with.
AAD = b"purpose=benchmark"


def encryption(gateway: Gateway, key: str, integrity: str | None) -> Load:
    client, path = AwsKms(gateway), f"keys/{key}/encrypt"
    members = {"additionalAuthenticatedData": AAD, "encryptionAlgorithm": "AES_GCM", "ciphertextDataIntegrityValueAlgorithm": integrity}
    text, file = body(plaintext=bytes(32), **members), gateway.directory / f"requests-{integrity}"
    file.write_text(post(f"{client.path}/{path}", client.sign(path, text) | {"Host": client.host}, text))
    return Load(client.host, file, [gateway.process.pid, *gateway.cluster.pids()])


def compare(gateway: Gateway, key: str, rounds: int) -> dict[str, Load]:
    with Cloud(hsms={"service_hsms": 3}, kms={"requests_per_second": 10_000_000, "writes_per_second": 0}) as cloud:
        loads = {KMS: kms_loads(cloud, 100)["Encrypt"], PLAIN: encryption(gateway, key, None), CHECKED: encryption(gateway, key, "SHA_256")}
        for load in loads.values():
            load.wrk(1)
        for load in [*loads.values()] * rounds:
            load.measure(seconds=3)
    return loads


def kill_leaders(gateway: Gateway, key: str, rounds: int) -> list[float]:
    durations = [first_call_after_kill(gateway.cluster, key)]
    for _ in range(rounds):
        wait_for(lambda: gateway.cluster.cli("cluster status")["healthy"])
        leader = gateway.cluster.leader()
        durations += durations_around_kill(gateway, key, leader, seconds=6)
        gateway.cluster.start(leader)
    return durations


def first_call_after_kill(cluster: Cluster, key: str) -> float:
    """Of a gateway that has had no request."""
    with Gateway(cluster) as quiet:
        time.sleep(3)
        cluster.kill(leader := cluster.leader())
        start = time.monotonic()
        AwsKms(quiet).encrypt(key)
        duration = time.monotonic() - start
    cluster.start(leader)
    return duration


def report(loads: dict[str, Load], durations: list[float]) -> bool:
    """Prints the tables, and returns whether all targets are met."""
    print("| operation | requests/s | p99, ms | CPU per request, µs | of that in HSMs | relative to KMS |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    for name, it in loads.items():
        print(f"| {name} | {it['rate']:,.0f} | {it['p99']:.1f} | {it['cpu']:.0f} | {it['hsms']:.0f} | {it['cpu'] / loads[KMS]['cpu']:.2f} |")
    cost, longest = loads[PLAIN]["cpu"] / loads[KMS]["cpu"], max(durations) * 1000
    targets = [
        ("encrypt for no more CPU than KMS", f"{cost:.2f}", cost <= 1),
        ("every answer within 250 ms while the leader is killed", f"{longest:.0f} ms, the longest of {len(durations):,}", longest <= 250),
    ]
    print("\n| target | measured | met |\n| --- | ---: | --- |")
    for target, measured, met in targets:
        print(f"| {target} | {measured} | {'yes' if met else 'no'} |")
    return all(met for _, _, met in targets)


def main() -> int:
    parser = argparse.ArgumentParser("bench/run xks", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one round, which is not judged")
    options = parser.parse_args()
    rounds = 1 if options.quick else 3
    with contextlib.redirect_stdout(sys.stderr), Cluster() as cluster, Gateway(cluster) as gateway:
        key = cluster.aes("bench")
        loads, durations = compare(gateway, key, rounds), kill_leaders(gateway, key, rounds)
    return exit_code(report(loads, durations) or options.quick)


if __name__ == "__main__":
    sys.exit(main())
