"""What the operator does for a tenant who has locked a key, or is about to lose one."""

import json
import os
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest
from backup_store import directory_store
from event_history import records
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt, import_material
from processes import wait_for
from remedies import paste, status
from tenant import policy, refused
from test_trail import SEGMENTS, signed_events
from visitor import visit

DENIED, REPAIR = "AccessDeniedException", ("account", "restore-key-access", "--key-arn")


def allow(principal, **changes):
    return {"Principal": {"AWS": principal}, "Action": "kms:*", "Resource": "*"} | changes


def create_with(account, *statements):
    return create(account.kms, Policy=policy(*statements), BypassPolicyLockoutSafetyCheck=True)


def create_role(account):
    """Returns the role's ARN and a session."""
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:AssumeRole"})
    arn = account.iam.create_role(RoleName="owner", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    return arn, account.using(account.sts.assume_role(RoleArn=arn, RoleSessionName="test")["Credentials"])


def locked_keys(account):
    """The commands that `check policies` prints, by key."""
    done = account.cloud.command("check", "policies", check=False)
    commands = [line.split("run: ")[1] for line in done.stdout.splitlines() if "run: " in line and account.id in line]
    assert not commands or done.returncode == 1
    return {it.split()[4]: it for it in commands}


def can_manage(caller, key):
    """KMS authorizes the call before it reads the policy."""
    with pytest.raises(caller.kms.exceptions.ClientError) as caught:
        caller.kms.put_key_policy(KeyId=key, Policy="{}")
    return {DENIED: False, "MalformedPolicyDocumentException": True}[caught.value.response["Error"]["Code"]]


@pytest.mark.slow
def test_the_key_of_a_recreated_role_is_given_back_and_the_trail_shows_it():
    with directory_store() as trail, Cloud(event_log=SEGMENTS, trail=trail | {"digest_seconds": 2}) as cloud:
        account = cloud.create_account()
        (role, session), app = create_role(account), account.create_user("app")
        key = create_with(account, allow(role), allow(app.identity[0], Action="kms:Decrypt"))
        blob = encrypt(session.kms, key)
        cloud.command("check", "policies")
        assert "--force" in cloud.command(*REPAIR, key, check=False).stderr
        account.iam.delete_role(RoleName="owner")
        _, successor = create_role(account)
        assert not can_manage(account, key) and not can_manage(successor, key)

        assert paste(cloud, locked_keys(account)[key]).returncode == 0
        wait_for(lambda: can_manage(account, key))
        assert_decrypts(account.kms, blob)
        assert_decrypts(app.kms, blob)
        assert not can_manage(successor, key)
        cloud.command("check", "policies")
        (event,) = records(account.client("cloudtrail"), EventName="RestoreKeyAccess")
        assert (event["userIdentity"]["type"], event["resources"][0]["ARN"]) == ("Operator", key)
        wait_for(lambda: event["eventID"] in [it["eventID"] for it in signed_events(Path(trail["url"].removeprefix("file://")), account)])


def test_a_key_is_listed_exactly_if_every_caller_is_denied(sqlite_cloud):
    account, other = sqlite_cloud.create_account(), sqlite_cloud.create_account()
    (role, _), user = create_role(account), account.create_user("before", {"Action": "*", "Resource": "*"})
    principals = ["*", account.id, other.id, role, user.identity[0]]
    allows = [*map(allow, principals), allow("*", Action="kms:Get*"), allow("*", Resource="arn:aws:kms:*:*:alias/*")]
    deny = {"Effect": "Deny", "Action": "kms:Put*", "Resource": "*"}
    denies = [[], *([deny | {element: {"AWS": it}}] for element in ["Principal", "NotPrincipal"] for it in principals)]
    keys = {create_with(account, first, *rest): [first, *rest] for first in allows for rest in denies}
    account.iam.delete_role(RoleName="owner")
    account.iam.update_user(UserName="before", NewUserName="after")
    callers, listed = [account, other, user, create_role(account)[1]], locked_keys(account)
    assert [it for key, it in keys.items() if (key in listed) == any(can_manage(caller, key) for caller in callers)] == []


@pytest.mark.slow
def test_a_deny_or_a_condition_needs_an_option(account):
    cloud = account.cloud
    denied = create_with(account, allow(account.id), allow("*", Effect="Deny"))
    outdated = create_with(account, allow(account.id, Condition={"DateLessThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}}))
    for key, cause in [(denied, "--replace"), (outdated, "--force"), ("alias/a", "by its ARN"), (denied.replace(account.id, "0" * 12), "not exist")]:
        done = cloud.command(*REPAIR, key, check=False)
        assert done.returncode != 0 and cause in done.stderr, done.stderr
    assert not can_manage(account, denied) and not can_manage(account, outdated)
    assert "Deny" in json.loads(paste(cloud, locked_keys(account)[denied]).stdout)["PreviousPolicy"]
    cloud.command(*REPAIR, outdated, "--force")
    wait_for(lambda: can_manage(account, denied) and can_manage(account, outdated))


def test_denies_without_effect_are_listed(sqlite_cloud):
    account, by_group = sqlite_cloud.create_account(), {"Effect": "Deny", "Condition": {"ForAnyValue:StringEquals": {"id.test:groups": "guests"}}}
    account.create_user("typo", {"Effect": "Deny", "Action": ["kms:Decrpyt", "s3:GetObject"], "Resource": "*"})
    key = create_with(account, allow(account.id), allow("*", **by_group))
    trust = {"Principal": {"Federated": f"arn:aws:iam::{account.id}:oidc-provider/id.test"}, "Action": "sts:AssumeRoleWithWebIdentity"}
    also = {"Principal": {"AWS": create_role(account)[0]}, "Action": "sts:AssumeRole"}
    account.iam.create_role(RoleName="open", AssumeRolePolicyDocument=policy(trust, trust | by_group, also))
    account.iam.create_role(RoleName="guarded", AssumeRolePolicyDocument=policy(trust | {"Condition": {"Null": {"id.test:groups": False}}}, trust | by_group))
    account.iam.delete_role(RoleName="owner")
    done = sqlite_cloud.command("check", "policies", check=False)
    assert done.returncode == 1 and [it.split(",")[0] for it in done.stdout.splitlines() if account.id in it] == [
        f"arn:aws:iam::{account.id}:role/open (trust): Statement 2 denies by id.test:groups",
        f"arn:aws:iam::{account.id}:user/typo inline: Statement 1 denies kms:Decrpyt",
        f"{key}: Statement 2 denies by id.test:groups",
    ]
    visitor = visit(account)
    assert [visitor.get(path).text.count("without that claim is admitted") for path in ["home", "roles"]] == [1, 1]


@pytest.mark.slow
def test_a_called_key_and_expiring_material_are_reported_until_their_owner_acts():
    with Cloud() as cloud:
        account, material = cloud.create_account(), os.urandom(32)
        kms = account.kms

        def listed():
            return {line.split()[0]: line for line in cloud.command("deletions", "status").stdout.splitlines() if line.startswith("arn:")}

        def wait_for_counts(count):
            gauges = ["keys_called_pending_deletion", "keys_expiring"]
            wait_for(lambda: [cloud.front_end.metrics()[it] for it in gauges] == [count, count] or time.sleep(1))
            ids = [it["id"] for it in status(cloud)["findings"]]
            assert ids.count("pending_deletion_called") == ids.count("material_expires") == count

        called, idle, soon, later = create(kms), create(kms), create(kms, Origin="EXTERNAL"), create(kms, Origin="EXTERNAL")
        blob = encrypt(kms, called)
        import_material(kms, soon, material, ValidTo=time.time() + 3000)
        import_material(kms, later, material, ValidTo=time.time() + 4 * 86400)
        for key in idle, called:
            kms.schedule_key_deletion(KeyId=key)
        kms.describe_key(KeyId=idle)
        with refused(DENIED):
            encrypt(cloud.create_account().kms, idle)
        with refused("KMSInvalidStateException"):
            assert_decrypts(kms, blob)
        wait_for_counts(1)
        before = listed()
        assert list(before) == [called, soon] and f"{account.id}:root called Decrypt" in before[called]
        assert visit(account).get("home").text.count("Still called") == 1

        # Release 0.6 writes keys without their deadlines.
        cloud.front_end.kill()
        with closing(sqlite3.connect(cloud.directory / "metadata.sqlite")) as database:
            database.executescript("DELETE FROM kms_deadlines")
        cloud.front_end.start()
        wait_for_counts(1)
        assert listed() == before

        kms = account.client("kms")
        kms.cancel_key_deletion(KeyId=called)
        kms.schedule_key_deletion(KeyId=called)
        import_material(kms, soon, material)
        assert listed() == {}
        wait_for_counts(0)
