"""Behaviour that PKCS#11 requires and SoftHSM2 cannot confirm."""

import ctypes
import os
import subprocess

import PyKCS11 as p11
import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptoki import P256, Refused, Token, mechanism, template, words


@pytest.fixture(scope="module")
def t():
    with Token() as token:
        yield token


def test_ed25519ph_takes_the_message(t):
    """RFC 8032 section 7.3."""
    seed = bytes.fromhex("833fe62409237b9d62ec77587520911e9a759cec1d19755b7da901b96dca3d42")
    point = bytes.fromhex("0420ec172b93ad5e563bf4932c70e1245034c35467ef2efd4d64ebf819683467e2bf")
    signature = bytes.fromhex(
        "98a70222f0b8121aa9d30f813d683f809e462b469c7ff87639499bb94e6dae41"
        "31f85042463c2a355a2003d062adf5aaa10b8c61e636062aaad11c2a26083406"
    )
    curve = {"KEY_TYPE": p11.CKK_EC_EDWARDS, "EC_PARAMS": bytes.fromhex("06032b6570")}
    private = t.new("CreateObject", CLASS=p11.CKO_PRIVATE_KEY, VALUE=seed, **curve)
    public = t.new("CreateObject", CLASS=p11.CKO_PUBLIC_KEY, EC_POINT=point, **curve)
    prehash = mechanism("EDDSA", words(1, 0, 0))
    assert t.once("Sign", prehash, private, b"abc") == signature
    t.SignInit(prehash, private)
    t.VerifyInit(prehash, public)
    for part in (b"a", b"bc"):
        t.SignUpdate(part)
        t.VerifyUpdate(part)
    assert t.output("SignFinal") == signature
    t.VerifyFinal(signature)


@pytest.mark.parametrize("token", [False, True])
def test_a_data_object_takes_a_new_value(t, token):
    data, value = t.data(TOKEN=token), os.urandom(100)
    t.set(data, VALUE=value)
    assert t.get(data, "VALUE") == value
    assert t.count(VALUE=value) == 1


@pytest.mark.parametrize("key_type", ["SHA_1", "SHA224", "SHA256", "SHA384", "SHA512"])
def test_crypto11_falls_back_from_a_vendors_hmac_key_generation(t, key_type):
    nshield, sha256_key_gen = words(0xDE436997, 0, 0), words(0x4005, 0, 0)
    hmac = {"KEY_TYPE": getattr(p11, f"CKK_{key_type}_HMAC"), "VALUE_LEN": 32}
    with pytest.raises(Refused, match="TEMPLATE_INCONSISTENT"):
        t.new("GenerateKey", nshield, **hmac)
    generic = hmac | {"KEY_TYPE": p11.CKK_GENERIC_SECRET, "SIGN": True, "ENCRYPT": False, "DECRYPT": False}
    key = t.new("GenerateKey", mechanism("GENERIC_SECRET_KEY_GEN"), **generic)
    assert len(t.once("Sign", mechanism("SHA256_HMAC"), key, b"message")) == 32
    for unknown, attributes in ((nshield, generic), (sha256_key_gen, hmac)):
        with pytest.raises(Refused, match="MECHANISM_INVALID"):
            t.new("GenerateKey", unknown, **attributes)


def test_dates_are_for_reference(t):
    key = t.secret(START_DATE=b"99990101", END_DATE=b"19991231")
    assert len(t.once("Encrypt", mechanism("AES_ECB"), key, bytes(16))) == 16
    assert t.get(key, "END_DATE") == b"19991231"


@pytest.mark.parametrize("empty", [b"", bytes(8), b"00000000"])
def test_zeros_clear_a_date(t, empty):
    key = t.secret(END_DATE=b"19991231")
    t.set(key, END_DATE=empty)
    assert t.get(key, "END_DATE") == b""


def test_any_boolean_but_zero_is_true(t):
    assert t.flags(t.secret(DERIVE=b"\xff", SIGN=b"\0"), "DERIVE SIGN") == "DERIVE"


def test_a_public_key_may_be_called_extractable(t):
    public, private = words(0), words(0)
    t.GenerateKeyPair(mechanism("EC_KEY_PAIR_GEN"), *template(EC_PARAMS=P256, EXTRACTABLE=True), *template(), public, private)
    assert t.flags(private[0], "EXTRACTABLE") == ""
    key = {"CLASS": p11.CKO_PUBLIC_KEY, "KEY_TYPE": p11.CKK_EC, "EC_PARAMS": P256, "EC_POINT": t.get(public[0], "EC_POINT")}
    t.new("CreateObject", EXTRACTABLE=True, **key)
    with pytest.raises(Refused, match="TEMPLATE_INCONSISTENT"):
        t.new("CreateObject", SENSITIVE=True, **key)


@pytest.mark.parametrize("iv", [None, b"sixteen bytes.iv"])
@pytest.mark.parametrize(("key_type", "length"), [("AES", 24), ("DES3", 24), ("GENERIC_SECRET", 17), ("AES", 32)])
def test_ecb_and_cbc_wrap_a_key_with_zeros(t, iv, key_type, length):
    algorithm, by, value = mechanism("AES_CBC" if iv else "AES_ECB", iv), t.secret(), bytes(range(1, length + 1))
    key = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": getattr(p11, f"CKK_{key_type}"), "SENSITIVE": False, "EXTRACTABLE": True}
    wrapped = t.output("WrapKey", algorithm, by, t.secret(VALUE=value, **key))
    assert Cipher(algorithms.AES(bytes(range(32))), modes.CBC(iv) if iv else modes.ECB()).decryptor().update(wrapped) == value.ljust(32, b"\0")
    stated = {} if key_type == "DES3" else {"VALUE_LEN": length}
    assert t.get(t.new("UnwrapKey", algorithm, by, wrapped, **key, **stated), "VALUE") == value
    # A shorter key could be guessed, and would give away the first bytes.
    with pytest.raises(Refused, match="TEMPLATE_INCONSISTENT"):
        t.new("UnwrapKey", algorithm, by, wrapped, **key, VALUE_LEN=16)


def test_a_message_needs_an_iv(t):
    t.MessageEncryptInit(mechanism("AES_GCM"), t.secret())
    parameter = words(bytes(12), 0, 0, 0, bytes(16), 128)
    with pytest.raises(Refused, match="MECHANISM_PARAM_INVALID"):
        t.output("EncryptMessage", parameter, ctypes.sizeof(parameter), b"", b"message")


def test_every_function_that_softhsm_exports_is_exported(t):
    symbols = subprocess.check_output(["nm", "-D", "--defined-only", os.environ["SOFTHSM2_MODULE"]], text=True)
    names = [name for name in symbols.split() if name.startswith("C_")]
    assert len(names) >= 68
    assert [name for name in names if not hasattr(t.library, name)] == []
