"""`objects` and `issue`, and the certificates that clients really present."""

import json
import socket
import ssl

import pytest
from kmip_wire import Kmip, Refused, named, unique
from processes import BIN, run, wait_for

PROGRAM = BIN / "casemate-gateway"


def test_an_operator_manages_a_key_by_its_name(cluster, gateway):
    def objects(*arguments, **options):
        return run(PROGRAM, "objects", *arguments, "--config", gateway.config, "--user", "alice", **options)

    name = unique("ceph\x1b[2J")
    created = json.loads(objects("create", name, "--json").stdout)
    assert (created["names"], created["algorithm"], created["bits"], created["state"]) == ([name], "AES", 256, "Active")
    assert json.loads(run(PROGRAM, "objects", "--json", "list", env=cluster.environment("alice")).stdout)[0] == created
    for output in objects("list").stdout, objects("show", created["id"]).stdout:
        assert created["id"] in output and "\x1b" not in output
    for command, cause in ("create", "already has this Name"), ("destroy", "before Revoke"):
        assert cause in objects(command, name, check=False).stderr
    with Kmip(gateway.kmip_socket("alice")) as alice:
        assert alice.locate(named(name)) == [created["id"]] and len(alice.get(created["id"])) == 32
        with pytest.raises(Refused, match="NOT_EXTRACTABLE"):
            alice.get(json.loads(objects("create", unique(), "--non-extractable", "--json").stdout)["id"])
    assert "State: Deactivated" in objects("revoke", name).stdout
    objects("destroy", name)
    missing = objects("show", name, check=False)
    assert missing.returncode == 1 and "no KMIP object" in missing.stderr


def test_a_local_ca_issues_the_certificates_of_both_sides(start_gateway, tmp_path):
    run(PROGRAM, "issue", "--dir", tmp_path, "--host", "kmip.example.com")
    run(PROGRAM, "issue", "--dir", tmp_path, "--client", "alice")
    before = (tmp_path / "alice.key").read_text()
    for name, cause in ("alice", "--replace"), ("ca", "other than"), ("../alice", "letters"):
        assert cause in run(PROGRAM, "issue", "--dir", tmp_path, "--client", name, check=False).stderr
    assert (tmp_path / "alice.key").read_text() == before and (tmp_path / "ca.key").stat().st_mode & 0o077 == 0
    gateway = start_gateway(kmip={"certificate": str(tmp_path / "server.pem"), "key": None, "client_ca": str(tmp_path / "ca.crt")})
    context = ssl.create_default_context(cafile=tmp_path / "ca.crt")
    context.load_cert_chain(tmp_path / "alice.crt", tmp_path / "alice.key")
    with Kmip(context.wrap_socket(socket.create_connection(gateway.kmip, 60), server_hostname="kmip.example.com")) as alice:
        assert alice.locate(named(unique())) == []


def test_a_self_signed_certificate_connects_only_if_it_is_pinned(start_gateway, tmp_path):
    def self_signed(name):
        files = tmp_path / f"{name}.crt", tmp_path / f"{name}.key"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=alice", "-out", files[0], "-keyout", files[1])
        return files

    pinned, other = self_signed("pinned"), self_signed("other")
    gateway = start_gateway(kmip={"client_ca": str(pinned[0])})
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        with Kmip(gateway.kmip_socket(pinned, version)) as alice:
            assert alice.locate(named(unique())) == []
    for identity, cause in (other, "must itself be in `client_ca`"), (None, "sent no certificate"), ("bob", "nor issued by a CA"):
        with pytest.raises(OSError), Kmip(gateway.kmip_socket(identity)) as client:
            client.locate()
        wait_for(lambda cause=cause: any(cause in line.get("message", "") for line in gateway.access_log()), gateway.access_log)
