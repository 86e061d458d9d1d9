"""Shorthands for the KMS tests."""

import json
import os

from cryptography.hazmat.primitives import hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from processes import wait_for
from records import editor
from tenant import ADMIN

OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)


def create(kms, **request):
    return kms.create_key(**request)["KeyMetadata"]["Arn"]


def state(kms, key):
    return kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"]


def encrypt(kms, key, **request):
    return kms.encrypt(KeyId=key, Plaintext=b"secret", **request)["CiphertextBlob"]


def assert_decrypts(kms, blob, **request):
    assert kms.decrypt(CiphertextBlob=blob, **request)["Plaintext"] == b"secret"


def public_key(kms, key):
    return serialization.load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])


def import_material(kms, key, material, algorithm="RSAES_OAEP_SHA_256", **request):
    parameters = kms.get_parameters_for_import(KeyId=key, WrappingAlgorithm=algorithm, WrappingKeySpec="RSA_2048")
    wrapping_key = serialization.load_der_public_key(parameters["PublicKey"])
    if algorithm.startswith("RSA_AES"):
        aes = os.urandom(32)
        wrapped = wrapping_key.encrypt(aes, OAEP) + keywrap.aes_key_wrap_with_padding(aes, material)
    else:
        wrapped = wrapping_key.encrypt(material, OAEP)
    expiry = {} if "ValidTo" in request else {"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
    request = {"ImportToken": parameters["ImportToken"], "EncryptedKeyMaterial": wrapped} | expiry | request
    return kms.import_key_material(KeyId=key, **request)["KeyMaterialId"]


def make_due(cloud, key, field):
    """Stands in for weeks of waiting: backdates a time in the key's SQLite record."""
    record = f"{key.split(':')[3]}/{key.split('/')[1]}"
    with editor(cloud.directory) as database:
        assert database.execute("UPDATE kms_keys SET body = json_replace(body, ?, 1) WHERE id = ?", (field, record)).rowcount == 1
        database.execute("INSERT INTO kms_timers VALUES (?, '', ?)", (f"{1:020}/{record}", json.dumps({"due": 1, "key": record})))


def create_store(cluster, password="kmspassword"):
    cluster.casemate("user", "create", "--username", "kmsuser", "--role", "crypto-user", "--password", "kmspassword", env=ADMIN)
    return cluster.account.kms.create_custom_key_store(
        CustomKeyStoreName="own", CloudHsmClusterId=cluster.id, TrustAnchorCertificate=cluster.ca.read_text(), KeyStorePassword=password
    )["CustomKeyStoreId"]


def connect(kms, store):
    """Returns CONNECTED or the error code."""

    def describe():
        return kms.describe_custom_key_stores(CustomKeyStoreId=store)["CustomKeyStores"][0]

    kms.connect_custom_key_store(CustomKeyStoreId=store)
    wait_for(lambda: describe()["ConnectionState"] != "CONNECTING", describe)
    return describe().get("ConnectionErrorCode") or describe()["ConnectionState"]
