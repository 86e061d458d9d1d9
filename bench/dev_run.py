"""Measures the time from the start of `casemate-cloud dev run` to the first Encrypt with a seeded key.

Exits with 1 if the median misses the target.
"""

import argparse
import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
import types
from pathlib import Path

import conftest  # noqa: F401  (keeps AWS clients away from real credentials)
from botocore.exceptions import EndpointConnectionError
from processes import BIN, loopback_network
from tenant import Account

TARGET_SECONDS = 0.85
KEY = "1234abcd-12ab-34cd-56ef-1234567890ab"


def first_encrypt(directory: Path, network: int) -> float:
    (directory / "seed.toml").write_text(f'[[keys]]\nid = "{KEY}"\nmaterial = "{"A" * 43}="\n')
    cloud = types.SimpleNamespace(ca=directory / "unused.crt", front_end=types.SimpleNamespace(url=f"http://127.{network}.1.1:8443"))
    kms = Account(cloud, "", {"AccessKeyId": "test", "SecretAccessKey": "test"}).kms
    options = f"dev run --http --seed seed.toml --network {network} --access-key-id test --secret-access-key test"
    start = time.monotonic()
    with subprocess.Popen([BIN / "casemate-cloud", *options.split()], cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            while process.poll() is None:
                with contextlib.suppress(EndpointConnectionError):
                    kms.encrypt(KeyId=KEY, Plaintext=b"x")
                    return time.monotonic() - start
                time.sleep(0.01)
            raise RuntimeError("dev run has exited")
        finally:
            process.terminate()


def main() -> int:
    parser = argparse.ArgumentParser("bench/run dev-run", description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    times = []
    for _ in range(parser.parse_args().rounds):
        with loopback_network() as network, tempfile.TemporaryDirectory() as directory:
            times.append(first_encrypt(Path(directory), network))
    median = statistics.median(times)
    print(f"first Encrypt: median {median:.2f} s, {min(times):.2f} to {max(times):.2f} s; target {TARGET_SECONDS} s")
    return int(median > TARGET_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
