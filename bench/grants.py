"""Measures what a grant for each volume costs the calls on a key."""

import argparse
import contextlib
import secrets
import sys
from statistics import median

from disasters import stop
from installation import Cloud
from kms import PLAINTEXT, QUOTAS, Load, server_pids, signed
from kms_keys import create, encrypt
from processes import wait_for
from records import editor
from tenant import Account
from verdict import exit_code

COST_TARGET = 1.5
FEW = 10
# More writers would only wait for the account's lock.
CONNECTIONS = 4


def context(volume: int | str) -> dict[str, str]:
    return {"service": "disks", "volume": f"vol-{volume}"}


def grant(key: str, grantee: str, volume: int | str) -> dict:
    constraints = {"EncryptionContextSubset": context(volume)}
    return {"KeyId": key, "GranteePrincipal": grantee, "Operations": ["Encrypt", "Decrypt"], "Constraints": constraints}


def key_with_grants(cloud: Cloud, owner: Account, grantee: str, count: int) -> str:
    """SQL copies the first grant, so the front end sees the others only after a restart."""
    key: str = create(owner.kms)
    first = owner.kms.create_grant(**grant(key, grantee, 0))["GrantId"]
    copy = "INSERT INTO kms_grants SELECT :id, scope, replace(replace(body, id, :id), 'vol-0', :volume) FROM kms_grants WHERE id = :first"
    with editor(cloud.directory) as database:
        database.executemany(copy, ({"id": secrets.token_hex(32), "volume": f"vol-{it}", "first": first} for it in range(1, count)))
    return key


def cpu_per_call(cloud: Cloud, caller: Account, operation: str, inputs: list[dict], seconds: int) -> float:
    file, address = cloud.directory / operation, cloud.front_end.address
    file.write_text("\0".join(signed(address, caller.credentials, operation, inputs)))
    load = Load(address, file, server_pids(cloud), connections=CONNECTIONS)
    load.measure(seconds, settle=1)
    return load["cpu"]


def main() -> int:
    parser = argparse.ArgumentParser("bench/run grants", description=__doc__)
    parser.add_argument("--grants", type=int, default=50_000, help="the number of grants on the large key")
    parser.add_argument("--quick", action="store_true", help="one round with 1,200 grants, which is not judged")
    options = parser.parse_args()
    many, rounds, seconds = (1_200, 1, 2) if options.quick else (options.grants, 3, 3)
    samples: dict[str, list[float]] = {"Encrypt": [], "CreateGrant": []}
    with contextlib.redirect_stdout(sys.stderr), Cloud(kms=QUOTAS | {"grants_per_key": many + 100_000}, limits={"cpu_percent": 0}) as cloud:
        owner = cloud.create_account()
        # Only the grants allow this user anything.
        user = owner.create_user("disks")
        grantee = user.identity[0]
        # Each round adds grants, and so needs a new small key.
        small = [key_with_grants(cloud, owner, grantee, FEW) for _ in range(rounds)]
        large = key_with_grants(cloud, owner, grantee, many)
        stop(cloud)
        cloud.front_end.start()
        wait_for(lambda: not cloud.front_end.metrics()['cache_loading{cache="grants"}'], timeout=600)
        # A caller's first call decrypts its secret.
        for caller in owner, user:
            encrypt(caller.kms, large, EncryptionContext=context(many - 1))
        for few in small:
            for key, count in (few, FEW), (large, many):
                volumes = range(0, count, max(1, count // 1000))
                uses = [{"KeyId": key, "Plaintext": PLAINTEXT, "EncryptionContext": context(it)} for it in volumes]
                samples["Encrypt"].append(cpu_per_call(cloud, user, "Encrypt", uses, seconds))
                new = [grant(key, grantee, f"new-{it}") for it in range(1000)]
                samples["CreateGrant"].append(cpu_per_call(cloud, owner, "CreateGrant", new, seconds))
    costs = {operation: (median(cpu[::2]), median(cpu[1::2])) for operation, cpu in samples.items()}
    print(f"| µs of CPU per call | {FEW} grants | {many:,} grants | ratio (target {COST_TARGET}) |\n| --- | ---: | ---: | ---: |")
    for operation, (base, cost) in costs.items():
        print(f"| `{operation}` | {base:,.0f} | {cost:,.0f} | {cost / base:.2f} |")
    return exit_code(options.quick or all(cost <= COST_TARGET * base for base, cost in costs.values()))


if __name__ == "__main__":
    sys.exit(main())
