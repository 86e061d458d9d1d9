"""The Brainpool curves, against OpenSSL through the `cryptography` package."""

import PyKCS11 as p11
import pytest
from cryptography.hazmat.primitives import hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, PublicFormat
from cryptoki import Refused, Token, mechanism, words

PUBLIC_KEY_INFO, AES_KEY_WRAP_KWP = 0x129, 0x210B
# RFC 5639 section 4.1.
PARAMS = {bits: bytes.fromhex(f"06092b24030302080101{arc:02x}") for bits, arc in ((256, 7), (384, 11), (512, 13))}


@pytest.fixture(scope="module")
def t():
    with Token() as token:
        yield token


@pytest.fixture(params=[ec.BrainpoolP256R1(), ec.BrainpoolP384R1(), ec.BrainpoolP512R1()], ids=lambda it: it.name)
def theirs(request):
    return ec.generate_private_key(request.param)


def point(key, form=PublicFormat.UncompressedPoint):
    return key.public_key().public_bytes(Encoding.X962, form)


def expect_signs_for(t, private, public_key):
    width, length = public_key.key_size // 8, words(0)
    t.SignInit(mechanism("ECDSA_SHA512"), private)
    t.Sign(b"message", None, length)
    assert length[0] == 2 * width
    raw = t.output("Sign", b"message", size=length[0])
    signature = utils.encode_dss_signature(int.from_bytes(raw[:width], "big"), int.from_bytes(raw[width:], "big"))
    public_key.verify(signature, b"message", ec.ECDSA(hashes.SHA512()))


def test_a_generated_key_signs_and_agrees(t, theirs):
    public, private = t.pair(PARAMS[theirs.key_size], SIGN=True, DERIVE=True)
    assert t.get(public, PUBLIC_KEY_INFO) == t.get(private, PUBLIC_KEY_INFO)
    ours = serialization.load_der_public_key(t.get(public, PUBLIC_KEY_INFO))
    assert ours.curve.name == theirs.curve.name
    expect_signs_for(t, private, ours)
    readable = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_GENERIC_SECRET, "SENSITIVE": False, "EXTRACTABLE": True}

    def agree(peer):
        ecdh = mechanism("ECDH1_DERIVE", words(p11.CKD_NULL, 0, 0, len(peer), peer))
        return t.get(t.new("DeriveKey", ecdh, private, **readable), "VALUE")

    assert agree(point(theirs)) == agree(point(theirs, PublicFormat.CompressedPoint)) == theirs.exchange(ec.ECDH(), ours)
    with pytest.raises(Refused):
        agree(point(ec.generate_private_key(ec.SECP256R1())))


def test_imported_keys_sign_and_verify(t, theirs):
    width = theirs.key_size // 8
    curve = {"KEY_TYPE": p11.CKK_EC, "EC_PARAMS": PARAMS[theirs.key_size]}
    scalar = theirs.private_numbers().private_value.to_bytes(width, "big")
    expect_signs_for(t, t.new("CreateObject", CLASS=p11.CKO_PRIVATE_KEY, VALUE=scalar, **curve), theirs.public_key())
    public = t.new("CreateObject", CLASS=p11.CKO_PUBLIC_KEY, EC_POINT=point(theirs), **curve)
    numbers = utils.decode_dss_signature(theirs.sign(b"message", ec.ECDSA(hashes.SHA256())))
    signature = b"".join(number.to_bytes(width, "big") for number in numbers)
    t.VerifyInit(mechanism("ECDSA_SHA256"), public)
    t.Verify(b"message", signature)
    t.VerifyInit(mechanism("ECDSA_SHA256"), public)
    with pytest.raises(Refused, match="SIGNATURE_INVALID"):
        t.Verify(b"another", signature)


def test_a_key_is_unwrapped_and_wrapped(t, theirs):
    kwp, value = mechanism(AES_KEY_WRAP_KWP), bytes(range(32))
    wrapping = t.secret(VALUE=value)
    pkcs8 = theirs.private_bytes(Encoding.DER, PrivateFormat.PKCS8, serialization.NoEncryption())
    wanted = {"CLASS": p11.CKO_PRIVATE_KEY, "KEY_TYPE": p11.CKK_EC, "EXTRACTABLE": True}
    private = t.new("UnwrapKey", kwp, wrapping, keywrap.aes_key_wrap_with_padding(value, pkcs8), **wanted)
    assert t.get(private, "EC_PARAMS") == PARAMS[theirs.key_size]
    expect_signs_for(t, private, theirs.public_key())
    back = keywrap.aes_key_unwrap_with_padding(value, t.output("WrapKey", kwp, wrapping, private))
    assert serialization.load_der_private_key(back, None).private_numbers() == theirs.private_numbers()
