"""Takes each type of secret through Barbican's own KMIP plug-in, which reads ~/barbican.conf. test_kmip_pages.py runs this."""

import base64
import os
from pathlib import Path

import pytest
from barbican.plugin import kmip_secret_store
from barbican.plugin.interface.secret_store import KeySpec, SecretDTO, SecretGeneralException
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat


def public_pem(key):
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def take(store, kind, stored):
    """Fetches a secret, and deletes it."""
    found = store.get_secret(kind, stored)
    store.delete_secret(stored)
    with pytest.raises(SecretGeneralException, match="ITEM_NOT_FOUND"):
        store.get_secret(kind, stored)
    return base64.b64decode(found.secret), (found.key_spec.alg, found.key_spec.bit_length)


def store_each_type(store):
    key = rsa.generate_private_key(65537, 2048)
    for kind, size, secret in [
        ("symmetric", ("aes", 256), os.urandom(32)),
        ("symmetric", ("hmacsha256", 512), os.urandom(64)),
        ("symmetric", ("desede", 192), os.urandom(24)),
        ("private", ("rsa", 2048), key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())),
        ("public", ("rsa", 2048), public_pem(key)),
        ("certificate", (None, None), Path("kmip/client.crt").read_bytes()),
        ("passphrase", (None, None), "pässword".encode()),
        ("passphrase", (None, None), os.urandom(20_000)),
        ("opaque", (None, None), os.urandom(65_536)),
    ]:
        stored = store.store_secret(SecretDTO(kind, base64.b64encode(secret), KeySpec(*size), "application/octet-stream"))
        assert take(store, kind, stored) == (secret, size), kind
        print("stored", kind)


def generate_each_type(store):
    for size, length in (("aes", 128), 16), (("aes", 256), 32), (("desede", 192), 24), (("hmacsha512", 512), 64):
        secret, found = take(store, "symmetric", store.generate_symmetric_key(KeySpec(*size)))
        assert (len(secret), found) == (length, size)
    pair = store.generate_asymmetric_key(KeySpec("rsa", 2048))
    private, public = take(store, "private", pair.private_key_meta)[0], take(store, "public", pair.public_key_meta)[0]
    assert public_pem(serialization.load_pem_private_key(private, None)) == public
    for generate, size in (store.generate_symmetric_key, ("des", 56)), (store.generate_asymmetric_key, ("rsa", 1024)):
        with pytest.raises(SecretGeneralException, match="INVALID_FIELD"):
            generate(KeySpec(*size))


for pkcs1_only in False, True:
    kmip_secret_store.CONF.set_override("pkcs1_only", pkcs1_only, group="kmip_plugin")
    plugin = kmip_secret_store.KMIPSecretStore()
    store_each_type(plugin)
    generate_each_type(plugin)
