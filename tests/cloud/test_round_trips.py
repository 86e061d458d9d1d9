"""Each write and each common read stays within its budget of round trips to the database.

A front end drops a cached record each time the journal names it, so a call can have to load one even directly after a warm-up.
That only adds trips, so a step's count is the lowest of several passes. The passes end once every step is within its budget.
"""

import contextlib
import itertools
import json
import re
import time
import tomllib
from collections import Counter

import pytest
from botocore import xform_name
from changes import EVERYTHING, change_clusters, change_identities, change_keys, change_networks, change_providers, change_tags, writes
from daemons import instance
from direct_calls import Connection
from event_history import request_id
from installation import Cloud
from issuer import Server
from kms_keys import assert_decrypts, create, encrypt
from postgres import Postgres
from presumed_workload import PAUSE_SECONDS
from processes import BIN, run
from round_trip_budgets import BUDGETS, HSM_REQUESTS, PRINCIPALS_PER_TRIP, REPEATED, SIZES, WARM_SERVICES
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


def repeated_calls(account):
    """By action, a call that takes a size and a text that no other call has had."""
    kms, iam, ec2, tagging = account.kms, account.iam, account.client("ec2"), account.client("resourcegroupstaggingapi")
    keys = [create(kms) for _ in range(max(SIZES))]
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    subnets = [ec2.create_subnet(VpcId=vpc, CidrBlock=f"10.0.{it}.0/24")["Subnet"]["SubnetId"] for it in range(max(SIZES))]
    role = iam.create_role(RoleName="app", AssumeRolePolicyDocument=policy({"Principal": {"AWS": account.id}, "Action": "sts:*"}))["Role"]
    users = []

    def principals(size):
        while len(users) < size:
            users.append(iam.create_user(UserName=f"user-{len(users)}")["User"]["Arn"])
            iam.create_access_key(UserName=f"user-{len(users) - 1}")
        return {"Principal": {"AWS": [account.id, *users[: min(size, PRINCIPALS_PER_TRIP)]]}}

    def tags(size, text, prefix=""):
        return [{f"{prefix}Key": str(it), f"{prefix}Value": text} for it in range(size)]

    def tag_keys(size, text):
        reply = tagging.tag_resources(ResourceARNList=keys[:size], Tags={"team": text})
        assert not reply["FailedResourcesMap"]
        return reply

    return {
        "kms:CreateAlias": lambda size, text: kms.create_alias(AliasName=f"alias/{text}", TargetKeyId=keys[size - 1]),
        "kms:CreateGrant": lambda size, _: kms.create_grant(KeyId=keys[0], GranteePrincipal=principals(size)["Principal"]["AWS"][-1], Operations=["Encrypt"]),
        "kms:CreateKey": lambda size, text: kms.create_key(Policy=policy(EVERYTHING | principals(size)), Tags=tags(size, text, "Tag")),
        "kms:PutKeyPolicy": lambda size, text: kms.put_key_policy(KeyId=keys[0], Policy=policy(EVERYTHING | principals(size) | {"Sid": text})),
        "kms:TagResource": lambda size, text: kms.tag_resource(KeyId=keys[0], Tags=tags(size, text, "Tag")),
        "sts:AssumeRole": lambda size, text: account.sts.assume_role(RoleArn=role["Arn"], RoleSessionName=text, Tags=tags(size, text)),
        "sts:GetSessionToken": lambda *_: account.sts.get_session_token(),
        "tagging:TagResources": tag_keys,
        "ec2:CreateTags": lambda size, text: ec2.create_tags(Resources=subnets[:size], Tags=tags(1, text)),
        "iam:GetCredentialReport": lambda size, _: principals(size) and iam.get_credential_report(),
        "iam:UpdateAssumeRolePolicy": lambda size, text: iam.update_assume_role_policy(
            RoleName="app", PolicyDocument=policy({"Action": "sts:*", "Sid": text} | principals(size))
        ),
    }


def lowest_repeated_count(cloud, call, size, budget, texts):
    """The front end presumes nothing while its polls are late, as on a busy machine, or after a background write of the same rows."""
    counts = []
    for pause in [0, 0, 0, 1, PAUSE_SECONDS, 0, PAUSE_SECONDS, 0]:
        time.sleep(pause)
        request = request_id(call(size, next(texts)))
        counts.append(logged_counts(cloud.front_end)[request])
        if counts[-1] <= budget:
            break
    return min(counts)


def assert_repeated_budgets_hold(cloud):
    calls, texts = repeated_calls(cloud.create_account().create_user("admin", EVERYTHING)), (f"text{it}" for it in itertools.count())
    counts = {(action, size): lowest_repeated_count(cloud, calls[action], size, budget, texts) for size in SIZES for action, budget in REPEATED.items()}
    assert {step: count for step, count in counts.items() if count > REPEATED[step[0]]} == {}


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
@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_repeated_calls_stay_within_their_budgets_at_each_size(engine):
    with contextlib.ExitStack() as stack:
        database = {"database": stack.enter_context(Postgres()).url} if engine == "postgres" else {}
        assert_repeated_budgets_hold(stack.enter_context(counting_cloud(**database)))


@pytest.mark.slow
def test_writes_to_clusters_and_key_stores_stay_within_their_budgets():
    with counting_cloud() as cloud:
        assert_budgets_hold(cloud, [change_clusters], CLUSTER_OPERATIONS)


@pytest.mark.slow
def test_cryptographic_calls_stay_within_their_requests_to_the_hsm():
    calls = 20
    with Cloud() as cloud:
        settings = tomllib.loads((instance(cloud, "service-1-hsm") / "hsmd.toml").read_text())
        env = {"CASEMATE_CONFIG": str(cloud.directory / "service-cluster.toml")}
        run(BIN / "casemate", "configure", "--hsm-ca-cert", cloud.directory / "service-root.crt", "-a", settings["listen"], env=env)

        def served():
            return json.loads(run(BIN / "casemate", "cluster", "status", "--json", env=env, check=False).stdout)["data"]["hsms"][0]["requests"]

        def requests_per_call(call, **members):
            """Rounding down leaves out the front end's probes, and the requests for the status."""
            call(**members)
            before = served()
            for _ in range(calls):
                call(**members)
            return (served() - before) // calls

        kms = cloud.create_account().kms
        key = create(kms)
        for size in 1, 4096:
            assert requests_per_call(kms.encrypt, KeyId=key, Plaintext=bytes(size)) == HSM_REQUESTS["Encrypt"]
        for spec in "ECC_NIST_P256", "ECC_NIST_P521", "ECC_NIST_EDWARDS25519", "ML_DSA_44":
            assert requests_per_call(kms.generate_data_key_pair, KeyId=key, KeyPairSpec=spec) == HSM_REQUESTS["GenerateDataKeyPair"], spec
        for spec in "ECC_NIST_P256", "ECC_NIST_P521":
            own, peer = create(kms, KeySpec=spec, KeyUsage="KEY_AGREEMENT"), kms.generate_data_key_pair(KeyId=key, KeyPairSpec=spec)["PublicKey"]
            assert requests_per_call(kms.derive_shared_secret, KeyId=own, KeyAgreementAlgorithm="ECDH", PublicKey=peer) == HSM_REQUESTS["DeriveSharedSecret"]
