"""Private PostgreSQL and PgBouncer servers from Debian's packages, and a proxy that loses packets."""

import base64
import contextlib
import hashlib
import hmac
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from processes import run, wait_for

# PostgreSQL and PgBouncer refuse to run as root.
USER = "nobody" if os.getuid() == 0 else None
# Debian's wrapper of psql would use the port of the system's own cluster.
os.environ["PGPORT"] = "5432"


def private_directory(prefix):
    directory = tempfile.mkdtemp(prefix=prefix)
    if USER:
        shutil.chown(directory, USER)
    return directory


def program(name):
    return max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"))


def create_certificates(directory):
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    for name in ("ca", "wrong"):
        run(*new, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", cwd=directory)
    extensions = ["-addext", "subjectAltName=DNS:db1.example", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, *extensions, "-subj", "/CN=db", "-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", "server.key", "-out", "server.crt", cwd=directory)
    if USER:
        shutil.chown(directory / "server.key", USER)


def scram_verifier(password):
    """PostgreSQL's stored form, with few iterations: on a busy machine, a debug build cannot compute the usual 4096 within its deadline."""
    iterations, salt = 16, b"sixteen bytes..."
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    client_key, server_key = (hmac.digest(salted, label, "sha256") for label in (b"Client Key", b"Server Key"))
    encoded = (base64.b64encode(it).decode() for it in (salt, hashlib.sha256(client_key).digest(), server_key))
    return "SCRAM-SHA-256${}:{}${}:{}".format(iterations, *encoded)


class Postgres:
    """Listens on a Unix socket, and on port 5432 of `address` if given. With `primary`, it is that server's standby."""

    user = USER

    def __init__(self, address="", primary=None, **settings):
        self.address, self.primary, self.settings = address, primary, {"fsync": "off"} | settings

    def __enter__(self):
        self.directory = private_directory("casemate-postgres-")
        self.url = f"postgres:///postgres?host={self.directory}&user=casemate"
        if self.primary:
            self.tool("pg_basebackup", "--no-sync", "--checkpoint=fast", "--write-recovery-conf", "-d", self.primary.url)
        else:
            self.tool("initdb", "--no-sync", "--auth=trust", "--username=casemate", "--encoding=UTF8", "--no-locale")
            self.append("pg_hba.conf", "host all all 127.0.0.0/8 trust")
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.directory)

    def tool(self, name, *arguments, **options):
        run(program(name), "-D", "data", *arguments, user=USER, cwd=self.directory, **options)

    def append(self, name, line):
        with open(f"{self.directory}/data/{name}", "a") as file:
            print(line, file=file)

    def sql(self, statement):
        return run("psql", "-XAtc", statement, self.url).stdout.strip()

    def start(self):
        settings = "".join(f" -c {name}={value}" for name, value in self.settings.items())
        self.tool("pg_ctl", "start", "-l", "log", "-o", f"-h '{self.address}' -k {self.directory}{settings}")

    def kill(self):
        self.tool("pg_ctl", "stop", "--mode=immediate", check=False)

    @contextlib.contextmanager
    def frozen(self):
        """Neither answers nor refuses, like a machine that has lost power."""
        with contextlib.ExitStack() as stack:

            def freeze(process):
                os.kill(process, signal.SIGSTOP)
                stack.callback(os.kill, process, signal.SIGCONT)

            postmaster = int(Path(self.directory, "data/postmaster.pid").read_text().split()[0])
            freeze(postmaster)
            for child in run("pgrep", "--parent", postmaster).stdout.split():
                freeze(int(child))
            yield

    def set(self, name, value):
        run("psql", "-Xc", f"ALTER SYSTEM SET {name} = '{value}'", "-c", "SELECT pg_reload_conf()", self.url)

    def promote(self):
        self.tool("pg_ctl", "promote")

    def demote(self, successor):
        """Stops cleanly, so that `successor` has every write, and restarts as its standby."""
        self.tool("pg_ctl", "stop", "--mode=fast")
        self.append("standby.signal", "")
        self.append("postgresql.auto.conf", f"primary_conninfo = '{successor.url}'")
        self.start()


class PgBouncer:
    """With its default settings, apart from the pool."""

    def __init__(self, server, address, mode, pool_size):
        self.server, self.address, self.mode, self.pool_size = server, address, mode, pool_size
        self.url = f"postgres://casemate@{address}:6432/postgres"

    def __enter__(self):
        self.directory = Path(private_directory("casemate-pgbouncer-"))
        (self.directory / "users").write_text('"casemate" ""\n')
        (self.directory / "pgbouncer.ini").write_text(
            f"[databases]\n* = host={self.server.directory}\n[pgbouncer]\nlisten_addr = {self.address}\nunix_socket_dir =\n"
            f"auth_type = trust\nauth_file = users\nlogfile = log\npool_mode = {self.mode}\ndefault_pool_size = {self.pool_size}\n"
        )
        self.process = subprocess.Popen(["/usr/sbin/pgbouncer", "--quiet", "pgbouncer.ini"], user=USER, cwd=self.directory)
        wait_for(lambda: run("psql", "-Xc", "SELECT 1", self.url, check=False).returncode == 0)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory)


class LossyProxy(contextlib.ExitStack):
    """Forwards port 5432 of `address` to a server. After `lose`, the connections of that moment stay open and silent."""

    def __init__(self, server, address):
        super().__init__()
        self.server, self.url = server, f"postgres://casemate@{address}/postgres?sslmode=disable"
        self.listener = self.open(socket.create_server((address, 5432)))
        self.epoch, self.trigger, self.lost = 0, None, threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def open(self, connection):
        self.callback(connection.close)
        self.callback(self.shut_down, connection)
        return connection

    @staticmethod
    def shut_down(connection):
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)

    def lose(self, trigger):
        """Takes effect with the next packet that contains `trigger`, which is lost too."""
        self.lost.clear()
        self.trigger = trigger

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, server = self.open(self.listener.accept()[0]), self.open(socket.socket(socket.AF_UNIX))
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                server.connect(f"{self.server.directory}/.s.PGSQL.5432")
                for ends in (client, server), (server, client):
                    threading.Thread(target=self.forward, args=(*ends, self.epoch), daemon=True).start()

    def forward(self, source, sink, epoch):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if self.trigger and self.trigger in data:
                    self.trigger, self.epoch = None, self.epoch + 1
                    self.lost.set()
                if epoch == self.epoch:
                    sink.sendall(data)
        if epoch == self.epoch:
            self.shut_down(sink)


class MessageProxy(LossyProxy):
    """Forwards each message of PostgreSQL's protocol on its own, after `delay` seconds, to port 6432 of `pooler`.

    `unprotected` lists the statements that a client sent outside a transaction, before an earlier one was answered.
    """

    def __init__(self, pooler, address, delay):
        self.delay, self.unprotected, self.statements = delay, [], 0
        super().__init__(pooler, address)

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.open(self.listener.accept()[0])
                server = self.open(socket.create_connection((self.server.address, 6432)))
                for end in client, server:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

                # The login is answered like a statement.
                unanswered = ["login"]
                threading.Thread(target=self.forward_statements, args=(client, server, unanswered), daemon=True).start()
                threading.Thread(target=self.forward_answers, args=(server, client, unanswered), daemon=True).start()

    def messages(self, source, sink, type_bytes=1):
        """Yields the type and the body of each message before it is forwarded. A client's first message has no type."""
        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            while len(head := stream.read(type_bytes + 4)) == type_bytes + 4:
                body = stream.read(int.from_bytes(head[-4:]) - 4)
                yield head[:type_bytes], body
                sink.sendall(head + body)
                type_bytes = 1
        self.shut_down(sink)

    def forward_statements(self, client, server, unanswered):
        in_transaction = False
        for kind, body in self.messages(client, server, type_bytes=0):
            if kind in (b"Q", b"P"):
                text = body.strip(b"\0").partition(b"\0")[0].decode()
                if unanswered and not in_transaction:
                    self.unprotected.append(text)
                in_transaction = text.startswith("BEGIN") or (in_transaction and text not in ("COMMIT", "END", "ROLLBACK"))
                unanswered.append(text)
                self.statements += 1
            elif kind == b"S":
                time.sleep(self.delay)

    def forward_answers(self, server, client, unanswered):
        for kind, _ in self.messages(server, client):
            if kind == b"Z":
                unanswered.pop(0)
