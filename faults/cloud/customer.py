"""A run's customer, with an account and one cluster."""

import contextlib
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from history import Command
from tenant import REGION, Account
from testbed import ZONES, Testbed

# What a call raises when the service is down or refuses it. The CA's file is absent after a disaster.
FAILURES = (BotoCoreError, ClientError, OSError)
SERVICES = ("cloudhsmv2", "iam", "kms")


def failure_of(call: Callable[[], object]) -> str | None:
    """The error's code or type, or `None` if the call succeeds."""
    try:
        call()
    except FAILURES as error:
        return error.response["Error"]["Code"] if isinstance(error, ClientError) else type(error).__name__
    return None


class Customer:
    def __init__(self, bed: Testbed, zones: str) -> None:
        self.bed, self.account = bed, bed.cloud.create_account()
        self.cluster = self.account.create_cluster().bring_up(zones)
        # For each front end, by service.
        self.clients = [{service: self.client(service, it.url) for service in SERVICES} for it in bed.cloud.front_ends]
        # The crowd lists this key's grants. It exists before the first round, so every copy has it.
        self.listed_key = self.clients[0]["kms"].create_key()["KeyMetadata"]["KeyId"]

    def client(self, service: str, url: str, account: Account | None = None) -> Any:
        credentials = (account or self.account).credentials
        keys = {"aws_access_key_id": credentials["AccessKeyId"], "aws_secret_access_key": credentials["SecretAccessKey"]}
        config = Config(retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=15)
        return boto3.client(service, REGION, endpoint_url=url, verify=str(self.bed.cloud.ca), config=config, **keys)

    def balanced(self, turn: int = 0) -> dict[str, Any]:
        """The clients of a front end that should be running and reach the database, if there is one."""
        running = [index for index in range(len(self.clients)) if not self.bed.front_end_faults[index]]
        linked = [index for index in running if not self.bed.links[index].is_stalled]
        chosen = linked or running or range(len(self.clients))
        return self.clients[chosen[turn % len(chosen)]]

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
