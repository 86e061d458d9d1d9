"""Measures how soon `casemate-cloud dev run` encrypts with a seeded key, and how long a reset takes.

Exits with 1 if a median misses its target.
"""

import argparse
import statistics
import sys
import tempfile
import time
import types
from pathlib import Path

import conftest  # noqa: F401  (keeps AWS clients away from real credentials)
from dev_cloud import ROOT_KEY, DevCloud
from processes import loopback_network
from tenant import Account
from verdict import exit_code

TARGET_SECONDS = {"first start": 0.5, "start after a kill": 0.5, "reset": 0.1}
KEY = "1234abcd-12ab-34cd-56ef-1234567890ab"
SEED = f'[[keys]]\nid = "{KEY}"\naliases = ["alias/seeded"]\nmaterial = "{"A" * 43}="\n'
KEYS_OF_A_TEST = 5


def measure(directory: Path, network: int) -> dict[str, float]:
    (directory / "seed.toml").write_text(SEED)
    address, times = f"127.{network}.1.1:4599", {}
    # The client exists before the clock starts.
    target = types.SimpleNamespace(ca=directory / "unused.crt", front_end=types.SimpleNamespace(url=f"http://{address}"))
    kms = Account(target, "", dict(zip(["AccessKeyId", "SecretAccessKey"], ROOT_KEY.values(), strict=True))).kms
    for name in ("first start", "start after a kill"):
        start = time.monotonic()
        with DevCloud(directory / "cloud", network, "--seed", directory / "seed.toml", listen=address) as cloud:
            cloud.ready()
            kms.encrypt(KeyId="alias/seeded", Plaintext=b"x")
            times[name] = time.monotonic() - start
            for _ in range(KEYS_OF_A_TEST):
                kms.create_key()
            start = time.monotonic()
            cloud.reset()
            times.setdefault("reset", time.monotonic() - start)
            kms.close()
            cloud.process.kill()
    return times


def main() -> int:
    parser = argparse.ArgumentParser("bench/run dev-run", description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    rounds = []
    for _ in range(parser.parse_args().rounds):
        with loopback_network() as network, tempfile.TemporaryDirectory() as directory:
            rounds.append(measure(Path(directory), network))
    missed = False
    for name, target in TARGET_SECONDS.items():
        times = [it[name] for it in rounds]
        median = statistics.median(times)
        print(f"{name}: median {median:.3f} s, {min(times):.3f} to {max(times):.3f} s; target {target} s")
        missed |= median > target
    return exit_code(not missed)


if __name__ == "__main__":
    sys.exit(main())
