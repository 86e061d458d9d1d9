"""Every pointer may be unaligned, as the fields of a packed structure are."""

import ctypes as c

import PyKCS11 as p11
from cryptoki import P256, Token, buffer, gcm, mechanism, template, words

MESSAGE = b"sixteen bytes..!"
AES_KEY = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_AES}
ML_KEM_KEY_PAIR_GEN, ML_KEM, PARAMETER_SET = 0xF, 0x17, 0x61D


def shifted(value):
    """A copy at an odd address."""
    copy = type(value).from_buffer(c.create_string_buffer(c.sizeof(value) + 1), 1)
    c.memmove(copy, value, c.sizeof(value))
    copy.original = value
    assert c.addressof(copy) % 2
    return copy


class Unaligned(Token):
    """Passes a shifted copy of each array, and copies back what the call wrote."""

    def call(self, name, *arguments):
        passed = [shifted(it) if isinstance(it, c.Array) else it for it in arguments]
        try:
            super().call(name, *passed)
        finally:
            for original, copy in zip(arguments, passed, strict=True):
                if copy is not original:
                    c.memmove(original, copy, c.sizeof(copy))


def filled(token, name, *arguments, counted=False):
    output, count = words(*[0] * 256), words(256)
    token.call(name, *arguments, output, *[count] * counted)
    return list(output), count[0]


def test_information_is_the_same():
    with Unaligned() as t:
        aligned = Token()
        for name, arguments, counted in [
            ("GetInfo", [], False),
            ("GetFunctionList", [], False),
            ("GetInterfaceList", [], True),
            ("GetSlotList", [1], True),
            ("GetSlotInfo", [t.slot], False),
            ("GetMechanismList", [t.slot], True),
            ("GetMechanismInfo", [t.slot, p11.CKM_AES_GCM], False),
            ("GetSessionInfo", [t.session], False),
            ("GetObjectSize", [t.session, t.secret()], False),
        ]:
            # The padding of a structure has no defined value, so the lists are compared up to it.
            compared = 1 if name == "GetInfo" else 256
            (one, count), (other, expected) = (filled(it, name, *arguments, counted=counted) for it in (t, aligned))
            mask = 0xFFFF if name in ("GetInfo", "GetSlotInfo") else -1
            assert ([it & mask for it in one[:compared]], count) == ([it & mask for it in other[:compared]], expected), name
        info, interface = buffer(bytes(256)), words(0)
        t.call("GetTokenInfo", t.slot, info)
        assert info.raw.startswith(b"casemate ")
        t.call("GetInterface", None, None, interface, 0)
        assert interface[0]


def test_objects_are_created_found_and_read():
    with Unaligned() as t:
        inner = shifted(template(EXTRACTABLE=True)[0])
        key = t.secret(LABEL=b"packed", UNWRAP_TEMPLATE=inner)
        copy = t.new("CopyObject", key, LABEL=b"packed")
        generated = t.new("GenerateKey", mechanism("AES_KEY_GEN"), VALUE_LEN=32)
        t.set(generated, LABEL=b"packed")
        wrapped = t.output("WrapKey", mechanism("AES_KEY_WRAP"), key, key)
        unwrapped = t.new("UnwrapKey", mechanism("AES_KEY_WRAP"), key, wrapped, LABEL=b"packed", **AES_KEY)
        public, private = t.pair(P256, DERIVE=True)
        point = t.get(public, "EC_POINT")
        ecdh = mechanism("ECDH1_DERIVE", shifted(words(p11.CKD_NULL, 0, 0, len(point), point)))
        derived = t.new("DeriveKey", ecdh, private, VALUE_LEN=32, LABEL=b"packed", **AES_KEY)
        assert sorted(t.find(LABEL=b"packed")) == sorted([key, copy, generated, unwrapped, derived])

        flag = buffer(b"\0")
        nested = shifted(template((0, flag))[0])
        t.GetAttributeValue(key, *template(UNWRAP_TEMPLATE=nested))
        assert (nested[0], nested[2], flag.raw) == (p11.CKA_EXTRACTABLE, 1, b"\1")


def test_operations_return_their_lengths():
    with Unaligned() as t:
        key, iv = t.secret(), b"twelve bytes"
        sealed = t.once("Encrypt", gcm(iv), key, MESSAGE)
        t.DecryptInit(gcm(iv), key)
        assert t.output("DecryptUpdate", sealed) + t.output("DecryptFinal") == MESSAGE
        assert len(t.once("Sign", mechanism("AES_CMAC"), key, MESSAGE)) == 16
        t.DigestInit(mechanism("SHA256"))
        assert len(t.output("Digest", MESSAGE)) == 32

        tag = buffer(bytes(16))
        parameter = words(iv, len(iv), 0, 0, tag, 128)
        t.MessageEncryptInit(mechanism("AES_GCM"), key)
        assert t.output("EncryptMessage", parameter, c.sizeof(parameter), None, 0, MESSAGE) + tag.raw == sealed

        pair, secret = (words(0), words(0)), words(0)
        t.GenerateKeyPair(mechanism(ML_KEM_KEY_PAIR_GEN), *template((PARAMETER_SET, 1)), *template(), *pair)
        ciphertext, length = buffer(bytes(2048)), words(2048)
        t.EncapsulateKey(mechanism(ML_KEM), pair[0][0], *template(VALUE_LEN=32, **AES_KEY), ciphertext, length, secret)
        assert length[0] == 768
        assert secret[0]
