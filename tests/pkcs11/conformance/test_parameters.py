"""Older and looser forms of mechanism parameters give the result of the standard form."""

import hashlib
import hmac

import PyKCS11 as p11
import pytest
from cryptoki import Refused, Token, buffer, gcm, mechanism, template, words

HKDF_DERIVE, CLOUDHSM_AES_GCM, PBKDF2_HMAC_SHA256 = 0x402A, 0x80001087, 4
IV, MESSAGE = b"twelve bytes", b"a message"
READABLE = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_GENERIC_SECRET, "SENSITIVE": False, "EXTRACTABLE": True}


def gcm_with(iv, *lengths, name="AES_GCM"):
    return mechanism(name, words(iv, *lengths, 0, 0, 128))


def test_gcm_takes_the_length_of_its_iv_from_either_field():
    with Token() as t:
        key = t.secret()
        sealed = t.once("Encrypt", gcm(IV), key, MESSAGE)
        for lengths in [12], [12, 0], [0, 96], [12, 12], [12, 0xDEADBEEF]:
            assert t.once("Encrypt", gcm_with(IV, *lengths), key, MESSAGE) == sealed
            assert t.once("Decrypt", gcm_with(IV, *lengths), key, sealed) == MESSAGE
        for iv, bits in (IV, 0), (IV, 12), (IV, 1 << 20), (0, 96):
            with pytest.raises(Refused, match="MECHANISM_PARAM_INVALID"):
                t.EncryptInit(gcm_with(iv, 0, bits), key)
        vendor = gcm_with(0, 0, 96, name=CLOUDHSM_AES_GCM)
        assert t.once("Decrypt", vendor, key, t.once("Encrypt", vendor, key, MESSAGE)) == MESSAGE


def test_a_generated_iv_is_returned_with_iv_bits_alone(monkeypatch):
    monkeypatch.setenv("CASEMATE_PROFILE", "cloudhsm")
    with Token() as t:
        key, iv = t.secret(), buffer(bytes(12))
        sealed = t.once("Encrypt", gcm_with(iv, 0, 96), key, MESSAGE)
        assert any(iv.raw)
        assert t.once("Decrypt", gcm(iv.raw), key, sealed) == MESSAGE


def test_pbkdf2_takes_the_length_of_its_password_or_a_pointer_to_it():
    salt, password = bytes(16), b"a long password"
    with Token() as t:

        def derive(length):
            parameter = words(1, salt, len(salt), 1000, PBKDF2_HMAC_SHA256, 0, 0, password, length)
            return t.get(t.new("GenerateKey", mechanism("PKCS5_PBKD2", parameter), VALUE_LEN=32, **READABLE), "VALUE")

        assert derive(len(password)) == derive(words(len(password))) == hashlib.pbkdf2_hmac("sha256", password, salt, 1000)
        for neither in 1 << 21, 1 << 63, words(1 << 21):
            with pytest.raises(Refused, match="MECHANISM_PARAM_INVALID"):
                derive(neither)


def test_hkdf_takes_an_hmac_for_its_hash_and_no_salt_type_for_an_expansion():
    extract, expand = 0x1, 0x100
    with Token() as t:
        key = t.new("CreateObject", VALUE=bytes(range(32)), DERIVE=True, **READABLE)

        def derive(steps, prf, salt_type):
            parameter = words(steps, prf, salt_type, 0, 0, 0, b"info", 4)
            return t.get(t.new("DeriveKey", mechanism(HKDF_DERIVE, parameter), key, VALUE_LEN=32, **READABLE), "VALUE")

        for prf, salt_type in (p11.CKM_SHA256, 1), (p11.CKM_SHA256_HMAC, 1), (p11.CKM_SHA256, 0):
            assert derive(expand, prf, salt_type) == hmac.digest(bytes(range(32)), b"info\1", "sha256")
        for arguments in (extract, p11.CKM_SHA256, 0), (expand, p11.CKM_SHA256_RSA_PKCS, 1):
            with pytest.raises(Refused, match="MECHANISM_PARAM_INVALID"):
                derive(*arguments)


def test_the_signature_mechanism_generates_an_ed25519_pair():
    with Token() as t:
        public, private = words(0), words(0)
        t.GenerateKeyPair(mechanism("EDDSA"), *template(EC_PARAMS=bytes.fromhex("06032b6570")), *template(), public, private)
        signature = t.once("Sign", mechanism("EDDSA"), private[0], MESSAGE)
        t.VerifyInit(mechanism("EDDSA"), public[0])
        t.Verify(MESSAGE, signature)
