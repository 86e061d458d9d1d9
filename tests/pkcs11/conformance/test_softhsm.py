"""Runs the same call sequences against SoftHSM2. Every difference must be a row of the manual's table."""

import os
import random
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptoki import P256, Refused, Token, gcm, mechanism, template, words

IV = bytes(range(1, 17))
SHA256, CMAC, ECB, ECDSA, KW, AES = map(
    mechanism, ["SHA256", "AES_CMAC", "AES_ECB", "ECDSA", "AES_KEY_WRAP", "AES_KEY_GEN"]
)
CBC, PAD, GCM = mechanism("AES_CBC", IV), mechanism("AES_CBC_PAD", IV), gcm(IV[:12])
CTR = mechanism("AES_CTR", words(64, 1, 2))
AES_KEY = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_AES}
ABSENT = 0x7FFFFF


def outcome(function, *arguments, **options):
    try:
        result = function(*arguments, **options)
    except Refused as refusal:
        return str(refusal)
    if isinstance(result, bytes):
        return result.hex() or "empty"
    # Handles differ between modules.
    return result if isinstance(result, str) else "OK"


def state_rules(t):
    """The result of a misuse, and whether it ends the operation."""
    key = t.secret()
    kinds = {"Digest": [SHA256], "Sign": [CMAC, key], "Encrypt": [CBC, key], "Decrypt": [CBC, key]}
    for name in kinds:
        yield f"C_{name} without Init", outcome(t.output, name, IV)
        yield f"C_{name}Final without Init", outcome(t.output, f"{name}Final")
    for name, init in kinds.items():
        start, single, update = (getattr(t, name + part) for part in ("Init", "", "Update"))
        t.open()
        start(*init)
        yield f"C_{name}Init twice", outcome(start, *init)
        yield f"C_{name} into a short buffer", outcome(t.output, name, IV, size=1)
        yield f"C_{name} after a short buffer", outcome(t.output, name, IV)
        start(*init)
        yield f"C_{name}Final without Update", outcome(t.output, f"{name}Final")
        start(*init)
        yield f"C_{name} of no data", outcome(t.output, name, b"")
        start(*init)
        if name.endswith("crypt"):
            t.output(f"{name}Update", IV)
        else:
            update(IV)
        yield f"C_{name} after Update", outcome(single, IV, words(*[0] * 8), words(64))
        yield f"C_{name}Init after that", outcome(start, *init)
        yield f"C_{name} without a length pointer", outcome(single, IV, None, None)
        yield "Init after ARGUMENTS_BAD", outcome(start, *init)
    yield "a digest beside a decryption", outcome(t.DigestInit, SHA256)


def ciphers(t):
    key, rng = t.secret(), random.Random(1)
    for name, mode in {"ECB": ECB, "CBC": CBC, "CBC_PAD": PAD, "CTR": CTR, "GCM": GCM}.items():
        for length in (1, 15, 16, 17, 48, 100):
            yield f"{name} encryption", outcome(t.once, "Encrypt", mode, key, rng.randbytes(length))
        data = rng.randbytes(96)
        for direction in ("Encrypt", "Decrypt") * 4:
            getattr(t, f"{direction}Init")(mode, key)
            a, b = sorted(rng.sample(range(1, 96), 2))
            data = b"".join(t.output(f"{direction}Update", part) for part in (data[:a], data[a:b], data[b:]))
            data += t.output(f"{direction}Final")
            yield f"{name} in parts", data.hex()
        yield f"{name} decryption of 5 bytes", outcome(t.once, "Decrypt", mode, key, bytes(5))
        yield f"{name} decryption of garbage", outcome(t.once, "Decrypt", mode, key, bytes(32))
    for name, mode, handle in [
        ("a short IV", mechanism("AES_CBC", bytes(5)), key),
        ("a digest mechanism", SHA256, key),
        ("an unknown key", ECB, ABSENT),
        ("no CKA_ENCRYPT", ECB, t.secret(ENCRYPT=False)),
        ("a generic secret", ECB, t.secret(KEY_TYPE=p11.CKK_GENERIC_SECRET)),
        ("a mechanism that the key does not allow", ECB, t.secret(ALLOWED_MECHANISMS=p11.CKM_AES_CBC)),
    ]:
        yield f"encryption with {name}", outcome(t.once, "Encrypt", mode, handle, IV)


def signatures(t):
    secret, (public, private) = t.secret(KEY_TYPE=p11.CKK_GENERIC_SECRET, VALUE=IV * 4), t.pair()
    for name in ("SHA_1", "SHA224", "SHA256", "SHA384", "SHA512"):
        yield "HMAC", outcome(t.once, "Sign", mechanism(f"{name}_HMAC"), secret, IV)
    for algorithm, signing, verifying in [(ECDSA, private, public), (mechanism("SHA256_HMAC"), secret, secret)]:
        signature = t.once("Sign", algorithm, signing, IV * 2)
        for name, candidate in {"valid": signature, "wrong": signature[::-1], "short": signature[1:]}.items():
            t.VerifyInit(algorithm, verifying)
            yield f"a {name} signature", outcome(t.Verify, IV * 2, candidate)
    yield "signing with a public key", outcome(t.SignInit, ECDSA, public)
    for name, key in {"readable": t.secret(SENSITIVE=False), "sensitive": secret}.items():
        t.open()
        t.DigestInit(SHA256)
        yield f"C_DigestKey of a {name} key", outcome(t.DigestKey, key)


def attributes(t):
    for token in (False, True):
        key, data = t.secret(TOKEN=token), t.data(TOKEN=token)
        for name in ["VALUE", "VALUE_LEN", "CHECK_VALUE", "LABEL", "ID", "LOCAL", "KEY_GEN_MECHANISM", "MODULUS", "START_DATE"]:
            yield f"reading {name} of a key", outcome(t.get, key, name)
        for name in ("ALLOWED_MECHANISMS", "WRAP_TEMPLATE", "ALWAYS_SENSITIVE", "TRUSTED", ABSENT):
            yield f"reading {name} of a key", outcome(t.get, key, name)
        for name in ("VALUE", "APPLICATION", "OBJECT_ID", "LABEL", "ID"):
            yield f"reading {name} of a data object", outcome(t.get, data, name)
        yield "reading into a short buffer", outcome(t.get, data, "VALUE", size=1)
        for count in (0, 129, 1000):
            yield f"reading {count} attributes", outcome(t.GetAttributeValue, key, *template(*[("ID", None)] * count))
        changes = {"LABEL": b"x", "SENSITIVE": False, "VALUE": IV, "LOCAL": True, "MODULUS": IV, "SIGN": b"\1\1"}
        for name, value in changes.items():
            yield f"setting {name} of a key", outcome(t.set, key, **{name: value})
        yield "a CK_BBOOL of 0xff", outcome(t.set, key, DERIVE=b"\xff")
        yield "setting VALUE of a data object", outcome(t.set, data, VALUE=b"new")
        locked = t.data(TOKEN=token, MODIFIABLE=False, COPYABLE=False, DESTROYABLE=False)
        yield "changing a locked object", outcome(t.set, locked, VALUE=b"new")
        yield "copying a locked object", outcome(t.new, "CopyObject", locked)
        yield "destroying a locked object", outcome(t.DestroyObject, locked)
        yield "a less sensitive copy", outcome(t.new, "CopyObject", key, SENSITIVE=False)
        t.DestroyObject(key)
        yield "reading a destroyed key", outcome(t.get, key, "LABEL")
        yield "destroying twice", outcome(t.DestroyObject, key)


def templates(t):
    for name, label in {"the same value": b"a", "another value": b"b"}.items():
        repeated = template(("LABEL", b"a"), LABEL=label, VALUE_LEN=16)
        yield f"an attribute repeated with {name}", outcome(t.GenerateKey, AES, *repeated, words(0))
    yield "creation without a class", outcome(t.new, "CreateObject", VALUE=IV)
    yield "creation without a value", outcome(t.new, "CreateObject", **AES_KEY)
    yield "an empty data object", outcome(t.new, "CreateObject", CLASS=p11.CKO_DATA)
    yield "importing a 5-byte AES key", outcome(t.secret, VALUE=bytes(5))
    yield "an attribute of another class", outcome(t.secret, MODULUS=IV)
    yield "a computed attribute", outcome(t.secret, LOCAL=True)
    yield "generation without a length", outcome(t.new, "GenerateKey", AES)
    yield "generating a 5-byte AES key", outcome(t.new, "GenerateKey", AES, VALUE_LEN=5)
    key = t.new("GenerateKey", AES, VALUE_LEN=16)
    yield "shared defaults", t.flags(key, "TOKEN PRIVATE EXTRACTABLE ENCRYPT DECRYPT SIGN VERIFY DERIVE LOCAL")
    yield "differing defaults of an AES key", t.flags(key, "SENSITIVE WRAP UNWRAP")
    yield "default CKA_PRIVATE of a data object", outcome(t.get, t.data(), "PRIVATE")


def searches(t):
    for token in (False, True):
        t.secret(TOKEN=token, LABEL=b"wanted")
    extras = [("LABEL", b"wanted"), ("LABEL", b"other"), ("TOKEN", True), ("TOKEN", False), ("ID", b"")]
    extras += [("VALUE_LEN", 32), ("MODULUS", IV), (ABSENT, IV), ("CLASS", 0x80000001), ("ID", bytes(300))]
    for extra in extras:
        yield f"a search by {extra[0]}", outcome(lambda it: str(t.count(it, LABEL=b"wanted")), extra)
    yield "C_FindObjectsFinal without Init", outcome(t.FindObjectsFinal)


def wrapping(t):
    key, target = t.secret(), t.secret(VALUE=IV)
    for algorithm in (KW, mechanism("AES_KEY_WRAP_PAD")):
        wrapped = t.output("WrapKey", algorithm, key, target)
        yield "a wrapped key", wrapped.hex()
        copy = t.new("UnwrapKey", algorithm, key, wrapped, **AES_KEY)
        yield "an unwrapped key", outcome(t.once, "Encrypt", ECB, copy, IV)
    for name, keys in {
        "a non-extractable key": (key, t.secret(EXTRACTABLE=False)),
        "under an untrusted key": (key, t.secret(WRAP_WITH_TRUSTED=True)),
        "without CKA_WRAP": (t.secret(WRAP=False), target),
        "under an unknown key": (ABSENT, target),
        "an unknown key": (key, ABSENT),
    }.items():
        yield f"wrapping {name}", outcome(t.output, "WrapKey", KW, *keys)
    yield "AES key wrap of a 20-byte key", outcome(lambda: t.output("WrapKey", KW, key, t.secret(KEY_TYPE=p11.CKK_GENERIC_SECRET, VALUE=bytes(20))) and None)
    for name, handle, length in [("garbage", key, 24), ("5 bytes", key, 5), ("under an unknown key", ABSENT, 24)]:
        yield f"unwrapping {name}", outcome(t.new, "UnwrapKey", KW, handle, bytes(length), **AES_KEY)


def derivation(t):
    private = t.new("CreateObject", CLASS=p11.CKO_PRIVATE_KEY, KEY_TYPE=p11.CKK_EC, EC_PARAMS=P256, VALUE=b"\1", DERIVE=True)
    # With the scalar 1, the secret is the generator's x.
    generator = bytes.fromhex(
        "046b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c2964fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5"
    )
    ecdh = mechanism("ECDH1_DERIVE", words(1, 0, 0, len(generator), generator))
    key = t.new("DeriveKey", ecdh, private, **AES_KEY, VALUE_LEN=16, SENSITIVE=False, EXTRACTABLE=True)
    ends = {generator[1:17]: "first bytes", generator[17:33]: "last bytes"}
    yield "a key that is shorter than ECDH's secret", ends[t.get(key, "VALUE")]


def sessions(t):
    stored = t.secret(TOKEN=True)
    yield "a second login", outcome(t.Login, p11.CKU_USER, t.pin)
    yield "a second C_Initialize", outcome(t.call, "Initialize", None)
    yield "a parallel session", outcome(t.open, 0)
    yield "C_SeedRandom", outcome(t.SeedRandom, IV)
    yield "C_GetFunctionStatus", outcome(t.GetFunctionStatus)
    t.open()
    key = t.secret()
    t.CloseSession()
    yield "a closed session", outcome(t.DigestInit, SHA256)
    t.open(p11.CKF_SERIAL_SESSION)
    yield "a key of a closed session", outcome(t.get, key, "LABEL")
    yield "creation in a read-only session", outcome(t.secret, TOKEN=True)
    yield "destruction in a read-only session", outcome(t.DestroyObject, stored)
    public = t.data(PRIVATE=False)
    t.Logout()
    yield "a second logout", outcome(t.Logout)
    yield "a private key after logout", outcome(t.get, stored, "LABEL")
    yield "a public session object after logout", outcome(t.get, public, "LABEL")
    yield "creating a public object without login", outcome(t.data, PRIVATE=False)
    yield "random bytes without login", outcome(t.GenerateRandom, words(0), 8)


SEQUENCES = [state_rules, ciphers, signatures, attributes, templates, searches, wrapping, derivation, sessions]


@pytest.mark.parametrize("sequence", SEQUENCES)
def test_results_match_or_the_difference_is_documented(sequence):
    with Token() as casemate, Token(os.environ["SOFTHSM2_MODULE"]) as softhsm:
        results = list(zip(sequence(casemate), sequence(softhsm), strict=True))
    manual = Path(os.environ["DIFFERENCES"]).read_text(encoding="utf-8")
    wrong = []
    for (case, ours), (_, theirs) in results:
        # SoftHSM2's column is not checked, because it changes between versions.
        row = f"| {case} | `{ours}` |"
        if (ours != theirs or f"| {case} |" in manual) and row not in manual:
            wrong.append(f"{row} `{theirs}` |")
    assert not wrong, "\n" + "\n".join(dict.fromkeys(wrong))
