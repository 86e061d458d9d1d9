"""Every machine is lost at a random moment, and the backup store brings the keys back."""

import contextlib
import itertools
import os
import random
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from backup_store import delete_state, directory_store, kill_everything, restore, s3_store
from botocore.exceptions import BotoCoreError, ClientError
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, state
from postgres import Postgres
from processes import wait_for
from tenant import refused

RECOVERY_POINT = 10


@contextlib.contextmanager
def token_keys(cluster):
    """Yields a function from a label to the MAC of that PKCS#11 key."""
    command, env = [sys.executable, Path(__file__).with_name("token_keys.py")], os.environ | {"CASEMATE_CONFIG": str(cluster.config)}
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:

        def mac(label):
            process.stdin.write(f"{label}\n".encode())
            answer = process.stdout.readline()
            assert answer, "the application failed"
            return answer

        try:
            yield mac
        finally:
            process.kill()


class Workload(threading.Thread):
    """Writes until a call fails. Each acknowledged write leaves its time and a check."""

    def __init__(self, account, store, mac):
        super().__init__(daemon=True)
        self.account, self.store, self.mac = account, store, mac
        self.checks, self.rounds, self.failure = [], [], None

    def run(self):
        try:
            for number in itertools.count():
                self.write(f"n{number}")
                self.rounds.append(time.monotonic())
                time.sleep(0.2)
        except (AssertionError, OSError, BotoCoreError, ClientError) as error:
            self.failure = error

    def expect(self, check):
        self.checks.append((time.monotonic(), check))

    def expect_to_decrypt(self, key):
        blob = encrypt(self.account.kms, key)
        self.expect(lambda _: assert_decrypts(self.account.kms, blob))

    def write(self, name):
        kms, iam = self.account.kms, self.account.iam
        key = create(kms)
        self.expect_to_decrypt(key)
        kms.rotate_key_on_demand(KeyId=key)
        self.expect_to_decrypt(key)
        self.expect_to_decrypt(create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=self.store))
        tag = self.mac(name)
        self.expect(lambda mac: assert_equal(mac(name), tag))

        disabled = create(kms)
        kms.disable_key(KeyId=disabled)
        self.expect(lambda _: assert_equal(state(kms, disabled), "Disabled"))
        user = self.account.create_user(name)
        iam.delete_access_key(UserName=name, AccessKeyId=user.credentials["AccessKeyId"])
        self.expect(lambda _: assert_revoked(user))


def assert_equal(found, expected):
    assert found == expected


def assert_revoked(user):
    with refused("InvalidClientTokenId"):
        user.sts.get_caller_identity()


def survive_a_disaster(cloud, new_database=None):
    account = cloud.create_account()
    cluster = account.create_cluster().bring_up("ab")
    store = create_store(cluster)
    assert connect(account.kms, store) == "CONNECTED"
    with token_keys(cluster) as mac:
        workload = Workload(account, store, mac)
        workload.start()
        wait_for(lambda: workload.rounds or not workload.is_alive())
        time.sleep(RECOVERY_POINT + random.uniform(0.5, 3))
        assert workload.is_alive(), workload.failure
        lost = kill_everything(cloud)
    workload.join()
    delete_state(cloud)
    cloud.settings.pop("database", None)
    cloud.settings |= {"database": new_database} if new_database else {}

    # A key in a custom key store may have lost its material in the last seconds, which restore reports.
    restored = restore(cloud, check=False)
    print(restored.stdout, restored.stderr)
    assert "The installation is restored" in restored.stdout
    assert restored.returncode == ("\nmissing " in restored.stdout) and "\nmissing service-" not in restored.stdout
    for front_end in cloud.front_ends:
        front_end.start()
    cluster.wait("ACTIVE", 2)
    due = [check for acknowledged, check in workload.checks if acknowledged <= lost - RECOVERY_POINT]
    assert len(due) >= 6
    with token_keys(cluster) as mac:
        for check in due:
            check(mac)
    assert_decrypts(account.kms, encrypt(account.kms, create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)))


@pytest.mark.slow
def test_keys_and_revocations_older_than_ten_seconds_survive():
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        survive_a_disaster(cloud)


@pytest.mark.slow
def test_they_survive_with_postgresql_and_a_write_once_s3_bucket():
    with (
        s3_store() as (backup, s3),
        Postgres() as lost,
        Postgres() as new,
        Cloud(backup=backup, database=lost.url, front_ends=2, hsms={"service_hsms": 3}) as cloud,
    ):
        survive_a_disaster(cloud, new.url)
        versions = s3.list_object_versions(Bucket="backups", Prefix="site/a/")["Versions"]
        assert versions and all(version["IsLatest"] for version in versions), "no object was replaced"
