"""Creates and rotates KMS keys, and revokes keys, grants and credentials, at a steady pace."""

import collections
import contextlib
import http.client
import itertools
import random
import threading
import time
from collections.abc import Callable
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from bystander import Bystander
from customer import FAILURES, Customer, failure_of
from history import METADATA, SERVICE
from ledger import HOLDS, MOOT, Ledger, Probe
from revocation_prober import RevocationProber, Use
from tenant import REGION

PAUSE_SECONDS = 0.6
# So many subjects wait for their revocation. A fault then often loses a revocation but not its subject.
WAITING_SUBJECTS = 8
PLAINTEXT = b"secret"
UNKNOWN_ACCESS_KEY = "InvalidClientTokenId"
Clients = dict[str, Any]
Revocation = Callable[[Clients], None]


class ApiLoad:
    def __init__(self, customer: Customer, bystander: Bystander, ledger: Ledger, revoked: RevocationProber, seed: int) -> None:
        self.customer, self.ledger, self.chance = customer, ledger, random.Random(seed)
        self.bystander, self.revoked = bystander, revoked
        self.keys: list[str] = []
        self.waiting: collections.deque[Revocation] = collections.deque()
        self.subjects = itertools.cycle([self.key_to_disable, self.access_key_to_delete, self.deletion_to_cancel, self.grant_to_revoke])
        self.numbers, self.probes = itertools.count(), itertools.count()

    def run(self, stop: threading.Event) -> None:
        for turn, step in enumerate(itertools.cycle([self.create_key, self.revoke, self.rotate_key])):
            if stop.wait(PAUSE_SECONDS):
                return
            with contextlib.suppress(*FAILURES):
                step(self.customer.balanced(turn))

    @property
    def kms(self) -> Any:
        """For probes, which use the front ends in turn."""
        return self.customer.balanced(next(self.probes))["kms"]

    def create_key(self, clients: Clients) -> None:
        began, created = time.time(), clients["kms"].create_key()
        key = created["KeyMetadata"]["KeyId"]
        self.ledger.add(began, "CreateKey", key, [METADATA, SERVICE], self.decrypts(clients, key), created)
        self.keys.append(key)

    def rotate_key(self, clients: Clients) -> None:
        if self.keys:
            began, key = time.time(), self.chance.choice(self.keys[-20:])
            rotated = clients["kms"].rotate_key_on_demand(KeyId=key)
            self.ledger.add(began, "RotateKeyOnDemand", key, [METADATA, SERVICE], self.decrypts(clients, key), rotated)

    def decrypts(self, clients: Clients, key: str) -> Probe:
        blob = clients["kms"].encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
        return lambda: HOLDS if self.kms.decrypt(CiphertextBlob=blob)["Plaintext"] == PLAINTEXT else "another plaintext"

    def revoke(self, clients: Clients) -> None:
        if len(self.waiting) >= WAITING_SUBJECTS:
            self.waiting.popleft()(clients)
        self.waiting.append(next(self.subjects)(clients))

    def revocation(self, service: str, operation: str, probe: Probe, use: Use | None, **request: str) -> Revocation:
        """`use` makes a call that works until the revocation."""

        def revoke(clients: Clients) -> None:
            began, response = time.time(), getattr(clients[service], operation)(**request)
            kind = clients[service].meta.method_to_api_mapping[operation]
            write = self.ledger.add(began, kind, "/".join(request.values()), [METADATA], probe, response)
            if use:
                self.revoked.add(write, use)

        return revoke

    def create_subject(self, clients: Clients) -> str:
        """A revocation is moot once its key is gone, so the key's existence is a write of its own."""
        began, created = time.time(), clients["kms"].create_key()
        key = created["KeyMetadata"]["KeyId"]

        def exists() -> str:
            self.kms.describe_key(KeyId=key)
            return HOLDS

        self.ledger.add(began, "CreateKey", key, [METADATA], exists, created)
        return key

    def of_key(self, probe: Callable[[Any], str]) -> Probe:
        def guarded() -> str:
            kms = self.kms
            try:
                return probe(kms)
            except kms.exceptions.NotFoundException:
                return MOOT

        return guarded

    def key_to_disable(self, clients: Clients) -> Revocation:
        key = self.create_subject(clients)

        def probe(kms: Any) -> str:
            with contextlib.suppress(kms.exceptions.DisabledException):
                kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)
                return "the key encrypts"
            return HOLDS

        def use(front_end: int) -> str | None:
            return failure_of(lambda: self.customer.clients[front_end]["kms"].encrypt(KeyId=key, Plaintext=PLAINTEXT))

        return self.revocation("kms", "disable_key", self.of_key(probe), use, KeyId=key)

    def deletion_to_cancel(self, clients: Clients) -> Revocation:
        key = self.create_subject(clients)
        clients["kms"].schedule_key_deletion(KeyId=key)

        def probe(kms: Any) -> str:
            state = kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"]
            return {"Disabled": HOLDS, "PendingDeletion": "its deletion is pending"}.get(state, MOOT)

        return self.revocation("kms", "cancel_key_deletion", self.of_key(probe), None, KeyId=key)

    def grant_to_revoke(self, clients: Clients) -> Revocation:
        """The grantee is in another account, so that nothing but the grant lets it use the key."""
        key, grantee = self.create_subject(clients), f"arn:aws:iam::{self.bystander.account.id}:root"
        grant = clients["kms"].create_grant(KeyId=key, GranteePrincipal=grantee, Operations=["Encrypt"])["GrantId"]
        probe = self.of_key(lambda kms: "the grant exists" if kms.list_grants(KeyId=key)["Grants"] else HOLDS)

        def use(front_end: int) -> str | None:
            return failure_of(lambda: self.bystander.encrypt(front_end, f"arn:aws:kms:{REGION}:{self.customer.account.id}:key/{key}"))

        return self.revocation("kms", "revoke_grant", probe, use, KeyId=key, GrantId=grant)

    def access_key_to_delete(self, clients: Clients) -> Revocation:
        user = clients["iam"].create_user(UserName=f"user-{next(self.numbers)}")["User"]["UserName"]
        key = clients["iam"].create_access_key(UserName=user)["AccessKey"]
        credentials = Credentials(key["AccessKeyId"], key["SecretAccessKey"])

        def use(front_end: int) -> str | None:
            return self.authenticate(credentials, front_end)

        def probe() -> str:
            failure = use(next(self.probes) % len(self.customer.clients))
            return HOLDS if failure == UNKNOWN_ACCESS_KEY else failure or "the access key works"

        return self.revocation("iam", "delete_access_key", probe, use, UserName=user, AccessKeyId=key["AccessKeyId"])

    def authenticate(self, credentials: Credentials, index: int) -> str | None:
        """Signs by hand, because a boto3 client for each access key would cost more than the whole load."""
        front_end, body = self.customer.bed.cloud.front_ends[index], "Action=GetCallerIdentity&Version=2011-06-15"
        request = AWSRequest("POST", f"{front_end.url}/", {"Content-Type": "application/x-www-form-urlencoded"}, body)
        SigV4Auth(credentials, "sts", REGION).add_auth(request)
        try:
            status, answer = front_end.request("POST", "/", body, dict(request.headers))
        except (OSError, http.client.HTTPException) as error:
            return repr(error)
        return UNKNOWN_ACCESS_KEY if UNKNOWN_ACCESS_KEY in answer else None if status == 200 else f"HTTP status {status}"
