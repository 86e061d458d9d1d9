"""docs/operate/front-ends.md: keys and credentials that were never used work while PostgreSQL fails over."""

import contextlib
import json
import re
import time
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from daemons import frozen, instances
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, create_store, encrypt
from postgres import Postgres
from processes import loopback_network, wait_for
from records import postgres_insert
from remedies import finding
from tenant import REGION, policy, refused

pytestmark = pytest.mark.slow

LIMITS = {"requests_per_second": 0, "cpu_percent": 0, "cache_staleness_seconds": 3600}
USE = {"Action": "kms:*", "Resource": "*"}
RETRYABLE = "KMSInternalException"


def by_cache(front_end, metric):
    return {name.split('"')[1]: value for name, value in front_end.metrics().items() if name.startswith(f"cache_{metric}{{")}


def wait_until_polled(front_end, postgres):
    wait_for(lambda: postgres.sql("SELECT COUNT(*) FROM unsealed") == "0")
    numbered = time.monotonic()
    wait_for(lambda: time.monotonic() - numbered > front_end.metrics()["cache_staleness_seconds"])


def wait_until_loaded(front_end, postgres):
    wait_until_polled(front_end, postgres)
    entries = None

    def is_loaded():
        return set(by_cache(front_end, "loading").values()) == {0}

    # It may take any time, but must not stall.
    while not is_loaded():
        time.sleep(1)
        wait_for(lambda last=entries: by_cache(front_end, "entries") != last or is_loaded(), front_end.metrics)
        entries = by_cache(front_end, "entries")


def session(account):
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:AssumeRole"})
    role = account.iam.create_role(RoleName="app", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    account.iam.put_role_policy(RoleName="app", PolicyName="use", PolicyDocument=policy(USE))
    starter = account.create_user("starter", {"Action": "sts:AssumeRole", "Resource": "*"})
    return account.using(starter.sts.assume_role(RoleArn=role, RoleSessionName="app")["Credentials"])


class Tenant:
    """An account with everything that a call can depend on. Only the last front end has seen it used."""

    def __init__(self, cloud):
        self.root = root = cloud.create_account()
        self.key, self.disabled = create(root.kms), create(root.kms)
        self.signer = create(root.kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
        root.kms.create_alias(AliasName="alias/app", TargetKeyId=self.key)
        self.blob = encrypt(root.kms, self.key)
        self.user, self.deleted, self.demoted = (root.create_user(name, USE) for name in ("user", "deleted", "demoted"))
        self.session, self.grantee, self.former_grantee = session(root), root.create_user("grantee"), root.create_user("former")
        for user in self.grantee, self.former_grantee:
            self.grant = root.kms.create_grant(KeyId=self.key, GranteePrincipal=user.identity[0], Operations=["Decrypt"])["GrantId"]

    def revoke(self):
        self.root.kms.disable_key(KeyId=self.disabled)
        self.root.kms.revoke_grant(KeyId=self.key, GrantId=self.grant)
        self.root.iam.delete_access_key(UserName="deleted", AccessKeyId=self.deleted.credentials["AccessKeyId"])
        self.root.iam.delete_user_policy(UserName="demoted", PolicyName="inline")

    def assert_served_without_database(self, front_end):
        def kms(caller):
            return caller.client("kms", front_end=front_end)

        for client in map(kms, (self.root, self.user, self.session)):
            assert_decrypts(client, self.blob)
            assert client.generate_data_key(KeyId="alias/app", KeySpec="AES_256")["KeyId"] == self.key
            assert client.describe_key(KeyId="alias/app")["KeyMetadata"]["Arn"] == self.key
            request = {"KeyId": self.signer, "Message": b"text", "SigningAlgorithm": "ECDSA_SHA_256"}
            assert client.verify(Signature=client.sign(**request)["Signature"], **request)["SignatureValid"]
            assert len(client.generate_random(NumberOfBytes=8)["Plaintext"]) == 8
        assert_decrypts(kms(self.grantee), self.blob)
        for caller, code in (self.former_grantee, "AccessDeniedException"), (self.demoted, "AccessDeniedException"), (self.deleted, RETRYABLE):
            with refused(code):
                kms(caller).decrypt(CiphertextBlob=self.blob)
        for key, code in (self.disabled, "DisabledException"), ("alias/unknown", RETRYABLE):
            with refused(code):
                encrypt(kms(self.root), key)


def test_what_was_never_used_works_through_two_failovers_and_revocations_hold():
    with loopback_network() as network, Postgres(f"127.{network}.2.1") as first, Postgres(f"127.{network}.2.2", primary=first) as second:
        first.set("synchronous_standby_names", "ANY 1 (*)")
        with Cloud(database=f"postgres://casemate@{first.address},{second.address}/postgres", front_ends=2, limits=LIMITS) as cloud:
            idle = cloud.front_ends[0]
            scanned = Tenant(cloud)
            idle.kill()
            idle.start()
            followed = Tenant(cloud)
            wait_until_loaded(idle, first)
            for tenant in scanned, followed:
                tenant.revoke()
            wait_until_loaded(idle, first)
            assert "complete; 6 keys, 14 credentials" in cloud.command("status", check=False).stdout

            first.kill()
            for tenant in scanned, followed:
                tenant.assert_served_without_database(idle)
            assert idle.health("/readyz")[0] == 200

            # The failover empties the caches.
            second.promote()
            wait_until_loaded(idle, second)
            with second.frozen():
                followed.assert_served_without_database(idle)


def test_a_front_end_logs_in_to_a_custom_key_store_without_the_database():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=3, limits=LIMITS) as cloud:
        account, idle = cloud.create_account(), cloud.front_ends[1]
        store = create_store(account.create_cluster().bring_up("ab"))
        assert connect(account.kms, store) == "CONNECTED"
        wait_until_polled(cloud.front_end, postgres)
        blob = encrypt(account.kms, create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))
        wait_until_loaded(idle, postgres)
        with postgres.frozen():
            assert_decrypts(account.client("kms", front_end=idle), blob)


def succeeds(call):
    with contextlib.suppress(ClientError):
        return call()
    return None


def test_a_front_end_logs_in_to_the_service_cluster_again_without_the_database():
    with Postgres() as postgres, Cloud(database=postgres.url, hsms={"grace_seconds": 3600}, limits=LIMITS) as cloud:
        account = cloud.create_account()
        key, user = create(account.kms), account.create_user("app", USE)
        wait_until_loaded(cloud.front_end, postgres)
        # A credential that was loaded again is decrypted by its next use, so only the user's needs an HSM below.
        encrypt(account.kms, key)
        postgres.kill()
        # Each failure discards a login: that of KMS, and the one that decrypts credentials.
        with frozen(instances(cloud)):
            for caller, code in (account, "KeyUnavailableException"), (user, RETRYABLE):
                with refused(code):
                    encrypt(caller.kms, key)
        assert_decrypts(user.kms, wait_for(lambda: succeeds(lambda: encrypt(user.kms, key))))
        postgres.start()


def test_a_change_that_cannot_be_read_stops_only_its_account():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS) as cloud:
        changed, other = cloud.create_account(), cloud.create_account()
        keys = {account: create(account.kms) for account in (changed, other)}
        wait_until_loaded(cloud.front_end, postgres)
        # The front end hears of the change, and cannot read it before the server dies.
        postgres.sql("ALTER TABLE accounts RENAME TO hidden")
        postgres.sql(f"INSERT INTO unsealed VALUES ('{json.dumps([{'table': 'accounts', 'id': changed.id, 'scope': ''}])}')")
        wait_until_polled(cloud.front_end, postgres)
        postgres.kill()
        assert_decrypts(other.kms, encrypt(other.kms, keys[other]))
        with refused(RETRYABLE):
            encrypt(changed.kms, keys[changed])
        postgres.start()
        postgres.sql("ALTER TABLE hidden RENAME TO accounts")


def allow(account, key, user):
    return account.kms.create_grant(KeyId=key, GranteePrincipal=user.identity[0], Operations=["Encrypt"])["GrantId"]


def test_the_write_of_a_grant_sends_only_the_calls_that_may_depend_on_it_to_the_database():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS) as cloud:
        owner = cloud.create_account()
        key, fresh = create(owner.kms), create(owner.kms)
        steady, changed = owner.create_user("steady"), owner.create_user("changed")
        barred = owner.create_user("barred", USE | {"Effect": "Deny"})
        allow(owner, key, steady)
        written = {key: allow(owner, key, changed), fresh: "first"}
        wait_until_loaded(cloud.front_end, postgres)

        # The front end hears of the writes, and can read neither keys nor grants.
        postgres.sql("ALTER TABLE kms_keys RENAME TO hidden_keys; ALTER TABLE kms_grants RENAME TO hidden_grants")
        changes = [{"table": "kms_grants", "id": grant, "scope": f"{REGION}/{arn.split('/')[1]}"} for arn, grant in written.items()]
        postgres.sql(f"INSERT INTO unsealed VALUES ('{json.dumps(changes)}')")
        wait_until_polled(cloud.front_end, postgres)

        assert encrypt(steady.kms, key)
        for arn in written:
            assert_decrypts(owner.kms, encrypt(owner.kms, arn))
            for caller, code in (barred, "AccessDeniedException"), (changed, RETRYABLE):
                with refused(code):
                    encrypt(caller.kms, arn)
        postgres.sql("ALTER TABLE hidden_keys RENAME TO kms_keys; ALTER TABLE hidden_grants RENAME TO kms_grants")


def test_the_first_grant_of_a_key_and_the_revocation_of_its_last_hold_without_the_database():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS) as cloud:
        owner = cloud.create_account()
        user = owner.create_user("app")
        granted, revoked, untouched = (create(owner.kms) for _ in range(3))
        last = allow(owner, revoked, user)
        wait_until_loaded(cloud.front_end, postgres)
        allow(owner, granted, user)
        owner.kms.revoke_grant(KeyId=revoked, GrantId=last)
        wait_until_loaded(cloud.front_end, postgres)

        postgres.kill()
        assert encrypt(user.kms, granted)
        for key in revoked, untouched:
            with refused("AccessDeniedException"):
                encrypt(user.kms, key)
        postgres.start()


def test_where_the_grants_do_not_fit_a_call_that_a_policy_allows_reads_none():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS | {"preload_mib": 1, "on_use_mib": 1}) as cloud:
        owner = cloud.create_account()
        user, keys = owner.create_user("app"), [create(owner.kms) for _ in range(8)]
        grants = [allow(owner, key, user) for key in keys]
        cloud.front_end.kill()
        for grant in grants:
            copy(cloud, postgres, "kms_grants", 300, (grant, f"repeat(md5('{grant}' || n), 2)"))
        cloud.front_end.start()
        wait_until_loaded(cloud.front_end, postgres)
        assert all(encrypt(user.kms, key) for key in keys)

        with postgres.frozen():
            assert all(encrypt(owner.kms, key) for key in keys)
        assert {name for name, overflows in by_cache(cloud.front_end, "overflows").items() if overflows} == {"grants"}


def copy(cloud, postgres, table, count, *replacements):
    """Copies the record that has the first text. Each replacement is a text and an SQL expression of the copy's number `n`."""
    columns = ["id", "scope", "body"]
    for text, expression in replacements:
        columns = [f"replace({column}, '{text}', {expression})" for column in columns]
    rows = f"SELECT {', '.join(columns)} FROM {table}, generate_series(1, {count}) n WHERE strpos(id, '{replacements[0][0]}') > 0"
    postgres.sql(f"{postgres_insert(cloud.directory, table, rows)}; ANALYZE {table}")


def populate(cloud, postgres, keys, credentials):
    """Restarts with an alias for each key and a grant on every tenth. The copies share one material, and the copied sessions cannot sign."""
    account = cloud.create_account()
    key, caller = create(account.kms), session(account)
    account.kms.create_alias(AliasName="alias/original", TargetKeyId=key)
    grant = account.kms.create_grant(KeyId=key, GranteePrincipal=caller.identity[0], Operations=["Decrypt"])["GrantId"]
    cloud.front_end.kill()
    key_id, alias = (key.split("/")[1], "md5(n::text)::uuid::text"), ("alias/original", "'alias/copy-' || n")
    copy(cloud, postgres, "kms_keys", keys - 1, key_id, alias)
    copy(cloud, postgres, "kms_aliases", keys - 1, alias, key_id)
    copy(cloud, postgres, "kms_grants", keys // 10 - 1, (grant, "repeat(md5(n::text), 2)"), key_id)
    copy(cloud, postgres, "access_keys", credentials - 3, (caller.credentials["AccessKeyId"], "'ASIA' || lpad(n::text, 16, '0')"))
    cloud.front_end.start()
    wait_until_loaded(cloud.front_end, postgres)
    return caller


def test_status_says_what_does_not_fit():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS | {"preload_mib": 1}) as cloud:
        caller = populate(cloud, postgres, keys=1000, credentials=10)
        status = cloud.command("status", check=False).stdout
        assert "WARNING: Not all keys fit in the cache" in status and "Raise `limits.preload_mib`" in status
        assert {name for name, overflows in by_cache(cloud.front_end, "overflows").items() if overflows} == {"keys", "aliases", "grants"}
        assert sum(by_cache(cloud.front_end, "bytes").values()) <= 2**20
        assert_decrypts(caller.kms, encrypt(caller.kms, "alias/copy-999"))
        # Keys leave room for new credentials.
        cloud.create_account()
        wait_until_loaded(cloud.front_end, postgres)
        assert by_cache(cloud.front_end, "entries")["credentials"] == 11


def test_one_accounts_sessions_and_keys_displace_only_its_own():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS | {"preload_mib": 1}) as cloud:
        earlier = Tenant(cloud)
        greedy = populate(cloud, postgres, keys=1000, credentials=2000)
        later = Tenant(cloud)
        for tenant in earlier, later:
            tenant.revoke()
        wait_until_loaded(cloud.front_end, postgres)
        for records in "credentials", "keys":
            assert greedy.id in finding(cloud, f"Not all {records} fit")["cause"]
        assert sum(by_cache(cloud.front_end, "bytes").values()) <= 2**20
        postgres.kill()
        for tenant in earlier, later:
            tenant.assert_served_without_database(cloud.front_end)
        postgres.start()


def test_only_memory_limits_the_keys_and_credentials_that_work_without_the_database():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS | {"preload_mib": 800}) as cloud:
        caller = populate(cloud, postgres, keys=135_000, credentials=70_000)
        assert "complete; 135000 keys, 70000 credentials" in cloud.command("status", check=False).stdout
        postgres.kill()
        for number in range(1, 135_000, 499):
            assert_decrypts(caller.kms, encrypt(caller.kms, f"alias/copy-{number}"))
        postgres.start()


def test_100_000_keys_and_50_000_credentials_take_less_than_500_mib():
    with Postgres() as postgres, Cloud(database=postgres.url, limits=LIMITS) as cloud:
        front_end, caller = cloud.front_end, populate(cloud, postgres, keys=100_000, credentials=50_000)
        # The second filling must reuse the memory of the first.
        postgres.kill()
        postgres.start()
        start = time.monotonic()
        wait_until_loaded(front_end, postgres)
        seconds, entries = time.monotonic() - start, by_cache(front_end, "entries")
        assert [entries[it] for it in ("keys", "aliases", "grants", "credentials")] == [100_000, 100_000, 10_000, 50_000]
        postgres.kill()
        for number in range(1, 100_000, 499):
            assert_decrypts(caller.kms, encrypt(caller.kms, f"alias/copy-{number}"))
        peak_mib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{front_end.process.pid}/status").read_text())[1]) / 1024
        print(f"refilled in {seconds:.0f} s; peak memory {peak_mib:.0f} MiB; estimates {by_cache(front_end, 'bytes')}")
        postgres.start()
        assert peak_mib < 500
