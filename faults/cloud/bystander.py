"""A second tenant, whose account and only key never change. Each front end therefore keeps both in its caches."""

import threading
import time

from customer import Customer, failure_of
from history import CachedCall

PAUSE_SECONDS = 0.5


class Bystander:
    def __init__(self, customer: Customer) -> None:
        """The account and the key exist before the first round, so every copy has them."""
        self.recorder = customer.bed.recorder
        self.account = customer.bed.cloud.create_account()
        self.clients = [customer.client("kms", it.url, self.account) for it in customer.bed.cloud.front_ends]
        self.key = self.clients[0].create_key()["KeyMetadata"]["KeyId"]

    def encrypt(self, front_end: int, key: str) -> None:
        self.clients[front_end].encrypt(KeyId=key, Plaintext=b"bystander")

    def run(self, front_end: int, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_SECONDS):
            began = time.time()
            failure = failure_of(lambda: self.encrypt(front_end, self.key))
            self.recorder.add(CachedCall(began, time.time(), front_end, failure))
