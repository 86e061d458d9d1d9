"""Wrapping, derivation, signatures, Re-key and KMIP 2.1. The `cryptography` package checks the HSM's results."""

import hashlib
import hmac
import os

import pytest
from cryptography.hazmat.primitives import cmac, hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from kmip.core import enums
from kmip_wire import ACTIVE, Kmip, Kmip2, Refused, attribute, creation, described, encode, key_block, named, parameters, request, sized, uid, unique

SHA256, KEY_WRAP = enums.HashingAlgorithm.SHA_256, enums.BlockCipherMode.NIST_KEY_WRAP
NO_ENCODING = ("ENCODING_OPTION", enums.EncodingOption.NO_ENCODING)
SENSITIVE, TEXT = attribute("Sensitive", True), ("DATA", b"text")


@pytest.fixture
def alice(gateway):
    with Kmip(gateway.kmip_socket("alice")) as client:
        yield client


def mask(*uses):
    return attribute("Cryptographic Usage Mask", sum(enums.CryptographicUsageMask[it].value for it in uses))


def wrapping(identifier, *more):
    return [("WRAPPING_METHOD", enums.WrappingMethod.ENCRYPT), ("ENCRYPTION_KEY_INFORMATION", [uid(identifier), parameters(block_cipher_mode=KEY_WRAP)]), *more]


def wrapping_key(client, key, *more):
    stated = attribute("Cryptographic Parameters", [("BLOCK_CIPHER_MODE", KEY_WRAP)])
    return client.register_aes(key, ACTIVE, mask("WRAP_KEY", "UNWRAP_KEY"), stated, *more)


def key_value(client, identifier, *fields):
    return client.call("GET", uid(identifier), *fields)[-1][1].one("KEY_BLOCK").one("KEY_VALUE")


def register_wrapped(client, wrapped, how, *attributes, bits=256):
    block = [("KEY_FORMAT_TYPE", enums.KeyFormatType.RAW), ("KEY_VALUE", wrapped), *described("AES", bits), ("KEY_WRAPPING_DATA", how)]
    return client.register("SYMMETRIC_KEY", [("KEY_BLOCK", block)], *attributes)


def derive(client, base, method, given, *attributes):
    template = ("TEMPLATE_ATTRIBUTE", [*sized("AES", 256), *attributes])
    how = ("DERIVATION_METHOD", enums.DerivationMethod[method]), ("DERIVATION_PARAMETERS", given)
    return client.call("DERIVE_KEY", ("OBJECT_TYPE", enums.ObjectType.SYMMETRIC_KEY), uid(base), *how, template).one("UNIQUE_IDENTIFIER")


def test_locate_finds_the_named_key_wherever_the_name_stands(alice):
    """FortiGate sends the first form."""
    name = named(unique())
    wanted, bare = alice.create(name), ("NAME", name[1][1][1])
    alice.create(named(unique()))
    for form in ("TEMPLATE_ATTRIBUTE", [name]), ("TEMPLATE_ATTRIBUTE", [bare]), ("ATTRIBUTES", [bare]), bare:
        assert alice.locate(("MAXIMUM_ITEMS", 1), form) == [wanted]
    assert not alice.locate(("MAXIMUM_ITEMS", 1), ("TEMPLATE_ATTRIBUTE", [named(unique())]))
    assert not alice.locate(name, ("OBJECT_TYPE", enums.ObjectType.SECRET_DATA))


def test_the_default_policy_can_be_added_but_no_other(alice):
    """VAST adds it to each new key."""
    target, default = uid(alice.create()), attribute("Operation Policy Name", "default")
    for _ in range(2):
        alice.call("ADD_ATTRIBUTE", target, default)
    assert alice.attributes(target[1]).all("Operation Policy Name") == ["default"]
    with pytest.raises(Refused, match="the only operation policy"):
        alice.call("MODIFY_ATTRIBUTE", target, attribute("Operation Policy Name", "admins"))


def test_keys_are_wrapped_and_unwrapped_in_both_encodings(alice):
    secret, key = os.urandom(32), os.urandom(32)
    by, target = wrapping_key(alice, secret), alice.register_aes(key)
    for how, plaintext in (wrapping(by, NO_ENCODING), key), (wrapping(by), encode("KEY_VALUE", [("KEY_MATERIAL", key)])):
        wrapped = key_value(alice, target, ("KEY_WRAPPING_SPECIFICATION", how))
        assert wrapped == keywrap.aes_key_wrap(secret, plaintext)
        copy = register_wrapped(alice, wrapped, how)
        assert key_value(alice, copy) == wrapped
        assert key_value(alice, copy, ("KEY_WRAP_TYPE", enums.KeyWrapType.NOT_WRAPPED)).one("KEY_MATERIAL") == key
        for bad, bits in (wrapped, 128), (bytes(len(wrapped)), 256):
            with pytest.raises(Refused, match="INVALID_FIELD"):
                register_wrapped(alice, bad, how, bits=bits)
    foreign = register_wrapped(alice, bytes(40), wrapping("elsewhere"))
    assert key_value(alice, foreign) == bytes(40)
    with pytest.raises(Refused, match="ILLEGAL_OPERATION"):
        key_value(alice, foreign, ("KEY_WRAP_TYPE", enums.KeyWrapType.NOT_WRAPPED))


def test_the_wrapping_mode_comes_from_the_request_then_the_key_and_is_otherwise_rfc_3394(alice):
    secret, key = os.urandom(32), os.urandom(32)
    target, aes = alice.register_aes(key), ("CRYPTOGRAPHIC_ALGORITHM", enums.CryptographicAlgorithm.AES)
    padded, cbc = (("BLOCK_CIPHER_MODE", enums.BlockCipherMode[it]) for it in ("AES_KEY_WRAP_PADDING", "CBC"))

    def how(own, requested):
        by = alice.register_aes(secret, ACTIVE, mask("WRAP_KEY", "UNWRAP_KEY"), *(attribute("Cryptographic Parameters", it) for it in own))
        information = [uid(by), *(("CRYPTOGRAPHIC_PARAMETERS", it) for it in requested)]
        return [("WRAPPING_METHOD", enums.WrappingMethod.ENCRYPT), ("ENCRYPTION_KEY_INFORMATION", information), NO_ENCODING]

    for own, requested, wrap in [
        ([], [], keywrap.aes_key_wrap),
        ([], [[aes]], keywrap.aes_key_wrap),
        ([[aes]], [], keywrap.aes_key_wrap),
        ([], [[padded]], keywrap.aes_key_wrap_with_padding),
        ([[aes], [padded]], [], keywrap.aes_key_wrap_with_padding),
        ([[cbc], [padded, aes]], [[aes]], keywrap.aes_key_wrap_with_padding),
    ]:
        specification = how(own, requested)
        value = key_value(alice, target, ("KEY_WRAPPING_SPECIFICATION", specification))
        assert (value if isinstance(value, bytes) else value.one("KEY_MATERIAL")) == wrap(secret, key), (own, requested)
        copy = register_wrapped(alice, wrap(secret, key), specification)
        assert key_value(alice, copy, ("KEY_WRAP_TYPE", enums.KeyWrapType.NOT_WRAPPED)).one("KEY_MATERIAL") == key
    for own, requested in ([[cbc]], []), ([], [[("BLOCK_CIPHER_MODE", enums.BlockCipherMode.XTS)]]):
        with pytest.raises(Refused, match="Block Cipher Mode"):
            key_value(alice, target, ("KEY_WRAPPING_SPECIFICATION", how(own, requested)))


def test_wrapping_and_derivation_expose_no_key_that_get_refuses(alice):
    secret, key = os.urandom(32), os.urandom(32)
    how = wrapping(wrapping_key(alice, secret, SENSITIVE), NO_ENCODING)
    with pytest.raises(Refused, match="PERMISSION_DENIED.*must too"):
        register_wrapped(alice, keywrap.aes_key_wrap(secret, key), how)
    wrapped, given = keywrap.aes_key_wrap(secret, key), [parameters(hashing_algorithm=SHA256), ("DERIVATION_DATA", b"text")]
    oracle = register_wrapped(alice, wrapped, how, SENSITIVE, ACTIVE, mask("MAC_GENERATE", "DERIVE_KEY"))
    assert alice.call("MAC", uid(oracle), parameters(hashing_algorithm=SHA256), TEXT).one("MAC_DATA") == hmac.digest(key, b"text", "sha256")
    # That MAC is the key which this would derive.
    with pytest.raises(Refused, match="PERMISSION_DENIED.*may also compute a MAC"):
        derive(alice, oracle, "HMAC", given, SENSITIVE)
    decrypting = alice.register_aes(secret, SENSITIVE, ACTIVE, mask("UNWRAP_KEY", "DECRYPT"))
    with pytest.raises(Refused, match="PERMISSION_DENIED.*may also decrypt"):
        register_wrapped(alice, wrapped, wrapping(decrypting, NO_ENCODING), SENSITIVE)
    hidden = register_wrapped(alice, wrapped, how, SENSITIVE, ACTIVE, mask("DERIVE_KEY"))
    with pytest.raises(Refused, match="PERMISSION_DENIED.*must too"):
        derive(alice, hidden, "HMAC", given)
    for identifier in hidden, derive(alice, hidden, "HMAC", given, SENSITIVE):
        for fields in [], [("KEY_WRAPPING_SPECIFICATION", how)]:
            with pytest.raises(Refused, match="^SENSITIVE"):
                key_value(alice, identifier, *fields)


def test_a_new_key_takes_the_attributes_of_its_templates(gateway, alice):
    def reference(name):
        return "NAME", named(name)[1][1][1]

    first, second, group = unique(), unique(), unique()
    fields = [named(first), SENSITIVE, attribute("Object Group", group), attribute("Contact Information", "first")]
    template = alice.register("TEMPLATE", fields)
    alice.register("TEMPLATE", [attribute("Contact Information", "second")], named(second))
    assert len(alice.call("GET", uid(template)).one("TEMPLATE").all("ATTRIBUTE")) == len(fields)

    key = alice.create(reference(first), reference(second))
    assert alice.locate(attribute("Object Group", group)) == [key] and alice.locate(named(first)) == [template]
    assert alice.attributes(key).one("Contact Information") == "second"
    with pytest.raises(Refused, match="^SENSITIVE"):
        alice.get(key)
    own = alice.create(reference(second), attribute("Contact Information", "own"), named(name := unique()))
    assert alice.attributes(own).one("Contact Information") == "own"

    for absent in unique(), name:
        with pytest.raises(Refused, match="ITEM_NOT_FOUND.*Template"):
            alice.create(reference(absent))
    with pytest.raises(Refused, match="State is read-only"):
        alice.register("TEMPLATE", [attribute("State", enums.State.ACTIVE)])
    with Kmip2(gateway.kmip_socket("alice"), 1) as newer, pytest.raises(Refused, match="Template object in KMIP 2"):
        newer.call("GET", uid(template))


def test_each_derivation_gives_the_standard_value(alice):
    key, data = os.urandom(32), os.urandom(32)
    base = alice.register_aes(key, mask("DERIVE_KEY"))
    hashed, given, salt = parameters(hashing_algorithm=SHA256), ("DERIVATION_DATA", data), ("SALT", b"salt")
    expanded = HKDF(hashes.SHA256(), 32, b"salt", data).derive(key)
    for method, fields, expected in [
        ("PBKDF2", [hashed, salt, ("ITERATION_COUNT", 1000)], hashlib.pbkdf2_hmac("sha256", key, b"salt", 1000)),
        ("HMAC", [hashed, given], hmac.digest(key, data, "sha256")),
        ("HMAC", [hashed, given, salt], expanded),
        ("HKDF", [hashed, given, salt], expanded),
        ("NIST800_108_C", [hashed, given], hmac.digest(key, b"\0\0\0\1" + data, "sha256")),
        ("ENCRYPT", [parameters(block_cipher_mode=enums.BlockCipherMode.ECB), given], Cipher(algorithms.AES(key), modes.ECB()).encryptor().update(data)),
    ]:
        assert alice.get(derive(alice, base, method, fields)) == expected, method
    with pytest.raises(Refused, match="Usage Mask"):
        derive(alice, alice.create(), "HMAC", [hashed, given])


@pytest.mark.parametrize(
    ("size", "method", "scheme"),
    [
        (("ECDSA", 521), enums.PaddingMethod.NONE, [ec.ECDSA(hashes.SHA256())]),
        (("RSA", 2048), enums.PaddingMethod.PKCS1v15, [padding.PKCS1v15(), hashes.SHA256()]),
        (("RSA", 2048), enums.PaddingMethod.PSS, [padding.PSS(padding.MGF1(hashes.SHA256()), 32), hashes.SHA256()]),
    ],
)
def test_signatures_agree_with_another_implementation(alice, size, method, scheme):
    common = ("COMMON_TEMPLATE_ATTRIBUTE", [*sized(*size), ACTIVE, mask("SIGN", "VERIFY")])
    private, public = (uid(value) for _, value in alice.call("CREATE_KEY_PAIR", common))
    key, how = serialization.load_der_private_key(alice.get(private[1]), None), parameters(padding_method=method, hashing_algorithm=SHA256)
    for data in TEXT, ("DIGESTED_DATA", hashlib.sha256(b"text").digest()):
        key.public_key().verify(alice.call("SIGN", private, how, data).one("SIGNATURE_DATA"), b"text", *scheme)
        signatures = key.sign(b"text", *scheme), key.sign(b"other", *scheme), b"short"
        assert [alice.call("SIGNATURE_VERIFY", public, how, data, ("SIGNATURE_DATA", it)).one("VALIDITY_INDICATOR") for it in signatures] == [1, 2, 2]


def test_a_mac_is_verified_also_with_a_key_that_an_earlier_release_stored(cluster, alice):
    key, how = os.urandom(32), parameters(block_cipher_mode=enums.BlockCipherMode.CMAC)
    target, expected = uid(alice.register_aes(key, ACTIVE, mask("MAC_GENERATE", "MAC_VERIFY"))), cmac.CMAC(algorithms.AES(key))
    # That release left the attribute false.
    cluster.cli(f"key set-attribute --filter attr.label=kmip/{target[1]} attr.class=secret-key --name sign --value false", "alice")
    expected.update(b"text")
    mac = alice.call("MAC", target, how, TEXT).one("MAC_DATA")
    assert mac == expected.finalize()
    assert [alice.call("MAC_VERIFY", target, how, TEXT, ("MAC_DATA", it)).one("VALIDITY_INDICATOR") for it in (mac, mac[:8], bytes(16))] == [1, 2, 2]


def test_rekey_moves_the_name_once(alice):
    name, group = named(unique()), attribute("Object Group", unique())
    old = alice.create(name, group, ACTIVE)
    new = alice.call("REKEY", uid(old)).one("UNIQUE_IDENTIFIER")
    assert (alice.locate(name), alice.locate(group)) == ([new], [new, old]) and alice.get(new) != alice.get(old)
    assert [alice.attributes(it).one("Link").one("LINKED_OBJECT_IDENTIFIER") for it in (old, new)] == [new, old]
    with pytest.raises(Refused, match=f"already replaced by .{new}"):
        alice.call("REKEY", uid(old))
    go_on = [("BATCH_ERROR_CONTINUATION_OPTION", enums.BatchErrorContinuationOption.CONTINUE)]
    items = alice.send(request([("CREATE", creation()), ("REKEY", [uid(old)]), ("GET", [])], header=go_on))
    assert [it.one("RESULT_STATUS") for it in items] == [0, 1, 1]


def test_version_2_1_changes_attributes_by_value(gateway, alice):
    def vendor(value):
        return "ATTRIBUTE", [("VENDOR_IDENTIFICATION", "x"), ("ATTRIBUTE_NAME", "a"), ("ATTRIBUTE_VALUE", value)]

    target, reference = uid(alice.create(attribute("x-a", 1), attribute("x-a", 2))), ("ATTRIBUTE_REFERENCE", vendor(0)[1][:2])
    with Kmip(gateway.kmip_socket("alice"), major=2, minor=1) as new:
        with pytest.raises(Refused, match="MULTI_VALUED_ATTRIBUTE"):
            new.call("MODIFY_ATTRIBUTE", target, ("NEW_ATTRIBUTE", [vendor(3)]))
        assert new.call("MODIFY_ATTRIBUTE", target, ("CURRENT_ATTRIBUTE", [vendor(2)]), ("NEW_ATTRIBUTE", [vendor(3)])) == [target]
        new.call("SET_ATTRIBUTE", target, ("NEW_ATTRIBUTE", [("COMMENT", "text")]))
        found = new.call("GET_ATTRIBUTES", target, reference, ("ATTRIBUTE_REFERENCE", enums.Tags.COMMENT)).one("ATTRIBUTES")
        assert found == [vendor(1), vendor(3), ("COMMENT", "text")]
        new.call("DELETE_ATTRIBUTE", target, reference)
        with pytest.raises(Refused, match="PROTECTION_STORAGE_UNAVAILABLE"):
            new.call("CREATE", *creation(), ("PROTECTION_STORAGE_MASKS", [("PROTECTION_STORAGE_MASK", 2)]))
    assert alice.attributes(target[1], "x-a", "Comment") == [("Comment", "text")]


@pytest.mark.parametrize(("form", "size"), [("OPAQUE", 128), ("RAW", 32)], ids=["Rook", "NooBaa"])
def test_the_requests_of_rook_and_noobaa(alice, form, size):
    """As their source shows them. Each connection must discover exactly its own version."""
    version, key = ("PROTOCOL_VERSION", [("PROTOCOL_VERSION_MAJOR", 1), ("PROTOCOL_VERSION_MINOR", 4)]), os.urandom(size)
    assert alice.call("DISCOVER_VERSIONS", version) == [version]
    identifier = alice.register("SYMMETRIC_KEY", [key_block(form, key, *described("AES", 256))], mask("EXPORT"))
    block = alice.call("GET", uid(identifier)).one("SYMMETRIC_KEY").one("KEY_BLOCK")
    assert [value for _, value in block] == [enums.KeyFormatType[form].value, [("KEY_MATERIAL", key)], enums.CryptographicAlgorithm.AES.value, 256]
    assert alice.call("DESTROY", uid(identifier)) == [uid(identifier)]


def test_the_requests_of_scylladb_and_ceph_csi(alice):
    """As their source shows them."""
    common = attribute("x-key-namespace", unique()), mask("ENCRYPT", "DECRYPT")
    search = ("MAXIMUM_ITEMS", 1), *common, *sized("AES", 256), attribute("Object Type", enums.ObjectType.SYMMETRIC_KEY), attribute("State", enums.State.ACTIVE)
    target = uid(alice.create(*common))
    assert not alice.locate(*search)
    alice.call("ACTIVATE", target)
    assert alice.locate(*search) == [target[1]]
    got, listed = alice.batch(("GET", [target, ("KEY_FORMAT_TYPE", enums.KeyFormatType.RAW)]), ("GET_ATTRIBUTES", [target]))
    assert got.one("SYMMETRIC_KEY") and len(listed.all("ATTRIBUTE")) > 5

    how = parameters(block_cipher_mode=enums.BlockCipherMode.CBC, padding_method=enums.PaddingMethod.PKCS5, cryptographic_algorithm=enums.CryptographicAlgorithm.AES)
    iv = ("IV_COUNTER_NONCE", os.urandom(16))
    assert alice.call("DECRYPT", target, how, alice.call("ENCRYPT", target, how, TEXT, iv)[1], iv) == [target, TEXT]
