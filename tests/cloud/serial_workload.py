"""Concurrent callers who compete for one account's small quotas, and revoke each other's permissions."""

import contextlib
import itertools
import json
import random
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from direct_calls import Connection
from event_history import records
from kms_keys import create
from serial_model import EFFECTS, GRANTEE, IN_KEY_POLICY, INVALID, OK, PARENT_GRANT, READ, ROOT, TAGS_PER_KEY, Call, Quotas
from tenant import policy

QUOTAS = Quotas(keys=5, aliases_per_key=2, grants_per_key=4, sessions_per_account=8, sessions_per_principal=3)
EVERYTHING = {"Action": "*", "Resource": "*"}
# The partner is a user of another account. The other users have every permission, through a managed policy each.
USERS, PARTNER = ["ana", "ben", "cem", "dee"], "partner"
KEYS, ROLES, NAMES = ["first", "second"], ["build", "deploy"], "abcd"
# The policy of this key changes, and its users compete with those of the other.
SHARED_KEY = KEYS[0]
THREADS = [ROOT, *USERS, PARTNER, IN_KEY_POLICY, GRANTEE] * 2
CALLS_PER_THREAD, DENIALS_PER_THREAD = 14, 3
ABANDONED_SHARE = 0.04
REVERSALS = {"DeactivateAccessKey": "ActivateAccessKey", "DetachUserPolicy": "AttachUserPolicy"}
WEIGHTS = {
    "CreateAlias": 5, "UpdateAlias": 3, "DeleteAlias": 3, "CreateGrant": 5, "RevokeGrant": 5, "TagResource": 3, "UntagResource": 2,
    "CreateKey": 1, "AssumeRole": 2, "GetSessionToken": 1, "ActivateAccessKey": 1, "AttachUserPolicy": 1, INVALID: 4,
}
OWN_WEIGHTS = {
    ROOT: {name: it for name, it in WEIGHTS.items() if name not in REVERSALS.values()},
    PARTNER: {"CreateGrant": 3, "AssumeRole": 1},
    IN_KEY_POLICY: {"CreateGrant": 2, "TagResource": 4, "UntagResource": 2, "PutKeyPolicy": 1},
    GRANTEE: {"CreateGrant": 1},
}
SYNONYMS = {"InvalidClientTokenId": "UnrecognizedClient", "DependencyTimeout": "ServiceUnavailable", "KMSInternal": "InternalFailure"}


def set_quotas(account):
    changes = [f"--set={'iam' if 'sessions' in name else 'kms'}.{name}={value}" for name, value in QUOTAS._asdict().items()]
    account.cloud.command("account", "quotas", "--account-id", account.id, *changes)


class Workload:
    """No call restores a permission that was revoked, so a cache's lag never explains a denial."""

    def __init__(self, cloud, seed):
        self.cloud, self.seed = cloud, seed
        self.account, self.partner = cloud.create_account(), cloud.create_account()
        self.calls, self.numbers, self.sessions = [], itertools.count(), []
        self.credentials, self.policies, self.initial = {ROOT: self.account.credentials}, {}, {}
        self.create_principals()
        self.create_keys()
        set_quotas(self.account)

    def arn(self, resource):
        return f"arn:aws:iam::{self.account.id}:{resource}"

    def owner(self, user):
        return self.partner if user == PARTNER else self.account

    def create_principals(self):
        for user in *USERS, PARTNER, IN_KEY_POLICY, GRANTEE:
            self.credentials[user] = self.owner(user).create_user(user).credentials
            self.initial["access key", user] = frozenset({("", "")})
        for user in *USERS, PARTNER:
            iam = self.owner(user).iam
            self.policies[user] = iam.create_policy(PolicyName=user, PolicyDocument=policy(EVERYTHING))["Policy"]["Arn"]
            iam.attach_user_policy(UserName=user, PolicyArn=self.policies[user])
            self.initial["attached", user] = frozenset({("", "")})
        trust = policy({"Principal": {"AWS": [self.account.id, self.partner.id]}, "Action": "sts:AssumeRole"})
        for role in ROLES:
            self.account.iam.create_role(RoleName=role, AssumeRolePolicyDocument=trust)

    def create_keys(self):
        kms, tags = self.account.kms, {str(it): "" for it in range(TAGS_PER_KEY - 2)}
        listed = [{"TagKey": name, "TagValue": value} for name, value in tags.items()]
        self.keys = {key: create(kms, Policy=self.key_policy(IN_KEY_POLICY), Tags=listed) for key in KEYS}
        for key in KEYS:
            self.initial |= {("tags", key): frozenset(tags.items()), ("policy", key): frozenset({("", IN_KEY_POLICY)})}
        self.initial["keys", ""] = frozenset((arn, "") for arn in self.keys.values())
        grant = {"Name": PARENT_GRANT, "GranteePrincipal": self.arn(f"user/{GRANTEE}"), "Operations": ["CreateGrant", "Encrypt"]}
        self.parent_grant = kms.create_grant(KeyId=self.keys[SHARED_KEY], **grant)["GrantId"]
        self.initial["grants", SHARED_KEY] = frozenset({(PARENT_GRANT, "")})
        # Each is a key, a name in the model and an id. Some have been revoked.
        self.grants = []

    def key_policy(self, version):
        principals = [self.account.id, self.partner.id, *([self.arn(f"user/{IN_KEY_POLICY}")] if version.startswith(IN_KEY_POLICY) else [])]
        return policy(EVERYTHING | {"Sid": version, "Principal": {"AWS": principals}})

    def invalid_request(self, pick):
        """Some have values that PostgreSQL cannot store."""
        key = {"KeyId": self.keys[pick(KEYS)]}
        grant = key | {"GranteePrincipal": self.account.id, "Operations": ["Encrypt"]}
        return pick([
            ("kms:CreateGrant", grant | {"GranteePrincipal": self.arn("user/a\0")}),
            ("kms:CreateGrant", grant | {"RetiringPrincipal": self.arn("user/a\0")}),
            ("kms:CreateGrant", grant | {"RetiringServicePrincipal": "a\0.amazonaws.com"}),
            ("kms:CreateGrant", grant | {"Operations": ["Sign"]}),
            ("kms:RevokeGrant", key | {"GrantId": "a\0"}),
            ("kms:CreateAlias", {"AliasName": "alias/a", "TargetKeyId": "a\0"}),
            ("kms:PutKeyPolicy", key | {"Policy": policy(EVERYTHING | {"Principal": {"AWS": [self.account.id, self.arn("user/a\0")]}})}),
            ("kms:TagResource", key | {"Tags": [{"TagKey": it * 2, "TagValue": ""} for it in NAMES]}),
            ("kms:CancelKeyDeletion", key),
            ("iam:DeleteAccessKey", {"UserName": pick(USERS), "AccessKeyId": "A" * 19 + "\0"}),
            ("iam:DeleteUser", {"UserName": pick(USERS)}),
            ("iam:CreateUser", {"UserName": pick(USERS)}),
        ])

    def generate(self, operation, caller, pick, target=None):
        """A call, its action and its members. `target` is a user, or a grant as in `self.grants`."""
        call = Call(f"call-{next(self.numbers)}", operation, caller)
        if operation == INVALID:
            return call, *self.invalid_request(pick)
        key, name = SHARED_KEY if caller in (IN_KEY_POLICY, GRANTEE) or operation == "PutKeyPolicy" else pick(KEYS), pick(NAMES)
        action, owner, value = f"kms:{operation}", key, ""
        match operation:
            case "CreateAlias" | "UpdateAlias":
                owner, value, members = "", key, {"AliasName": f"alias/{name}", "TargetKeyId": self.keys[key]}
            case "DeleteAlias":
                owner, members = "", {"AliasName": f"alias/{name}"}
            case "CreateGrant":
                # The same name from another account would make another grant.
                name = "" if caller == PARTNER else pick([name, ""])
                members = {"KeyId": self.keys[key], "GranteePrincipal": self.account.id, "Operations": ["Encrypt"]} | ({"Name": name} if name else {})
            case "RevokeGrant":
                owner, name, grant = target or pick(self.grants[-6:] or [(key, "unknown", "0" * 64)])
                members = {"KeyId": self.keys[owner], "GrantId": grant}
            case "TagResource":
                value, members = call.id, {"KeyId": self.keys[key], "Tags": [{"TagKey": name, "TagValue": call.id}]}
            case "UntagResource":
                members = {"KeyId": self.keys[key], "TagKeys": [name]}
            case "PutKeyPolicy":
                name, value = "", f"{caller} {call.id}"
                members = {"KeyId": self.keys[key], "Policy": self.key_policy(value)}
            case "CreateKey":
                owner, name, members = "", "", {}
            case "AssumeRole":
                action, owner, name, value = "sts:AssumeRole", "", call.id, pick(ROLES)
                members = {"RoleArn": self.arn(f"role/{value}"), "RoleSessionName": call.id}
            case "GetSessionToken":
                action, owner, name, value, members = "sts:GetSessionToken", "", call.id, caller, {}
            case "ActivateAccessKey" | "DeactivateAccessKey":
                action, owner, name = "iam:UpdateAccessKey", target or caller, ""
                status = "Active" if operation == "ActivateAccessKey" else "Inactive"
                members = {"UserName": owner, "AccessKeyId": self.credentials[owner]["AccessKeyId"], "Status": status}
            case "AttachUserPolicy" | "DetachUserPolicy":
                action, owner, name = f"iam:{operation}", target or caller, ""
                members = {"UserName": owner, "PolicyArn": self.policies[owner]}
        return replace(call, table=(EFFECTS[operation][0], owner), name=name, value=value), action, members

    def perform(self, connections, front_end, generated, abandon_after=None):
        call, action, members = generated
        credentials = self.partner.credentials if call.table[1] == PARTNER else self.credentials[call.caller]
        call = replace(call, front_end=front_end, start=time.monotonic())
        connections[front_end].send(credentials, action, members, call.id)
        if abandon_after is not None:
            connections[front_end].abandon(abandon_after)
        else:
            error, reply = connections[front_end].receive()
            code = (error or OK).removesuffix("Exception")
            call = replace(call, end=time.monotonic(), outcome=SYNONYMS.get(code, code))
            if "GrantId" in reply:
                call = replace(call, name=call.name or reply["GrantId"])
                self.grants.append((call.table[1], call.name, reply["GrantId"]))
            elif "KeyMetadata" in reply:
                call = replace(call, name=reply["KeyMetadata"]["Arn"])
            elif "SessionToken" in reply:
                self.sessions.append(reply)
        self.calls.append(call)
        return call

    @contextlib.contextmanager
    def connections(self):
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(Connection(it)) for it in self.cloud.front_ends]

    def plan(self):
        """For each thread, its operations, each with a target and a barrier. Some revocations start together with a call that opposes them."""
        generator = random.Random(self.seed)
        weights = [OWN_WEIGHTS.get(it, WEIGHTS) for it in THREADS]
        plans = [[(name, None, None) for name in generator.choices(list(it), list(it.values()), k=CALLS_PER_THREAD)] for it in weights]
        first, second, third = generator.sample(USERS, 3)
        revocations = generator.choices(list(REVERSALS), k=4)
        for together in [
            [(first, revocations[0], second), (second, revocations[1], first)],
            [(ROOT, revocations[2], third), (third, REVERSALS[revocations[2]], third)],
            [(ROOT, "PutKeyPolicy", None), (IN_KEY_POLICY, "PutKeyPolicy", None)],
            [(ROOT, revocations[3], PARTNER)],
            [(ROOT, "RevokeGrant", (SHARED_KEY, PARENT_GRANT, self.parent_grant))],
        ]:
            step, barrier = generator.randrange(CALLS_PER_THREAD // 3, CALLS_PER_THREAD), threading.Barrier(len(together), timeout=300)
            for caller, operation, target in together:
                thread = generator.choice([index for index, it in enumerate(THREADS) if it == caller])
                plans[thread].insert(step, (operation, target, barrier))
        return plans

    def call_in_turn(self, thread, plan):
        duration, denials = 0, 0
        with self.connections() as connections:
            for step, (operation, target, barrier) in enumerate(plan):
                generator = random.Random(f"{self.seed}/{thread}/{step}")
                front_end = generator.randrange(len(connections))
                abandon_after = generator.uniform(0, duration) if generator.random() < ABANDONED_SHARE else None
                if barrier:
                    barrier.wait()
                elif denials >= DENIALS_PER_THREAD:
                    continue
                call = self.perform(connections, front_end, self.generate(operation, THREADS[thread], generator.choice, target), abandon_after)
                duration = call.end - call.start if call.outcome == OK else duration
                denials += call.outcome in ("AccessDenied", "UnrecognizedClient")

    def run(self):
        with ThreadPoolExecutor(len(THREADS)) as threads:
            list(threads.map(self.call_in_turn, itertools.count(), self.plan()))

    def tables(self):
        kms, names = self.account.kms, {arn.split("/")[1]: key for key, arn in self.keys.items()}
        aliases = [it for it in kms.list_aliases()["Aliases"] if "TargetKeyId" in it]
        yield ("aliases", ""), [(it["AliasName"].removeprefix("alias/"), names[it["TargetKeyId"]]) for it in aliases]
        yield ("keys", ""), [(it["KeyArn"], "") for it in kms.list_keys()["Keys"]]
        for key, arn in self.keys.items():
            yield ("grants", key), [(it["Name"] or it["GrantId"], "") for it in kms.list_grants(KeyId=arn)["Grants"]]
            yield ("tags", key), [(it["TagKey"], it["TagValue"]) for it in kms.list_resource_tags(KeyId=arn)["Tags"]]
            yield ("policy", key), [("", json.loads(kms.get_key_policy(KeyId=arn)["Policy"])["Statement"][0]["Sid"])]
        for user in self.policies:
            iam = self.owner(user).iam
            yield ("access key", user), [("", "") for it in iam.list_access_keys(UserName=user)["AccessKeyMetadata"] if it["Status"] == "Active"]
            yield ("attached", user), [("", "") for _ in iam.list_attached_user_policies(UserName=user)["AttachedPolicies"]]

    def read_final_state(self):
        """No call may be in progress. Counts that no call shows are read by filling their quotas."""
        start = time.monotonic()
        for table, entries in self.tables():
            self.calls.append(Call("read", READ, table=table, value=frozenset(entries), start=start, end=time.monotonic(), outcome=OK))
        with self.connections() as connections:
            for session in self.sessions:
                connections[0].send(session, "sts:GetCallerIdentity", {}, "read")
                assert connections[0].receive()[0] is None, f"the session {session['AccessKeyId']} is lost"
            for operation, key in [("CreateKey", 0), ("GetSessionToken", 0), *itertools.product(["AssumeRole", "CreateAlias"], range(len(KEYS)))]:
                for _ in range(max(QUOTAS)):
                    if self.perform(connections, 0, self.generate(operation, ROOT, lambda it, key=key: it[key])).outcome != OK:
                        break

    def history(self):
        """The calls, and the outcomes of their events in the caller's account. An unanswered call gets its new id from its event."""
        outcomes, ids = defaultdict(list), {}
        from_partner = {it.id for it in self.calls if PARTNER in (it.caller, it.table[1])}
        for account in self.account, self.partner:
            for event in records(account.client("cloudtrail")):
                marker, result = event.get("userAgent"), event.get("responseElements") or {}
                if (marker in from_partner) == (account is self.partner):
                    outcomes[marker].append(event.get("errorCode") or OK)
                    if created := result.get("grantId") or result.get("keyMetadata", {}).get("arn"):
                        ids[marker] = created
        return [replace(it, name=it.name or ids.get(it.id, "")) for it in self.calls], outcomes
