"""A custom key store under the netns driver, with two front ends. It runs in namespaces of its own."""

import os
import shutil
import signal
import tempfile
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from installation import Cloud
from kms_keys import connect, create, create_store, encrypt
from processes import BIN, run, wait_for
from tenant import ADMIN
from test_netns import Instance
from zones import isolate

# The driver rewrites hsmd.toml at every start, so the daemon prefers a copy that the test controls.
DAEMON = """#!/bin/sh
for argument; do
    shift
    copy=${argument%/hsmd.toml}/mtls.toml
    if [ -f "$copy" ]; then cd "${copy%/*}" && argument=./mtls.toml; fi
    set -- "$@" "$argument"
done
exec "${0%/*}/casemate-hsmd" "$@"
"""


@pytest.mark.slow
def test_a_custom_key_store_has_its_own_interface_and_certificate():
    isolate(main)


def active_cluster(cloud, account):
    cluster = account.create_cluster()
    first, _ = cluster.create_hsm("a"), cluster.create_hsm("b")
    member = Instance(cloud, account.subnets[0], cluster.describe()["SecurityGroup"])

    def casemate(*arguments, env=ADMIN, check=True):
        env = env | {"CASEMATE_CONFIG": str(cluster.config)}
        return run(*member.exec, BIN / "casemate", *arguments, env=env, check=check)

    cluster.casemate = casemate
    cluster.initialize()
    casemate("configure", "-a", first["EniIp"], "--hsm-ca-cert", cluster.ca)
    casemate("cluster", "activate", "--password", "adminpassword")
    cluster.wait("ACTIVE", 2)
    return cluster


def require_kms_certificates(cloud, cluster):
    section = f'\n[client_certificates]\nca = "{cloud.directory}/kms-client-root.crt"\nrequired = true\n'
    for hsm in cluster.describe()["Hsms"]:
        (directory,) = cloud.directory.glob(f"instances/{hsm['HsmId']}*")
        (directory / "mtls.toml").write_text((directory / "hsmd.toml").read_text() + section)
        os.kill(int((directory / "pid").read_text()), signal.SIGKILL)

    def refusal():
        done = cluster.casemate("user", "list", check=False)
        return done.stdout + done.stderr

    wait_for(lambda: "requires a client certificate" in refusal(), refusal)


def scenario(cloud):
    account = cloud.create_account()
    kms, cluster = account.kms, active_cluster(cloud, account)
    store = create_store(cluster)
    clients = [account.client("kms", front_end=front_end) for front_end in cloud.front_ends]

    def interfaces():
        listed = account.ec2.describe_network_interfaces()["NetworkInterfaces"]
        return [interface for interface in listed if store in interface["Description"]]

    def all_decrypt():
        return all(succeeds(it.decrypt, CiphertextBlob=blob).get("Plaintext") == b"secret" for it in clients)

    assert connect(kms, store) == "CONNECTED"
    # The second front end may still have the store cached as connecting.
    wait_for(lambda: succeeds(kms.generate_random, NumberOfBytes=1, CustomKeyStoreId=store))
    blob = encrypt(kms, create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))
    wait_for(all_decrypt)
    assert [it["Groups"][0]["GroupId"] for it in interfaces()] == [cluster.describe()["SecurityGroup"]] * 2

    require_kms_certificates(cloud, cluster)
    wait_for(all_decrypt)
    assert len(interfaces()) == 2
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    wait_for(lambda: not interfaces(), interfaces)
    cluster.wait("ACTIVE", 2)
    assert connect(kms, store) == "CONNECTED"
    wait_for(all_decrypt)


def succeeds(call, **request):
    try:
        return call(**request)
    except ClientError:
        return {}


def main():
    with tempfile.TemporaryDirectory() as programs:
        shutil.copy(BIN / "casemate-hsmd", programs)
        daemon = Path(programs, "casemate-hsmd-mtls")
        daemon.write_text(DAEMON)
        for path in (programs, daemon):
            os.chmod(path, 0o755)
        with Cloud(front_ends=2, driver="netns", hsms={"network": "198.19.0.0/16", "program": str(daemon)}) as cloud:
            scenario(cloud)
    assert run("ip", "netns").stdout == ""
