"""`status` says yes only to what it has just proved."""

import contextlib
import fcntl
import json
import os
import re
import shutil
import signal
import time
from pathlib import Path
from unittest import mock

import pytest
from backup_store import drill, store_directory, wait_until_shipped
from botocore.exceptions import ClientError, SSLError
from disasters import query, start_with_clock
from external_stores import connected_store, external_key
from faulty_proxy import FIRST, URL, faulty_proxy
from installation import Cloud, toml
from issuer import Server
from kms_keys import assert_decrypts, connect, create, create_store, encrypt
from pki import Pki
from pool import Host, Pool
from postgres import USER, Postgres, program
from processes import BIN, ROOT, loopback_network, run, wait_for
from remedies import (
    CLEAN,
    finding,
    paste,
    production,
    status,
    text,
    wait_for_causes,
    wait_for_lines,
    wait_for_text,
)
from tenant import ADMIN, refused

slow = pytest.mark.slow


def failed_creations(kms, count, **request):
    failures = 0
    for _ in range(count):
        try:
            create(kms, **request)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
            failures += 1
    return failures


def test_an_expired_certificate_and_failing_writes_deny_that_keys_are_served():
    with Cloud() as cloud:
        account, front_end = cloud.create_account(), cloud.front_end
        key = create(account.kms)
        wait_for_text(cloud, "Keys served: yes. ")
        assert front_end.metrics()['claim{claim="served"}'] == 1

        # No probe knows this cause, and reads are far more frequent.
        query(cloud, "CREATE TRIGGER fail BEFORE INSERT ON kms_keys BEGIN SELECT RAISE(ABORT, 'no'); END")
        assert all(encrypt(account.kms, key) for _ in range(70)) and failed_creations(account.kms, 3) == 3
        wait_for_text(cloud, "Keys served: yes, but writes fail. ")
        metrics = front_end.metrics()
        assert (metrics['claim{claim="served"}'], metrics['finding{id="writes_fail",severity="degraded"}'], metrics["healthy"]) == (0, 1, 1)

        pki = Pki(cloud.directory / "pki")
        files = pki.issue("api", hosts=[front_end.address.split(":")[0]], days=-1)
        (cloud.directory / "api.pem").write_text("".join(file.read_text() for file in files))
        cloud.ca = pki.ca
        front_end.process.send_signal(signal.SIGHUP)
        wait_for_text(cloud, "Keys served: no, clients reject the API's certificate. ")
        with pytest.raises(SSLError, match="expired"):
            account.client("kms").list_keys()


@slow
def test_a_production_installation_has_nothing_to_do_and_its_probes_ship_nothing():
    # The trail's digest at each full hour is a write.
    wait_for(lambda: time.time() % 3600 < 3420, timeout=200)
    with production() as cloud:
        assert text(cloud).splitlines()[:2] == [CLEAN, "Survives the loss of any one machine: no, all HSMs run on this machine."]

        def objects():
            wait_until_shipped(cloud)
            return sorted(store_directory(cloud).glob("backups/*/*/*/*"))

        # Delivering the drill's own events to the trail is a write. The front end's segment, which has
        # the service cluster's first log entries, stays open for longer than this test.
        wait_for(lambda: not any(any(cloud.directory.glob(f"events/{it}")) for it in ("*-import.jsonl", "undelivered/*.gz")))
        before = objects()
        time.sleep(25)
        assert objects() == before and text(cloud).startswith(CLEAN)


@slow
def test_keys_are_safe_only_after_a_drill_with_the_current_recovery_key(tmp_path):
    untested = "Keys safe: unknown, the recovery key is untested. "
    with production(drilled=False) as cloud:
        wait_for_text(cloud, untested)
        wait_for_causes(cloud, "drill_missing")
        assert cloud.command("status").returncode == 0
        drill(cloud)
        wait_for_text(cloud, CLEAN)

        new = cloud.directory / "new.key"
        cloud.command("rotate", "recovery-key", "--new-key", new)
        cloud.front_end.kill()
        cloud.front_end.start()
        wait_until_shipped(cloud)
        wait_for_text(cloud, untested)
        assert drill(cloud, check=False).returncode == 1
        wait_for_text(cloud, "Keys safe: no, the last drill failed. ")
        assert "another recovery key" in finding(cloud, "The last drill failed")["cause"]

        # A drill on a machine that has only the store and the key.
        with loopback_network() as network:
            source = ["--from", cloud.settings["backup"]["url"], "--recovery-key", new]
            done = run(BIN / "casemate-cloud", "backup", "drill", *source, "--network", f"127.{network}.128.0/17", cwd=tmp_path)
        (receipt,) = re.findall(r"`casemate-cloud backup record-drill (\w+)`", done.stdout)
        assert "another recovery key" in cloud.command("backup", "record-drill", receipt[::-1], check=False).stderr
        cloud.command("backup", "record-drill", receipt)
        wait_for_text(cloud, CLEAN)


@slow
def test_a_store_that_appears_on_the_hsms_disk_is_not_safe(tmp_path):
    with Cloud(backup={"url": (tmp_path / "store").as_uri()}) as cloud:
        wait_for_causes(cloud, "backup_fails")
        (tmp_path / "store").mkdir()
        wait_for_text(cloud, "Keys safe: no, the backup shares the HSMs' disk. ")


@slow
def test_erased_backups_stay_a_finding_until_they_are_acknowledged():
    with production() as cloud:

        def oldest():
            return wait_for(lambda: re.search(r"oldest restorable time (\d\S+)", text(cloud)))[1]

        first = oldest()
        drill(cloud, "--at", first)
        for folder in ("backups", "claims"):
            (store_directory(cloud) / folder).rename(store_directory(cloud).with_name(folder))
        wait_for_causes(cloud, "backups_erased", "store_replaced")
        assert paste(cloud, *wait_for_lines(cloud, "not the one that this installation has used", "Choice")).returncode == 0
        assert paste(cloud, *wait_for_lines(cloud, "Deletions are suspended")).returncode == 0
        wait_for_causes(cloud, "backups_erased")
        assert first in finding(cloud, "lost older backups")["cause"] and oldest() > first
        assert drill(cloud, "--at", first, check=False).returncode == 1
        drill(cloud, "--at", oldest())
        cloud.front_end.kill()
        cloud.front_end.start()
        assert paste(cloud, *wait_for_lines(cloud, "lost older backups")).returncode == 0
        wait_for_text(cloud, CLEAN)

        # A rule that expires objects by age leaves the newest generation intact.
        def erase_older_generations():
            older = sorted(store_directory(cloud).glob("backups/*"))
            cloud.command("backup", "claim")
            wait_for(lambda: len(list(store_directory(cloud).glob("backups/*/metadata"))) > len(older))
            wait_until_shipped(cloud)
            for generation in older:
                shutil.rmtree(generation)

        erase_older_generations()
        query(cloud, "UPDATE properties SET value = json_set(value, '$.time', (value ->> 'time') - 8 * 3600000) WHERE name = 'note/backup/oldest'")
        wait_for_causes(cloud, "backups_erased")
        cloud.command("backup", "acknowledge-loss")
        wait_for_text(cloud, CLEAN)

        erase_older_generations()
        cloud.command("backup", "claim")
        wait_for_causes(cloud, "backups_erased")


@slow
def test_a_failed_key_store_names_its_tenant_and_is_only_a_warning():
    with Cloud() as cloud:
        account = cloud.create_account()
        cluster = account.create_cluster().bring_up("ab")
        store = create_store(cluster)
        assert connect(account.kms, store) == "CONNECTED"
        create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
        wait_for(lambda: status(cloud)["state"]["key_stores"])
        assert text(cloud).startswith("Keys served: yes. ")
        cluster.casemate("user", "change-password", "--username", "kmsuser", "--role", "crypto-user", "--password", "anotherpassword", env=ADMIN)
        wait_for_text(cloud, f"Keys served: not all, a custom key store of account {account.id} fails. ")
        wait_for_causes(cloud, "key_store_fails", "no_backup_store")
        assert cloud.command("status").returncode == 0 and cloud.front_end.health() == (200, "ok")
        assert account.id not in cloud.front_end.request("GET", "/metrics")[1]
        account.kms.disconnect_custom_key_store(CustomKeyStoreId=store)
        wait_for_text(cloud, "Keys served: yes. ")


@slow
def test_a_key_stores_certificate_is_reported_before_and_after_it_expires():
    with Cloud() as cloud:
        account = cloud.create_account()
        cluster = account.create_cluster()
        cluster.create_ca()
        cluster.sign = lambda csr: run("openssl", "x509", "-req", "-CA", cluster.ca, "-CAkey", cluster.ca_key, "-days", 10, input=csr).stdout
        store = create_store(cluster.bring_up("ab"))
        assert connect(account.kms, store) == "CONNECTED"
        create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
        assert wait_for(lambda: status(cloud)["state"]["key_stores"]) and not finding(cloud, "certificate")
        for offset, expected in [("+9d", f"{store} of account {account.id} expires in 23 hours."), ("+11d", "Keys served: not all, a custom key store")]:
            cloud.front_end.kill()
            start_with_clock(cloud, offset)
            wait_for_text(cloud, expected)


@slow
def test_an_idle_external_key_store_is_probed_and_its_proxys_certificate_is_watched(tmp_path):
    with faulty_proxy(tmp_path) as proxy, Cloud(xks_endpoints=[proxy.endpoint()]) as cloud:
        account = cloud.create_account()
        key = external_key(account.kms, connected_store(account.kms, URL, "/idle", FIRST))
        wait_for(lambda: status(cloud)["state"]["key_stores"])
        assert text(cloud).startswith("Keys served: yes. ") and not finding(cloud, "certificate")
        proxy.credentials.clear()
        wait_for_text(cloud, f"Keys served: not all, a custom key store of account {account.id} fails. ")
        with refused("KMSInvalidStateException"):
            encrypt(account.kms, key)
        cloud.front_end.kill()
        start_with_clock(cloud, "+25d")
        for name in ("ca_file", "addresses.1"):
            wait_for_text(cloud, f"The certificate of xks_endpoints.1.{name} expires in 4 days.")


@slow
def test_the_certificate_of_each_database_server_is_watched(tmp_path):
    with loopback_network() as network, Postgres(f"127.{network}.2.1") as primary, Postgres(f"127.{network}.2.2", primary) as standby:
        pki = Pki(tmp_path / "pki")
        for postgres, days in (primary, 0.25), (standby, 0.125):
            for file in pki.issue("server", hosts=[postgres.address], days=days):
                copy = Path(shutil.copy(file, f"{postgres.directory}/data"))
                copy.chmod(0o600)
                shutil.chown(copy, USER or os.getuid())
            postgres.set("ssl", "on")
        with Cloud(database=f"postgres://casemate@{primary.address},{standby.address}/postgres?sslmode=verify-full&sslrootcert={pki.ca}") as cloud:
            wait_for_text(cloud, "WARNING: The certificate of database.host.1 expires in 5 hours.")
            wait_for_text(cloud, "WARNING: The certificate of database.host.2 expires in 2 hours.")
            assert cloud.front_end.metrics()['certificate_expiry_timestamp_seconds{certificate="database.sslrootcert"}'] > time.time()


@slow
def test_the_playbooks_certificates_name_the_playbook_before_and_after_they_expire(tmp_path):
    mark = (ROOT / "packaging/ansible/roles/casemate/templates/cloud.toml.j2").read_text().splitlines()[0]
    with Cloud() as cloud:
        front_end, pki, report = cloud.front_end, Pki(tmp_path / "pki"), tmp_path / "machines.json"
        address = front_end.address.split(":")[0]

        def restart(days, **settings):
            front_end.kill()
            certificate, key = pki.issue("api", hosts=[address], days=days)
            settings |= {"listen": front_end.address, "tls": {"certificate": str(certificate), "key": str(key)}}
            front_end.config.write_text(f"{mark}\n{toml(cloud.settings | settings)}")
            with mock.patch.object(front_end, "configure"):
                front_end.start(wait=False)

        def status_without_etcd():
            machines = [{"name": name, "etcd": "silent", "server": "silent", "is_candidate": False, "is_held": False} for name in "abc"]
            report.write_text(json.dumps({"time": int(time.time()), "is_paused": False, "machines": machines}))
            return text(cloud)

        restart(0.25)
        assert "install.yml" in wait_for(lambda: finding(cloud, "api certificate expires"))["action"]

        # A front end that starts after the expiry never opens the database.
        certificate, key = pki.issue("casemate", days=-1)
        url = f"postgres://casemate@{address}/casemate?sslmode=verify-full&sslrootcert={pki.ca}&sslcert={certificate}&sslkey={key}"
        cloud.callback(front_end.configure)
        restart(-1, database=url, database_machines_file=str(report))
        shown = wait_for(lambda: "Effect: Too few machines" in (shown := status_without_etcd()) and shown, status_without_etcd)
        assert "install.yml" in shown.splitlines()[0], shown
        assert not any(it in shown for it in ("recover.yml", "their etcd", "Replace `tls", "replace a file")), shown


@slow
def test_an_s3_servers_certificate_is_watched(tmp_path):
    (credentials := tmp_path / "credentials").write_text("[default]\naws_access_key_id = test\naws_secret_access_key = test\n")
    # Any TLS server will do.
    with faulty_proxy(tmp_path) as server, Cloud() as cloud:
        cloud.front_end.kill()
        cloud.settings["backup"] = {"url": "s3://bucket", "endpoint": f"https://{server.address}", "credentials_file": str(credentials)}
        start_with_clock(cloud, "+25d")
        wait_for_text(cloud, "WARNING: The certificate of backup.endpoint expires in 4 days.")


@slow
def test_an_issuers_certificate_is_watched(tmp_path):
    pki = Pki(tmp_path / "pki")
    for file, name in zip([pki.ca, *pki.issue("issuer", hosts=["127.0.0.1"], days=0.25)], ["ca.crt", "tls.crt", "tls.key"], strict=True):
        shutil.copy(file, tmp_path / name)
    with Server(tmp_path) as server, Cloud(oidc_issuers=[{"url": server.url("main"), "ca_file": str(server.ca)}]) as cloud:
        account = cloud.create_account()
        with refused("InvalidIdentityToken"):
            account.sts.assume_role_with_web_identity(RoleArn=f"arn:aws:iam::{account.id}:role/job", RoleSessionName="job", WebIdentityToken=server.token("main"))
        wait_for_text(cloud, "WARNING: The certificate of oidc_issuers.1 expires in 5 hours.")


class SmallPostgres(Postgres):
    """Its directory `small` is a file system of 32 MB, which only the server's own mount namespace has."""

    def start(self):
        mount = ["unshare", "--map-current-user", "--keep-caps", "--mount", "sh", "-ec", 'mkdir small; mount -t tmpfs -o size=32m tmpfs small; exec "$@"', "sh"]
        run(*mount, program("pg_ctl"), "start", "-D", "data", "-l", "log", "-o", f"-h '' -k {self.directory} -c fsync=off", user=USER, cwd=self.directory)

    def shell(self, command):
        self.sql(f"COPY (SELECT WHERE false) TO PROGRAM 'cd ../small && {command}'")


@slow
def test_a_full_disk_of_the_primary_says_that_writes_fail_until_it_has_space():
    with SmallPostgres() as postgres:
        postgres.sql(f"CREATE TABLESPACE small LOCATION '{postgres.directory}/small'")
        postgres.sql("CREATE DATABASE small TABLESPACE small")
        with Cloud(database=postgres.url.replace("/postgres?", "/small?")) as cloud:
            kms = cloud.create_account().kms
            blob = encrypt(kms, create(kms))
            postgres.shell("cat /dev/zero >filler || true")
            assert failed_creations(kms, 32) > 8
            wait_for_text(cloud, "Keys served: yes, but writes fail. ")
            # Small writes, such as those of leases, succeed meanwhile.
            time.sleep(12)
            wait_for_causes(cloud, "database_full", "no_backup_store")
            assert_decrypts(kms, blob)
            postgres.shell("rm filler")
            wait_for_text(cloud, "Keys served: yes. ")
            assert failed_creations(kms, 32) == 0


@slow
def test_the_third_claim_follows_the_standbys_the_hsms_and_the_front_ends():
    def survives(answer):
        wait_for_text(cloud, f"\nSurvives the loss of any one machine: {answer}")

    with Postgres() as primary, Postgres(primary=primary), Postgres(primary=primary) as standby:
        primary.set("synchronous_standby_names", "ANY 1 (*)")
        primary.sql("CREATE ROLE plain LOGIN")
        primary.sql("CREATE DATABASE plain OWNER plain")
        url = f"postgres:///plain?host={primary.directory}&user=plain"
        cloud = Pool([Host(zone) for zone in "abc"], front_ends=2, database=url, hsms={"service_hsms": 3})
        cloud.front_end.rename_host("second")
        with cloud:
            survives("unknown, the database shows its standbys' state only to pg_read_all_stats.")
            assert not finding(cloud, "standbys")
            primary.sql("GRANT pg_read_all_stats TO plain")
            survives("yes.\nSurvives the loss of any one zone: unknown, the zones of the database's servers are not visible.")
            for name, weak, sound in [("synchronous_commit", "local", "on"), ("synchronous_standby_names", "", "ANY 1 (*)")]:
                primary.set(name, weak)
                survives("no, commits wait for no standby.")
                assert finding(cloud, "Commits wait for no standby")["cause"].startswith(name)
                primary.set(name, sound)
                survives("yes.")
            with standby.frozen():
                survives("no, commits need every standby")
                assert finding(cloud, "1 of the database's 2 standbys replicate.")["severity"] == "warning"
            survives("yes.")
            for part, reason in [(cloud.hosts[0], "service-1 would have no majority without"), (cloud.front_end, "front ends run on fewer")]:
                part.kill()
                survives(f"no, {reason}")
                part.start()
                survives("yes.")

            standby.kill()
            cloud.front_end.kill()
            cloud.front_ends[0].kill()
            cloud.front_ends[0].start()
            assert paste(cloud, *wait_for_lines(cloud, "standbys replicate", "Choice")).returncode == 0
            wait_for(lambda: not finding(cloud, "standbys"))
            survives("no, commits need every standby")


@slow
def test_a_trail_that_is_behind_without_any_error_is_a_finding(tmp_path):
    with Cloud(trail={"url": tmp_path.as_uri()}, event_log={"segment_seconds": 1}) as cloud, contextlib.ExitStack() as stack:
        (queue := cloud.directory / "events/undelivered").mkdir(exist_ok=True)
        # Front ends take turns by this lock, so the delivery waits as it does for a slow store.
        stack.callback(os.close, descriptor := os.open(queue, os.O_RDONLY))
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        create(cloud.create_account().kms)
        waiting = wait_for(lambda: list(queue.glob("*.gz")))
        wait_for(lambda: cloud.front_end.metrics()['queue_age_seconds{queue="trail"}'] >= 2)
        assert not finding(cloud, "trail")
        cloud.front_end.kill()
        os.utime(waiting[0], (time.time() - 600,) * 2)
        cloud.front_end.start()
        wait_for_causes(cloud, "no_backup_store", "trail_behind")
        assert "has waited for 10 minutes" in finding(cloud, "trail")["cause"] and cloud.front_end.metrics()["trail_up"] == 0
        stack.close()
        wait_for_causes(cloud, "no_backup_store")


@slow
def test_digests_that_another_front_end_never_signs_have_an_age(tmp_path):
    with Cloud(trail={"url": tmp_path.as_uri(), "digest_seconds": 2}, event_log={"segment_seconds": 1}) as cloud:
        query(cloud, "INSERT OR REPLACE INTO leases VALUES ('trail-digests', 'stuck', :never)", never=2**60)
        create(cloud.create_account().kms)

        def age():
            return cloud.front_end.metrics()['queue_age_seconds{queue="trail_digests"}']

        wait_for(lambda: age() >= 8)
        query(cloud, "DELETE FROM leases WHERE holder = 'stuck'")
        wait_for(lambda: age() == 0)


@slow
def test_keys_are_served_only_while_the_clients_address_serves_them():
    with Postgres() as postgres:
        cloud = Cloud(front_ends=2, database=postgres.url)
        own, holder = cloud.front_ends
        cloud.settings["clients_address"] = holder.address
        with cloud:
            wait_for_text(cloud, "Keys served: yes. ")
            # A move of the address.
            holder.process.send_signal(signal.SIGSTOP)
            time.sleep(2)
            holder.process.send_signal(signal.SIGCONT)
            assert not any(finding(cloud, "clients' address") or time.sleep(1) for _ in range(6))

            holder.process.send_signal(signal.SIGSTOP)
            wait_for_text(cloud, "Keys served: no, the clients' address fails. ")
            assert "no answer" in finding(cloud, "clients' address")["cause"]
            assert own.health() == (200, "ok") and cloud.command("status", check=False).returncode == 1

            holder.kill()
            with mock.patch.dict(cloud.settings, database=f"postgres://casemate@127.{cloud.network}.1.1:1/none"):
                holder.start(wait=False)
            wait_for_text(cloud, f"Cause: {holder.address}: /healthz answers with status 503")
            holder.kill()
            holder.start()
            wait_for_text(cloud, "Keys served: yes. ")


@slow
def test_a_failed_disk_is_named_first_while_the_database_is_unreachable(tmp_path):
    with Cloud() as cloud:
        report = tmp_path / "machines.json"
        machines = [{"name": name, "etcd": "healthy", "server": "detached", "is_candidate": True, "is_held": False} for name in "abc"]
        machines[1]["disk_fault"] = "a write fails: Input/output error"

        def shown():
            report.with_suffix(".new").write_text(json.dumps({"time": int(time.time()), "is_paused": False, "machines": machines}))
            report.with_suffix(".new").replace(report)
            return text(cloud)

        cloud.front_end.kill()
        # A front end that starts before the report exists finds it only a second later, while the command reads it at once.
        shown()
        cloud.callback(cloud.front_end.configure)
        with mock.patch.dict(cloud.settings, database=f"postgres://casemate@127.{cloud.network}.1.1:1/none", database_machines_file=str(report)):
            cloud.front_end.start(wait=False)
        parts = ["First: The disk of b has a fault.", "Cause: a write fails: Input/output error", "Effect: The service cannot reach its database."]
        wait_for(lambda: all(map(shown().__contains__, parts)), shown)
        assert status(cloud)["findings"][0]["id"] == "disk_fault"


@slow
def test_a_new_recovery_key_is_reported_until_it_alone_opens_the_backup(tmp_path):
    with production() as cloud:
        cloud.command("rotate", "recovery-key", "--new-key", tmp_path / "new.key")
        cloud.front_end.kill()
        # While another holds this lease, the shipper has the new key and the cluster keeps the former one.
        query(cloud, "UPDATE leases SET holder = 'another', expires = expires + 3600000 WHERE name = 'reconciler'")
        cloud.front_end.start()
        wait_until_shipped(cloud)
        wait_for_text(cloud, "Cause: the current key does not open service-1\n")
        assert "Keys safe: unknown, the backup needs the former recovery key." in text(cloud)
        wait_for_causes(cloud, "recovery_key_changing")

        query(cloud, "DELETE FROM leases WHERE name = 'reconciler'")
        wait_for_causes(cloud, "drill_missing")
        with loopback_network() as network:
            cloud.command("backup", "drill", "--recovery-key", tmp_path / "new.key", "--network", f"127.{network}.128.0/17")
        wait_for_text(cloud, CLEAN)
