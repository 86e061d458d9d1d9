"""Compares KMS with Vault's transit engine, with and without Vault's audit log, for 1 and 64 callers."""

import argparse
import contextlib
import dataclasses
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from statistics import median

from installation import Cloud
from kms import CONNECTIONS, PLAINTEXT, QUOTAS, Load, kms_loads, post, signing
from processes import run, wait_for
from turns import ROUNDS, in_turn, rounds_line
from verdict import exit_code

LATENCY_TARGET = 0.7
KMS, VAULT, AUDITED = "Casemate KMS", "Vault", "Vault with its audit log"
ENCRYPT, SIGN = "Encrypt", "P-256 Sign"
# By operation, system and number of callers.
Loads = dict[tuple[str, str, int], Load]


@contextlib.contextmanager
def vault(cloud: Cloud, audited: bool) -> Iterator[dict[str, Load]]:
    host, token = f"127.{cloud.network}.1.{2 + audited}", os.urandom(16).hex()
    address, home = f"{host}:8200", cloud.directory / f"vault-{host}"
    home.mkdir()
    env = {"HOME": str(home), "VAULT_ADDR": f"https://{address}", "VAULT_TOKEN": token}
    tls = ["-dev-tls", f"-dev-tls-cert-dir={home}", f"-dev-tls-san={host}"]
    command = ["vault", "server", *tls, f"-dev-listen-address={address}", f"-dev-root-token-id={token}"]
    log = home / "log"
    with log.open("w") as file, subprocess.Popen(command, env=os.environ | env, stdout=file, stderr=file) as server:

        def load(operation: str, key_type: str, body: dict[str, object]) -> Load:
            run("vault", "write", f"transit/keys/{operation}", f"type={key_type}", env=env)
            (home / operation).write_text(post(f"/v1/transit/{operation}/{operation}", {"host": address, "x-vault-token": token}, json.dumps(body)))
            return Load(address, home / operation, [server.pid])

        try:
            wait_for(lambda: "Root Token" in log.read_text(), log.read_text)
            env["VAULT_CACERT"] = str(home / "vault-ca.pem")
            run("vault", "secrets", "enable", "transit", env=env)
            if audited:
                run("vault", "audit", "enable", "file", f"file_path={home}/audit.log", env=env)
            yield {ENCRYPT: load("encrypt", "aes256-gcm96", {"plaintext": PLAINTEXT}), SIGN: load("sign", "ecdsa-p256", {"input": PLAINTEXT, "prehashed": True})}
        finally:
            server.kill()


def measure(rounds: int, seconds: int) -> Loads:
    with Cloud(hsms={"service_hsms": 3}, kms=QUOTAS) as cloud, vault(cloud, False) as plain, vault(cloud, True) as audited:
        systems = {VAULT: plain, AUDITED: audited, KMS: {ENCRYPT: kms_loads(cloud, CONNECTIONS)[ENCRYPT], SIGN: signing(cloud)}}
        loads = {
            (operation, name, callers): dataclasses.replace(system[operation], connections=callers, samples=[])
            for operation in (ENCRYPT, SIGN)
            for callers in (1, CONNECTIONS)
            for name, system in systems.items()
        }
        for system in systems.values():
            system[ENCRYPT].wrk(1)
        for load in in_turn([*loads.values()], rounds):
            load.measure(seconds)
    return loads


def report(loads: Loads) -> bool:
    """Prints the tables, and returns whether all targets are met."""
    print(f"| operation | requests per second, {CONNECTIONS} callers | CPU per request, µs | requests per second, 1 caller | median latency, µs | p99, ms |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    for (operation, name, callers), one in loads.items():
        if callers == 1:
            many = loads[operation, name, CONNECTIONS]
            print(f"| {name}, {operation} | {many['rate']:,.0f} | {many['cpu']:.0f} | {one['rate']:,.0f} | {one['p50']:.0f} | {one['p99']:.1f} |")

    def ratio(operation: str, callers: int, figure: str) -> float:
        ours, theirs = (loads[operation, it, callers].rounds(figure) for it in (KMS, VAULT))
        print(rounds_line(f"{figure} of {operation} with {callers}", ours, theirs))
        return median(our / their for our, their in zip(ours, theirs, strict=True))

    print()
    # The README's headline reads these rounds.
    ratio(ENCRYPT, CONNECTIONS, "cpu")
    latencies = {it: ratio(it, 1, "p50") for it in (ENCRYPT, SIGN)}

    print("\n| against Vault without its audit log | measured | target |\n| --- | ---: | ---: |")
    for operation, measured in latencies.items():
        print(f"| {operation}, median latency of one caller | {measured:.2f} | {LATENCY_TARGET} |")
    return max(latencies.values()) <= LATENCY_TARGET


if __name__ == "__main__":
    parser = argparse.ArgumentParser("bench/run vault", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run once, without judging")
    is_quick = parser.parse_args().quick
    with contextlib.redirect_stdout(sys.stderr):
        measured = measure(1, 1) if is_quick else measure(ROUNDS, 2)
    sys.exit(exit_code(report(measured) or is_quick))
