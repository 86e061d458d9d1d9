"""docs/operate/postgresql.md: TLS, PgBouncer, failover under load, and a front end of the previous release."""

import contextlib
import itertools
import re
import threading
import time
from pathlib import Path
from unittest import mock

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from postgres import LossyProxy, PgBouncer, Postgres, create_certificates, scram_verifier
from previous_release import previous_programs
from processes import ROOT, loopback_network, run, wait_for

PAGE = (ROOT / "docs/operate/postgresql.md").read_text()
RESUME_SECONDS = 15


@pytest.fixture
def address():
    with loopback_network() as network:
        yield lambda host: f"127.{network}.2.{host}"


def error_code(call, **request):
    try:
        call(**request)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


class Load(contextlib.ExitStack):
    """Two accounts create and use keys through each front end. At the end, every acknowledged key must work."""

    def __init__(self, cloud):
        super().__init__()
        accounts = [cloud.create_account() for _ in range(2)]
        self.clients = [account.client("kms", front_end=it) for account in accounts for it in cloud.front_ends]
        self.started = dict.fromkeys(self.clients, 0)
        self.keys, self.errors, self.stopped = [], [], threading.Event()
        for kms in self.clients:
            thread = threading.Thread(target=self.write, args=[kms])
            thread.start()
            self.callback(thread.join)
        self.callback(self.stopped.set)

    def write(self, kms):
        while not self.stopped.wait(0.1):
            start = time.monotonic()
            try:
                key = create(kms)
                self.keys.append((kms, key, None))
                self.keys.append((kms, key, encrypt(kms, key)))
                self.started[kms] = start
            except (BotoCoreError, ClientError) as error:
                self.errors.append(error)

    def assert_writes(self, within=120):
        """Every client completes a write that begins from now on."""
        start = time.monotonic()
        wait_for(lambda: min(self.started.values()) > start, lambda: self.errors[-3:], timeout=within)
        print(f"writes resumed after {time.monotonic() - start:.1f} s")

    def assert_nothing_is_lost(self):
        self.close()
        for kms, key, ciphertext in self.keys:
            assert_decrypts(kms, ciphertext or encrypt(kms, key))


@pytest.mark.slow
def test_the_documented_role_connects_and_a_given_ca_is_verified(address):
    with Postgres(address(1)) as server, contextlib.closing(Cloud()) as cloud:
        data = Path(server.directory, "data")
        create_certificates(data)
        # The page's role has the name of this server's superuser.
        (statements,) = re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)
        run("psql", "-Xv", "ON_ERROR_STOP=1", server.url, input=statements.replace("casemate", "cloud"))
        (data / "pg_hba.conf").write_text("local all all trust\nhostssl cloud cloud 127.0.0.0/8 scram-sha-256\n")
        server.set("ssl", "on")
        cloud.init("--recovery-key", cloud.recovery_key)

        def attempt(host, query):
            # `hostaddr` keeps the name from being resolved.
            cloud.settings["database"] = f"postgres://cloud:change-me@{host}/cloud?hostaddr={address(1)}&{query}"
            cloud.front_end.configure()
            done = cloud.command("account", "list", check=False)
            assert "change-me" not in done.stderr
            if done.returncode:
                return "refused" if "certificate" in done.stderr else done.stderr
            return "warned" if "is not verified" in done.stderr else "verified"

        right, wrong = (f"sslrootcert={data / name}.crt" for name in ("ca", "wrong"))
        for host, query, expected in [
            ("db1.example", f"sslmode=verify-full&{right}", "verified"),
            ("db2.example", f"sslmode=verify-full&{right}", "refused"),
            ("db1.example", f"sslmode=verify-full&{wrong}", "refused"),
            ("db1.example", "sslmode=verify-full", "refused"),
            ("db1.example", f"sslmode=require&{wrong}", "refused"),
            ("db1.example", wrong, "refused"),
            ("db2.example", f"sslmode=require&{right}", "warned"),
            ("db1.example", "sslmode=require", "warned"),
            ("db1.example", "", "refused"),
            ("db1.example", right, "verified"),
            ("db2.example", right, "refused"),
        ]:
            assert attempt(host, query) == expected, (host, query)
        cloud.settings.pop("database")
        cloud.front_end.configure()


@pytest.mark.slow
def test_the_error_for_a_certificate_that_only_psql_accepts_names_the_requirement(address):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "server.key", "-subj", "/CN=db1.example"]
    issuer = ["-CA", "ca.crt", "-CAkey", "ca.key"]
    with Postgres(address(1)) as server, contextlib.closing(Cloud()) as cloud:
        data = Path(server.directory, "data")
        create_certificates(data)
        cloud.init("--recovery-key", cloud.recovery_key)
        server.set("ssl", "on")

        def issue(*options):
            run("openssl", "req", *key, *options, "-out", "server.crt", cwd=data)

        def issue_version_1():
            run("openssl", "req", "-new", *key, "-out", "server.csr", cwd=data)
            run("openssl", "x509", "-req", "-in", "server.csr", *issuer, "-out", "server.crt", cwd=data)

        for create_certificate, query, expected in [
            (issue_version_1, "sslmode=require", "X.509 version 3"),
            (lambda: issue("-x509"), f"sslmode=verify-ca&sslrootcert={data}/server.crt", "CA:FALSE"),
            (lambda: issue("-x509"), "sslmode=require", None),
            (lambda: issue(*issuer, "-addext", "basicConstraints=CA:FALSE"), f"sslmode=verify-full&sslrootcert={data}/ca.crt", "subjectAltName"),
        ]:
            create_certificate()
            server.tool("pg_ctl", "stop", "--mode=fast")
            server.start()
            url = f"postgres://casemate@db1.example/postgres?hostaddr={address(1)}&{query}"
            run("psql", "-Xc", "SELECT 1", url)
            cloud.settings["database"] = url
            cloud.front_end.configure()
            done = cloud.command("account", "list", check=False)
            assert expected in done.stderr and done.returncode if expected else not done.returncode, (query, done.stderr)
        cloud.settings.pop("database")
        cloud.front_end.configure()


@pytest.mark.slow
def test_a_rotated_password_is_read_from_the_file_without_a_restart(address, tmp_path):
    def write(user, password):
        """As on a sealed host, the file is a link whose target is replaced."""
        (tmp_path / "next").write_text(f"postgres://{user}:{password}@{address(1)}/cloud\n")
        (tmp_path / "next").replace(tmp_path / "target")

    def reconnect():
        server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'cloud'")
        load.assert_writes(within=RESUME_SECONDS)

    with Postgres(address(1)) as server:
        for statement in f"CREATE ROLE cloud LOGIN PASSWORD '{scram_verifier('first')}'", "CREATE DATABASE cloud OWNER cloud":
            server.sql(statement)
        Path(server.directory, "data/pg_hba.conf").write_text("local all all trust\nhost all all 127.0.0.0/8 scram-sha-256\n")
        server.sql("SELECT pg_reload_conf()")
        write("cloud", "first")
        (tmp_path / "url").symlink_to("target")
        with Cloud(database_file=str(tmp_path / "url")) as cloud, Load(cloud) as load:
            write("cloud", "second")
            reconnect()
            server.sql(f"ALTER ROLE cloud PASSWORD '{scram_verifier('second')}'")
            reconnect()
            server.sql(f"CREATE ROLE successor LOGIN PASSWORD '{scram_verifier('third')}' IN ROLE cloud")
            write("successor", "third")
            server.sql("ALTER ROLE cloud NOLOGIN")
            reconnect()
            load.assert_nothing_is_lost()


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "pool_size"), [("transaction", 6), ("session", 25)])
def test_front_ends_work_through_pgbouncer(address, mode, pool_size):
    with (
        Postgres() as server,
        PgBouncer(server, address(1), mode, pool_size) as pooler,
        Cloud(database=f"{pooler.url}?pool_size=6", front_ends=2) as cloud,
        Load(cloud) as load,
    ):
        for _ in range(3):
            load.assert_writes()
        load.assert_nothing_is_lost()
        assert not load.errors
        assert_changes_travel(cloud.create_account(), *cloud.front_ends)

        # The front ends write for the same accounts, so some guards fail. The server refuses the rest of such a transaction.
        errors = re.findall(r"ERROR: +(.*)\n.*STATEMENT: +(\S* \S{,4})?", Path(server.directory, "log").read_text())
        assert {it for it in errors if not it[0].startswith("current transaction is aborted")} <= {("bigint out of range", "SELECT abs(")}
        assert len(errors) == Path(server.directory, "log").read_text().count("ERROR")


def assert_changes_travel(account, writer, reader):
    here, there = (account.client("kms", front_end=it) for it in (writer, reader))
    key = create(here)
    encrypt(there, key)
    here.disable_key(KeyId=key)
    wait_for(lambda: error_code(there.encrypt, KeyId=key, Plaintext=b"text") == "DisabledException")


@pytest.mark.slow
def test_writes_follow_the_primary_and_none_is_lost(address):
    # The first host refuses connections.
    url = f"postgres://casemate@{address(9)},{address(1)},{address(2)}/postgres"
    with Postgres(address(1)) as first, Postgres(address(2), primary=first) as second:
        (setting,) = re.findall(r"synchronous_standby_names = '(.*)'", PAGE)
        for server in first, second:
            server.set("synchronous_standby_names", setting)
        with Cloud(database=url, front_ends=2) as cloud, Load(cloud) as load:
            load.assert_writes()
            first.demote(successor=second)
            second.promote()
            load.assert_writes(within=RESUME_SECONDS)
            assert (first.sql("SELECT pg_is_in_recovery()"), second.sql("SELECT sync_state FROM pg_stat_replication")) == ("t", "quorum")

            second.kill()
            first.set("synchronous_standby_names", "")
            first.promote()
            load.assert_writes(within=RESUME_SECONDS)
            load.assert_nothing_is_lost()
            assert_changes_travel(cloud.create_account(), *cloud.front_ends)


@pytest.mark.slow
def test_a_read_only_primary_serves_reads_until_another_accepts_writes(address):
    url = f"postgres://casemate@{address(1)},{address(2)}/postgres?target_session_attrs=read-write"
    with Postgres(address(1)) as first, Postgres(address(2), primary=first) as second, Cloud(database=url) as cloud, Load(cloud) as load:
        load.assert_writes()
        kms = cloud.create_account().kms
        uncached = create(kms)
        first.set("default_transaction_read_only", "on")
        wait_for(lambda: "is read-only" in cloud.front_end.log.read_text())
        assert_decrypts(kms, encrypt(kms, uncached))
        written = first.sql("SELECT pg_current_wal_lsn()")
        wait_for(lambda: second.sql(f"SELECT pg_last_wal_receive_lsn() >= '{written}'") == "t")
        second.promote()
        load.assert_writes(within=RESUME_SECONDS)
        load.assert_nothing_is_lost()


@pytest.mark.slow
def test_keys_stay_usable_while_the_synchronous_standby_is_down(address):
    with Postgres(address(1)) as first, Postgres(primary=first) as second, Cloud(database=first.url) as cloud, Load(cloud) as load:
        first.set("synchronous_standby_names", "ANY 1 (*)")
        load.assert_writes()
        kms = cloud.create_account().kms
        uncached = create(kms)
        second.kill()
        wait_for(lambda: "is a synchronous standby down?" in cloud.front_end.log.read_text())
        assert_decrypts(kms, encrypt(kms, uncached))
        second.start()
        load.assert_writes(within=RESUME_SECONDS)
        load.assert_nothing_is_lost()


@pytest.mark.slow
def test_writes_resume_after_the_packets_of_all_connections_are_lost(address):
    # The proxy answers TCP keepalives, so the server keeps both front ends' whole pools after each of the three losses.
    with (
        Postgres(max_connections=200) as server,
        LossyProxy(server, address(1)) as proxy,
        Cloud(database=proxy.url, front_ends=2) as cloud,
        Load(cloud) as load,
    ):
        # With a lock held, and with a commit sent.
        for trigger in b"kms_search", b"COMMIT":
            load.assert_writes()
            proxy.lose(trigger)
            assert proxy.lost.wait(60)
            load.assert_writes(within=RESUME_SECONDS)
        load.assert_nothing_is_lost()
        proxy.lose(b"COMMIT")
        assert proxy.lost.wait(60)
        for front_end in cloud.front_ends:
            front_end.process.terminate()
        assert [front_end.process.wait(30) for front_end in cloud.front_ends] == [0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_a_front_end_of_the_previous_release_shares_the_database(engine):
    programs = previous_programs()
    with contextlib.ExitStack() as stack:
        settings = {"database": stack.enter_context(Postgres()).url} if engine == "postgres" else {}
        with mock.patch("installation.BIN", programs):
            cloud = stack.enter_context(Cloud(front_ends=2, **settings))
            load = stack.enter_context(Load(cloud))
        old, new = cloud.front_ends
        new.kill()
        new.start()
        load.assert_writes()
        with mock.patch("installation.BIN", programs):
            old.kill()
            old.start()
        load.assert_writes()
        load.assert_nothing_is_lost()
        account = cloud.create_account()
        assert_changes_travel(account, old, new)
        assert_changes_travel(account, new, old)

        # Each call rewrites the key's record, so without a common lock some tags would be lost.
        key, numbers = create(account.kms), itertools.count()

        def tag(kms):
            for _ in range(20):
                kms.tag_resource(KeyId=key, Tags=[{"TagKey": str(next(numbers)), "TagValue": ""}])

        threads = [threading.Thread(target=tag, args=[account.client("kms", front_end=it)]) for it in (old, new)]
        for step in threading.Thread.start, threading.Thread.join:
            for thread in threads:
                step(thread)
        wait_for(lambda: len(account.kms.list_resource_tags(KeyId=key)["Tags"]) == 40, timeout=20)
