"""What an installation needs outside Kubernetes, and the way in from there."""

import contextlib
import os
import select
import shutil
import socket
import subprocess
import threading
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from kubernetes import NODE, eventually
from postgres import Postgres
from processes import run


def create_certificate(stem, name):
    """Writes a server's STEM.key and STEM.crt, and its CA's STEM-ca.crt."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    run(*new, "-subj", "/CN=CA", "-keyout", f"{stem}-ca.key", "-out", f"{stem}-ca.crt")
    extensions = ["-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, *extensions, "-subj", "/CN=server", "-CA", f"{stem}-ca.crt", "-CAkey", f"{stem}-ca.key", "-keyout", f"{stem}.key", "-out", f"{stem}.crt")


class TlsPostgres(Postgres):
    """Pods reach it as database.test, and only over TLS."""

    def start(self):
        data = Path(self.directory) / "data"
        create_certificate(data / "server", "DNS:database.test")
        shutil.chown(data / "server.key", self.user)
        self.ca = data / "server-ca.crt"
        (data / "pg_hba.conf").write_text("local all all trust\nhostssl all all all trust\n")
        self.tool("pg_ctl", "start", "-l", "log", "-o", f"-F -l -h {NODE} -k {self.directory}")

    def create_database(self, name):
        self.sql(f"create database {name}")
        return f"postgres://casemate@database.test/{name}"


@contextlib.contextmanager
def s3_server(directory):
    """MinIO over TLS, with the bucket `backups`. Writes s3-credentials and s3-ca.crt, and yields the endpoint."""
    endpoint, secret, home = "https://127.0.0.1:8333", os.urandom(20).hex(), directory / "minio"
    home.mkdir()
    create_certificate(directory / "s3", "IP:127.0.0.1")
    (directory / "s3-credentials").write_text(f"[default]\naws_access_key_id = backup\naws_secret_access_key = {secret}\n")
    shutil.copy(directory / "s3.crt", home / "public.crt")
    shutil.copy(directory / "s3.key", home / "private.key")
    command = [os.environ["MINIO"], "server", "--address=:8333", "--certs-dir=.", "data"]
    settings = {"MINIO_ROOT_USER": "backup", "MINIO_ROOT_PASSWORD": secret, "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off"}
    keys = {"aws_access_key_id": "backup", "aws_secret_access_key": secret}
    s3 = boto3.client("s3", "us-east-1", endpoint_url=endpoint, verify=str(directory / "s3-ca.crt"), config=Config(retries={"total_max_attempts": 1}), **keys)

    def has_bucket():
        with contextlib.suppress(BotoCoreError, ClientError):
            return s3.create_bucket(Bucket="backups")
        return False

    with (home / "log").open("w") as log, subprocess.Popen(command, cwd=home, env=os.environ | settings, stdout=log, stderr=log) as server:
        try:
            eventually(has_bucket, (home / "log").read_text)
            yield endpoint
        finally:
            server.kill()


def relay(port, address):
    """Stands in for a load balancer at 127.0.0.1."""

    def copy(client):
        with contextlib.suppress(OSError), client, socket.create_connection((address, port)) as server:
            while data := (source := select.select([client, server], [], [])[0][0]).recv(65536):
                (server if source is client else client).sendall(data)

    def accept():
        while True:
            threading.Thread(target=copy, args=[listener.accept()[0]], daemon=True).start()

    listener = socket.create_server(("127.0.0.1", port))
    threading.Thread(target=accept, daemon=True).start()
