"""Each write and each common read stays within its budget of round trips to the database.

A front end drops a cached record each time the journal names it, so a call can have to load one even directly after a warm-up.
That only adds trips, so a step's count is the lowest of several passes. The passes end once every step is within its budget.
"""

import contextlib
import re
import time
from collections import Counter

import pytest
from botocore import xform_name
from changes import EVERYTHING, change_clusters, change_identities, change_keys, change_networks, change_providers, change_tags, writes
from direct_calls import Connection
from event_history import request_id
from installation import Cloud
from issuer import Server
from kms_keys import assert_decrypts, create, encrypt
from postgres import Postgres
from round_trip_budgets import BUDGETS, WARM_SERVICES
from signers import Signer, error_of
from tenant import Account, policy

# For each pass, the seconds before a warm-up, in which the journal can pass the earlier writes.
PAUSES = [0, 0, 0.3, 0.6, 1, 1, 2, 2]
CLUSTER_OPERATIONS = {it for it in BUDGETS if it.startswith("cloudhsm:") or "CustomKeyStore" in it}


def use_keys(account):
    kms, key = account.kms, create(account.kms)
    role = account.iam.create_role(RoleName="app", AssumeRolePolicyDocument=policy({"Principal": {"AWS": account.id}, "Action": "sts:*"}))["Role"]
    kms.put_key_policy(KeyId=key, Policy=policy(EVERYTHING | {"Principal": {"AWS": [account.id, account.identity[0]]}}))
    kms.create_grant(KeyId=key, GranteePrincipal=role["Arn"], RetiringPrincipal=role["Arn"], Operations=["Encrypt", "Decrypt"])
    session = account.using(account.sts.assume_role(RoleArn=role["Arn"], RoleSessionName="app")["Credentials"])
    for caller in kms, session.kms:
        assert_decrypts(caller, encrypt(caller, key))
    kms.generate_data_key(KeyId=key, KeySpec="AES_256")
    kms.describe_key(KeyId=key)
    Signer(account).sign()


class Pass:
    """The calls of one pass that have a budget. A step is an action and the number of its earlier calls."""

    def __init__(self, connection, pause, settled):
        self.connection, self.pause, self.settled = connection, pause, settled
        self.keys, self.calls, self.requests = [], Counter(), {}

    def before(self, credentials, action):
        service = action.split(":")[0]
        if service not in WARM_SERVICES or action not in BUDGETS or (action, self.calls[action]) in self.settled:
            return
        time.sleep(self.pause)
        keys = [] if service == "sts" else self.keys
        for read in [("kms:DescribeKey", {"KeyId": it}) for it in keys] or [("sts:GetCallerIdentity", {})]:
            self.connection.send(credentials, *read, "warm-up")
            self.connection.receive()

    def after(self, action, reply):
        assert "Error" not in reply, (action, reply)
        if action == "kms:CreateKey":
            self.keys.append(reply["KeyMetadata"]["Arn"])
        if action in BUDGETS:
            self.requests[action, self.calls[action]] = request_id(reply)
            self.calls[action] += 1


class Measured(Account):
    def __init__(self, account, current):
        super().__init__(account.cloud, account.id, account.credentials)
        self.current = current

    def using(self, credentials):
        return Measured(super().using(credentials), self.current)

    def client(self, service, *arguments, **options):
        client = super().client(service, *arguments, **options)
        events, prefix = client.meta.events, client.meta.service_model.signing_name
        events.register("before-call", lambda model, **_: self.current.before(self.credentials, f"{prefix}:{model.name}"))
        events.register("after-call", lambda model, parsed, **_: self.current.after(f"{prefix}:{model.name}", parsed))
        return client


def logged_counts(front_end):
    return {request: int(count) for request, count in re.findall(r'answered a call .*request_id="(.*?)" count=(\d+)', front_end.log.read_text())}


def measure(cloud, sequence):
    """The lowest count of each step. The caller is a user, who has more to be checked than the root user."""
    lowest, settled = {}, set()
    with Connection(cloud.front_end) as connection:
        for pause in PAUSES:
            current = Pass(connection, pause, settled)
            sequence(Measured(cloud.create_account().create_user("admin", EVERYTHING), current))
            counts = logged_counts(cloud.front_end)
            lowest = {step: min(counts[request], lowest.get(step, counts[request])) for step, request in current.requests.items()}
            settled = {step for step, count in lowest.items() if count <= BUDGETS[step[0]]}
            if settled == set(lowest):
                break
    return lowest


def assert_budgets_hold(cloud, sequences, operations):
    steps = [(action, count) for sequence in sequences for (action, _), count in measure(cloud, sequence).items()]
    assert {action: count for action, count in sorted(steps) if count > BUDGETS[action]} == {}
    assert operations - {action for action, _ in steps} == set()


@contextlib.contextmanager
def counting_cloud(**settings):
    with contextlib.closing(Cloud(**settings)) as cloud:
        cloud.front_end.environment["CASEMATE_CLOUD_LOG"] = "info,round_trips=debug"
        cloud.initialize()
        cloud.front_end.start()
        yield cloud


def test_every_write_has_a_budget(sqlite_cloud):
    pages = {"kms": ["kms"], "iam": ["iam", "## IAM"], "sts": ["iam", "## STS"], "cloudhsm": ["cloudhsm", "## cloudhsmv2"], "ec2": ["cloudhsm", "## EC2"]}
    served = {f"{service}:{name}" for service, page in pages.items() for name in writes(*page)}
    # The reference has no table for this service.
    tagging = sqlite_cloud.create_account().client("resourcegroupstaggingapi")
    names = [it for it in tagging.meta.service_model.operation_names if not it.startswith(("Describe", "Get", "List"))]
    served |= {f"tagging:{it}" for it in names if error_of(getattr(tagging, xform_name(it))) != "UnknownOperationException"}
    assert served == {action for action, budget in BUDGETS.items() if budget}


@pytest.mark.parametrize("engine", ["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def test_calls_stay_within_their_budgets(engine, tmp_path):
    with contextlib.ExitStack() as stack:
        issuer = stack.enter_context(Server(tmp_path))
        database = {"database": stack.enter_context(Postgres()).url} if engine == "postgres" else {}
        cloud = stack.enter_context(counting_cloud(oidc_issuers=[{"url": issuer.url("main"), "ca_file": str(issuer.ca)}], **database))
        sequences = [use_keys, change_keys, change_tags, change_identities, change_networks]
        sequences.append(lambda account: change_providers(account, issuer.url("main"), issuer.token("main")))
        assert_budgets_hold(cloud, sequences, set(BUDGETS) - CLUSTER_OPERATIONS)


@pytest.mark.slow
def test_writes_to_clusters_and_key_stores_stay_within_their_budgets():
    with counting_cloud() as cloud:
        assert_budgets_hold(cloud, [change_clusters], CLUSTER_OPERATIONS)
