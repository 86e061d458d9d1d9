"""Counts the instructions of three operations under callgrind, and compares them with regression.json."""

import argparse
import bisect
import contextlib
import http.client
import json
import os
import platform
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from gateways import Cluster, Gateway
from installation import Cloud
from kmip_wire import Kmip, attribute, creation
from kms import CONTEXT, PLAINTEXT, signed
from processes import BIN, run, wait_for

FIGURES = Path(__file__).with_suffix(".json")
TOLERANCE = 0.05
WARM_UP, SAMPLES_MIN, SAMPLES_MAX = 20, 60, 600
# Long enough for a server to finish an operation that it has already answered.
SETTLE_SECONDS = 0.003
# Long enough for the timers that expired during a dump.
PAUSE_SECONDS = 0.03
PKCS11_OPTIONS = ("-I/usr/include/p11-kit-1", "-ldl")
Counts = dict[str, int]


def compile_c(name: str, output: Path, *options: str) -> Path:
    run("cc", "-O2", "-Wall", "-Werror", "-o", output, Path(__file__).with_name(name), *options)
    return output


class Callgrind:
    """A program under callgrind. It runs without instrumentation until `start`, so that it starts up quickly."""

    def __init__(self, directory: Path, control: socket.socket, process: subprocess.Popen) -> None:
        self.directory, self.control, self.process = directory, control, process

    def log(self) -> str:
        return (self.directory / "log").read_text()

    def send(self, command: bytes) -> None:
        self.control.sendall(command)
        assert self.control.recv(1) == command, self.log()

    def start(self) -> None:
        self.send(b"s")

    def zero(self) -> None:
        self.send(b"z")

    def read(self) -> int:
        """The instructions of all threads since `zero`."""
        self.send(b"d")
        [dump] = self.directory.glob("out.*")
        total = re.search(r"^totals: (\d+)$", dump.read_text(), re.MULTILINE)
        dump.unlink()
        assert total, f"callgrind wrote no total: {self.log()}"
        return int(total[1])

    def wait_until(self, is_ready: Callable[[], object]) -> None:
        def has_started() -> object:
            assert self.process.poll() is None, self.log()
            with contextlib.suppress(OSError):
                return is_ready()
            return False

        wait_for(has_started, self.log, timeout=300)


@contextlib.contextmanager
def callgrind(*command: str | Path, env: dict[str, str] | None = None, **options: Any) -> Iterator[Callgrind]:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="casemate-callgrind-")))
        control, theirs = map(stack.enter_context, socket.socketpair())
        control.settimeout(120)
        library = compile_c("callgrind_control.c", directory / "control.so", "-shared", "-fPIC")
        # The number of threads must not depend on the machine.
        env = os.environ | {"LD_PRELOAD": str(library), "CALLGRIND_SOCKET": str(theirs.fileno()), "TOKIO_WORKER_THREADS": "2"} | (env or {})
        valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--vgdb=no", "--dump-line=no", f"--callgrind-out-file={directory}/out"]
        log = stack.enter_context((directory / "log").open("w"))
        process = stack.enter_context(subprocess.Popen([*valgrind, *command], env=env, pass_fds=[theirs.fileno()], stderr=log, **options))
        stack.callback(process.kill)
        theirs.close()
        yield Callgrind(directory, control, process)


def count(program: Callgrind, operation: Callable[[], object]) -> int:
    """Timers and periodic work add to some samples and subtract from none, so one of the lowest is the operation alone."""
    program.start()
    for _ in range(WARM_UP):
        operation()
    samples: list[int] = []
    # A busy machine leaves fewer samples undisturbed, so it takes longer until the lowest agree.
    while len(samples) < SAMPLES_MIN or samples[5] > samples[1] * 1.01:
        assert len(samples) < SAMPLES_MAX, f"the machine is too busy: the lowest samples are {samples[:6]}"
        time.sleep(PAUSE_SECONDS)
        program.zero()
        operation()
        time.sleep(SETTLE_SECONDS)
        bisect.insort(samples, program.read())
    print(f"the lowest of {len(samples)} samples:", *samples[:6], file=sys.stderr)
    return samples[2]


def kms_encrypt() -> Counts:
    with Cloud() as cloud:
        account, front_end = cloud.create_account(), cloud.front_end
        user, key = account.create_user("bench", {"Action": "kms:*", "Resource": "*"}), account.kms.create_key()["KeyMetadata"]["KeyId"]
        front_end.process.terminate()
        front_end.process.wait()
        # The pacer charges CPU time, and would delay calls that callgrind has made slow.
        cloud.settings["limits"] |= {"cpu_percent": 0}
        front_end.configure()
        with callgrind(BIN / "casemate-cloud", "serve", "--config", front_end.config) as program:
            program.wait_until(lambda: front_end.request("GET", "/healthz")[0] == 200)
            [request] = signed(front_end.address, user.credentials, "Encrypt", [{"KeyId": key, "Plaintext": PLAINTEXT} | CONTEXT])
            host, port = front_end.address.split(":")
            tls = ssl.create_default_context(cafile=cloud.ca)
            with tls.wrap_socket(socket.create_connection((host, int(port)), 120), server_hostname=host) as connection:

                def encrypt() -> None:
                    connection.sendall(request.encode())
                    response = http.client.HTTPResponse(connection)
                    response.begin()
                    reply = response.read()
                    assert response.status == 200, reply

                return {"KMS Encrypt": count(program, encrypt)}


@contextlib.contextmanager
def counted_hsm(cluster: Cluster) -> Iterator[Callgrind]:
    """Restarts the only HSM under callgrind, with busy-polling off on both sides."""
    config = cluster.config.parent / "hsm-1/hsmd.toml"
    cluster.dev("down")
    config.write_text(config.read_text() + "\n[limits]\npolling_us = 0\nworkers = 1\n")
    cluster.config.write_text(cluster.config.read_text() + "\n[client]\npolling_us = 0\n")
    with callgrind(BIN / "casemate-hsmd", "--config", config) as hsm:
        hsm.wait_until(lambda: run(BIN / "casemate", "user", "list", env=cluster.environment("admin"), check=False).returncode == 0)
        yield hsm


def signature(cluster: Cluster, hsm: Callgrind) -> Counts:
    signer = compile_c("signer.c", cluster.directory / "signer", *PKCS11_OPTIONS)
    command = signer, BIN / "libcasemate_pkcs11.so", "app:app-password"
    with callgrind(*command, env={"CASEMATE_CONFIG": str(cluster.config)}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as module:

        def sign() -> None:
            assert module.process.stdin and module.process.stdout
            module.process.stdin.write(b"s")
            assert module.process.stdout.read(1) == b"s", module.log()

        sign()
        return {"P-256 signature": count(module, sign) + count(hsm, sign)}


def kmip_get(cluster: Cluster) -> Counts:
    gateway = Gateway(cluster, xks=None, users={name: None for name in ("aws", "other")})
    with callgrind(BIN / "casemate-gateway", "serve", "--config", gateway.config) as program:
        program.wait_until(lambda: gateway.probe("/readyz")[0] == 200)
        with Kmip(gateway.kmip_socket("alice"), minor=2) as client:
            key = client.call("CREATE", *creation(attribute("Cryptographic Usage Mask", 12))).one("UNIQUE_IDENTIFIER")
            return {"KMIP Get": count(program, lambda: client.get(key))}


def measure() -> Counts:
    counts = kms_encrypt()
    with Cluster(hsms=1) as cluster:
        counts |= kmip_get(cluster)
        with counted_hsm(cluster) as hsm:
            return counts | signature(cluster, hsm)


def report(counts: Counts, recorded: Counts) -> bool:
    """Prints the table, and returns whether every count is within the tolerance."""
    print("| operation | instructions | recorded | change |\n| --- | ---: | ---: | ---: |")
    changes = []
    for operation, now in counts.items():
        changes.append(now / recorded[operation] - 1)
        print(f"| {operation} | {now:,} | {recorded[operation]:,} | {changes[-1]:+.1%} |")
    if max(changes) >= TOLERANCE:
        print(f"\nA count has grown by {TOLERANCE:.0%} or more. If that is intended, run `bench/run regression --update` and say why in the commit.")
    elif min(changes) <= -TOLERANCE:
        print("\nA count has fallen. Run `bench/run regression --update` to keep the gain.")
    return max(changes) < TOLERANCE


def main() -> int:
    parser = argparse.ArgumentParser("bench/run regression", description=__doc__)
    parser.add_argument("--update", action="store_true", help="record the counts as the figures for this architecture")
    options, machine = parser.parse_args(), platform.machine()
    figures = json.loads(FIGURES.read_text())
    if not options.update and machine not in figures:
        sys.exit(f"{FIGURES} has no figures for {machine}. Record them with `bench/run regression --update`.")
    with contextlib.redirect_stdout(sys.stderr):
        counts = measure()
    if options.update:
        figures[machine] = counts
        FIGURES.write_text(json.dumps(figures, indent=2) + "\n")
    return 0 if report(counts, figures[machine]) else 1


if __name__ == "__main__":
    sys.exit(main())
