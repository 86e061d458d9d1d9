"""Measures KMS with wrk, over TLS with keep-alive."""

import argparse
import base64
import contextlib
import hashlib
import hmac
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median

from installation import Cloud
from processes import run, wait_for
from tenant import REGION, Account
from turns import ROUNDS, in_turn, rounds_line
from verdict import exit_code

CONNECTIONS = 64
CONTEXT = {"EncryptionContext": {"purpose": "benchmark"}}
PLAINTEXT = base64.b64encode(bytes(32)).decode()
# The rate limiters run, but are never reached.
QUOTAS = {"requests_per_second": 10_000_000, "asymmetric_per_second": 10_000_000, "writes_per_second": 0}
# A signature expires.
KEYS_PER_SIGNATURE = 10_000
FIXED, WITH_TRAIL = "a fixed reply", "Encrypt with the trail"
# The highest CPU time of an Encrypt with the trail, relative to one without.
TRAIL_TARGET = 1 / 0.95
# The highest CPU time of these calls on P-256, relative to an Encrypt.
CURVE_TARGETS = {"GenerateDataKeyPair": 3.5, "DeriveSharedSecret": 2.35}


def post(path: str, headers: dict[str, str], body: str) -> str:
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"POST {path} HTTP/1.1\r\n{lines}content-length: {len(body)}\r\n\r\n{body}"


def signed(address: str, credentials: dict[str, str], operation: str, inputs: list[dict]) -> Iterator[str]:
    """SigV4 requests. botocore is too slow for 100,000 of them."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope, key = f"{now[:8]}/{REGION}/kms/aws4_request", f"AWS4{credentials['SecretAccessKey']}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    headers = {
        "content-type": "application/x-amz-json-1.1",
        "host": address,
        "x-amz-date": now,
        "x-amz-target": f"TrentService.{operation}",
    }
    names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
    prefix = f"AWS4-HMAC-SHA256 Credential={credentials['AccessKeyId']}/{scope}, SignedHeaders={names}, Signature="
    for body in map(json.dumps, inputs):
        canonical = f"POST\n/\n\n{lines}\n{names}\n{hashlib.sha256(body.encode()).hexdigest()}"
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        yield post("/", headers | {"authorization": prefix + hmac.digest(key, text.encode(), "sha256").hex()}, body)


def cpu_micros(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * 1e6 / os.sysconf("SC_CLK_TCK")


@dataclass
class Load:
    address: str
    requests: Path
    pids: list[int]  # The server, then its HSMs.
    samples: list[dict[str, float]] = field(default_factory=list)
    connections: int = CONNECTIONS

    def wrk(self, seconds: int, *count: int) -> list[str]:
        options = ["-t1", f"-c{self.connections}", f"-d{seconds}", "--timeout=60", "-s", Path(__file__).with_suffix(".lua")]
        command = ["wrk", *options, f"https://{self.address}", "--", self.requests, *count]
        return run(*command, timeout=seconds + 60).stdout.splitlines()

    def send(self, count: int) -> list[str]:
        """Returns the KeyId of each reply."""
        keys = [line.removeprefix("key ") for line in self.wrk(600, count) if line.startswith("key ")]
        assert len(keys) == count, f"only {len(keys)} of {count} requests were answered"
        return keys

    def measure(self, seconds: int, settle: int = 0) -> None:
        """The CPU time includes `settle` seconds after the load."""
        before = {pid: cpu_micros(pid) for pid in self.pids}
        totals = json.loads(self.wrk(seconds)[-1])
        assert totals["requests"] and not totals["errors"], f"{self.requests.name}: {totals}"
        time.sleep(settle)
        cpu = [(cpu_micros(pid) - start) / totals["requests"] for pid, start in before.items()]
        rate = totals["requests"] * 1e6 / totals["micros"]
        self.samples.append({"rate": rate, "p50": totals["p50"], "p99": totals["p99"] / 1000, "hsms": sum(cpu[1:]), "cpu": sum(cpu)})

    def rounds(self, figure: str) -> list[float]:
        return [sample[figure] for sample in self.samples]

    def __getitem__(self, figure: str) -> float:
        return median(self.rounds(figure))


@dataclass
class Comparison:
    """Loads on two installations. They run at the same time, so that a change in the machine's speed affects both alike."""

    load: Load
    baseline: Load

    @classmethod
    def measure(cls, load: Load, baseline: Load, rounds: int, seconds: int, settle: int = 0) -> "Comparison":
        sides = [replace(it, samples=[]) for it in (load, baseline)]
        with ThreadPoolExecutor(len(sides)) as pool:
            for _ in range(rounds):
                list(pool.map(lambda it: it.measure(seconds, settle), sides))
        return cls(*sides)

    @property
    def cost(self) -> float:
        """The median ratio of the CPU times per request."""
        return median(own / other for own, other in zip(self.load.rounds("cpu"), self.baseline.rounds("cpu"), strict=True))

    def line(self, name: str) -> str:
        return rounds_line(f"cpu of {name}", self.load.rounds("cpu"), self.baseline.rounds("cpu"))


def server_pids(cloud: Cloud) -> list[int]:
    return [cloud.front_end.process.pid, *(int(pid.read_text()) for pid in cloud.directory.glob("instances/*/pid"))]


def memory_mib(pid: int, figure: str) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{figure}:")[1].split()[0]) / 1024


def peak_mib(pid: int) -> float:
    return memory_mib(pid, "VmHWM")


def create_keys(account: Account, count: int, connections: int = CONNECTIONS) -> None:
    address, file = account.cloud.front_end.address, account.cloud.directory / "requests"
    while count > 0:
        file.write_text(next(signed(address, account.credentials, "CreateKey", [{}])))
        count -= len(Load(address, file, [], connections=connections).send(min(count, KEYS_PER_SIGNATURE)))


def kms_loads(cloud: Cloud, key_count: int, account: Account | None = None, multiply: Callable[[list[str]], list[str]] = list) -> dict[str, Load]:
    # As an IAM user, so that both the key policy and an identity policy are evaluated.
    user = (account or cloud.create_account()).create_user("bench", {"Action": "kms:*", "Resource": "*"})
    address, pids = cloud.front_end.address, server_pids(cloud)

    def load(operation: str, inputs: list[dict]) -> Load:
        file = cloud.directory / f"{operation}-{len(inputs)}"
        file.write_text("\0".join(signed(address, user.credentials, operation, inputs)))
        return Load(address, file, pids)

    start = time.monotonic()
    keys: list[str] = []
    # In parts, because a signature expires.
    while len(keys) < key_count:
        keys += load("CreateKey", [{}]).send(min(key_count - len(keys), 100_000))
    print(f"created {key_count:,} keys in {time.monotonic() - start:.0f} s", file=sys.stderr)
    keys = multiply(keys)
    encryptions = [{"KeyId": key, "Plaintext": PLAINTEXT} | CONTEXT for key in keys]
    many, start = load("Encrypt", encryptions), time.monotonic()
    many.send(len(keys) + CONNECTIONS)
    print(f"used each key once in {time.monotonic() - start:.0f} s", file=sys.stderr)
    blob = user.kms.encrypt(KeyId=keys[0], Plaintext=bytes(32), **CONTEXT)["CiphertextBlob"]
    return {
        "Encrypt": load("Encrypt", encryptions[:1]),
        "Decrypt": load("Decrypt", [{"CiphertextBlob": base64.b64encode(blob).decode()} | CONTEXT]),
        "GenerateDataKey": load("GenerateDataKey", [{"KeyId": keys[0], "KeySpec": "AES_256"} | CONTEXT]),
        f"Encrypt, {len(keys):,} keys": many,
    }


def signing(cloud: Cloud) -> Load:
    """Signs a digest with a P-256 key, as an IAM user."""
    user = cloud.create_account().create_user("bench", {"Action": "kms:*", "Resource": "*"})
    key = user.kms.create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    request = {"KeyId": key, "Message": PLAINTEXT, "MessageType": "DIGEST", "SigningAlgorithm": "ECDSA_SHA_256"}
    file, address = cloud.directory / "Sign", cloud.front_end.address
    file.write_text(next(signed(address, user.credentials, "Sign", [request])))
    return Load(address, file, server_pids(cloud))


def curve_loads(cloud: Cloud) -> dict[str, Load]:
    """Generates a P-256 key pair, and agrees on a secret with a P-256 key, as an IAM user."""
    user = cloud.create_account().create_user("bench", {"Action": "kms:*", "Resource": "*"})
    key = user.kms.create_key()["KeyMetadata"]["KeyId"]
    own = user.kms.create_key(KeySpec="ECC_NIST_P256", KeyUsage="KEY_AGREEMENT")["KeyMetadata"]["KeyId"]
    pair = {"KeyId": key, "KeyPairSpec": "ECC_NIST_P256"} | CONTEXT
    peer = base64.b64encode(user.kms.generate_data_key_pair(**pair)["PublicKey"]).decode()
    inputs: dict[str, dict] = {"GenerateDataKeyPair": pair, "DeriveSharedSecret": {"KeyId": own, "KeyAgreementAlgorithm": "ECDH", "PublicKey": peer}}

    address = cloud.front_end.address
    for operation, members in inputs.items():
        (cloud.directory / operation).write_text(next(signed(address, user.credentials, operation, [members])))
    return {operation: Load(address, cloud.directory / operation, server_pids(cloud)) for operation in inputs}


def fixed_reply(cloud: Cloud) -> Load:
    """The cost of the listener alone: TLS and HTTP."""
    file, address = cloud.directory / "livez", cloud.front_end.address
    file.write_text(f"GET /livez HTTP/1.1\r\nhost: {address}\r\n\r\n")
    return Load(address, file, [cloud.front_end.process.pid])


def encrypting(cloud: Cloud) -> Load:
    """Encrypts with one key, as an IAM user."""
    return kms_loads(cloud, CONNECTIONS)["Encrypt"]


def measure_trail(quotas: dict[str, int], rounds: int, seconds: int) -> Comparison:
    """Encrypt with the trail, against Encrypt without it."""

    def cloud(**trail: dict) -> Cloud:
        # Short segments and periods, so that each round pays for compressing, delivering and signing its events.
        return Cloud(hsms={"service_hsms": 3}, kms=quotas, event_log={"segment_seconds": 1}, **trail)

    with (
        tempfile.TemporaryDirectory(prefix="casemate-trail-") as store,
        cloud() as plain,
        cloud(trail={"url": f"file://{store}", "digest_seconds": seconds}) as signed,
    ):
        # The last segment's work counts, and must not slow down the next round.
        comparison = Comparison.measure(encrypting(signed), encrypting(plain), rounds, seconds, settle=4)
        wait_for(lambda: signed.command("check", "trail", check=False).returncode == 0, lambda: signed.command("check", "trail", check=False))
    return comparison


def compare_with_encrypt(further: dict[str, Load], rounds: int) -> dict[str, Comparison]:
    """The other operations run on a twin of the baseline's installation, so that only the operation differs."""
    with Cloud(hsms={"service_hsms": 3}, kms=QUOTAS) as plain, Cloud(hsms={"service_hsms": 3}, kms=QUOTAS) as twin:
        baseline, on_twin = encrypting(plain), kms_loads(twin, CONNECTIONS)
        loads = {name: on_twin[name] for name in ("Decrypt", "GenerateDataKey")} | curve_loads(twin) | further
        return {name: Comparison.measure(it, baseline, rounds, seconds=4) for name, it in loads.items()}


def report(loads: dict[str, Load], comparisons: dict[str, Comparison], mebibytes: float) -> bool:
    """Prints the tables, and returns whether all targets are met."""
    print("| operation | requests/s | p99, ms | CPU per request, µs | of that in HSMs |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, it in loads.items():
        print(f"| {name} | {it['rate']:,.0f} | {it['p99']:.1f} | {it['cpu']:.0f} | {it['hsms']:.0f} |")
    print("", *(it.line(name) for name, it in comparisons.items()), sep="\n")
    print(f"\nEncrypt takes {loads['Encrypt']['cpu'] / loads[FIXED]['cpu']:.1f} times the CPU of a fixed reply through the same listener.")

    *_, many = loads.values()
    rate, trail = many["rate"] / loads["Encrypt"]["rate"], comparisons[WITH_TRAIL].cost
    targets = [
        ("rate with many keys at least 0.7 of that with one", f"{rate:.2f}", rate >= 0.7),
        (f"CPU time with the trail at most {TRAIL_TARGET:.2f} of that without", f"{trail:.2f}", trail <= TRAIL_TARGET),
        ("front end's peak memory under 500 MiB", f"{mebibytes:.0f} MiB", mebibytes < 500),
    ]
    for name, limit in CURVE_TARGETS.items():
        cost = comparisons[name].cost
        targets.append((f"CPU time of {name} at most {limit} times that of Encrypt", f"{cost:.2f}", cost <= limit))

    print("\n| target | measured | met |\n| --- | ---: | --- |")
    for target, measured, met in targets:
        print(f"| {target} | {measured} | {'yes' if met else 'no'} |")
    return all(met for _, _, met in targets)


def main() -> int:
    parser = argparse.ArgumentParser("bench/run kms", description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000, help="the number of keys to create")
    parser.add_argument("--quick", action="store_true", help="one round with 300 keys, which is not judged")
    parser.add_argument("--trail", action="store_true", help="measure only what the trail costs Encrypt")
    options = parser.parse_args()
    keys, rounds = (300, 1) if options.quick else (options.keys, ROUNDS)
    quotas = QUOTAS | {"keys": keys + 1000}
    with contextlib.redirect_stdout(sys.stderr):
        trail = measure_trail(quotas, rounds, seconds=3 if options.quick else 10)
    if options.trail:
        print(trail.line(WITH_TRAIL))
        print(f"Encrypt's CPU time with the trail is {trail.cost:.3f} of that without. The target is {TRAIL_TARGET:.3f}.")
        return exit_code(trail.cost <= TRAIL_TARGET or options.quick)
    with contextlib.redirect_stdout(sys.stderr), Cloud(hsms={"service_hsms": 3}, kms=quotas) as cloud:
        loads = {FIXED: fixed_reply(cloud)} | kms_loads(cloud, keys)
        for load in in_turn([*loads.values()], rounds):
            load.measure(seconds=2)
        *_, many = loads
        comparisons = compare_with_encrypt({many: loads[many]}, rounds) | {WITH_TRAIL: trail}
        mebibytes = peak_mib(cloud.front_end.process.pid)
    met = report(loads, comparisons, mebibytes)
    return exit_code(met or options.quick)


if __name__ == "__main__":
    sys.exit(main())
