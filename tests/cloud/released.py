"""A whole installation as a release wrote it. All its keys and credentials are test data.

To write a release's fixture: CASEMATE_BIN=DIRECTORY_OF_PROGRAMS python tests/cloud/released.py
"""

import base64
import json
import os
import shutil
import tarfile

import conftest  # noqa: F401 (clears the AWS clients' environment)
from daemons import generate_key, instances
from installation import Cloud
from kms_keys import connect, create, create_store, encrypt, import_material
from processes import BIN, ROOT, run, wait_for
from tenant import policy

FIXTURES = ROOT / "tests/cluster/compatibility/cloud"
# Stored data holds addresses, so fixtures have a network that no other test takes.
NETWORK = 9
CONTEXT = {"EncryptionContext": {"purpose": "fixture"}}
MANIFEST = "fixture.json"


def encode(data):
    return base64.b64encode(data).decode()


def write_keys(account):
    kms = account.kms
    rotated = create(kms, Description="rotated", Tags=[{"TagKey": "team", "TagValue": "web"}])
    kms.create_alias(AliasName="alias/rotated", TargetKeyId=rotated)
    blobs = [encrypt(kms, rotated, **CONTEXT)]
    kms.rotate_key_on_demand(KeyId=rotated)
    wait_for(lambda: len(kms.list_key_rotations(KeyId=rotated)["Rotations"]) == 1)
    imported, primary, doomed = create(kms, Origin="EXTERNAL"), create(kms, MultiRegion=True), create(kms)
    import_material(kms, imported, os.urandom(32))
    kms.replicate_key(KeyId=primary, ReplicaRegion="eu-west-1")
    blobs += [encrypt(kms, key, **CONTEXT) for key in (rotated, imported, primary)]
    kms.disable_key(KeyId=doomed)
    signing, mac = create(kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY"), create(kms, KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC")
    return {
        "ciphertexts": list(map(encode, blobs)),
        "rotated": rotated,
        "disabled": doomed,
        "signing": signing,
        "public_key": encode(kms.get_public_key(KeyId=signing)["PublicKey"]),
        "mac_key": mac,
        "mac": encode(kms.generate_mac(KeyId=mac, Message=b"message", MacAlgorithm="HMAC_SHA_256")["Mac"]),
    }


def write_principals(account, key):
    grantee = account.create_user("grantee")
    account.kms.create_grant(KeyId=key, GranteePrincipal=grantee.identity[0], Operations=["Decrypt"])
    trust = policy({"Principal": {"AWS": f"arn:aws:iam::{account.id}:root"}, "Action": "sts:AssumeRole"})
    role = account.iam.create_role(RoleName="reader", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    managed = account.iam.create_policy(PolicyName="describe", PolicyDocument=policy({"Action": "kms:DescribeKey", "Resource": "*"}))
    account.iam.attach_role_policy(RoleName="reader", PolicyArn=managed["Policy"]["Arn"])
    user = account.create_user("user", {"Action": "sts:AssumeRole", "Resource": role})
    # Later releases refuse tag keys that differ only in case, but must load them.
    account.iam.tag_user(UserName="user", Tags=[{"Key": "team", "Value": "web"}, {"Key": "Team", "Value": "payments"}])
    keys = ("AccessKeyId", "SecretAccessKey")
    return {"role": role} | {name: {key: it.credentials[key] for key in keys} for name, it in [("root", account), ("grantee", grantee), ("user", user)]}


def write():
    version = run(BIN / "casemate-cloud", "--version").stdout.split()[1]
    with Cloud(network=NETWORK) as cloud:
        account = cloud.create_account()
        manifest = {"account": account.id} | write_keys(account)
        manifest |= write_principals(account, manifest["rotated"])
        cluster = account.create_cluster().bring_up("ab")
        generate_key(cluster, "tenant-key")
        store = create_store(cluster)
        assert connect(account.kms, store) == "CONNECTED"
        in_store = create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
        manifest["ciphertexts"].append(encode(encrypt(account.kms, in_store, **CONTEXT)))
        manifest |= {"cluster": cluster.id, "store": store, "backup": wait_for(cluster.backups)[0]["BackupId"]}
        cluster.directory.rename(cloud.directory / "customer")
        cloud.command("backup", "--output", cloud.directory / "saved")
        (cloud.directory / MANIFEST).write_text(json.dumps(manifest, indent=1))
        cloud.front_end.process.terminate()
        cloud.front_end.process.wait()
        cloud.command("stop-hsms")
        # The front end writes these again at each start, and they name this machine's paths.
        for directory in instances(cloud):
            for file in directory.iterdir():
                if file.name != "data":
                    file.unlink()
        for file in [*cloud.directory.glob("log-*"), *cloud.directory.glob("customer/*.bak")]:
            file.unlink()
        FIXTURES.mkdir(exist_ok=True)
        shutil.make_archive(str(FIXTURES / version), "gztar", cloud.directory, owner="root", group="root")


def unpack(fixture, cloud):
    """Fills the directory of a cloud that has not started, and returns the fixture's manifest."""
    with tarfile.open(fixture) as archive:
        archive.extractall(cloud.directory)
    cloud.front_end.configure()
    return json.loads((cloud.directory / MANIFEST).read_text())


if __name__ == "__main__":
    write()
