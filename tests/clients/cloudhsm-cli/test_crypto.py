"""Signatures and key wrapping, checked by OpenSSL."""

import base64
import hashlib
import os

import pytest
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hsm import b64, openssl, read, write

MESSAGE = b"a message"
HASHES = ["sha1", "sha224", "sha256", "sha384", "sha512"]
OAEP = "-pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha384 -pkeyopt rsa_mgf1_md:sha384"


@pytest.fixture(scope="module", autouse=True)
def keys(alice):
    alice.pair(
        "rsa --modulus-size-bits 2048 --public-exponent 65537",
        "rsa",
        "--public-attributes verify=true wrap=true --private-attributes sign=true unwrap=true",
    )
    alice.pair("ec --curve secp384r1", "ec")
    alice.pair("ec --curve ed25519", "ed")
    alice.pair("ml-dsa --mldsa-algorithm ML-DSA-65", "ml")


def sign(alice, algorithm, label, data=MESSAGE):
    signed = alice(f"crypto sign {algorithm} --key-filter attr.label={label} --data {b64(data)}")
    assert list(signed) == ["key-reference", "signature"]
    assert alice.labels(f"key-reference={signed['key-reference']}") == [label]
    verify = f"crypto verify {algorithm} --key-filter attr.label={label}-pub --signature {signed['signature']} --data-path"
    assert alice(f"{verify} {write('data', data)}") == {"message": "Signature verified successfully"}
    assert alice.error(f"{verify} {write('data', data[::-1])}") == "Signature verification failed"
    return base64.b64decode(signed["signature"])


@pytest.mark.parametrize("digest", HASHES)
def test_rsa_and_ecdsa(alice, digest):
    def verify(label, signature, options=""):
        openssl(f"dgst -{digest} {options} -verify {alice.public_key(label)} -signature {write('signature', signature)}", MESSAGE)

    verify("rsa", sign(alice, f"rsa-pkcs --hash-function {digest}", "rsa"))
    pss = sign(alice, f"rsa-pkcs-pss --hash-function {digest} --mgf mgf1-{digest} --salt-length 10", "rsa")
    verify("rsa", pss, "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:10")
    raw = sign(alice, f"ecdsa --hash-function {digest} --data-type digest", "ec", hashlib.new(digest, MESSAGE).digest())
    verify("ec", encode_dss_signature(int.from_bytes(raw[:48], "big"), int.from_bytes(raw[48:], "big")))


def test_ed25519(alice):
    pure = write("signature", sign(alice, "ed25519", "ed"))
    openssl(f"pkeyutl -verify -pubin -inkey {alice.public_key('ed')} -rawin -in {write('message', MESSAGE)} -sigfile {pure}")
    prehashed = "ed25519ph --hash-function sha512 --data-type"
    assert sign(alice, f"{prehashed} raw", "ed") == sign(alice, f"{prehashed} digest", "ed", hashlib.sha512(MESSAGE).digest()) != read(pure)


def test_ml_dsa_signs_a_message_or_its_mu(alice):
    sign(alice, "ml-dsa --hash-function shake256 --data-type raw", "ml")
    public = base64.b64decode(b"".join(read(alice.public_key("ml")).splitlines()[1:-1]))[-1952:]
    mu = hashlib.shake_256(hashlib.shake_256(public).digest(64) + b"\0\0" + MESSAGE).digest(64)
    signature = write("signature", sign(alice, "ml-dsa --hash-function shake256 --data-type external-mu", "ml", mu))
    options = f"--hash-function shake256 --key-filter attr.label=ml-pub --data {b64(MESSAGE)} --signature-path {signature}"
    alice(f"crypto verify ml-dsa --data-type raw {options}")
    assert alice.error(f"crypto verify ml-dsa --data-type external-mu {options}") == "mu has 9 bytes, not 64"


def key_wrap(cipher, key, data, direction="-d"):
    iv = "A65959A6" if cipher.endswith("pad") else "A6" * 8
    return openssl(f"enc {direction} -id-aes256-{cipher} -K {key.hex()} -iv {iv}", data)


def bring_in(alice, label, value, attributes):
    """Wraps an AES key with OpenSSL, and unwraps it in the HSM."""
    wrapped = openssl(f"pkeyutl -encrypt -pubin -inkey {alice.public_key('rsa')} {OAEP}", value)
    options = f"--hash-function sha384 --mgf mgf1-sha384 --filter attr.label=rsa --data {b64(wrapped)}"
    return alice(f"key unwrap rsa-oaep {options} --key-type-class aes --label {label} --attributes {attributes}")["key"]


def test_aes_mechanisms_wrap_and_unwrap(alice):
    kek, value = os.urandom(32), os.urandom(32)
    wrapping, payload = bring_in(alice, "kek", kek, "wrap=true unwrap=true"), bring_in(alice, "payload", value, "encrypt=true")
    check_value = "0x" + openssl(f"enc -aes-256-ecb -nopad -K {value.hex()}", bytes(16))[:3].hex()
    expected = {"check-value": check_value, "local": False, "always-sensitive": False, "never-extractable": False, "sign": False}
    for mechanism, decrypt in {
        "aes-no-pad": lambda data, _: key_wrap("wrap", kek, data),
        "aes-pkcs5-pad": lambda data, _: key_wrap("wrap", kek, data).removesuffix(b"\x08" * 8),
        "aes-zero-pad": lambda data, _: key_wrap("wrap-pad", kek, data),
        "aes-gcm --tag-length-bits 128 --aad 0x1020": lambda data, iv: AESGCM(kek).decrypt(bytes.fromhex(iv[2:]), data, b"\x10\x20"),
        "cloudhsm-aes-gcm --tag-length-bits 128": lambda data, _: AESGCM(kek).decrypt(data[:12], data[12:], None),
    }.items():
        wrapped = alice(f"key wrap {mechanism} --payload-filter attr.label=payload --wrapping-filter attr.label=kek --path wrapped")
        iv = wrapped.pop("iv", None)
        assert (iv is not None) == mechanism.startswith("aes-gcm")
        assert wrapped == {
            "payload_key_reference": payload["key-reference"],
            "wrapping_key_reference": wrapping["key-reference"],
            "wrapped_key_data": b64(read("wrapped")),
        }
        assert decrypt(read("wrapped"), iv) == value
        unwrap = f"key unwrap {mechanism} --filter attr.label=kek --key-type-class aes --label copy" + (f" --iv {iv}" if iv else "")
        assert alice(f"{unwrap} --data-path wrapped")["key"]["attributes"].items() >= expected.items()
        assert "wrapped key" in alice.error(f"{unwrap} --data {b64(read('wrapped')[::-1])}")
    assert "are for aes-gcm" in alice.error("key wrap aes-no-pad --aad 00 --payload-filter attr.label=payload --wrapping-filter attr.label=kek")
    alice("key set-attribute --filter attr.label=payload --name extractable --value false")
    assert "extractable" in alice.error("key wrap aes-no-pad --payload-filter attr.label=payload --wrapping-filter attr.label=kek")


def test_rsa_mechanisms_wrap_and_unwrap(alice):
    openssl("genrsa -out outside.key 2048")
    openssl("pkey -in outside.key -pubout -out outside.pub")
    imported = alice("key import pem --path outside.pub --label outside --key-type-class rsa-public --attributes wrap=true")
    assert list(imported) == ["key", "message"] and imported["message"] == "Successfully imported key"
    value = os.urandom(32)
    check_value = bring_in(alice, "secret", value, "")["attributes"]["check-value"]
    oaep = "--hash-function sha384 --mgf mgf1-sha384"

    def wrap(mechanism, payload, wrapping):
        wrapped = alice(f"key wrap {mechanism} --payload-filter attr.label={payload} --wrapping-filter attr.label={wrapping}")
        return base64.b64decode(wrapped["wrapped_key_data"])

    def unwrap(mechanism, payload, kind):
        data = b64(wrap(mechanism, payload, "rsa-pub"))
        return alice(f"key unwrap {mechanism} --filter attr.label=rsa --data {data} --key-type-class {kind} --label back")["key"]["attributes"]

    alice.pair("ec --curve secp256r1", "p256")
    for mechanism, padding in [(f"rsa-oaep {oaep}", OAEP), ("rsa-pkcs", "")]:
        assert openssl(f"pkeyutl -decrypt -inkey outside.key {padding}", wrap(mechanism, "secret", "outside")) == value
        assert unwrap(mechanism, "secret", "aes")["check-value"] == check_value
        pkcs8 = openssl(f"pkeyutl -decrypt -inkey outside.key {padding}", wrap(mechanism, "p256", "outside"))
        assert openssl("pkey -inform DER -pubout", pkcs8) == read(alice.public_key("p256"))
        assert unwrap(mechanism, "p256", "ec-private")["class"] == "private-key"
    assert unwrap("rsa-pkcs", "secret", "generic-secret")["key-type"] == "generic-secret"
    alice("key generate-symmetric generic-secret --label short --key-length-bytes 24")
    assert unwrap("rsa-pkcs", "short", "des3")["key-type"] == "des3"
    alice.pair("rsa --modulus-size-bits 2048 --public-exponent 65537", "moved")
    for label, kind in [("ec", "ec-private"), ("ed", "ec-private"), ("moved", "rsa-private")]:
        wrapped = wrap(f"rsa-aes {oaep}", label, "outside")
        pkcs8 = key_wrap("wrap-pad", openssl(f"pkeyutl -decrypt -inkey outside.key {OAEP}", wrapped[:256]), wrapped[256:])
        assert openssl("pkey -inform DER -pubout", pkcs8) == read(alice.public_key(label))
        assert label in alice.labels(f"attr.check-value={unwrap(f'rsa-aes {oaep}', label, kind)['check-value']}")
    moved = unwrap(f"rsa-aes {oaep}", "ml", "ml-dsa-private --attributes mldsa-algorithm=ML-DSA-65")
    assert "ml-pub" in alice.labels(f"attr.check-value={moved['check-value']}")
