"""OpenPGP stores an RSA ciphertext as a number, without its leading zero bytes, and GnuPG passes that on."""

import PyKCS11 as p11
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptoki import Refused, Token, mechanism, template, words

MODULUS_BYTES, MESSAGE = 256, b"a session key"
PKCS, RAW = mechanism("RSA_PKCS"), mechanism("RSA_X_509")


@pytest.fixture(scope="module")
def pair():
    """A session, a private key's handle and its public key."""
    with Token() as token:
        public, private = words(0), words(0)
        size = template(MODULUS_BITS=8 * MODULUS_BYTES, PUBLIC_EXPONENT=b"\1\0\1")
        token.GenerateKeyPair(mechanism("RSA_PKCS_KEY_PAIR_GEN"), *size, *template(DECRYPT=True), public, private)
        yield token, private[0], rsa.RSAPublicNumbers(65537, int.from_bytes(token.get(public[0], "MODULUS"))).public_key()


def with_leading_zero(key, scheme):
    return next(it for it in iter(lambda: key.encrypt(MESSAGE, scheme), None) if it[0] == 0)


def test_a_ciphertext_without_its_leading_zero_decrypts_like_the_whole(pair):
    token, private, public = pair
    whole = with_leading_zero(public, padding.PKCS1v15())
    assert token.once("Decrypt", PKCS, private, whole[1:]) == MESSAGE

    block = token.once("Decrypt", RAW, private, whole[1:])
    assert len(block) == MODULUS_BYTES and block.startswith(b"\0\2") and block.endswith(b"\0" + MESSAGE)


def test_up_to_eight_bytes_may_be_missing(pair):
    token, private, _ = pair
    number = b"\1" * (MODULUS_BYTES - 8)
    assert token.once("Decrypt", RAW, private, number) == token.once("Decrypt", RAW, private, bytes(8) + number)


@pytest.mark.parametrize("scheme", [PKCS, RAW], ids=["PKCS", "X_509"])
@pytest.mark.parametrize("length", [0, 32, MODULUS_BYTES - 9, MODULUS_BYTES + 1])
def test_any_other_length_is_refused(pair, scheme, length):
    token, private, _ = pair
    with pytest.raises(Refused, match="ENCRYPTED_DATA_LEN_RANGE"):
        token.once("Decrypt", scheme, private, b"\1" * length)


def test_oaep_takes_only_the_whole_ciphertext(pair):
    token, private, public = pair
    whole = with_leading_zero(public, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None))
    oaep = mechanism("RSA_PKCS_OAEP", words(p11.CKM_SHA256, p11.CKG_MGF1_SHA256, 1, 0, 0))
    assert token.once("Decrypt", oaep, private, whole) == MESSAGE
    with pytest.raises(Refused, match="ENCRYPTED_DATA_LEN_RANGE"):
        token.once("Decrypt", oaep, private, whole[1:])
