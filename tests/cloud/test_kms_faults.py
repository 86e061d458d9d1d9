"""Nothing that KMS acknowledged is lost when its servers are killed under load."""

import collections
import contextlib
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from daemons import frozen, instance, instances, lose, pid
from disasters import query
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from postgres import Postgres
from processes import wait_for


class Worker:
    """Creates, uses and rotates keys without retries, and records what was acknowledged."""

    def __init__(self, kms, pool, stop):
        self.kms, self.keys, self.ciphertexts = kms, [], []
        self.outcomes = collections.Counter()
        self.future = pool.submit(self.run, stop)

    def run(self, stop):
        while not stop.wait(0.02):
            try:
                self.use_new_key()
                self.outcomes["ok"] += 1
            except (BotoCoreError, ClientError) as error:
                # Clients do not retry a 4xx, so a fault must not look like one.
                if isinstance(error, ClientError) and error.response["ResponseMetadata"]["HTTPStatusCode"] < 500:
                    raise
                self.outcomes["failed"] += 1

    def use_new_key(self):
        key, plaintext = create(self.kms), os.urandom(32)
        self.keys.append(key)
        self.ciphertexts.append((self.kms.encrypt(KeyId=key, Plaintext=plaintext)["CiphertextBlob"], plaintext))
        self.kms.rotate_key_on_demand(KeyId=key)
        data_key = self.kms.generate_data_key(KeyId=key, KeySpec="AES_256")
        self.ciphertexts.append((data_key["CiphertextBlob"], data_key["Plaintext"]))

    def count(self, outcome):
        if self.future.done():
            self.future.result()
        return self.outcomes[outcome]


def expect(outcome, workers):
    """Waits for two more such rounds of each worker, since one may have begun before the fault."""
    goals = {worker: worker.count(outcome) + 2 for worker in workers}
    wait_for(lambda: all(it.count(outcome) >= goal for it, goal in goals.items()), lambda: [it.outcomes for it in workers])


@pytest.mark.slow
def test_acknowledged_keys_and_ciphertexts_survive_kills():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2, hsms={"service_hsms": 3}) as cloud:
        account, stop = cloud.create_account(), threading.Event()
        clients = [account.client("kms", front_end=front_end) for front_end in cloud.front_ends]
        with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as cleanup:
            cleanup.callback(stop.set)
            workers = [Worker(kms, pool, stop) for kms in clients * 2]
            expect("ok", workers)

            # Each in turn, so that the leader is among them.
            for number in (1, 2, 3):
                os.kill(pid(instance(cloud, f"service-1-hsm{number}")), signal.SIGKILL)
                expect("ok", workers)

            cloud.front_ends[0].kill()
            expect("failed", workers[::2])
            expect("ok", workers[1::2])
            cloud.front_ends[0].start()
            expect("ok", workers)

            postgres.kill()
            expect("failed", workers)
            postgres.start()
            expect("ok", workers)

            lose(instance(cloud, "service-1-hsm1"))
            expect("ok", workers)

        # A restarted front end has nothing cached.
        cloud.front_end.kill()
        cloud.front_end.start()
        for worker in workers:
            worker.future.result()
            for key in worker.keys:
                assert_decrypts(account.kms, encrypt(account.kms, key))
            for blob, plaintext in worker.ciphertexts:
                assert account.kms.decrypt(CiphertextBlob=blob)["Plaintext"] == plaintext
        assert "the same keys" in cloud.command("check", "keys").stdout


@pytest.mark.slow
def test_an_rsa_key_may_take_longer_than_other_calls():
    """The search for primes has no bound, and can take a busy HSM many seconds. A pause stands for that."""
    with Cloud() as cloud, ThreadPoolExecutor(1) as pool:
        kms = cloud.create_account().kms
        # The access key is evicted once more when the journal numbers it, and only an HSM can decrypt its secret again.
        wait_for(lambda: not query(cloud, "SELECT 1 FROM unsealed"))
        numbered = time.monotonic()
        wait_for(lambda: time.monotonic() - numbered > cloud.front_end.metrics()["cache_staleness_seconds"])

        key = create(kms)
        encrypt(kms, key)
        with frozen(instances(cloud)):
            rsa = pool.submit(create, kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
            # The first began with the RSA call, so the second ends well after that call's usual deadline.
            for _ in range(2):
                with pytest.raises(ClientError):
                    encrypt(kms, key)
        assert kms.describe_key(KeyId=rsa.result())["KeyMetadata"]["KeySpec"] == "RSA_2048"
