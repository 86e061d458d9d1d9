"""Every KMS algorithm, checked against another library where one has it."""

import base64
import hashlib
import hmac
import json
import os

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from kms_keys import OAEP, assert_decrypts, create, encrypt, import_material, public_key
from moving_files import stored_bytes
from processes import wait_for
from tenant import refused

DER = serialization.Encoding.DER
SPKI = (DER, serialization.PublicFormat.SubjectPublicKeyInfo)
PKCS8 = (DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


@pytest.fixture(scope="module")
def kms(sqlite_cloud):
    return sqlite_cloud.create_account().kms


@pytest.fixture(scope="module")
def key(kms):
    return create(kms)


def test_every_byte_and_the_context_are_authenticated(kms, key):
    context = {"b": "2", "a": "ü"}
    blob = encrypt(kms, key, EncryptionContext=context)
    assert_decrypts(kms, blob, EncryptionContext=dict(sorted(context.items())))
    for wrong in ({}, {"b": "2"}, {"B": "2", "a": "ü"}, context | {"c": ""}):
        with refused("InvalidCiphertextException"):
            kms.decrypt(CiphertextBlob=blob, EncryptionContext=wrong)
    flipped = [blob[:at] + bytes([blob[at] ^ 1]) + blob[at + 1 :] for at in range(len(blob))]
    for changed in [*flipped, blob[:1], blob[:53], blob[:-1], blob + b"\0"]:
        # A change in bytes 4 to 20 names another key, which cannot be told from one in another region.
        names_other_key = len(changed) == len(blob) and changed[4:21] != blob[4:21]
        with refused("AccessDeniedException" if names_other_key else "InvalidCiphertextException"):
            kms.decrypt(CiphertextBlob=changed, EncryptionContext=context)
    with refused("IncorrectKeyException"):
        kms.decrypt(CiphertextBlob=blob, EncryptionContext=context, KeyId=create(kms))


def test_a_ciphertext_built_from_the_documented_format_decrypts(kms):
    key, material, salt, iv = create(kms, Origin="EXTERNAL"), os.urandom(32), os.urandom(32), os.urandom(12)
    header = b"CMK\1\0" + bytes.fromhex(key.split("/")[1].replace("-", "") + import_material(kms, key, material))
    aad = header + b"".join(len(text).to_bytes(8, "big") + text for text in (b"name", b"value"))
    message_key = hmac.digest(material, b"\0\0\0\1casemate/envelope/v1\0" + salt, "sha256")
    blob = header + b"\1" + salt + iv + AESGCM(message_key).encrypt(iv, b"secret", aad)
    assert_decrypts(kms, blob, EncryptionContext={"name": "value"})


def test_invalid_input(kms, key):
    assert len(kms.encrypt(KeyId=key, Plaintext=bytes(4096))["CiphertextBlob"]) == 4096 + 114
    for code, message, request in [
        ("ValidationException", "'plaintext'", {"Plaintext": bytes(4097)}),
        ("ValidationException", "'plaintext'", {"Plaintext": b""}),
        ("ValidationException", "'encryptionContext'", {"EncryptionContext": {"a": "x" * 8192}}),
        ("InvalidKeyUsageException", "incompatible", {"EncryptionAlgorithm": "RSAES_OAEP_SHA_1"}),
        ("InvalidGrantTokenException", "", {"GrantTokens": ["x"]}),
        ("NotFoundException", "Invalid keyId", {"KeyId": "x'; --"}),
        ("NotFoundException", "Invalid arn eu-west-1", {"KeyId": key.replace("us-east-1", "eu-west-1")}),
        ("NotFoundException", "does not exist", {"KeyId": "mrk-" + "0" * 32}),
        ("DryRunOperationException", "", {"DryRun": True}),
    ]:
        with refused(code, message):
            kms.encrypt(**{"KeyId": key, "Plaintext": b"x"} | request)
    with refused("DryRunOperationException"):
        kms.decrypt(KeyId=key, DryRun=True, DryRunModifiers=["IGNORE_CIPHERTEXT"])
    with refused("UnsupportedOperationException"):
        kms.generate_data_key(KeyId=key, KeySpec="AES_256", Recipient={"AttestationDocument": b"x"})
    with refused("UnsupportedOperationException"):
        create(kms, KeySpec="SM2", KeyUsage="SIGN_VERIFY")
    with refused("ValidationException", "not compatible"):
        create(kms, KeySpec="RSA_2048", KeyUsage="KEY_AGREEMENT")
    with refused("InvalidKeyUsageException", "not valid for Sign"):
        kms.sign(KeyId=key, Message=b"x", SigningAlgorithm="ECDSA_SHA_256")


def test_data_keys_and_random_bytes(kms, key):
    for request, length in [({"KeySpec": "AES_128"}, 16), ({"KeySpec": "AES_256"}, 32), ({"NumberOfBytes": 1024}, 1024)]:
        data_key = kms.generate_data_key(KeyId=key.split("/")[1], **request)
        assert (data_key["KeyId"], len(data_key["Plaintext"])) == (key, length)
        assert kms.decrypt(CiphertextBlob=data_key["CiphertextBlob"])["Plaintext"] == data_key["Plaintext"]
        hidden = kms.generate_data_key_without_plaintext(KeyId=key, **request)
        assert len(kms.decrypt(CiphertextBlob=hidden["CiphertextBlob"])["Plaintext"]) == length
    assert len(set(kms.generate_random(NumberOfBytes=1024)["Plaintext"])) > 200


@pytest.mark.parametrize("spec", ["RSA_2048", "ECC_NIST_P521", "ECC_SECG_P256K1", "ECC_NIST_EDWARDS25519"])
def test_data_key_pairs(kms, key, spec):
    for generate in (kms.generate_data_key_pair, kms.generate_data_key_pair_without_plaintext):
        pair = generate(KeyId=key, KeyPairSpec=spec, EncryptionContext={"a": "b"})
        private = kms.decrypt(CiphertextBlob=pair["PrivateKeyCiphertextBlob"], EncryptionContext={"a": "b"})["Plaintext"]
        assert pair.get("PrivateKeyPlaintext") == (private if generate == kms.generate_data_key_pair else None)
        assert serialization.load_der_private_key(private, None).public_key().public_bytes(*SPKI) == pair["PublicKey"]


def test_rsa_encryption_and_re_encryption(kms, key):
    rsa_key, algorithm = create(kms, KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT"), "RSAES_OAEP_SHA_256"
    blob = public_key(kms, rsa_key).encrypt(b"secret", OAEP)
    moved = kms.re_encrypt(CiphertextBlob=blob, SourceKeyId=rsa_key, SourceEncryptionAlgorithm=algorithm, DestinationKeyId=key)
    assert_decrypts(kms, moved["CiphertextBlob"])
    sha1 = {"EncryptionAlgorithm": "RSAES_OAEP_SHA_1"}
    assert_decrypts(kms, encrypt(kms, rsa_key, **sha1), KeyId=rsa_key, **sha1)
    for wrong in (blob, blob[1:], b"\xff" * 256):
        with refused("InvalidCiphertextException"):
            kms.decrypt(CiphertextBlob=wrong, KeyId=rsa_key, **sha1)
    with refused("ValidationException", "190 bytes"):
        kms.encrypt(KeyId=rsa_key, Plaintext=bytes(191), EncryptionAlgorithm=algorithm)


def sign_and_verify(kms, key, algorithm, message, kind="RAW"):
    request = {"KeyId": key, "SigningAlgorithm": algorithm, "MessageType": kind}
    signature = kms.sign(Message=message, **request)["Signature"]
    assert kms.verify(Message=message, Signature=signature, **request)["SignatureValid"]
    for wrong in ({"Message": message[::-1], "Signature": signature}, {"Message": message, "Signature": signature + b"\0"}):
        with refused("KMSInvalidSignatureException"):
            kms.verify(**wrong, **request)
    return signature


@pytest.mark.parametrize("spec", ["RSA_2048", "ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521", "ECC_SECG_P256K1"])
def test_rsa_and_ecdsa_signatures(kms, spec):
    key = create(kms, KeySpec=spec, KeyUsage="SIGN_VERIFY")
    for algorithm in kms.get_public_key(KeyId=key)["SigningAlgorithms"]:
        digest = getattr(hashes, "SHA" + algorithm[-3:])()
        pad = padding.PSS(padding.MGF1(digest), digest.digest_size) if "PSS" in algorithm else padding.PKCS1v15()
        scheme = [pad, digest] if "RSA" in spec else [ec.ECDSA(digest)]
        for message, kind in ((b"text", "RAW"), (hashlib.new(digest.name, b"text").digest(), "DIGEST")):
            public_key(kms, key).verify(sign_and_verify(kms, key, algorithm, message, kind), b"text", *scheme)
        with refused("ValidationException", "invalid length"):
            kms.sign(KeyId=key, SigningAlgorithm=algorithm, Message=b"text", MessageType="DIGEST")


def test_ed25519(kms):
    key = create(kms, KeySpec="ECC_NIST_EDWARDS25519", KeyUsage="SIGN_VERIFY")
    public_key(kms, key).verify(sign_and_verify(kms, key, "ED25519_SHA_512", b"text"), b"text")
    sign_and_verify(kms, key, "ED25519_PH_SHA_512", bytes(range(64)), "DIGEST")


@pytest.mark.parametrize(("spec", "length"), [("ML_DSA_44", 1312), ("ML_DSA_65", 1952), ("ML_DSA_87", 2592)])
def test_ml_dsa_external_mu_matches_the_raw_message(kms, spec, length):
    key, algorithm = create(kms, KeySpec=spec, KeyUsage="SIGN_VERIFY"), "ML_DSA_SHAKE_256"
    sign_and_verify(kms, key, algorithm, b"text")
    tr = hashlib.shake_256(kms.get_public_key(KeyId=key)["PublicKey"][-length:]).digest(64)
    signature = sign_and_verify(kms, key, algorithm, hashlib.shake_256(tr + b"\0\0text").digest(64), "EXTERNAL_MU")
    assert kms.verify(KeyId=key, SigningAlgorithm=algorithm, Message=b"text", Signature=signature)["SignatureValid"]


@pytest.mark.parametrize(("spec", "length"), [("ML_KEM_512", 800), ("ML_KEM_768", 1184), ("ML_KEM_1024", 1568)])
def test_ml_kem(kms, key, spec, length):
    request = {"KeyId": create(kms, KeySpec=spec, KeyUsage="ENCAPSULATE_DECAPSULATE"), "EncapsulationAlgorithm": "ML_KEM"}
    sent = kms.encapsulate(**request)
    blob = sent["SharedSecretCiphertextBlob"]
    assert kms.decapsulate(SharedSecretCiphertextBlob=blob, **request)["SharedSecret"] == sent["SharedSecret"]
    assert kms.decapsulate(SharedSecretCiphertextBlob=blob[::-1], **request)["SharedSecret"] != sent["SharedSecret"]
    with refused("InvalidCiphertextException"):
        kms.decapsulate(SharedSecretCiphertextBlob=blob[1:], **request)
    pair = kms.generate_data_key_pair(KeyId=key, KeyPairSpec=spec)
    assert (len(pair["PublicKey"]), len(pair["PrivateKeyPlaintext"])) == (22 + length, 86)
    # FIPS 203, algorithm 13: the public key ends with a hash of the seed's first half.
    assert pair["PublicKey"][-32:] == hashlib.sha3_512(pair["PrivateKeyPlaintext"][-64:-32] + bytes([length // 384])).digest()[:32]


@pytest.mark.parametrize("curve", [ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1()])
def test_ecdh(kms, curve):
    key, peer = create(kms, KeySpec=f"ECC_NIST_P{curve.key_size}", KeyUsage="KEY_AGREEMENT"), ec.generate_private_key(curve)

    def derive(other):
        return kms.derive_shared_secret(KeyId=key, KeyAgreementAlgorithm="ECDH", PublicKey=other.public_key().public_bytes(*SPKI))

    assert derive(peer)["SharedSecret"] == peer.exchange(ec.ECDH(), public_key(kms, key))
    with refused("ValidationException"):
        derive(ec.generate_private_key(ec.SECP256K1()))


@pytest.mark.parametrize("bits", [224, 256, 384, 512])
def test_hmac(kms, bits):
    generated, imported = (create(kms, KeySpec=f"HMAC_{bits}", KeyUsage="GENERATE_VERIFY_MAC", Origin=it) for it in ("AWS_KMS", "EXTERNAL"))
    material, request = os.urandom(64), {"Message": b"text", "MacAlgorithm": f"HMAC_SHA_{bits}"}
    import_material(kms, imported, material)
    mac = kms.generate_mac(KeyId=imported, **request)["Mac"]
    assert mac == hmac.digest(material, b"text", f"sha{bits}")
    assert kms.verify_mac(KeyId=imported, Mac=mac, **request)["MacValid"]
    for key, wrong in ((generated, mac), (imported, mac[:16])):
        with refused("KMSInvalidMacException"):
            kms.verify_mac(KeyId=key, Mac=wrong, **request)


def test_imported_private_keys(kms):
    other_curve = ec.generate_private_key(ec.SECP384R1()).private_bytes(*PKCS8)
    for spec, algorithm, private in [
        ("RSA_2048", "RSASSA_PSS_SHA_256", rsa.generate_private_key(65537, 2048)),
        ("ECC_NIST_P256", "ECDSA_SHA_256", ec.generate_private_key(ec.SECP256R1())),
        ("ECC_NIST_EDWARDS25519", "ED25519_SHA_512", ed25519.Ed25519PrivateKey.generate()),
    ]:
        key = create(kms, KeySpec=spec, KeyUsage="SIGN_VERIFY", Origin="EXTERNAL")
        with refused("InvalidCiphertextException"):
            import_material(kms, key, other_curve, "RSA_AES_KEY_WRAP_SHA_256")
        import_material(kms, key, private.private_bytes(*PKCS8), "RSA_AES_KEY_WRAP_SHA_256")
        assert public_key(kms, key) == private.public_key()
        sign_and_verify(kms, key, algorithm, b"text")


def test_no_plaintext_or_key_material_reaches_a_file(sqlite_cloud, kms):
    key, material, plaintext = create(kms, Origin="EXTERNAL"), os.urandom(32), os.urandom(30)
    import_material(kms, key, material)
    data_key = kms.generate_data_key(KeyId=key, KeySpec="AES_256")["Plaintext"]
    blob = kms.encrypt(KeyId=key, Plaintext=plaintext, EncryptionContext={"logged": "yes"})["CiphertextBlob"]
    last = kms.decrypt(CiphertextBlob=blob, EncryptionContext={"logged": "yes"})["ResponseMetadata"]["RequestId"]
    [event] = wait_for(lambda: [event for event in sqlite_cloud.events() if event["requestID"] == last])
    assert event["requestParameters"] == {"encryptionContext": {"logged": "yes"}} and key in json.dumps(event["resources"])
    patterns = ("metadata.sqlite*", "log-*", "events/**/*", "instances/service*/log", "instances/service*/data/log-*")
    for pattern in patterns:
        stored = stored_bytes(sqlite_cloud.directory, pattern)
        assert stored, pattern
        for secret in (material, plaintext, data_key):
            assert not any(form in stored for form in (secret, secret.hex().encode(), base64.b64encode(secret))), pattern
