"""Installations that earlier releases wrote open whole."""

import base64
import contextlib
import shutil

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from daemons import has_key, instances
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt, state
from processes import wait_for
from released import CONTEXT, FIXTURES, NETWORK, unpack
from tenant import Account, Cluster, refused


@pytest.fixture(params=sorted(FIXTURES.glob("*.tar.gz")), ids=lambda path: path.name)
def released(request):
    with contextlib.closing(Cloud(network=NETWORK)) as cloud:
        yield cloud, unpack(request.param, cloud)


def assert_keys_work(root, written):
    kms = root.kms
    for blob in written["ciphertexts"][:-1]:
        assert_decrypts(kms, base64.b64decode(blob), **CONTEXT)
    signature = kms.sign(KeyId=written["signing"], Message=b"message", SigningAlgorithm="ECDSA_SHA_256")["Signature"]
    serialization.load_der_public_key(base64.b64decode(written["public_key"])).verify(signature, b"message", ec.ECDSA(hashes.SHA256()))
    assert kms.verify_mac(KeyId=written["mac_key"], Message=b"message", MacAlgorithm="HMAC_SHA_256", Mac=base64.b64decode(written["mac"]))["MacValid"]
    assert state(kms, written["disabled"]) == "Disabled"
    assert kms.list_resource_tags(KeyId=written["rotated"])["Tags"] == [{"TagKey": "team", "TagValue": "web"}]
    for key in ("alias/rotated", create(kms)):
        assert_decrypts(kms, encrypt(kms, key))


def test_keys_principals_and_clusters_of_a_release_work(released):
    cloud, written = released
    cloud.front_end.start()
    root = Account(cloud, written["account"], written["root"])
    assert_keys_work(root, written)

    assert_decrypts(root.using(written["grantee"]).kms, base64.b64decode(written["ciphertexts"][0]), **CONTEXT)
    user = root.using(written["user"])
    with refused("AccessDeniedException"):
        state(user.kms, written["rotated"])
    session = root.using(user.sts.assume_role(RoleArn=written["role"], RoleSessionName="later")["Credentials"])
    assert state(session.kms, written["rotated"]) == "Enabled"
    assert root.iam.list_user_tags(UserName="user")["Tags"]

    cluster = Cluster(root, written["cluster"])
    shutil.copytree(cloud.directory / "customer", cluster.directory, dirs_exist_ok=True)
    cluster.wait("ACTIVE", 2)
    assert has_key(cluster, "tenant-key")
    wait_for(lambda: root.kms.describe_custom_key_stores()["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    assert_decrypts(root.kms, base64.b64decode(written["ciphertexts"][-1]), **CONTEXT)
    cloud.command("check-keys")


def test_the_backup_and_recovery_key_of_a_release_recover_its_service_cluster(released):
    cloud, written = released
    for directory in instances(cloud, "service-"):
        shutil.rmtree(directory)
    (backup,) = cloud.directory.glob("saved/*.backup")
    cloud.command("recover", "--backup", backup, "--recovery-key", cloud.recovery_key)
    cloud.front_end.start()
    assert_keys_work(Account(cloud, written["account"], written["root"]), written)
