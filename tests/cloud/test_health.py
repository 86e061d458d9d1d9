"""What a front end tells its operator and its service manager."""

import contextlib
import json
import os
import signal
import socket
import sqlite3
import ssl
import subprocess
import tempfile

import pytest
from botocore.exceptions import ClientError
from daemons import instances, lose
from disasters import wrong_clock
from installation import Cloud
from postgres import Postgres
from processes import BIN, ROOT, run, wait_for
from tenant import refused


def findings(cloud):
    """The exit code of `status`, and its findings by summary."""
    done = cloud.command("status", "--json", check=False)
    return done.returncode, {finding["summary"]: finding for finding in json.loads(done.stdout)["findings"]}


def certificate(directory, days, env=None):
    """A new self-signed certificate for any front end, and its key."""
    files = {"certificate": directory / "tls.crt", "key": directory / "tls.key"}
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", files["key"]]
    run("openssl", "req", "-x509", *key, "-subj", "/CN=api", "-days", days, "-out", files["certificate"], env=env)
    return {name: str(file) for name, file in files.items()}


def test_a_healthy_front_end_says_so(sqlite_cloud):
    front_end = sqlite_cloud.front_end
    assert [front_end.health(path) for path in ("/livez", "/readyz", "/healthz")] == [(200, "ok")] * 3
    wait_for(lambda: (done := sqlite_cloud.command("status", check=False)).returncode == 0 and "1 of 1 HSMs healthy" in done.stdout)
    assert "WARNING: There is no backup store" in sqlite_cloud.command("status").stdout
    metrics = front_end.metrics()
    assert metrics["healthy"] == metrics['service_cluster_up{cluster="service-1"}'] == metrics["database_up"] == 1
    page = (ROOT / "docs/reference/status.md").read_text()
    names = {name.split("{")[0] for name in metrics if not name.startswith("request_duration")}
    assert [name for name in names if f"`{name}`" not in page] == []


def test_status_says_when_the_credentials_are_on_the_hsms_disk(sqlite_cloud):
    assert "on the HSMs' disk" in sqlite_cloud.command("status", check=False).stdout
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other, Cloud(hsms={"credentials": f"{other}/credentials.json"}) as cloud:
        status = cloud.command("status", check=False).stdout
        assert "serving" in status and "on the HSMs' disk" not in status


def test_a_closed_pipe_causes_no_panic(sqlite_cloud):
    reader, writer = os.pipe()
    os.close(reader)
    command = [BIN / "casemate-cloud", "status", "--config", sqlite_cloud.front_end.config]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert (done.returncode, done.stderr) == (141, b"")


def test_the_unit_is_valid(tmp_path):
    unit = (ROOT / "packaging/casemate-cloud.service").read_text()
    (tmp_path / "casemate-cloud.service").write_text(unit.replace("/usr/bin/", f"{BIN}/"))
    assert "casemate-cloud.service" not in run("systemd-analyze", "verify", tmp_path / "casemate-cloud.service").stderr


def test_signals_limits_and_exit_codes():
    with Cloud(limits={"connections": 2}) as cloud, contextlib.ExitStack() as stack:
        front_end = cloud.front_end
        host, port = front_end.address.split(":")
        assert cloud.command("serve", check=False).returncode == 4
        for _ in range(2):
            stack.enter_context(socket.create_connection((host, port)))
        assert front_end.health("/livez") == (200, "ok")
        assert "too many connections" in front_end.request("POST", "/")[1]
        stack.close()

        def served():
            with contextlib.suppress(ConnectionError):
                return ssl.get_server_certificate((host, port))

        front_end.kill()
        cloud.settings["tls"] = certificate(cloud.directory, 90)
        manager = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind(str(cloud.directory / "notify"))
        manager.settimeout(60)
        front_end.environment["NOTIFY_SOCKET"] = manager.getsockname()
        front_end.start(wait=False)
        assert manager.recv(1000).startswith(b"READY=1\n")
        assert served() == (first := (cloud.directory / "tls.crt").read_text())

        (cloud.directory / "tls.crt").write_text("damaged")
        front_end.process.send_signal(signal.SIGHUP)
        wait_for(lambda: "cannot reload the TLS certificate" in front_end.log.read_text(), timeout=30)
        assert served() == first
        certificate(cloud.directory, 90, wrong_clock("-85d"))
        front_end.process.send_signal(signal.SIGHUP)
        wait_for(lambda: served() == (cloud.directory / "tls.crt").read_text(), timeout=30)
        wait_for(lambda: any("api certificate expires in" in summary for summary in findings(cloud)[1]))
        front_end.process.terminate()
        assert front_end.process.wait() == 0
        code, found = findings(cloud)
        assert code == 1 and "No front end runs with this configuration on this machine." in found

        metadata = cloud.directory / "metadata.sqlite"
        with contextlib.closing(sqlite3.connect(metadata)) as database:
            database.executescript("INSERT INTO migrations VALUES ('iam', 99)")
            assert cloud.command("serve", check=False).returncode == 5
            database.executescript("DELETE FROM migrations WHERE version = 99")
        (cloud.directory / "damaged").write_text("not a database" * 100)
        for line, code in [(f'database = "sqlite:{cloud.directory}/damaged"', 3), ("unknown = 1", 2)]:
            (cloud.directory / "other.toml").write_text(f"{line}\n{front_end.config.read_text()}")
            command = [BIN / "casemate-cloud", "serve", "--config", cloud.directory / "other.toml"]
            done = run(*command, check=False, env={"CASEMATE_CLOUD_LOG_FORMAT": "json"})
            assert done.returncode == json.loads(done.stderr.splitlines()[-1])["fields"]["exit_code"] == code


@pytest.mark.slow
def test_health_follows_what_kms_can_do():
    with Cloud(hsms={"service_hsms": 3}) as cloud:
        front_end, account = cloud.front_end, cloud.create_account()
        blob = account.kms.encrypt(KeyId=account.kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"x")
        front_end.kill()
        front_end.log.write_text("")
        front_end.environment["CASEMATE_CLOUD_LOG_FORMAT"] = "json"
        front_end.start()

        first, *others = instances(cloud, "service-1")
        lose(*others)
        wait_for(lambda: front_end.health() == (200, "The service cluster service-1 has no majority within reach."), front_end.health)
        assert account.kms.decrypt(CiphertextBlob=blob["CiphertextBlob"])["Plaintext"] == b"x"

        lose(first)
        down = (503, "The service cluster service-1 does not answer.")
        wait_for(lambda: front_end.health() == down, front_end.health)
        with pytest.raises(ClientError) as failed:
            account.kms.decrypt(CiphertextBlob=blob["CiphertextBlob"])
        lines = [json.loads(line) for line in front_end.log.read_text().splitlines()]
        spans = [line["span"] for line in lines if "span" in line]
        assert any(span.get("request_id") == failed.value.response["ResponseMetadata"]["RequestId"] for span in spans)
        assert any(span.get("cluster") == "service-1" for span in spans)

        front_end.kill()
        front_end.start(wait=False)
        wait_for(lambda: front_end.health() == down, front_end.health)
        assert front_end.health("/livez") == (200, "ok") and front_end.metrics()["healthy"] == 0
        wait_for(lambda: front_end.health("/readyz")[0] == 200)
        code, found = findings(cloud)
        assert code == 1 and found[down[1]]["cause"] and "restore" in found[down[1]]["action"]
        front_end.process.terminate()
        assert front_end.process.wait(60) == 0


@pytest.mark.slow
def test_a_front_end_waits_for_its_database():
    with Postgres() as postgres, Cloud(database=postgres.url) as cloud:
        front_end, account = cloud.front_end, cloud.create_account()
        down = (503, "The service cannot reach its database.")
        front_end.kill()
        postgres.kill()
        assert findings(cloud)[1][down[1]]["cause"]
        for stop in (True, False):
            front_end.start(wait=False)
            wait_for(lambda: front_end.health() == down, front_end.log.read_text)
            if stop:
                front_end.process.terminate()
                assert front_end.process.wait(30) == 0
        assert front_end.health("/readyz") == down and front_end.health("/livez") == (200, "ok")
        assert front_end.metrics()["database_up"] == 0 and findings(cloud)[1][down[1]]["cause"]
        for call in (account.sts.get_caller_identity, account.kms.list_keys):
            with refused("ServiceUnavailable", "starting"):
                call()
        postgres.start()
        wait_for(front_end.is_healthy, front_end.log.read_text)
        assert account.kms.list_keys()["Keys"] == []
