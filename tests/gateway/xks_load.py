"""XKS calls on several connections while an HSM is killed."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from aws_kms import AwsKms
from processes import wait_for

CONNECTIONS = 4


def durations_around_kill(gateway, key, number, seconds):
    """Returns the duration of each call, from before HSM `number` is killed until `seconds` after. A failed call raises."""
    durations, done = [], threading.Event()

    def timed(call, *arguments):
        start = time.monotonic()
        result = call(*arguments)
        durations.append(time.monotonic() - start)
        return result

    def load():
        kms = AwsKms(gateway)
        while not done.is_set():
            plaintext = os.urandom(32)
            assert timed(kms.decrypt, key, timed(kms.encrypt, key, plaintext, b"aad", "SHA_256"), b"aad") == plaintext
            timed(kms.metadata, key)
            timed(kms.health)

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        loads = [pool.submit(load) for _ in range(CONNECTIONS)]
        try:
            wait_for(lambda: len(durations) > 100 or any(it.done() for it in loads))
            gateway.cluster.kill(number)
            time.sleep(seconds)
        finally:
            done.set()
    for it in loads:
        it.result()
    return durations
