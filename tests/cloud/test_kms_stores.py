"""A custom key store in a real customer cluster."""

import json

import pytest
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, make_due, state
from processes import run, wait_for
from tenant import ADMIN, refused


def test_the_life_of_a_custom_key_store(sqlite_cloud):
    account, tenant = sqlite_cloud.create_account(), sqlite_cloud.create_account().kms
    kms, cluster = account.kms, account.create_cluster().bring_up("ab")
    cluster.casemate("cluster", "settings", "--audit-key-use", "on", env=ADMIN)
    store = create_store(cluster, "wrongpassword")
    named = {"CustomKeyStoreId": store}
    second = {"CustomKeyStoreName": "second", "CloudHsmClusterId": cluster.id, "KeyStorePassword": "kmspassword"}
    for client, anchor, code in [
        (kms, cluster.ca, "CloudHsmClusterInUseException"),
        (kms, sqlite_cloud.ca, "IncorrectTrustAnchorException"),
        (tenant, cluster.ca, "CloudHsmClusterNotFoundException"),
    ]:
        with refused(code):
            client.create_custom_key_store(TrustAnchorCertificate=anchor.read_text(), **second)

    assert connect(kms, store) == "INVALID_CREDENTIALS"
    with refused("CustomKeyStoreInvalidStateException"):
        create(kms, Origin="AWS_CLOUDHSM", **named)
    kms.disconnect_custom_key_store(**named)
    kms.update_custom_key_store(KeyStorePassword="kmspassword", **named)
    assert connect(kms, store) == "CONNECTED"
    login = cluster.casemate("login", "--username", "kmsuser", "--role", "crypto-user", "--password", "kmspassword", check=False)
    assert login.returncode == 1
    for call, request in [
        *((getattr(tenant, f"{verb}_custom_key_store"), {}) for verb in ("connect", "disconnect", "update", "delete")),
        (tenant.describe_custom_key_stores, {}),
        (tenant.create_key, {"Origin": "AWS_CLOUDHSM"}),
        (tenant.generate_random, {"NumberOfBytes": 1}),
    ]:
        with refused("CustomKeyStoreNotFoundException"):
            call(**named, **request)

    key = create(kms, Origin="AWS_CLOUDHSM", **named)
    blob = encrypt(kms, key)
    assert len(kms.generate_random(NumberOfBytes=9, **named)["Plaintext"]) == 9

    def is_logged(operation, *options):
        file = cluster.directory / f"{operation}.jsonl"
        cluster.casemate("audit", "export", *options, file, env=ADMIN)
        entries = [json.loads(line) for line in file.read_text().splitlines() if key in line]
        return any((entry["operation"], entry["user"]) == (operation, "kmsuser") for entry in entries)

    wait_for(lambda: is_logged("encrypt", "--key-use"))
    kms.disconnect_custom_key_store(**named)
    assert state(kms, key) == "Unavailable"
    with refused("KMSInvalidStateException", "is unavailable"):
        kms.decrypt(CiphertextBlob=blob)
    with refused("CustomKeyStoreHasCMKsException"):
        kms.delete_custom_key_store(**named)
    assert connect(kms, store) == "CONNECTED"
    assert_decrypts(kms, blob)

    kms.schedule_key_deletion(KeyId=key)
    make_due(sqlite_cloud, key, "$.deletion.at")
    wait_for(lambda: is_logged("delete-object"))
    kms.disconnect_custom_key_store(**named)
    kms.delete_custom_key_store(**named)
    assert kms.describe_custom_key_stores()["CustomKeyStores"] == []
    assert "kmspassword" not in json.dumps(sqlite_cloud.events())
    cluster.delete()


@pytest.mark.slow
def test_a_store_connects_to_a_cluster_with_quorum_and_enforced_mtls(sqlite_cloud):
    account = sqlite_cloud.create_account()
    kms, cluster = account.kms, account.create_cluster().bring_up("ab")
    store, files = create_store(cluster), cluster.directory
    assert "kmsuser" in cluster.casemate("user", "list").stdout

    def admin(line, name="admin", **options):
        return cluster.casemate(*line.split(), env=ADMIN | {"CASEMATE_PIN": f"{name}:adminpassword"}, **options)

    def approved(line, **options):
        admin("quorum token-sign generate --service cluster --token token.json")
        for name in ("admin", "second"):
            admin(f"quorum token-sign sign --token token.json --username {name} --key {name}.key")
        return admin(f"{line} --approval token.json", **options)

    admin("user create --username second --role admin --password adminpassword")
    for name in ("admin", "second"):
        run("openssl", "genpkey", "-algorithm", "ED25519", "-out", files / f"{name}.key")
        run("openssl", "pkey", "-in", files / f"{name}.key", "-pubout", "-out", files / f"{name}.pub")
        admin(f"quorum token-sign generate --service registration --token {name}.json", name)
        admin(f"quorum token-sign sign --token {name}.json --key {name}.key", name)
        admin(f"user change-quorum token-sign register --public-key {name}.pub --signed-token {name}.json", name)
    for service in ("user", "cluster"):
        admin(f"quorum token-sign set-quorum-value --service {service} --value 2")

    register = "cluster mtls register-trust-anchor --path"
    assert "Quorum approval is required" in admin(f"{register} {cluster.ca}", check=False).stderr
    approved(f"{register} {cluster.ca}")
    request = run("openssl", "req", "-new", "-key", files / "admin.key", "-subj", "/CN=workstation").stdout
    (files / "client.crt").write_text(cluster.sign(request))
    with cluster.config.open("a") as config:
        config.write('\n[client]\ncertificate = "client.crt"\nkey = "admin.key"\n')
    approved("cluster mtls set-enforcement --level cluster")
    assert connect(kms, store) != "CONNECTED"

    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    approved(f"{register} {sqlite_cloud.directory / 'kms-client-root.crt'}")
    assert connect(kms, store) == "CONNECTED"
    assert_decrypts(kms, encrypt(kms, create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)))
    cluster_id = json.loads(admin("cluster status --json").stdout)["data"]["cluster-id"]
    assert "a provider hosts this cluster" in approved(f"cluster zeroize --confirm {cluster_id}", check=False).stderr
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    cluster.delete()
