"""A private key's CKA_PUBLIC_KEY_INFO must be its own public key."""

import os

import PyKCS11 as p11
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptoki import P256, Refused, Token, template, words

PUBLIC_KEY_INFO, PARAMETER_SET, SEED = 0x129, 0x61D, 0x637
EC_MONTGOMERY, ML_KEM, ML_DSA = 0x41, 0x49, 0x4A


@pytest.fixture(scope="module")
def t():
    with Token() as token:
        yield token


def create(t, key, *more):
    handle = words(0)
    t.CreateObject(*template(("CLASS", p11.CKO_PRIVATE_KEY), *key.items(), *more), handle)
    return handle[0]


def on_curve(key_type, params):
    return lambda: {"KEY_TYPE": key_type, "EC_PARAMS": params, "VALUE": b"\1" + os.urandom(31)}


def from_seed(key_type, length):
    return lambda: {"KEY_TYPE": key_type, PARAMETER_SET: 1, SEED: os.urandom(length)}


def rsa_key():
    it = rsa.generate_private_key(65537, 2048).private_numbers()
    plain = {"MODULUS": it.public_numbers.n, "PUBLIC_EXPONENT": it.public_numbers.e, "PRIVATE_EXPONENT": it.d}
    crt = {"PRIME_1": it.p, "PRIME_2": it.q, "EXPONENT_1": it.dmp1, "EXPONENT_2": it.dmq1, "COEFFICIENT": it.iqmp}
    values = {name: n.to_bytes((n.bit_length() + 7) // 8, "big") for name, n in (plain | crt).items()}
    return {"KEY_TYPE": p11.CKK_RSA} | values


KEYS = {
    "rsa": rsa_key,
    "ec": on_curve(p11.CKK_EC, P256),
    "ed25519": on_curve(p11.CKK_EC_EDWARDS, bytes.fromhex("06032b6570")),
    "x25519": on_curve(EC_MONTGOMERY, bytes.fromhex("06032b656e")),
    "ml-dsa": from_seed(ML_DSA, 32),
    "ml-kem": from_seed(ML_KEM, 64),
}


@pytest.mark.parametrize("kind", KEYS)
def test_only_its_own_public_key_is_accepted(t, kind):
    key = KEYS[kind]()
    own, other = (t.get(create(t, it), PUBLIC_KEY_INFO) for it in (key, KEYS[kind]()))
    assert t.get(create(t, key, (PUBLIC_KEY_INFO, own)), PUBLIC_KEY_INFO) == own
    assert t.get(create(t, key, (PUBLIC_KEY_INFO, None)), PUBLIC_KEY_INFO) in (own, b"")
    for wrong in (other, own[:-1], own + b"\0", b"no key"):
        with pytest.raises(Refused, match="ATTRIBUTE_VALUE_INVALID"):
            create(t, key, (PUBLIC_KEY_INFO, wrong))


def test_its_point_may_be_compressed(t):
    key = KEYS["ec"]()
    public = ec.derive_private_key(int.from_bytes(key["VALUE"], "big"), ec.SECP256R1()).public_key()
    front = bytes.fromhex("3039301306072a8648ce3d0201") + P256 + bytes.fromhex("032200")
    point = public.public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
    created = create(t, key, (PUBLIC_KEY_INFO, front + point))
    assert t.get(created, PUBLIC_KEY_INFO) == public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    negated = bytes([point[0] ^ 1]) + point[1:]
    with pytest.raises(Refused, match="ATTRIBUTE_VALUE_INVALID"):
        create(t, key, (PUBLIC_KEY_INFO, front + negated))
