"""Each generator yields whether a vector's use is approved, and its check. An approved one runs in FIPS mode, and any other outside it.

For AES-CTR, HMAC, HKDF, PBKDF2, Ed25519 and RSA-OAEP the package has no vectors of NIST's, so its others are used.
"""

import ctypes
import os
import re
from functools import cache, partial
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptoki import Refused, Token, buffer, mechanism, words
from vectors import read

KWP, COUNTER_KDF, HKDF, EDDSA = 0x210B, 0x3AC, 0x402A, 0x1057
PUBLIC_KEY_INFO = 0x129
SHA3 = {"224": 0x2B5, "256": 0x2B0, "384": 0x2C0, "512": 0x2D0}
MGF1 = {"SHA1": 1, "SHA256": 2, "SHA384": 3, "SHA512": 4, "SHA224": 5}
ONE_STEP_KDF = {"SHA224": 15, "SHA256": 16, "SHA384": 17, "SHA512": 18}
CURVES = {
    "P-224": ("06052b81040021", 28),
    "P-256": ("06082a8648ce3d030107", 32),
    "P-384": ("06052b81040022", 48),
    "P-521": ("06052b81040023", 66),
}
READABLE = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_GENERIC_SECRET, "SENSITIVE": False, "EXTRACTABLE": True}


def digest(name, suffix=""):
    return getattr(p11, f"CKM_{name.replace('SHA1', 'SHA_1')}{suffix}")


def secret(t, value, key_type=p11.CKK_AES):
    return t.secret(KEY_TYPE=key_type, VALUE=value, SENSITIVE=False, DERIVE=True)


def expect(valid, code, action):
    if valid:
        return action()
    with pytest.raises(Refused, match=code):
        action()
    return None


def verify(t, algorithm, key, message, signature):
    t.VerifyInit(algorithm, key)
    t.Verify(message, signature)


def derived(t, algorithm, key, length):
    return t.get(t.new("DeriveKey", algorithm, key, VALUE_LEN=length, **READABLE), "VALUE")


def hashes():
    def check(number, v, t):
        t.DigestInit(mechanism(number))
        assert t.output("Digest", v.data("MSG")[: int(v["LEN"]) // 8]) == v.data("MD")

    names = {name: digest(name) for name in MGF1} | {f"SHA3_{bits}": number for bits, number in SHA3.items()}
    for name, number in names.items():
        for length in ("Short", "Long"):
            for v in read(f"hashes/SHA?/{name}{length}Msg.rsp", "MD"):
                yield True, partial(check, number, v)


def blocks(pattern):
    """A vector ends with its result, which depends on the direction."""
    yield from (v for v in read(pattern, "CIPHERTEXT") if v.section == ["ENCRYPT"])
    yield from (v for v in read(pattern, "PLAINTEXT") if v.section == ["DECRYPT"])


def block_cipher(algorithm, key_type, key, v, t):
    given, wanted = ("PLAINTEXT", "CIPHERTEXT") if v.section == ["ENCRYPT"] else ("CIPHERTEXT", "PLAINTEXT")
    assert t.once(v.section[0].title(), algorithm, secret(t, key, key_type), v.data(given)) == v.data(wanted)


def aes():
    for mode in ("ECB", "CBC", "CTR"):
        for v in blocks(f"ciphers/AES/{mode}/*"):
            parameter = None if mode == "ECB" else bytes(words(32)) * (mode == "CTR") + v.data("IV")
            yield True, partial(block_cipher, mechanism(f"AES_{mode}", parameter), p11.CKK_AES, v.data("KEY"), v)


def triple_des():
    for mode in ("ECB", "CBC"):
        # The files TCBCI* are for interleaved CBC.
        for v in blocks(f"ciphers/3DES/{mode}/T{mode}[!I]*"):
            key = v.data("KEYS") * 3 if "KEYS" in v else v.data("KEY1", "KEY2", "KEY3")
            algorithm = mechanism(f"DES3_{mode}", v.data("IV") if mode == "CBC" else None)
            yield v.section == ["DECRYPT"] and key[:8] != key[8:16], partial(block_cipher, algorithm, p11.CKK_DES3, key, v)


def aes_gcm():
    def check(direction, v, t):
        iv, aad = v.data("IV"), v.data("AAD")
        algorithm = mechanism("AES_GCM", words(iv, len(iv), 8 * len(iv), aad, len(aad), 4 * len(v["TAG"])))
        run = partial(t.once, direction, algorithm, secret(t, v.data("KEY")))
        if direction == "Encrypt":
            assert run(v.data("PT")) == v.data("CT", "TAG")
        else:
            plaintext = expect("FAIL" not in v, "ENCRYPTED_DATA_INVALID", partial(run, v.data("CT", "TAG")))
            assert "FAIL" in v or plaintext == v.data("PT")

    for v in read("ciphers/AES/GCM/gcmDecrypt*", "PT", "FAIL"):
        yield len(v.data("TAG")) >= 12, partial(check, "Decrypt", v)
    for v in read("ciphers/AES/GCM/gcmEncrypt*", "TAG"):
        yield False, partial(check, "Encrypt", v)


def key_wrap():
    def wrap(algorithm, v, t):
        key = secret(t, v.data("P"), p11.CKK_GENERIC_SECRET)
        assert t.output("WrapKey", algorithm, secret(t, v.data("K")), key) == v.data("C")

    def unwrap(algorithm, v, t):
        run = partial(t.new, "UnwrapKey", algorithm, secret(t, v.data("K")), v.data("C"), **READABLE)
        key = expect("FAIL" not in v, "WRAPPED_KEY_INVALID", run)
        assert "FAIL" in v or t.get(key, "VALUE") == v.data("P")

    for name, algorithm in {"KW": mechanism("AES_KEY_WRAP"), "KWP": mechanism(KWP)}.items():
        yield from ((True, partial(wrap, algorithm, v)) for v in read(f"keywrap/*/{name}_AE_???.txt", "C"))
        yield from ((True, partial(unwrap, algorithm, v)) for v in read(f"keywrap/*/{name}_AD_???.txt", "P", "FAIL"))


def macs():
    def check(algorithm, key_type, key, message, tag, t):
        assert t.once("Sign", algorithm, secret(t, key, key_type), message) == tag

    for v in read("CMAC/nist-800-38b-aes*", "OUTPUT"):
        yield True, partial(check, mechanism("AES_CMAC"), p11.CKK_AES, v.data("KEY"), v.data("MESSAGE"), v.data("OUTPUT"))
    for name in MGF1:
        for v in read(f"HMAC/rfc-*-{name.lower()}.txt", "MD"):
            key, algorithm = v.data("KEY"), mechanism(digest(name, "_HMAC"))
            yield len(key) >= 14, partial(check, algorithm, p11.CKK_GENERIC_SECRET, key, v.data("MSG"), v.data("MD"))


def counter_kdf():
    def check(prf, v, t):
        counter = words(0, int(v["[RLEN"].removesuffix("_BITS]")))
        fields = {
            "BEFORE_FIXED]": [None, "FIXEDINPUTDATA"],
            "AFTER_FIXED]": ["FIXEDINPUTDATA", None],
            "MIDDLE_FIXED]": ["DATABEFORECTRDATA", None, "DATAAFTERCTRDATA"],
        }[v["[CTRLOCATION"]]
        values = [(4, buffer(v.data(name))) if name else (1, counter) for name in fields]
        array = words(*(word for kind, value in values for word in (kind, value, ctypes.sizeof(value))))
        key = secret(t, v.data("KI"), p11.CKK_AES if prf == p11.CKM_AES_CMAC else p11.CKK_GENERIC_SECRET)
        assert derived(t, mechanism(COUNTER_KDF, words(prf, len(values), array, 0, 0)), key, int(v["L"]) // 8) == v.data("KO")

    for v in read("KDF/nist-800-108-KBKDF-CTR.txt", "KO"):
        kind, name = v["[PRF"].removesuffix("]").split("_")
        if not name.startswith("TDES"):
            yield True, partial(check, p11.CKM_AES_CMAC if kind == "CMAC" else digest(name, "_HMAC"), v)


def other_kdfs():
    def hkdf(v, t):
        salt, info = v.data("SALT"), v.data("INFO")
        parameter = words(0x0101, digest(v["HASH"].replace("-", "")), 2 if salt else 1, salt, len(salt), 0, info, len(info))
        key = secret(t, v.data("IKM"), p11.CKK_GENERIC_SECRET)
        assert derived(t, mechanism(HKDF, parameter), key, int(v["L"])) == v.data("OKM")

    def pbkdf2(password, salt, v, t):
        algorithm = mechanism("PKCS5_PBKD2", words(1, salt, len(salt), int(v["ITERATIONS"]), 1, 0, 0, password, len(password)))
        assert t.get(t.new("GenerateKey", algorithm, VALUE_LEN=int(v["LENGTH"]), **READABLE), "VALUE") == v.data("DERIVED_KEY")

    for v in read("KDF/rfc-5869-*", "OKM"):
        yield len(v.data("IKM")) >= 14, partial(hkdf, v)
    for v in read("KDF/rfc-6070-*", "DERIVED_KEY"):
        password, salt = (v[name].replace("\\0", "\0").encode() for name in ("PASSWORD", "SALT"))
        # The HSM refuses more than ten million iterations.
        if int(v["ITERATIONS"]) <= 10**7:
            yield len(salt) >= 16, partial(pbkdf2, password, salt, v)


def point(curve, v, x, y):
    return b"\4" + b"".join(v.number(it).to_bytes(max(CURVES[curve][1], (v.number(it).bit_length() + 7) // 8)) for it in (x, y))


def ec_key(t, curve, **attributes):
    kind = p11.CKO_PRIVATE_KEY if "VALUE" in attributes else p11.CKO_PUBLIC_KEY
    return t.new("CreateObject", CLASS=kind, KEY_TYPE=p11.CKK_EC, EC_PARAMS=bytes.fromhex(CURVES[curve][0]), **attributes)


def ecdsa():
    def signature(curve, name, v, t):
        raw = b"".join(v.number(it).to_bytes(CURVES[curve][1]) for it in "RS")
        key = ec_key(t, curve, EC_POINT=point(curve, v, "QX", "QY"))
        run = partial(verify, t, mechanism(f"ECDSA_{name.replace('-', '')}"), key, v.data("MSG"), raw)
        expect(v.get("RESULT", "P")[0] == "P", "SIGNATURE_INVALID", run)

    def public_key(curve, v, t):
        expect(v["RESULT"][0] == "P", "PUBLIC_KEY_INVALID", partial(ec_key, t, curve, EC_POINT=point(curve, v, "QX", "QY")))

    def key_pair(curve, v, t):
        assert t.get(ec_key(t, curve, VALUE=v.data("D")), PUBLIC_KEY_INFO).endswith(point(curve, v, "QX", "QY"))

    files = [("SigVer.rsp", "RESULT", signature), ("SigGen.txt", "S", signature), ("PKV.rsp", "RESULT", public_key), ("KeyPair.rsp", "QY", key_pair)]
    for file, last, check in files:
        for v in read(f"asymmetric/ECDSA/FIPS_186-3/{file}", last):
            if (names := v.section[0].split(","))[0] in CURVES:
                yield True, partial(check, *names, v)


def ecdh():
    """NIST changed one value in each failing vector, so exactly the changes that reach the result must spoil it."""

    def check(curve, name, v, t):
        wanted, kdf, info = (v.data("DKM"), ONE_STEP_KDF[name], v.data("OI")) if "DKM" in v else (v.data("Z"), 1, b"")
        peer, cause = point(curve, v, "QSCAVSX", "QSCAVSY"), int(re.findall(r"\d+", v["RESULT"])[0])
        algorithm = mechanism("ECDH1_DERIVE", words(kdf, len(info), info or 0, len(peer), peer))
        in_range = v.number("DSIUT").bit_length() <= int(curve.removeprefix("P-"))
        key = expect(in_range, "ATTRIBUTE_VALUE_INVALID", partial(ec_key, t, curve, VALUE=integer(v.number("DSIUT")), DERIVE=True))
        if key is None:
            return
        result = expect(cause not in (1, 2), "PUBLIC_KEY_INVALID", partial(derived, t, algorithm, key, len(wanted)))
        assert (result == wanted) == (cause not in range(1, 11))

    curves = dict(zip(("EB", "EC", "ED", "EE"), CURVES, strict=True))
    for v in read("asymmetric/ECDH/KAS*", "RESULT"):
        parameter_set, name = v.section[-1].split(" - ")
        if parameter_set in curves:
            yield True, partial(check, curves[parameter_set], name, v)


def integer(number):
    return number.to_bytes((number.bit_length() + 7) // 8)


@cache
def components(n, e, d, *primes):
    p, q = primes or rsa.rsa_recover_prime_factors(n, e, d)
    names = ["MODULUS", "PUBLIC_EXPONENT", "PRIVATE_EXPONENT", "PRIME_1", "PRIME_2", "EXPONENT_1", "EXPONENT_2", "COEFFICIENT"]
    return dict(zip(names, map(integer, (n, e, d, p, q, d % (p - 1), d % (q - 1), pow(q, -1, p))), strict=True))


def rsa_private(t, *numbers):
    return t.new("CreateObject", CLASS=p11.CKO_PRIVATE_KEY, KEY_TYPE=p11.CKK_RSA, **components(*numbers))


def rsa_signatures():
    """The HSM takes no key below 2,048 bits, and no exponent below 65,537."""

    def check(pss, v, t):
        name = v["SHAALG"]
        parameter = words(digest(name), MGF1[name], len(v.data("SALTVAL")) if v["SALTVAL"] != "00" else 0) if pss else None
        key = t.new("CreateObject", CLASS=p11.CKO_PUBLIC_KEY, KEY_TYPE=p11.CKK_RSA, MODULUS=v.data("N"), PUBLIC_EXPONENT=integer(v.number("E")))
        run = partial(verify, t, mechanism(f"{name}_RSA_PKCS" + "_PSS" * pss, parameter), key, v.data("MSG"), v.data("S"))
        expect(v.get("RESULT", "P")[0] == "P", "SIGNATURE_INVALID", run)

    def sign(v, t):
        key = rsa_private(t, *map(v.number, "NED"))
        assert t.once("Sign", mechanism(f"{v['SHAALG']}_RSA_PKCS"), key, v.data("MSG")) == v.data("S")

    files = [("SigVer15_186-3.rsp", "RESULT"), ("SigVerPSS_186-3.rsp", "RESULT"), ("SigGenPSS_186-2.txt", "S"), ("SigGen15_186-2.txt", "S")]
    for file, last in files:
        for v in read(f"asymmetric/RSA/FIPS_186-2/{file}", last):
            if v.number("N").bit_length() >= 2048 and v.number("E") >= 65537:
                yield (v["SHAALG"] != "SHA1", partial(sign, v)) if "Gen15" in file else (True, partial(check, "PSS" in file, v))


def rsa_oaep():
    def check(name, mgf, key, message, ciphertext, t):
        algorithm = mechanism("RSA_PKCS_OAEP", words(digest(name), MGF1[mgf], 1, 0, 0))
        assert t.once("Decrypt", algorithm, rsa_private(t, *key), ciphertext) == message

    for path in sorted(Path(os.environ["VECTORS"]).glob("asymmetric/RSA/oaep-custom/*")):
        _, mgf, name = path.stem.upper().split("-")
        fields = {}
        for field, value in re.findall(r"^# ([\w ]+):\n([0-9a-f]+)$", path.read_text(), re.MULTILINE):
            fields[field] = value
            if field == "Encryption" and len(fields["Modulus"]) >= 512:
                key = [int(fields[it], 16) for it in ("Modulus", "Public exponent", "Exponent", "Prime 1", "Prime 2")]
                yield True, partial(check, name, mgf, key, bytes.fromhex(fields["Message"]), bytes.fromhex(value))


def ed25519():
    def check(seed, public, message, signature, t):
        curve = {"KEY_TYPE": p11.CKK_EC_EDWARDS, "EC_PARAMS": bytes.fromhex("06032b6570")}
        assert t.once("Sign", mechanism(EDDSA), t.new("CreateObject", CLASS=p11.CKO_PRIVATE_KEY, VALUE=seed, **curve), message) == signature
        verify(t, mechanism(EDDSA), t.new("CreateObject", CLASS=p11.CKO_PUBLIC_KEY, EC_POINT=public, **curve), message, signature)

    for line in Path(os.environ["VECTORS"], "asymmetric/Ed25519/sign.input").read_text().split():
        private, public, message, signed, _ = map(bytes.fromhex, line.split(":"))
        yield True, partial(check, private[:32], public, message, signed[:64])


@pytest.mark.parametrize(
    "vectors", [hashes, aes, triple_des, aes_gcm, key_wrap, macs, counter_kdf, other_kdfs, ecdsa, ecdh, rsa_signatures, rsa_oaep, ed25519]
)
def test_the_results_match(monkeypatch, vectors):
    cases = list(vectors())
    for mode, approved in {"FIPS": True, "NON_FIPS": False}.items():
        monkeypatch.setenv("CASEMATE_CONFIG", os.environ[f"{mode}_CONFIG"])
        checks = [check for is_approved, check in cases if is_approved == approved]
        assert checks or not approved
        with Token() as t:
            for check in checks:
                # Closing a session destroys the keys that the check has imported.
                t.open()
                check(t)
                t.CloseSession()
        print(f"{mode}: {len(checks)}")
