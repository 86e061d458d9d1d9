"""A search finds an object by every attribute that its caller can read, and by no other."""

import itertools

import PyKCS11 as p11
import pytest
from cryptoki import P256, Refused, Token, mechanism, template, words

# The standard's attributes of versions 2.40 to 3.2, and Casemate's own.
ATTRIBUTES = sorted(
    {*range(0x20), *range(0x80, 0x91), *range(0x100, 0x212), *range(0x600, 0x640), *range(0x80435300, 0x80435310), 0x40000600}
)
MATERIAL = [p11.CKA_VALUE, p11.CKA_PRIVATE_EXPONENT, p11.CKA_PRIME_1]
PARAMETER_SET = 0x61D
PAIRS = {
    "P-256": (p11.CKM_EC_KEY_PAIR_GEN, [("EC_PARAMS", P256)]),
    "Ed25519": (0x1055, [("EC_PARAMS", bytes.fromhex("06032b6570"))]),
    "X25519": (0x1056, [("EC_PARAMS", bytes.fromhex("06032b656e"))]),
    "RSA": (p11.CKM_RSA_PKCS_KEY_PAIR_GEN, [("MODULUS_BITS", 2048)]),
    "ML-DSA": (0x1C, [(PARAMETER_SET, 1)]),
    "ML-KEM": (0x0F, [(PARAMETER_SET, 1)]),
}


def create(t, kind, **common):
    readable = {"SENSITIVE": False, "EXTRACTABLE": True}
    if kind == "AES":
        return [t.secret(**common, **readable, ALLOWED_MECHANISMS=p11.CKM_AES_CBC)]
    if kind == "data":
        return [t.data(**common)]
    number, parameters = PAIRS[kind]
    handles = words(0), words(0)
    t.GenerateKeyPair(mechanism(number), *template(*parameters, **common), *template(**common, **readable), *handles)
    return [it[0] for it in handles]


def readable(t, handle):
    for number in ATTRIBUTES:
        try:
            yield number, t.get(handle, number, size=8192)
        except Refused:
            continue


@pytest.mark.parametrize(("kind", "is_token"), list(itertools.product([*PAIRS, "AES", "data"], [False, True])))
def test_whatever_can_be_read_can_be_searched_for(kind, is_token):
    with Token() as t:
        label = f"{kind} {is_token}".encode()
        for handle in create(t, kind, TOKEN=is_token, LABEL=label):
            values = dict(readable(t, handle))
            assert len(values) > 8
            assert [hex(it[0]) for it in values.items() if handle not in t.find(it, LABEL=label)] == []
            assert t.find(*values.items()) == [handle]

            changed = [(number, bytes([value[0] ^ 1]) + value[1:]) for number, value in values.items() if value]
            assert [hex(it[0]) for it in changed if handle in t.find(it, LABEL=label)] == []

            if values[p11.CKA_CLASS][0] in (p11.CKO_PRIVATE_KEY, p11.CKO_SECRET_KEY):
                t.set(handle, EXTRACTABLE=False)
                assert [it for it in MATERIAL if it in values and t.find((it, values[it]), LABEL=label)] == []
            t.DestroyObject(handle)
