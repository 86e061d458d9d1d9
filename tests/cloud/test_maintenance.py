"""Replacement, witnesses, backups, clones, zeroization and custody."""

import contextlib
import os
import re
import socket
import ssl
import tomllib

import pytest
from application import application
from daemons import (
    clone,
    delete_hsms,
    generate_key,
    has_key,
    instance,
    instances,
    lose,
    revive,
    running,
    wait_for_replacement,
)
from installation import Cloud
from postgres import Postgres
from processes import wait_for
from tenant import ADMIN

SIGNED = ("--customer-key", "ca.key", "--customer-cert", "ca.crt")


@pytest.fixture(scope="module", params=["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def cloud(request):
    with contextlib.ExitStack() as stack:
        settings = {"database": stack.enter_context(Postgres()).url, "front_ends": 2} if request.param == "postgres" else {}
        yield stack.enter_context(Cloud(hsms={"grace_seconds": 2}, **settings))


def advice(cluster, pattern):
    """Waits for a StateMessage and returns the words of the pattern's group."""
    return wait_for(lambda: re.search(pattern, cluster.describe().get("StateMessage", "")), cluster.describe)[1].split()


@pytest.mark.slow
def test_two_hsms_survive_the_loss_of_either_and_get_a_replacement(cloud, account):
    cluster = account.create_cluster().bring_up("ab")
    witness = tomllib.loads((instance(cloud, f"{cluster.id}-witness") / "hsmd.toml").read_text())
    assert witness["zone"] == "us-east-1c"
    hsms, backups = cluster.describe()["Hsms"], len(cluster.backups())
    with application(cluster) as app:
        for hsm in hsms:
            lost = instance(cloud, hsm["HsmId"])
            # With the control plane down, only the witness can keep the cluster writable.
            cloud.front_ends[0].kill()
            lose(lost)
            app.writes()
            cloud.front_ends[0].start()
            assert wait_for_replacement(cluster, lost, 2)["Hsms"] == hsms
    assert len(cluster.backups()) > backups
    cluster.casemate("audit", "export", "audit.jsonl", env=ADMIN)
    entries = (cluster.directory / "audit.jsonl").read_text().splitlines()
    assert sum("remove-hsm" in entry and "provider" in entry for entry in entries) >= 2

    account.hsm.delete_hsm(ClusterId=cluster.id, HsmId=hsms[0]["HsmId"])
    cluster.wait("ACTIVE", 1)
    wait_for(lambda: not instances(cloud, cluster.id))
    generate_key(cluster, "alone")
    cluster.delete()


@pytest.mark.slow
def test_the_last_hsm_is_zeroized_after_a_backup_that_restores_and_clones(cloud, account):
    cluster = account.create_cluster().bring_up()
    wait_for(cluster.backups)
    generate_key(cluster, "after-the-backup")
    directory = instance(cloud, cluster.describe()["Hsms"][0]["HsmId"])
    secrets = cluster.directory / "same-inode"
    os.link(directory / "data/module.sealed", secrets)
    delete_hsms(cluster)
    assert set(secrets.read_bytes()) == {0}
    assert not directory.exists() and directory not in running(cloud).values()

    copy = clone(cluster)
    for each in (cluster, copy):
        revive(each)
        assert has_key(each, "after-the-backup")
    generate_key(copy, "only-in-the-clone")
    assert not has_key(cluster, "only-in-the-clone")
    copy.delete()
    cluster.delete()


@pytest.mark.slow
def test_a_restored_cluster_grows_after_its_first_hsm_has_gone(account):
    """The new HSM starts from the restored state, which does not know the leader."""
    cluster = account.create_cluster().bring_up()
    delete_hsms(cluster)
    revive(cluster)
    (first,) = cluster.describe()["Hsms"]
    cluster.create_hsm("b")
    cluster.wait("ACTIVE", 2)
    account.hsm.delete_hsm(ClusterId=cluster.id, HsmId=first["HsmId"])
    cluster.wait("ACTIVE", 1)
    added = cluster.create_hsm("a")
    cluster.wait("ACTIVE", 2)
    assert "forged" not in (instance(account.cloud, added["HsmId"]) / "log").read_text()
    cluster.delete()


def test_deleting_the_only_hsm_before_activation_starts_over(account):
    cluster = account.create_cluster()
    cluster.create_hsm()
    first = cluster.csr()
    assert cluster.describe()["Hsms"][0]["State"] == "ACTIVE"
    cluster.initialize()
    delete_hsms(cluster)
    assert not cluster.wait("UNINITIALIZED", 0)["Certificates"]
    cluster.create_hsm()
    assert cluster.csr() != first
    cluster.delete()


@pytest.mark.parametrize("identity", ["none", "a daemon's"])
def test_the_provider_port_needs_the_control_planes_certificate(cloud, identity):
    directory = instance(cloud, "service-1")
    provider = tomllib.loads((directory / "hsmd.toml").read_text())["provider"]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(provider["ca"])
    if identity != "none":
        context.load_cert_chain(provider["certificate"], provider["key"])
    connection = socket.create_connection(tuple(provider["listen"].split(":")), timeout=60)
    with context.wrap_socket(connection, server_hostname=f"{directory.name}.casemate.internal") as tls, pytest.raises(ssl.SSLError, match="ALERT"):
        tls.recv(1)


@pytest.mark.slow
def test_customer_custody_needs_the_customer_for_every_new_hsm(cloud, account):
    cluster = account.create_cluster(TagList=[{"Key": "casemate:custody", "Value": "customer"}])
    first = cluster.create_hsm("a")
    cluster.initialize()
    cluster.configure()
    assert cluster.casemate("cluster", "activate", "--password", "adminpassword", check=False).returncode != 0
    cluster.casemate("cluster", "activate", "--password", "adminpassword", *SIGNED)
    cluster.casemate("user", "create", "--username", "app", "--role", "crypto-user", "--password", "userpassword", env=ADMIN)
    generate_key(cluster, "precious")

    def approve(subject):
        cluster.casemate(*advice(cluster, rf"{subject} needs .*casemate (cluster add-hsm --hsm \S+)"), *SIGNED, env=ADMIN)

    approve(cluster.create_hsm("b")["HsmId"])
    approve("witness")
    wait_for(lambda: len(re.findall(r'"votes": ?true', cluster.casemate("cluster", "status", "--json", check=False).stdout)) == 3)
    cluster.wait("ACTIVE", 2)
    cluster.configure()
    generate_key(cluster, "with-a-witness")
    lose(instance(cloud, first["HsmId"]))
    advice(cluster, f"({first['HsmId']}) needs your approval")
    assert not (instance(cloud, first["HsmId"]) / "data/module.sealed").exists()
    approve(first["HsmId"])
    cluster.wait("ACTIVE", 2)

    delete_hsms(cluster, wait=False)
    command = advice(cluster, "casemate (cluster name-recipients)")
    for name in ("recovery", "other"):
        cluster.casemate("cluster", "backup-key", "generate", "--output", name)
    assert cluster.describe()["Hsms"] and not cluster.backups()
    cluster.casemate(*command, "recovery.pub", *SIGNED, env=ADMIN)
    cluster.wait("ACTIVE", 0)

    cluster.create_hsm()
    command = advice(cluster, "casemate (cluster unlock-backup .* --key)")
    assert "not for this key" in cluster.casemate(*command, "other.key", check=False).stderr
    cluster.casemate(*command, "recovery.key")
    cluster.wait("ACTIVE", 1)
    cluster.configure()
    assert has_key(cluster, "precious")

    cluster.create_hsm("b")
    advice(cluster, "(approval)")
    cluster.casemate("cluster", "set-join-policy", "managed", *SIGNED, env=ADMIN)
    cluster.wait("ACTIVE", 2)
    cluster.delete()
