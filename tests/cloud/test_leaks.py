"""`rotate-credentials`, and the page on what to do after a leak."""

import contextlib
import gzip
import hashlib
import hmac
import json
import os
import re
import shutil
import socket
import sqlite3
import ssl
import subprocess
import threading
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock

import pytest
from backup_store import delete_state, directory_store, drill, kill_everything, restore, store_directory, wait_until_shipped
from botocore.exceptions import ClientError
from daemons import generate_key, has_key, instances
from disasters import dump_database, query, restore_database
from installation import Cloud, toml
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, state
from pool import Host, Pool
from postgres import Postgres
from processes import BIN, ROOT, run, wait_for
from released import FIXTURES, NETWORK, unpack
from tenant import ADMIN, policy, refused
from test_released import assert_everything_works
from test_trail import SEGMENTS, change, faults, wait_until_signed

pytestmark = pytest.mark.slow
COMPLETE = "The rotation is complete."
NO_ROTATION = "No rotation is in progress, and nothing was replaced."


def credentials_of(cloud):
    return json.loads((cloud.directory / "credentials.json").read_text())


def derive(credentials, label):
    return hmac.new(credentials["service_secret"].encode(), label.encode(), hashlib.sha256).hexdigest()


def rotate(cloud, *options, **settings):
    return cloud.command("rotate", "credentials", *options, cwd=cloud.directory, timeout=900, **settings)


def left(done):
    assert done.returncode == 1 and COMPLETE not in done.stdout, done.stdout + done.stderr
    return re.findall(r"^left (\S+): ", done.stdout, re.MULTILINE)


def remedies(cloud, summary):
    findings = json.loads(cloud.command("status", "--json", check=False).stdout)["findings"]
    return [step["command"] for it in findings if it["summary"].startswith(summary) for step in it["remedy"]]


def service_cli(cloud, credentials, user, *arguments, root=None, **options):
    """Runs `casemate` on the first service cluster, with a login from `credentials`."""
    address = re.search(r'^listen = "(.*)"', (instances(cloud, "service-1-hsm")[0] / "hsmd.toml").read_text(), re.MULTILINE)[1]
    config = cloud.directory / "service.toml"
    config.write_text(toml({"cluster": {"id": "any", "ca": str(root or cloud.directory / "service-root.crt"), "addresses": [address]}}))
    password = credentials["service_admin_password"] if user == "admin" else derive(credentials, f"password/service-1/{user}")
    env = {"CASEMATE_CONFIG": str(config), "CASEMATE_ROLE": "admin" if user == "admin" else "crypto-user", "CASEMATE_PIN": f"{user}:{password}"}
    return run(BIN / "casemate", *arguments, env=env, cwd=cloud.directory, **options)


def logins_that_work(cloud, credentials):
    attempts = {user: service_cli(cloud, credentials, user, "user", "list", check=False) for user in ("admin", "control-plane", "kms")}
    assert all(done.returncode == 0 or "password" in done.stdout + done.stderr for done in attempts.values()), attempts
    return [user for user, done in attempts.items() if done.returncode == 0]


def write_ca(ca, directory):
    (directory / "ca.crt").write_text(ca["certificate"])
    (directory / "ca.key").write_text(ca["key"])
    return directory / "ca.crt", directory / "ca.key"


def provider_ports_that_accept(cloud, credentials, scratch):
    """The daemons whose port 2225 admits a client certificate from the newest CA of `credentials`."""
    certificate, key = write_ca(credentials["authorities"][-1], scratch)
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", scratch / "client.key"]
    extensions = ["-addext", "extendedKeyUsage=clientAuth", "-addext", "basicConstraints=CA:FALSE"]
    run("openssl", "req", "-x509", *new_key, "-subj", "/CN=client", "-CA", certificate, "-CAkey", key, *extensions, "-out", scratch / "client.crt")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(scratch / "client.crt", scratch / "client.key")
    accepting = []
    for daemon in instances(cloud):
        address = re.search(r'peer_listen = "(.*):', (daemon / "hsmd.toml").read_text())[1]
        with socket.create_connection((address, 2225), timeout=60) as plain, context.wrap_socket(plain) as connection:
            # TLS 1.3 reports a refused certificate only at the first read. Malformed input ends an admitted connection.
            try:
                with contextlib.suppress(OSError):
                    connection.sendall(b"\xff" * 64)
                connection.recv(1)
                accepting.append(daemon.name)
            except ssl.SSLError as error:
                assert "ALERT" in str(error), error
    return accepting


def opens_disk(daemon, passphrase, scratch):
    """Starts a daemon on a copy of only the sealed secrets. It asks for their log once it has opened them."""
    shutil.rmtree(scratch / "data", ignore_errors=True)
    (scratch / "data").mkdir(mode=0o700)
    shutil.copy(daemon / "data/module.sealed", scratch / "data")
    (scratch / "passphrase").write_text(passphrase)
    sealing = {"provider": "passphrase", "file": str(scratch / "passphrase")}
    (scratch / "copy.toml").write_text(toml({"data_directory": str(scratch / "data"), "listen": "127.0.0.1:0", "sealing": sealing}))
    said = run(BIN / "casemate-hsmd", "--config", scratch / "copy.toml", check=False).stderr
    assert "passphrase is wrong" in said or "but no log" in said, said
    return "but no log" in said


class Load(threading.Thread):
    """Decrypts and asks for random bytes on every front end, with clients that do not retry."""

    def __init__(self, account, blobs):
        super().__init__()
        self.clients = [account.client("kms", front_end=it) for it in account.cloud.front_ends]
        self.blobs, self.ending, self.calls, self.failures = blobs, threading.Event(), 0, []

    def run(self):
        while not self.ending.wait(0.1):
            for kms, blob in ((kms, blob) for kms in self.clients for blob in self.blobs):
                try:
                    assert_decrypts(kms, blob)
                    kms.generate_random(NumberOfBytes=1)
                    self.calls += 1
                except Exception as error:  # noqa: BLE001 (the test reports it)
                    self.failures.append(error)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.join()


def follow_the_page(cloud):
    blocks = re.findall(r"```sh with=cloud\n(.*?)```", (ROOT / "docs/security/leaks.md").read_text(), re.DOTALL)
    (block,) = (it for it in blocks if "revoke-credentials" in it)
    env = {"PATH": f"{BIN}:{os.environ['PATH']}", "CASEMATE_CLOUD_CONFIG": str(cloud.front_end.config)}
    return run("bash", "-eu", "-o", "pipefail", "-c", block.replace("/dev/shm/", ""), cwd=cloud.directory, env=env, timeout=900).stdout


def with_leak(cloud, leak, *words, **options):
    """Runs `casemate-cloud` with only the credentials and the database in `leak`."""
    (leak / "cloud.toml").write_text(toml(cloud.settings | {"listen": cloud.front_end.address}))
    return run(BIN / "casemate-cloud", *words, "--config", leak / "cloud.toml", **options)


def test_leaked_credentials_and_database_use_no_key_once_the_page_is_followed(tmp_path):
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        root = cloud.create_account()
        cluster = root.create_cluster().bring_up("ab")
        generate_key(cluster, "own")
        store = create_store(cluster)
        assert connect(root.kms, store) == "CONNECTED"
        blobs = [encrypt(root.kms, create(root.kms)), encrypt(root.kms, create(root.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))]
        user = root.create_user("app", {"Action": ["kms:*", "sts:*"], "Resource": "*"})
        role = root.iam.create_role(RoleName="role", AssumeRolePolicyDocument=policy({"Principal": {"AWS": user.identity[0]}, "Action": "sts:AssumeRole"}))
        root.iam.put_role_policy(RoleName="role", PolicyName="kms", PolicyDocument=policy({"Action": "kms:*", "Resource": "*"}))
        session = root.using(user.sts.assume_role(RoleArn=role["Role"]["Arn"], RoleSessionName="stolen")["Credentials"])
        wait_until_shipped(cloud, cluster)

        leak = tmp_path / "leak"
        leak.mkdir()
        shutil.copy(cloud.directory / "credentials.json", leak)
        shutil.move(dump_database(cloud), leak / "metadata.sqlite")
        old, (service,), daemons = credentials_of(cloud), instances(cloud, "service-1"), [it.name for it in instances(cloud)]
        old_passphrase, old_store = derive(old, f"passphrase/{service.name}"), query(cloud, "SELECT body FROM kms_stores")
        sealed = {file: file.read_bytes() for file in cloud.directory.glob("instances/*/data/*.sealed")}
        # Each check is shown to succeed while the leak is good.
        assert "hold the same keys" in with_leak(cloud, leak, "check", "keys").stdout
        assert logins_that_work(cloud, old) == ["admin", "control-plane", "kms"]
        assert provider_ports_that_accept(cloud, old, tmp_path) == daemons
        assert opens_disk(service, old_passphrase, tmp_path)
        for stolen in (root, user, session):
            assert_decrypts(stolen.kms, blobs[0])

        output = follow_the_page(cloud)
        assert COMPLETE in output and "not replaced: the API's TLS key" in output

        assert "cannot examine service-1" in with_leak(cloud, leak, "check", "keys", check=False).stderr
        assert logins_that_work(cloud, old) == []
        assert provider_ports_that_accept(cloud, old, tmp_path) == []
        assert not opens_disk(service, old_passphrase, tmp_path)
        assert len(sealed) == 4 and all(file.read_bytes() != before for file, before in sealed.items())
        old_root, _ = write_ca(old["service_root"], tmp_path)
        assert service_cli(cloud, credentials_of(cloud), "admin", "user", "list", root=old_root, check=False).returncode != 0
        for stolen, blob in ((stolen, blob) for stolen in (root, user, session) for blob in blobs):
            with refused("UnrecognizedClientException"):
                assert_decrypts(stolen.kms, blob)

        # A leaked row is no longer authentic, and neither is the key store's password in it.
        with contextlib.closing(sqlite3.connect(leak / "metadata.sqlite")) as database:
            row = database.execute("SELECT id, scope, body FROM access_keys WHERE id = ?", [root.credentials["AccessKeyId"]]).fetchone()
        query(cloud, "INSERT INTO access_keys VALUES (:id, :scope, :body)", **dict(zip(("id", "scope", "body"), row, strict=True)))
        with pytest.raises(ClientError):
            assert_decrypts(root.kms, blobs[0])
        assert f"refused access_keys {row[0]}" in cloud.command("check", "records", check=False).stdout
        query(cloud, "DELETE FROM access_keys WHERE id = :id", id=row[0])
        assert query(cloud, "SELECT body FROM kms_stores") != old_store

        # The owner keeps everything, also after the loss of every machine.
        owner = cluster.account = root.using(json.loads((cloud.directory / f"root-{root.id}.json").read_text()))
        assert logins_that_work(cloud, credentials_of(cloud)) == ["admin", "control-plane", "kms"]
        for is_restored in (False, True):
            if is_restored:
                wait_until_shipped(cloud, cluster)
                kill_everything(cloud)
                delete_state(cloud)
                assert "pass the recovery key that it wrote" in restore(cloud, check=False).stderr
                restore(cloud, key=cloud.directory / "recovery-2.key")
                cloud.front_end.start()
            cluster.wait("ACTIVE", 2)
            assert has_key(cluster, "own")
            for blob in blobs:
                assert_decrypts(owner.kms, blob)


def test_keys_stay_usable_on_two_front_ends_and_under_enforced_mtls():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2, hsms={"service_hsms": 3}) as cloud:
        account = cloud.create_account()
        kms, cluster = account.kms, account.create_cluster().bring_up("ab")
        store = create_store(cluster)
        request = run("openssl", "req", "-new", "-key", cluster.ca_key, "-subj", "/CN=workstation").stdout
        (cluster.directory / "client.crt").write_text(cluster.sign(request))
        for anchor in (cluster.ca, cloud.directory / "kms-client-root.crt"):
            registered = cluster.casemate("cluster", "mtls", "register-trust-anchor", "--path", anchor, "--json", env=ADMIN)
        with cluster.config.open("a") as config:
            config.write('\n[client]\ncertificate = "client.crt"\nkey = "ca.key"\n')
        cluster.casemate("cluster", "mtls", "set-enforcement", "--level", "cluster", env=ADMIN)
        assert connect(kms, store) == "CONNECTED"
        blobs = [encrypt(kms, create(kms)), encrypt(kms, create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))]

        with Load(account, blobs) as load:
            assert COMPLETE in rotate(cloud).stdout
        assert load.calls > 0 and not load.failures

        reference = re.search(r"0x[0-9a-f]+", registered.stdout)[0]
        cluster.casemate("cluster", "mtls", "deregister-trust-anchor", "--certificate-reference", reference, env=ADMIN)
        cluster.casemate("cluster", "mtls", "register-trust-anchor", "--path", cloud.directory / "kms-client-root.crt", env=ADMIN)
        cloud.command("check", "keys")


def test_the_trail_continues_under_a_new_key():
    with directory_store() as trail, Cloud(trail=trail | {"digest_seconds": 2}, event_log=SEGMENTS) as cloud:
        account, store = cloud.create_account(), Path(trail["url"].removeprefix("file://"))

        def newest_signer():
            wait_until_signed(store, account, change(account))
            newest = max(store.glob(f"AWSLogs/{account.id}/CloudTrail-Digest/**/*.json.gz"))
            return json.loads(gzip.decompress(newest.read_bytes()))["digestPublicKeyFingerprint"]

        old = newest_signer()
        rotate(cloud)
        assert newest_signer() != old
        cloud.command("check", "trail")


def test_a_restore_to_before_a_rotation_continues_the_trail_of_the_later_key():
    with (
        directory_store() as trail,
        directory_store() as backup,
        Cloud(backup=backup, trail=trail | {"digest_seconds": 2}, event_log=SEGMENTS) as cloud,
    ):
        account, store = cloud.create_account(), Path(trail["url"].removeprefix("file://"))
        wait_until_signed(store, account, change(account))
        wait_until_shipped(cloud)
        moment = datetime.now(UTC).isoformat()
        rotate(cloud)
        wait_until_signed(store, account, change(account))
        wait_until_shipped(cloud)
        kill_everything(cloud)
        delete_state(cloud)
        done = restore(cloud, "all", "--recovery-key", cloud.directory / "recovery-2.key", "--at", moment)
        assert "check trail" not in done.stdout
        cloud.front_end.start()
        wait_until_signed(store, account, change(account))
        checked = cloud.command("check", "trail", "--account-id", account.id, check=False)
        assert "valid digests" in checked.stdout
        # A log file that was waiting for its digest at the kill stays unsigned.
        assert [name for name in faults(checked) if "CloudTrail-Digest" in name] == []


def test_a_killed_rotation_resumes_at_every_stage_and_a_second_one_follows():
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        kms = cloud.create_account().kms
        blob, first = encrypt(kms, create(kms)), credentials_of(cloud)
        command = [BIN / "casemate-cloud", "rotate", "credentials", "--config", cloud.front_end.config]
        assert "no rotation has begun" in rotate(cloud, "--resume", check=False).stderr
        for progress in ["Added new", "uses the new", "Replaced the passwords", "Replaced the escrow", "accepts the old", "Replacing the passwords"]:
            with subprocess.Popen(command, cwd=cloud.directory, stdout=subprocess.PIPE, text=True) as process:
                assert any(progress in line for line in process.stdout), progress
                process.kill()
            cloud.front_end.kill()
            cloud.front_end.start()
            assert_decrypts(kms, blob)
            assert [["casemate-cloud", "rotate", "credentials", "--resume"]] == remedies(cloud, "A rotation")
        assert "casemate_cloud_credentials_rotating 1" in cloud.front_end.request("GET", "/metrics")[1]
        assert COMPLETE in rotate(cloud, "--resume").stdout
        assert not remedies(cloud, "A rotation")
        second = credentials_of(cloud)
        assert len(second["retired_generations"]) == 1 and logins_that_work(cloud, first) == []

        assert "recovery-2.key exists" in rotate(cloud, "--new-key", "recovery-2.key", check=False).stderr
        assert NO_ROTATION in rotate(cloud, "--resume").stdout
        assert credentials_of(cloud) == second
        assert COMPLETE in rotate(cloud).stdout
        assert logins_that_work(cloud, second) == []
        assert sorted(it.name for it in cloud.directory.glob("*.key")) == ["recovery-2.key", "recovery-3.key", "recovery.key"]
        assert_decrypts(kms, blob)
        drill(cloud, key=cloud.directory / "recovery-3.key")


def test_what_a_thief_added_to_a_service_cluster_stops_the_rotation(tmp_path):
    with Cloud() as cloud:
        old = credentials_of(cloud)
        for name in ("intruder", "auditor"):
            service_cli(cloud, old, "admin", "user", "create", "--username", name, "--role", "admin", "--password", "a long password")
        certificate, key = write_ca(old["service_root"], tmp_path)
        run(BIN / "casemate", "cluster", "backup-key", "generate", "--output", tmp_path / "theirs")
        service_cli(cloud, old, "admin", "cluster", "name-recipients", tmp_path / "theirs.pub", "--customer-key", key, "--customer-cert", certificate)
        planted = ["--label", "stored-secrets-1", "--key-length-bytes", 32]
        service_cli(cloud, old, "control-plane", "key", "generate-symmetric", "aes", *planted)

        stopped = rotate(cloud, "--ignore", "service-1/user/auditor", check=False)
        assert left(stopped) == ["service-1/user/intruder", "service-1/recipient/theirs"]
        assert "escrow" not in stopped.stdout and logins_that_work(cloud, old) == []
        service_cli(cloud, credentials_of(cloud), "admin", "user", "delete", "--username", "intruder", "--role", "admin")
        done = rotate(cloud, "--ignore", "service-1/user/auditor").stdout
        assert COMPLETE in done and "not replaced: service-1/user/auditor" in done and "secrets key 2" in done
        assert "theirs" not in service_cli(cloud, credentials_of(cloud), "admin", "cluster", "status", "--json").stdout


def signed_objects(cloud):
    """Events have no signature: the store's own credentials suffice to add them."""
    return sorted(path for folder in store_directory(cloud).iterdir() if folder.name != "events" for path in folder.rglob("*"))


def test_copies_from_before_a_rotation_restore_with_the_new_secrets(tmp_path):
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        account = cloud.create_account()
        kms, cluster = account.kms, account.create_cluster().bring_up()
        generate_key(cluster, "own")
        blob, old = encrypt(kms, create(kms)), credentials_of(cloud)
        wait_until_shipped(cloud, cluster)
        moment = datetime.now(UTC).isoformat()
        shutil.copytree(cloud.directory, tmp_path / "leak", ignore=shutil.ignore_patterns("instances", "metadata.sqlite*", "events", "backups", "tmp*"))
        shutil.move(dump_database(cloud), tmp_path / "leak/metadata.sqlite")
        rotate(cloud)
        new, keys = credentials_of(cloud), ["--recovery-key", cloud.directory / "recovery-2.key"]
        kill_everything(cloud)

        # A front end with the old credentials cannot add to the store.
        objects, config = signed_objects(cloud), tmp_path / "leak" / cloud.front_end.config.name
        with subprocess.Popen([BIN / "casemate-cloud", "serve", "--config", config]) as process:
            try:
                wait_for(lambda: "credentials are older than those in the backup store" in run(BIN / "casemate-cloud", "status", "--config", config, check=False).stdout)
            finally:
                process.kill()
                process.wait()
                run(BIN / "casemate-cloud", "installation", "stop-hsms", "--config", config)
        assert signed_objects(cloud) == objects

        delete_state(cloud)
        assert "Replacing its secrets" in drill(cloud, *keys, "--at", moment).stdout
        assert signed_objects(cloud) == objects
        assert "Replacing its secrets" in restore(cloud, "all", *keys, "--at", moment).stdout
        assert credentials_of(cloud) == new
        assert logins_that_work(cloud, old) == [] and provider_ports_that_accept(cloud, old, tmp_path) == []
        cloud.front_end.start()
        assert_decrypts(kms, blob)
        cluster.wait("ACTIVE", 1)
        assert has_key(cluster, "own")
        cloud.command("check", "records")


def test_a_dump_and_a_service_backup_from_before_a_rotation_catch_up():
    with Cloud() as cloud:
        kms = cloud.create_account().kms
        blob, old, dump = encrypt(kms, create(kms)), credentials_of(cloud), dump_database(cloud)
        (backup,) = cloud.command("backup", "export", "--output", cloud.directory / "saved").stdout.split()
        rotate(cloud)

        restore_database(cloud, dump)
        rotate(cloud, "--catch-up")
        cloud.front_end.start()
        assert_decrypts(kms, blob)

        restore_database(cloud, dump)
        cloud.command("check", "records", "--accept-all")
        cloud.command("installation", "stop-hsms")
        for daemon in instances(cloud):
            shutil.rmtree(daemon)
        recovered = cloud.command("cluster", "recover", "--backup", backup, "--exact", "--recovery-key", cloud.recovery_key)
        assert "Replacing its secrets" in recovered.stdout and logins_that_work(cloud, old) == []
        cloud.front_end.start()
        assert_decrypts(kms, blob)


def test_a_rollback_to_before_a_rotation_is_merged_only_on_the_operators_word():
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        account = cloud.create_account()
        kms, user = account.kms, account.create_user("app", {"Action": "kms:*", "Resource": "*"})
        disabled = create(kms)
        wait_until_shipped(cloud)
        dump = dump_database(cloud)
        blobs = [encrypt(kms, create(kms))]
        kms.disable_key(KeyId=disabled)
        rotate(cloud)
        blobs.append(encrypt(kms, create(kms)))
        account.iam.delete_access_key(UserName="app", AccessKeyId=user.credentials["AccessKeyId"])
        wait_until_shipped(cloud)

        restore_database(cloud, dump)
        merge = ["merge", "--recovery-key", cloud.directory / "recovery-2.key"]
        assert "add --catch-up" in restore(cloud, *merge, check=False).stderr
        assert "restore merge --catch-up" in rotate(cloud, "--catch-up", check=False).stderr
        merged = restore(cloud, *merge, "--catch-up", check=False)
        assert "have the current secrets" in merged.stdout and "refused" not in merged.stdout, merged.stdout + merged.stderr
        print(merged.stdout)
        cloud.command("check", "records")
        cloud.front_end.start()
        for blob in blobs:
            assert_decrypts(kms, blob)
        assert state(kms, disabled) == "Disabled"
        with refused("UnrecognizedClientException"):
            assert_decrypts(user.kms, blobs[0])


def test_a_pool_with_read_only_credentials_names_each_step(tmp_path):
    """As on Kubernetes, the original file and the recovery key stay on a machine that reaches nothing."""
    original, mounted = tmp_path / "original", tmp_path / "mounted"
    mounted.mkdir()
    with Pool([Host(zone) for zone in "ab"], pool_key=False, hsms={"credentials": str(mounted / "credentials.json")}) as cloud:
        shutil.copytree(mounted, original)
        (original / "cloud.toml").write_text(toml({"listen": "127.0.0.1:8443", "hsms": {"directory": ".", "network": "127.0.128.0/17"}}))
        kms = cloud.create_account().kms
        blob, (service,) = encrypt(kms, create(kms)), (host for host in cloud.hosts if host.has_keys())
        sealed, steps = (service.directory / "data/module.sealed").read_bytes(), []
        read_only = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount --bind -o ro "$0" "$0" && exec "$@"', mounted]
        command = [BIN / "casemate-cloud", "rotate", "credentials", "--config"]
        while (done := run(*read_only, *command, cloud.front_end.config, *(["--resume"] if steps else []), check=False)).returncode != 0:
            steps.append(left(done))
            assert steps[-1] and len(steps) <= 5, done.stdout + done.stderr
            if steps[-1] == ["credentials"]:
                advance = [*command, original / "cloud.toml", *re.search(r"(--advance \S+)`", done.stdout)[1].split()]
                run(*advance, cwd=tmp_path)
                assert "is in state" in run(*advance, cwd=tmp_path, check=False).stderr
                shutil.copy(original / "credentials.json", mounted / "next")
                (mounted / "next").rename(mounted / "credentials.json")
            else:
                for host in map(cloud.host, steps[-1]):
                    host.kill()
                    cloud.configure(host)
                    host.start()
                cloud.wait_for_state(service, "running")
            assert_decrypts(kms, blob)
        assert steps == [*3 * [["credentials"]], [host.address for host in cloud.hosts], ["credentials"]]
        assert COMPLETE in done.stdout and [it.name for it in tmp_path.glob("*.key")] == ["recovery-2.key"]
        assert (service.directory / "data/module.sealed").read_bytes() != sealed
        assert not any(line["fault"] for line in cloud.report().values())
        assert_decrypts(kms, blob)


def test_a_front_end_with_a_file_of_its_own_is_named_and_follows_without_a_restart(tmp_path):
    with Cloud(front_ends=2) as cloud:
        other, own = cloud.front_ends[1], tmp_path / "credentials.json"
        shutil.copy(cloud.directory / "credentials.json", own)
        other.kill()
        with mock.patch.dict(cloud.settings["hsms"], credentials=str(own)):
            other.start()
        kms, steps = cloud.create_account().kms, []
        blob = encrypt(kms, create(kms))
        while (done := rotate(cloud, *(["--resume"] if steps else []), check=False)).returncode != 0:
            steps += [name.rsplit("/")[-1] for name in left(done)]
            assert 0 < len(steps) <= 4, done.stdout + done.stderr
            assert_decrypts(kms, blob)
            shutil.copy(cloud.directory / "credentials.json", tmp_path / "next")
            (tmp_path / "next").rename(own)
        assert steps == 4 * [other.address]
        assert_decrypts(kms, blob)


def test_an_installation_without_authenticated_records_is_rotated_and_then_verifies_them():
    with contextlib.closing(Cloud(network=NETWORK)) as cloud:
        written = unpack(FIXTURES / "0.4.0.tar.xz", cloud)
        assert "start a front end" in rotate(cloud, "--timeout", 1, check=False).stderr
        cloud.front_end.start()
        assert "finish-upgrade" in rotate(cloud, check=False).stderr
        wait_for(lambda: cloud.command("installation", "finish-upgrade", check=False).returncode == 0)
        assert COMPLETE in rotate(cloud).stdout
        assert "are authentic" in cloud.command("check", "records").stdout
        assert_everything_works(cloud, written, cloud.directory / "customer")
