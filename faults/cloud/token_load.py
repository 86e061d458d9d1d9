"""Generates and destroys keys in the customer's cluster through PKCS#11, at a steady pace."""

import collections
import contextlib
import functools
import itertools
import os
import select
import subprocess
import sys
import threading
import time
from pathlib import Path

import token_application
from customer import Customer
from ledger import HOLDS, Ledger
from token_application import ABSENT, FAILED

PAUSE_SECONDS, RESTART_SECONDS, CALL_SECONDS = 1.0, 3, 5
WAITING_SUBJECTS = 3


class TokenLoad:
    def __init__(self, customer: Customer, ledger: Ledger, log: Path) -> None:
        self.cluster, self.ledger, self.log = customer.cluster, ledger, log
        self.lock, self.failed = threading.Lock(), -float(RESTART_SECONDS)
        self.failure = ""
        self.process: subprocess.Popen[bytes] | None = None
        self.waiting: collections.deque[str] = collections.deque()

    def run(self, stop: threading.Event) -> None:
        for number in itertools.count():
            if stop.wait(PAUSE_SECONDS):
                return
            with contextlib.suppress(OSError):
                (self.destroy if number % 4 == 3 else self.generate)(f"key-{number}")

    def generate(self, label: str) -> None:
        began, mac = time.time(), self.ask("generate", label)
        self.ledger.add(began, "C_GenerateKey", label, [self.cluster.id], functools.partial(self.answers, label, mac))

    def destroy(self, next_label: str) -> None:
        if len(self.waiting) >= WAITING_SUBJECTS:
            began, label = time.time(), self.waiting.popleft()
            if self.ask("destroy", label) != ABSENT:
                self.ledger.add(began, "C_DestroyObject", label, [self.cluster.id], functools.partial(self.answers, label, ABSENT))
        self.ask("generate", next_label)
        self.waiting.append(next_label)

    def answers(self, label: str, expected: str) -> str:
        found = self.ask("use", label)
        return HOLDS if found == expected else "the key is absent" if found == ABSENT else "the key exists" if expected == ABSENT else "another key"

    def ask(self, action: str, label: str) -> str:
        """After a failure the application starts again with the cluster's current addresses."""
        with self.lock:
            if not self.process and time.monotonic() < self.failed + RESTART_SECONDS:
                raise OSError(self.failure)
            try:
                process = self.process = self.process or self.start()
                assert process.stdin and process.stdout
                process.stdin.write(f"{action} {label}\n".encode())
                has_answered = select.select([process.stdout], [], [], CALL_SECONDS * 6)[0]
                answer = process.stdout.readline().decode().strip() if has_answered else ""
                if not answer or answer.startswith(FAILED):
                    raise OSError(f"the application {answer or 'did not answer'}")
                return answer
            except OSError as error:
                self.failed, self.failure = time.monotonic(), str(error)
                self.close()
                raise

    def start(self) -> "subprocess.Popen[bytes]":
        cluster = self.cluster
        cluster.casemate("configure", "--cluster-id", cluster.id, "--hsm-ca-cert", cluster.ca, check=False)
        config = cluster.directory / "application.toml"
        config.write_text(f"client.deadline_ms = {CALL_SECONDS * 1000}\nclient.polling_us = 0\n{cluster.config.read_text()}")
        with self.log.open("a") as log:
            command, environment = [sys.executable, token_application.__file__], os.environ | {"CASEMATE_CONFIG": str(config)}
            return subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
            self.process = None
