"""Installations and a backup store as a release wrote them. All their keys and credentials are test data.

To write a release's fixtures: CASEMATE_BIN=DIRECTORY_OF_PROGRAMS python tests/cloud/released.py
"""

import base64
import json
import os
import shutil
import tarfile

import conftest  # noqa: F401 (clears the AWS clients' environment)
from backup_store import directory_store, store_directory, wait_until_shipped
from daemons import generate_key, instances
from disasters import stop
from installation import Cloud
from kms_keys import connect, create, create_store, encrypt, import_material
from measured import AttestedCluster, MeasuredHost, tables
from pool import Host, Pool
from processes import BIN, ROOT, run, wait_for
from tenant import policy

FIXTURES = ROOT / "tests/cluster/compatibility/cloud"
STORES, ATTESTED = FIXTURES / "store", FIXTURES / "attested"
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
    account.iam.tag_user(UserName="user", Tags=[{"Key": "team", "Value": "web"}, {"Key": "project", "Value": "payments"}])
    keys = ("AccessKeyId", "SecretAccessKey")
    return {"role": role} | {name: {key: it.credentials[key] for key in keys} for name, it in [("root", account), ("grantee", grantee), ("user", user)]}


def archive(directory, folder):
    version = run(BIN / "casemate-cloud", "--version").stdout.split()[1]
    folder.mkdir(exist_ok=True)
    shutil.make_archive(str(folder / version), "xztar", directory, owner="root", group="root")


def write_installation():
    """Its store has two generations. The second has full backups and increments."""
    with directory_store() as backup, Cloud(network=NETWORK, backup=backup) as cloud:
        account = cloud.create_account()
        manifest = {"account": account.id} | write_keys(account)
        wait_until_shipped(cloud)
        cloud.command("backup-store", "claim")
        wait_for(lambda: len(list(store_directory(cloud).glob("backups/*/metadata"))) == 2)
        manifest |= write_principals(account, manifest["rotated"])
        cluster = account.create_cluster().bring_up("ab")
        wait_until_shipped(cloud, cluster)
        generate_key(cluster, "tenant-key")
        store = create_store(cluster)
        assert connect(account.kms, store) == "CONNECTED"
        in_store = create(account.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
        manifest["ciphertexts"].append(encode(encrypt(account.kms, in_store, **CONTEXT)))
        manifest |= {"cluster": cluster.id, "store": store, "backup": wait_for(cluster.backups)[0]["BackupId"]}
        cluster.directory.rename(cloud.directory / "customer")
        cloud.command("backup", "--output", cloud.directory / "saved")
        (cloud.directory / MANIFEST).write_text(json.dumps(manifest, indent=1))
        wait_until_shipped(cloud, cluster)
        stop(cloud)
        cloud.command("stop-hsms")
        # The front end writes these again at each start, and they name this machine's paths.
        for directory in instances(cloud):
            for file in directory.iterdir():
                if file.name != "data":
                    file.unlink()
        for file in [*cloud.directory.glob("log-*"), *cloud.directory.glob("customer/*.bak")]:
            file.unlink()
        archive(cloud.directory, FIXTURES)
        archive(store_directory(cloud), STORES)


def attested_pool():
    """A host for the service cluster, three for an attested cluster and its witness, and a spare."""
    return Pool([Host("a"), *map(MeasuredHost, "abca")], network=NETWORK)


def write_attested():
    with attested_pool() as cloud:
        account = cloud.create_account()
        cluster = AttestedCluster(account)
        cluster.sign_list(tables(cloud.hosts[1:], [1]))
        cluster.submit(cluster.list)
        cluster.bring_up("ab")
        generate_key(cluster, "tenant-key")
        cluster.set_list(tables(cloud.hosts[1:], [1, 2]))
        manifest = {"account": account.id, "root": account.credentials, "cluster": cluster.id, "list_number": cluster.number}
        manifest["backup"] = wait_for(cluster.backups)[0]["BackupId"]
        (cloud.directory / MANIFEST).write_text(json.dumps(manifest, indent=1))
        cluster.directory.rename(cloud.directory / "customer")
        stop(cloud)
        for host in cloud.hosts:
            host.kill()
            # `state` is the TPM's. The configuration names this machine's paths.
            for file in host.directory.iterdir():
                if file.name not in ("data", "state"):
                    file.unlink()
        for file in [*cloud.directory.glob("log-*"), *cloud.directory.glob("customer/*.bak")]:
            file.unlink()
        archive(cloud.directory, ATTESTED)


def extract(fixture, directory):
    with tarfile.open(fixture) as contents:
        contents.extractall(directory)


def unpack(fixture, cloud):
    """Fills the directory of a cloud that has not started, and returns the fixture's manifest."""
    extract(fixture, cloud.directory)
    cloud.front_end.configure()
    return json.loads((cloud.directory / MANIFEST).read_text())


if __name__ == "__main__":
    write_installation()
    write_attested()
