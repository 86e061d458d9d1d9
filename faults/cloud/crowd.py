"""Many clients of the customer, which list a key's grants at the same moment. They need more connections than a front end's pool has."""

import contextlib
import http.client
import json
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from customer import Customer
from history import FailedReads
from replicated_database import POOL_SIZE
from tenant import REGION

CLIENTS = 2 * POOL_SIZE
PAUSE_SECONDS = 0.5
# A call may wait 10 seconds for a connection, and as long again for its statement.
TIMEOUT_SECONDS = 25
HEADERS = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": "TrentService.ListGrants"}


@contextlib.contextmanager
def listing_grants(customer: Customer) -> Iterator[None]:
    """On every front end."""
    stop = threading.Event()
    indexes = range(len(customer.bed.cloud.front_ends))
    with ThreadPoolExecutor(len(indexes)) as threads:
        crowds = [threads.submit(Crowd(customer, index).run, stop) for index in indexes]
        try:
            yield
        finally:
            stop.set()
            for crowd in crowds:
                crowd.result()


class Crowd:
    """Sends all requests before it reads an answer. Threads with boto3 would cost more, and their calls would hardly overlap."""

    def __init__(self, customer: Customer, index: int) -> None:
        self.bed, self.index = customer.bed, index
        self.front_end = customer.bed.cloud.front_ends[index]
        self.credentials = Credentials(customer.account.credentials["AccessKeyId"], customer.account.credentials["SecretAccessKey"])
        self.body = json.dumps({"KeyId": customer.listed_key}).encode()

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_SECONDS):
            # Other faults stop the front end, and remove the CA's file.
            with contextlib.suppress(OSError, http.client.HTTPException), contextlib.ExitStack() as stack:
                context = ssl.create_default_context(cafile=self.bed.cloud.ca)
                connections = [http.client.HTTPSConnection(self.front_end.address, context=context, timeout=TIMEOUT_SECONDS) for _ in range(CLIENTS)]
                for connection in connections:
                    stack.callback(connection.close)
                    connection.connect()

                while not stop.wait(PAUSE_SECONDS):
                    self.list_at_once(connections)

    def list_at_once(self, connections: list[http.client.HTTPSConnection]) -> None:
        request = AWSRequest("POST", f"{self.front_end.url}/", HEADERS, self.body)
        SigV4Auth(self.credentials, "kms", REGION).add_auth(request)

        began = time.time()
        for connection in connections:
            connection.request("POST", "/", self.body, dict(request.headers))

        server_errors = 0
        for connection in connections:
            response = connection.getresponse()
            response.read()
            server_errors += response.status >= 500

        if server_errors:
            self.bed.recorder.add(FailedReads(began, time.time(), self.index, server_errors))
