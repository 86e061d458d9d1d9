"""A run's customer, with an account and one cluster."""

import contextlib
import time
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from history import Command
from tenant import REGION
from testbed import ZONES, Testbed

# What a call raises when the service is down or refuses it. The CA's file is absent after a disaster.
FAILURES = (BotoCoreError, ClientError, OSError)
SERVICES = ("cloudhsmv2", "iam", "kms")


class Customer:
    def __init__(self, bed: Testbed, zones: str) -> None:
        self.bed, self.account = bed, bed.cloud.create_account()
        self.cluster = self.account.create_cluster().bring_up(zones)
        # For each front end, by service.
        self.clients = [{service: self.client(service, it.url) for service in SERVICES} for it in bed.cloud.front_ends]

    def client(self, service: str, url: str) -> Any:
        credentials = self.account.credentials
        keys = {"aws_access_key_id": credentials["AccessKeyId"], "aws_secret_access_key": credentials["SecretAccessKey"]}
        config = Config(retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=15)
        return boto3.client(service, REGION, endpoint_url=url, verify=str(self.bed.cloud.ca), config=config, **keys)

    def balanced(self, turn: int = 0) -> dict[str, Any]:
        """The clients of a front end that should be running, if there is one."""
        running = [clients for index, clients in enumerate(self.clients) if not self.bed.front_end_faults[index]] or self.clients
        return running[turn % len(running)]

    def describe(self) -> dict[str, Any] | None:
        with contextlib.suppress(*FAILURES, IndexError):
            return self.balanced()["cloudhsmv2"].describe_clusters(Filters={"clusterIds": [self.cluster.id]})["Clusters"][0]
        return None

    def call(self, operation: str, remedy: bool = False, **request: str) -> bool:
        """Calls `cloudhsmv2` for the cluster, and returns whether that succeeded."""
        began, failure = time.time(), ""
        try:
            getattr(self.balanced()["cloudhsmv2"], operation.replace("-", "_"))(**{"ClusterId": self.cluster.id} | request)
        except FAILURES as error:
            failure = str(error)
        self.bed.recorder.add(Command(began, time.time(), [operation, *request.values()], int(bool(failure)), failure, remedy))
        return not failure

    def add_hsm(self, remedy: bool = False) -> bool:
        """In a zone that has none of the cluster's HSMs."""
        cluster = self.describe()
        free = [zone for zone in (REGION + it for it in ZONES) if cluster and all(hsm["AvailabilityZone"] != zone for hsm in cluster["Hsms"])]
        return any(self.call("create-hsm", remedy, AvailabilityZone=zone) for zone in free)
