"""Records whether each front end really serves: it decrypts with one old key, and writes a tag."""

import threading
import time
from collections.abc import Callable

from customer import Customer, failure_of
from history import Probed

PAUSE_SECONDS = 3


class Prober:
    def __init__(self, customer: Customer) -> None:
        """The key exists before the first round, so every copy has it."""
        self.bed = customer.bed
        # Clients of its own keep these writes out of the audit.
        self.clients = [customer.client("kms", it.url) for it in self.bed.cloud.front_ends]
        self.key = self.clients[0].create_key()["KeyMetadata"]["KeyId"]
        self.blob = self.clients[0].encrypt(KeyId=self.key, Plaintext=b"probe")["CiphertextBlob"]

    def run(self, front_end: int, stop: threading.Event) -> None:
        kms = self.clients[front_end]
        while not stop.wait(PAUSE_SECONDS):
            self.probe(front_end, False, lambda: kms.decrypt(CiphertextBlob=self.blob))
            self.probe(front_end, True, lambda: kms.tag_resource(KeyId=self.key, Tags=[{"TagKey": "probe", "TagValue": "probe"}]))

    def probe(self, front_end: int, is_write: bool, call: Callable[[], object]) -> None:
        began = time.time()
        failure = failure_of(call)
        self.bed.recorder.add(Probed(began, time.time(), front_end, is_write, failure))
