"""docs/reference/database.md: the URLs, variables and files with which release 0.8.0 connects to PostgreSQL, and those that it refuses."""

import contextlib
import os
import re
from pathlib import Path
from unittest import mock

import pytest
from installation import Cloud
from postgres import Postgres, create_certificates, scram_verifier
from processes import run

pytestmark = pytest.mark.slow

PORT = 54329
# Each role but the last two is named after the only method that admits it. `pathless` has no usable `search_path`.
METHODS = {"md5": "md5", "password": "password", "scram": "scram-sha-256", "cert": "cert", "trust": "trust", "pathless": "trust", "cloud": "trust"}
PASSWORD, ENCODED = "se:cr/et\\ é", "se%3Acr%2Fet%5C%20%C3%A9"
PASSWORD_FILE = f"# comment\n*:*:*:other:wrong\n*:1:*:scram:wrong\n{{address}}:{PORT}:cloud:scram:se\\:cr/et\\\\ é\n*:*:*:*:wrong\n"


def connects(**members):
    return {"database": "cloud", "application_name": "casemate-cloud"} | members


TLS, PLAIN = connects(tls=True), connects(tls=False)
BAD_PASSWORD, BAD_CA, BAD_NAME = "password authentication failed", "sslrootcert must name the CA", "must have the URL's host"
NAMED = "trust@db1.example:{port}/cloud?hostaddr={address}"

# A URL without its scheme, the environment, and the connection that the server logs or a part of the error.
CASES = [
    ("", {"PGHOST": "{address}", "PGPORT": "{port}", "PGUSER": "trust", "PGDATABASE": "cloud"}, connects(user="trust", tls=True)),
    ("trust@:{port}/cloud", {"PGHOST": "{socket}", "PGSSLMODE": "verify-full"}, PLAIN),
    ("trust@{unused}:{port}/cloud", {"PGHOSTADDR": "{address}"}, TLS),
    ("trust@{server}/cloud", {"PGHOST": "{unused}", "PGPORT": "1", "PGUSER": "md5", "PGDATABASE": "postgres"}, connects(user="trust")),
    ("cloud@{server}", {}, connects(user="cloud")),
    ("?host={address}&port={port}&user=scram&password={password}&dbname=cloud", {}, connects(user="scram")),
    ("trust@{encoded_socket}:{port}/cloud", {}, PLAIN),
    ("trust@{server}/cloud?connect_timeout=5&statement-cache-capacity=0", {}, TLS),
    ("trust@{server}/cloud", {"PGAPPNAME": "variable"}, connects(application_name="variable")),
    ("trust@{server}/cloud?application_name=url", {"PGAPPNAME": "variable"}, connects(application_name="url")),
    ("pathless@{server}/cloud", {}, "no schema has been selected"),
    ("pathless@{server}/cloud?options=-c%20search_path%3Dpublic", {}, TLS),
    ("pathless@{server}/cloud?options=-c+search_path=public&options=-c+work_mem=8MB", {}, TLS),
    ("pathless@{server}/cloud?options[search_path]=nowhere,%20public", {}, TLS),
    ("pathless@{server}/cloud", {"PGOPTIONS": "-c search_path=public"}, TLS),
    ("pathless@{server}/cloud?options=-c+work_mem=8MB", {"PGOPTIONS": "-c search_path=public"}, TLS),
    ("pathless@{server}/cloud?options=-c+search_path=public", {"PGOPTIONS": "-c search_path=nowhere"}, TLS),
    ("scram@{server}/cloud", {"PGPASSWORD": PASSWORD}, TLS),
    ("scram:{password}@{server}/cloud", {"PGPASSWORD": "wrong"}, TLS),
    ("scram@{server}/cloud", {"HOME": "{data}/home"}, TLS),
    ("scram@{server}/cloud", {"PGPASSFILE": "{data}/home/.pgpass"}, TLS),
    ("scram@{server}/cloud", {"PGPASSFILE": "{data}/absent", "HOME": "{data}/home"}, TLS),
    ("scram@{server}/cloud", {"PGPASSFILE": "{data}/home/.pgpass", "PGPASSWORD": "wrong"}, BAD_PASSWORD),
    ("scram@{server}/cloud", {"PGPASSFILE": "{data}/home/readable"}, "password"),
    ("cert@{server}/cloud?sslcert={data}/client.crt&sslkey={data}/client.key", {}, connects(user="cert")),
    ("cert@{server}/cloud?ssl-cert={data}/client.crt&ssl-key={data}/client-sec1.key&ssl-ca={data}/ca.crt", {}, connects(user="cert")),
    ("cert@{server}/cloud", {"PGSSLCERT": "{data}/client.crt", "PGSSLKEY": "{data}/client.key"}, connects(user="cert")),
    ("cert@{server}/cloud", {"PGSSLCERT": "{client_crt}", "PGSSLKEY": "{client_key}"}, connects(user="cert")),
    ("cert@{server}/cloud", {}, "requires a valid client certificate"),
    ("trust@{server}/cloud?sslcert={data}/client.crt", {}, "together"),
    (NAMED, {"PGSSLMODE": "disable"}, PLAIN),
    (NAMED, {"PGSSLMODE": "verify-full"}, BAD_CA),
    (NAMED, {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": "{data}/ca.crt"}, TLS),
    (NAMED, {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": "{ca_crt}"}, TLS),
    (NAMED, {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": "{wrong_crt}{ca_crt}"}, TLS),
    (NAMED, {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": "{wrong_crt}"}, BAD_CA),
    (NAMED, {"PGSSLROOTCERT": "{data}/wrong.crt"}, BAD_CA),
    (NAMED + "&sslmode=verify-full&sslrootcert={data}/wrong.crt", {"PGSSLMODE": "disable", "PGSSLROOTCERT": "{data}/ca.crt"}, BAD_CA),
    (NAMED + "&ssl-mode=VERIFY-FULL&ssl-root-cert={data}/ca.crt", {}, TLS),
    (NAMED + "&sslmode=require&sslrootcert=system", {}, BAD_CA),
    (NAMED + "&sslmode=require&sslrootcert={data}/absent", {}, "No such file"),
    (NAMED + "&sslmode=verify", {}, "ssl"),
    ("trust@{server}/cloud?sslmode=verify-full&sslrootcert={data}/ca.crt", {}, BAD_NAME),
]
for role in "md5", "password", "scram":
    CASES += [
        (f"{role}:{{password}}@{{server}}/cloud", {}, connects(user=role, tls=True)),
        (f"{role}:{{password}}@{{server}}/cloud?sslmode=disable", {}, connects(user=role, tls=False)),
        (f"{role}:wrong@{{server}}/cloud", {}, BAD_PASSWORD),
    ]

# By `sslmode`: without a CA, with the right one, with a wrong one, with a wrong name, and at a server that has no TLS.
NO_TLS = "does not support TLS"
MODES = {
    "disable": (PLAIN, PLAIN, PLAIN, PLAIN, PLAIN),
    "allow": (PLAIN, TLS, BAD_CA, TLS, PLAIN),
    "prefer": (TLS, TLS, BAD_CA, TLS, PLAIN),
    "require": (TLS, TLS, BAD_CA, TLS, NO_TLS),
    "verify-ca": (BAD_CA, TLS, BAD_CA, TLS, NO_TLS),
    "verify-full": (BAD_CA, TLS, BAD_CA, BAD_NAME, NO_TLS),
}
RIGHT_CA, WRONG_CA = "&sslrootcert={data}/ca.crt", "&sslrootcert={data}/wrong.crt"
for mode, outcomes in MODES.items():
    urls = [NAMED, NAMED + RIGHT_CA, NAMED + WRONG_CA, NAMED.replace("db1", "db2") + RIGHT_CA]
    CASES += [(f"{url}&sslmode={mode}", {}, expected) for url, expected in zip(urls, outcomes, strict=False)]


def create_files(data, address):
    create_certificates(data)
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "client.key", "-subj", "/CN=cert"]
    run("openssl", "req", *key, "-addext", "basicConstraints=CA:FALSE", "-CA", "ca.crt", "-CAkey", "ca.key", "-out", "client.crt", cwd=data)
    run("openssl", "ec", "-in", "client.key", "-out", "client-sec1.key", cwd=data)
    (data / "home").mkdir()
    for name, permissions in (".pgpass", 0o600), ("readable", 0o644):
        (data / "home" / name).write_text(PASSWORD_FILE.format(address=address))
        (data / "home" / name).chmod(permissions)
    rules = [f"{'hostssl' if method == 'cert' else 'host'} all {role} 127.0.0.0/8 {method}\n" for role, method in METHODS.items()]
    (data / "pg_hba.conf").write_text("local all all trust\n" + "".join(rules))


def create_roles(server):
    statements = [f'CREATE ROLE "{it}" LOGIN SUPERUSER' for it in METHODS] + ["CREATE DATABASE cloud", "ALTER ROLE pathless SET search_path = nowhere"]
    statements += [f"ALTER ROLE scram PASSWORD '{scram_verifier(PASSWORD)}'", "SET password_encryption = md5"]
    statements += [f"ALTER ROLE \"{it}\" PASSWORD '{PASSWORD}'" for it in ("md5", "password")]
    run("psql", "-Xv", "ON_ERROR_STOP=1", server.url, input=";\n".join(statements))


class Site:
    def __init__(self, cloud, server):
        self.cloud, self.server, self.data = cloud, server, Path(server.directory, "data")
        create_roles(server)
        create_files(self.data, server.address)
        self.values = {it.name.replace(".", "_"): it.read_text() for it in [*self.data.glob("*.crt"), self.data / "client.key"]} | {
            "address": server.address, "port": PORT, "server": f"{server.address}:{PORT}", "unused": f"127.{cloud.network}.2.2",
            "socket": server.directory, "encoded_socket": server.directory.replace("/", "%2F"), "data": self.data, "password": ENCODED,
        }

    def offer_tls(self, value):
        """Restarts the server, because a reload takes effect later."""
        if self.server.settings.get("ssl") != value:
            self.server.settings |= {"ssl": value, "ssl_ca_file": "ca.crt"}
            self.server.tool("pg_ctl", "stop", "--mode=fast")
            self.server.start()

    def assert_outcome(self, url, variables, expected):
        log = Path(self.server.directory, "log")
        known = len(log.read_text())
        with mock.patch.dict(self.cloud.settings, database="postgres://" + url.format(**self.values)):
            self.cloud.front_end.configure()
        environment = {"HOME": str(self.data)} | {name: it.format(**self.values) for name, it in variables.items()}
        done = self.cloud.command("account", "list", env=environment, check=False)
        assert PASSWORD not in done.stderr and ENCODED not in done.stderr
        if isinstance(expected, str):
            assert done.returncode and expected in done.stderr, done.stderr
            return
        assert not done.returncode, done.stderr
        lines = re.findall("connection authorized: (.*)", log.read_text()[known:])
        connections = [dict(re.findall(r"(\w+)=(\S+)", it)) | {"tls": "SSL enabled" in it} for it in lines]
        assert connections and all(it | expected == it for it in connections), lines


@pytest.fixture(scope="module")
def site():
    inherited = {name: it for name, it in os.environ.items() if not name.startswith("PG")}
    with (
        mock.patch.dict(os.environ, inherited, clear=True),
        contextlib.closing(Cloud()) as cloud,
        Postgres(f"127.{cloud.network}.2.1", port=PORT, log_connections="on") as server,
    ):
        cloud.initialize()
        server.url += f"&port={PORT}"
        yield Site(cloud, server)
        cloud.front_end.configure()


@pytest.mark.parametrize(("url", "variables", "expected"), CASES, ids=[" ".join([url, *variables]) for url, variables, _ in CASES])
def test_a_url_connects_as_released(site, url, variables, expected):
    site.offer_tls("on")
    site.assert_outcome(url, variables, expected)


@pytest.mark.parametrize("mode", MODES)
def test_only_a_weak_mode_without_a_ca_connects_to_a_server_without_tls(site, mode):
    site.offer_tls("off")
    site.assert_outcome(f"{NAMED}&sslmode={mode}", {}, MODES[mode][-1])
    site.assert_outcome(f"{NAMED}&sslmode={mode}{RIGHT_CA}", {}, PLAIN if mode == "disable" else NO_TLS)
