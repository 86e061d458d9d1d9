"""Web servers with the settings of AWS's tutorials: no handshake fails while an HSM is killed, or across a reload.

Each server's workers run as another user, who cannot read the cluster's configuration.
"""

import contextlib
import os
import re
import signal
import socket
import ssl
import struct
import subprocess
import time
from pathlib import Path

import pytest
from tools import CHECKOUT, CLUSTER, OPENSSLS, PIN, casemate, generate, run

SYSTEM = OPENSSLS[0]
ANSWER = r"hello from the HSM\n"
NGINX = """{lines}
daemon off; pid pid; error_log log; worker_processes 2; events {{}}
http {{
    access_log off;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate server.crt; ssl_certificate_key server.key;
        ssl_protocols TLSv1.2 TLSv1.3; ssl_ciphers ECDHE:AES128-GCM-SHA256;
        return 200 "{answer}";
    }}
}}
"""
APACHE = """LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
User www-data
Group www-data
ServerName localhost
Listen 127.0.0.1:{port}
DefaultRuntimeDir .
PidFile pid
ErrorLog log
DocumentRoot {documents}
{lines}
SSLEngine on
SSLCipherSuite ECDHE:AES128-GCM-SHA256
SSLCertificateFile server.crt
SSLCertificateKeyFile server.key
"""
HAPROXY = """global
    chroot {directory}/empty
    user haproxy
    ssl-provider cloudhsm
    ssl-default-bind-ciphers ECDHE:AES128-GCM-SHA256
    ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
    {lines}
defaults
    mode http
    timeout client 50s
frontend haproxy_frontend
    bind 127.0.0.1:{port} ssl crt {directory}/server-combined.pem
    http-request return status 200 content-type text/plain string "{answer}"
"""
# Only Debian 12 needs the line `providers`, which newer systems' own files have.
PROVIDER = """.include /etc/ssl/openssl.cnf
[openssl_init]
providers = provider_sect
[provider_sect]
default = default_sect
cloudhsm = cloudhsm_sect
[default_sect]
activate = 1
[cloudhsm_sect]
activate = 1
"""
RUN_NGINX, RUN_HAPROXY = ("nginx -p {directory} -e log -c conf", signal.SIGHUP), ("haproxy -W -db -f conf", signal.SIGUSR2)
# Each has its template, its lines for the HSM, its command, and the signal that reloads it.
SERVERS = {
    "nginx-engine": (NGINX, "ssl_engine cloudhsm; env CLOUDHSM_PIN;", *RUN_NGINX),
    "nginx-provider": (NGINX, "env CLOUDHSM_PIN; env OPENSSL_CONF;", *RUN_NGINX),
    "apache": (APACHE, "SSLCryptoDevice cloudhsm", "apache2 -d {directory} -f conf -DFOREGROUND", signal.SIGUSR1),
    "haproxy": (HAPROXY, "", *RUN_HAPROXY),
    "haproxy-async": (HAPROXY, "ssl-mode-async\n    insecure-fork-wanted", *RUN_HAPROXY),
    "haproxy-async-without-threads": (HAPROXY, "ssl-mode-async", *RUN_HAPROXY),
}


def wait_for(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, Path("log").read_text()
        time.sleep(0.05)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def shake(openssl, port, options=""):
    line = f"s_client -brief -connect 127.0.0.1:{port} -CAfile server.crt -verify_return_error {options}"
    return openssl.in_software(line, check=False).returncode == 0


def certify(openssl, key):
    naming = openssl.namings[-1]
    openssl(f"req -new -key {key} -subj /CN=localhost -out server.csr", naming)
    openssl(f"x509 -req -days 365 -in server.csr -signkey {key} -out server.crt", naming)
    write_server_files(key, Path("server.crt"))


def write_server_files(key, certificate):
    Path("server.key").write_text(key.read_text())
    Path("server.crt").write_text(certificate.read_text())
    Path("server-combined.pem").write_text(certificate.read_text() + key.read_text())


@contextlib.contextmanager
def started(line, **variables):
    env = os.environ | {"CLOUDHSM_PIN": PIN} | variables
    with open("log", "a") as log, subprocess.Popen(line.split(), env=env, stdin=subprocess.PIPE, stdout=log, stderr=log, process_group=0) as server:
        try:
            yield server
        finally:
            os.killpg(server.pid, signal.SIGKILL)


def configure(name, tmp_path, documents):
    """Returns the server's command, its variables, its port and the signal that reloads it."""
    template, lines, command, reload = SERVERS[name]
    port, values = free_port(), {"directory": tmp_path, "answer": ANSWER, "documents": documents}
    Path("empty").mkdir()
    Path("conf").write_text(template.format(lines=lines, port=port, **values))
    Path("openssl.cnf").write_text(PROVIDER)
    variables = {"OPENSSL_CONF": str(tmp_path / "openssl.cnf")} if "provider" in name else {}
    return command.format(**values), variables, port, reload


@contextlib.contextmanager
def serving(name, tmp_path, documents, **variables):
    command, own_variables, port, reload = configure(name, tmp_path, documents)
    with started(command, **own_variables, **variables) as server:
        wait_for(lambda: shake(SYSTEM, port))
        yield server, port, reload


def workers(server):
    return set(run(f"pgrep --parent {server.pid}", check=False).stdout.split())


def replace_workers(server, reload):
    old = workers(server)
    server.send_signal(reload)
    wait_for(lambda: workers(server) and not workers(server) & old)


@pytest.fixture(scope="module")
def documents():
    """A directory that Apache's user can read."""
    directory = Path(run("mktemp -d").stdout.strip())
    (directory / "index.html").write_text("hello from the HSM\n")
    run(f"chmod -R a+rX {directory}")
    yield directory
    run(f"rm -r {directory}")


@pytest.mark.parametrize("kind", ["rsa", "p256"])
@pytest.mark.parametrize("name", SERVERS)
def test_no_handshake_fails(name, kind, keys, tmp_path, documents):
    certify(SYSTEM, keys / f"{kind}.key")
    handshakes = Path("handshakes")
    handshakes.touch()

    def progress():
        count = handshakes.read_text().count("\n")
        wait_for(lambda: handshakes.read_text().count("\n") > count + 40)

    with serving(name, tmp_path, documents) as (server, port, reload):
        assert kind != "rsa" or shake(SYSTEM, port, "-tls1_2 -cipher AES128-GCM-SHA256"), "RSA key exchange"
        assert shake(SYSTEM, port, "-groups P-256"), "an ephemeral key of the HSM's own curve"
        load = [CHECKOUT / "tests/clients/guides/nginx/load", str(port), "server.crt", "4", handshakes, "0.01"]
        with subprocess.Popen(load, stdin=subprocess.PIPE):
            for number in (1, 2, 3):
                progress()
                run(f"casemate dev kill {number} --dir {CLUSTER}")
                progress()
                run(f"casemate dev start {number} --dir {CLUSTER}")

            replace_workers(server, reload)
            progress()
        assert "root" not in run(f"ps -o user= --ppid {server.pid}").stdout

    assert {line.split(maxsplit=2)[2] for line in handshakes.read_text().splitlines()} == {"TLSv1.2 ok", "TLSv1.3 ok"}
    assert ("insecure-fork-wanted" in Path("log").read_text()) == name.endswith("without-threads")


@pytest.mark.parametrize("name", ["nginx-engine", "nginx-provider", "apache", "haproxy"])
def test_a_server_that_cannot_load_its_key_shows_the_cause(name, load_fault, tmp_path, documents):
    key, variables, cause = load_fault
    write_server_files(key, Path("crt"))
    command, own_variables, _, _ = configure(name, tmp_path, documents)
    Path("log").touch()

    failed = run(command, check=False, **own_variables, **variables)
    assert failed.returncode and cause in failed.stderr + Path("log").read_text(), failed.stderr


@pytest.mark.parametrize("name", ["apache", "haproxy-async"])
def test_a_server_whose_key_is_deleted_logs_the_cause(name, tmp_path, documents):
    generate("p256", f"deleted-{name}", tmp_path)
    certify(SYSTEM, tmp_path / f"deleted-{name}.key")
    with serving(name, tmp_path, documents) as (_, port, _):
        casemate(f"key delete --filter attr.label=deleted-{name} attr.class=private-key")
        assert not shake(SYSTEM, port)
    assert re.search(r"cannot use a key cause=.+ key=.*object=deleted", Path("log").read_text())


@pytest.mark.parametrize("name", ["nginx-engine", "apache"])
def test_a_reload_reads_the_pin_file_again(name, keys, tmp_path, documents):
    def set_password(password):
        change = f"casemate user change-password --username app --role crypto-user --password {password}"
        run(change, CASEMATE_ROLE="admin", CASEMATE_PIN=os.environ["ADMIN_PIN"])
        Path("pin").write_text(f"app:{password}")

    certify(SYSTEM, keys / "p256.key")
    Path("pin").write_text(PIN)
    with serving(name, tmp_path, documents, CLOUDHSM_PIN=f"file:{tmp_path}/pin") as (server, port, reload), contextlib.ExitStack() as stack:
        stack.callback(set_password, PIN.partition(":")[2])
        set_password("the-next-password")
        replace_workers(server, reload)
        assert shake(SYSTEM, port)


def test_a_client_that_leaves_during_a_signature_leaks_no_descriptor(keys, tmp_path, documents):
    certify(SYSTEM, keys / "rsa.key")
    with serving("haproxy-async", tmp_path, documents) as (server, port, _):
        (worker,) = workers(server)
        for _ in range(100):
            leave_after_hello(port)

        assert shake(SYSTEM, port) and workers(server) == {worker}
        wait_for(lambda: run(f"ls -l /proc/{worker}/fd", check=False).stdout.count("eventfd") == 0)


def leave_after_hello(port):
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context(cafile="server.crt").wrap_bio(incoming, outgoing, server_hostname="localhost").do_handshake()
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.sendall(outgoing.read())
        time.sleep(0.002)


@pytest.mark.parametrize("mode", ["", "-async"])
def test_each_version_of_openssl_serves_each_kind_of_key(openssl, keys, mode):
    for kind in ["rsa", "p256", "p521", "ed25519"] + (["ml-dsa"] if openssl.version >= (3, 5) else []):
        certify(openssl, keys / f"{kind}.key")
        port = free_port()
        with started(f"{openssl.program} s_server {openssl.namings[-1]} {mode} -accept 127.0.0.1:{port} -key server.key -cert server.crt"):
            wait_for(lambda port=port: shake(openssl, port, "-tls1_3"))
            assert kind == "ml-dsa" or shake(openssl, port, "-tls1_2"), kind
            assert kind != "rsa" or shake(openssl, port, "-tls1_2 -cipher AES128-GCM-SHA256")


def test_aws_tools_configure_the_engine_and_the_provider(keys):
    """Only a private mount namespace has this /opt."""
    address = f"127.{os.environ['NETWORK']}.1.1"
    Path("script").write_text(f"""set -e
        mount -t tmpfs none /opt && mkdir -p /opt/cloudhsm/etc && cp {CLUSTER}/customerCA.crt /opt/cloudhsm/etc
        sign() {{ openssl dgst "$@" -sign {keys}/p256.key -out signature message; }}
        for tool in configure-dyn configure-openssl-provider; do ln -s "$(command -v casemate)" $tool; done
        ./configure-dyn -a {address}
        sign -engine cloudhsm
        if sign -provider cloudhsm; then exit 1; fi
        ./configure-openssl-provider -a {address}
        sign -provider cloudhsm
    """)
    run("unshare --mount bash script", CASEMATE_CONFIG=None, CLOUDHSM_PIN=PIN)
