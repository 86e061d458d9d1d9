"""PyKCS11 queries each output length first, and skips the real call if the answer is 0."""

import os

import PyKCS11 as p11
import pytest

MESSAGE, IV = bytes(range(32)), bytes(range(1, 17))
GCM = p11.AES_GCM_Mechanism(IV[:12], b"aad", 128)


@pytest.fixture(scope="module")
def session():
    library = p11.PyKCS11Lib().load(os.environ["MODULE"])
    session = library.openSession(0, p11.CKF_RW_SESSION)
    session.login(os.environ["PIN"])
    yield session
    library.unload()


@pytest.fixture(scope="module")
def key(session):
    return session.generateKey([(p11.CKA_VALUE_LEN, 32), (p11.CKA_TOKEN, True), (p11.CKA_LABEL, "printed")])


def in_parts(session, direction, mechanism, key, data, step):
    init, update, final = (getattr(session, direction + part) for part in ("Init", "Update", "Final"))
    init(mechanism, key)
    return b"".join(bytes(update(data[at : at + step])) for at in range(0, len(data), step)) + bytes(final())


@pytest.mark.parametrize("step", [5, 16, 32])
@pytest.mark.parametrize(
    ("mechanism", "length"),
    [
        (GCM, 48),
        (p11.Mechanism(p11.CKM_AES_ECB), 32),
        (p11.Mechanism(p11.CKM_AES_CBC, IV), 32),
        (p11.Mechanism(p11.CKM_AES_CBC_PAD, IV), 48),
        (p11.AES_CTR_Mechanism(64, IV), 32),
        (p11.Mechanism(p11.CKM_AES_KEY_WRAP), 40),
        (p11.Mechanism(p11.CKM_AES_KEY_WRAP_PAD), 40),
    ],
)
def test_no_part_is_lost(session, key, mechanism, length, step):
    ciphertext = in_parts(session, "encrypt", mechanism, key, MESSAGE, step)
    assert len(ciphertext) == length
    assert ciphertext == bytes(session.encrypt(key, MESSAGE, mechanism))
    assert in_parts(session, "decrypt", mechanism, key, ciphertext, step) == MESSAGE


def test_no_part_is_lost_with_rsa(session):
    public, private = session.generateKeyPair([(p11.CKA_MODULUS_BITS, 2048)], [(p11.CKA_DECRYPT, True)])
    oaep = p11.RSAOAEPMechanism(p11.CKM_SHA256, p11.CKG_MGF1_SHA256)
    ciphertext = in_parts(session, "encrypt", oaep, public, MESSAGE, 5)
    assert in_parts(session, "decrypt", oaep, private, ciphertext, 100) == MESSAGE


def test_the_tag_of_an_empty_message_is_checked(session, key):
    with pytest.raises(p11.PyKCS11Error, match="ENCRYPTED_DATA_INVALID"):
        session.decrypt(key, bytes(16), GCM)
    with pytest.raises(p11.PyKCS11Error, match="ENCRYPTED_DATA_INVALID"):
        in_parts(session, "decrypt", GCM, key, bytes(16), 16)


@pytest.mark.usefixtures("key")
def test_a_key_can_be_printed(session):
    [found] = session.findObjects([(p11.CKA_LABEL, "printed")])
    assert "CKA_LABEL: printed" in str(found)
