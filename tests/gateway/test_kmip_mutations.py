"""Seeded changes to the fields of valid requests, against three HSMs. The fuzz target `ttlv` has no cluster, so it performs no operation."""

import collections
import copy
import enum
import os
import random

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import keywrap
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from gateways import Cluster, Gateway
from kmip.core import enums
from kmip_wire import ACTIVE, Date, Kmip, Long, attribute, creation, decode, described, encode, exchange, key_block, parameters, request, sized, uid

MUTATIONS = int(os.environ.get("MUTATIONS", "3000"))
KEY, CANARY = bytes(range(32)), bytes(range(100, 132))
EVERY_USE = attribute("Cryptographic Usage Mask", 0x3BF)
Number = enum.Enum("Number", {f"N{value}": value for value in [*range(20), 2**32 - 1]})
SCALARS = [-1, 0, 1, 7, 8, 128, 168, 256, 8192, 8200, 2**31 - 1, True, False, Long(-1), Date(0), "", "x-", "é" * 300, b"", b"\0", bytes(16), bytes(1025), []]


def requests(key, hidden, rsa, curve, certificate):
    """Valid batches. The arguments are fields that name an AES key, a sensitive one and the halves of two pairs."""
    sha256, data = enums.HashingAlgorithm.SHA_256, ("DATA", bytes(32))
    hashed, pss = parameters(hashing_algorithm=sha256), parameters(padding_method=enums.PaddingMethod.PSS, hashing_algorithm=sha256, salt_length=32)
    key_wrap, oaep = parameters(block_cipher_mode=enums.BlockCipherMode.NIST_KEY_WRAP), parameters(padding_method=enums.PaddingMethod.OAEP)
    salt, info, bare = ("SALT", b"salt"), ("DERIVATION_DATA", bytes(32)), ("ENCODING_OPTION", enums.EncodingOption.NO_ENCODING)
    vendor = [("VENDOR_IDENTIFICATION", "x"), ("ATTRIBUTE_NAME", "a")]
    custom = ("ATTRIBUTE", [*vendor, ("ATTRIBUTE_VALUE", 1)])
    create = ("CREATE", [creation()[0], ("ATTRIBUTES", [*described("AES", 256), custom]), ("PROTECTION_STORAGE_MASKS", [("PROTECTION_STORAGE_MASK", 1)])])
    sec1 = ec.derive_private_key(7, ec.SECP256R1()).private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption())

    def wrapping(by, how, *more):
        return [("WRAPPING_METHOD", enums.WrappingMethod.ENCRYPT), ("ENCRYPTION_KEY_INFORMATION", [by, how]), *more]

    def register(kind, *fields, tag=None):
        return [("REGISTER", [("OBJECT_TYPE", enums.ObjectType[kind]), ("ATTRIBUTES", []), (tag or kind, list(fields))]), ("GET", [])]

    def register_wrapped(plaintext, *more):
        value = ("KEY_FORMAT_TYPE", enums.KeyFormatType.RAW), ("KEY_VALUE", keywrap.aes_key_wrap(KEY, plaintext))
        return register("SYMMETRIC_KEY", ("KEY_BLOCK", [*value, *described("AES", 256), ("KEY_WRAPPING_DATA", wrapping(key, key_wrap, *more))]))

    def derive(method, *given):
        how = ("DERIVATION_METHOD", enums.DerivationMethod[method]), ("DERIVATION_PARAMETERS", list(given))
        return [("DERIVE_KEY", [*creation(), key, *how]), ("GET", [])]

    return [
        register("CERTIFICATE", ("CERTIFICATE_TYPE", enums.CertificateType.X_509), ("CERTIFICATE_VALUE", certificate)),
        register("OPAQUE_DATA", ("OPAQUE_DATA_TYPE", enums.OpaqueDataType.NONE), ("OPAQUE_DATA_VALUE", b"text"), tag="OPAQUE_OBJECT"),
        register("TEMPLATE", attribute("Object Group", "shared"), *sized("AES", 256)),
        register("SECRET_DATA", ("SECRET_DATA_TYPE", enums.SecretDataType.PASSWORD), key_block("OPAQUE", bytes(1025))),
        register("PRIVATE_KEY", key_block("PKCS_8", sec1, *described("EC", 256))),
        register_wrapped(KEY, bare),
        register_wrapped(encode("KEY_VALUE", [("KEY_MATERIAL", KEY)])),
        derive("PBKDF2", hashed, salt, ("ITERATION_COUNT", 1000)),
        derive("HMAC", hashed, info),
        derive("HKDF", hashed, info, salt),
        derive("NIST800_108_C", hashed, info),
        derive("ENCRYPT", parameters(block_cipher_mode=enums.BlockCipherMode.CBC), info, ("INITIALIZATION_VECTOR", bytes(16))),
        [("GET", [key, ("KEY_WRAPPING_SPECIFICATION", wrapping(key, key_wrap, bare))])],
        [("GET", [key, ("KEY_FORMAT_TYPE", enums.KeyFormatType.RAW), ("KEY_WRAPPING_SPECIFICATION", wrapping(rsa[1], oaep, ("ATTRIBUTE_NAME", "State")))])],
        [("SIGN", [rsa[0], pss, data]), ("SIGNATURE_VERIFY", [rsa[1], pss, ("DIGESTED_DATA", bytes(32)), ("SIGNATURE_DATA", bytes(256))])],
        [("SIGN", [curve[0], hashed, ("DIGESTED_DATA", bytes(32))]), ("SIGNATURE_VERIFY", [curve[1], hashed, data, ("SIGNATURE_DATA", b"0\6\2\1\1\2\1\1")])],
        [("MAC", [hidden, hashed, data]), ("MAC_VERIFY", [hidden, parameters(block_cipher_mode=enums.BlockCipherMode.CMAC), data, ("MAC_DATA", bytes(16))])],
        [("LOCATE", [("MAXIMUM_ITEMS", 1), ("TEMPLATE_ATTRIBUTE", [attribute("Object Group", "none")]), ("ATTRIBUTES", [custom])])],
        [("GET_ATTRIBUTES", [hidden, ("ATTRIBUTE_REFERENCE", vendor), ("ATTRIBUTE_REFERENCE", enums.Tags.DIGEST)])],
        [create, ("REKEY", [("ATTRIBUTES", [("ACTIVATION_DATE", Date(1))])])],
        [create, ("MODIFY_ATTRIBUTE", [("CURRENT_ATTRIBUTE", [custom]), ("NEW_ATTRIBUTE", [custom])]), ("SET_ATTRIBUTE", [("NEW_ATTRIBUTE", [("COMMENT", "a")])])],
    ]


def places(fields):
    """Each field of a tree, as its list and its position."""
    for position, (_, value) in enumerate(fields):
        yield fields, position
        if isinstance(value, list):
            yield from places(value)


def mutate(batch, donors, generator):
    batch = copy.deepcopy(batch)
    for _ in range(generator.choice([1, 1, 2])):
        if not (found := [place for _, payload in batch for place in places(payload)]):
            break
        fields, position = generator.choice(found)
        (tag, value), donor = fields[position], copy.deepcopy(generator.choice(donors))
        scalars = list(Number) if isinstance(value, enum.Enum) else [it for it in SCALARS if type(it) is type(value)]
        namesakes = [it for name, it in donors if name == tag] or [value]
        changed = [(tag, copy.deepcopy(generator.choice(values))) for values in (scalars, scalars, namesakes, namesakes, SCALARS)]
        fields[position : position + 1] = generator.choice([[], [(tag, value)] * 2, [(tag, value), donor], *([it] for it in changed)])
    return batch


@pytest.mark.slow
def test_a_changed_request_gets_a_specific_answer_and_never_a_sensitive_key():
    generator, results = random.Random(int(os.environ.get("SEED", "1"))), collections.Counter()
    with Cluster() as cluster, Gateway(cluster) as gateway, Kmip(gateway.kmip_socket("alice")) as alice:
        keys = uid(alice.register_aes(KEY, ACTIVE, EVERY_USE)), uid(alice.register_aes(CANARY, ACTIVE, EVERY_USE, attribute("Sensitive", True)))
        templates = (("COMMON_TEMPLATE_ATTRIBUTE", [*sized(*size), ACTIVE, EVERY_USE]) for size in (("RSA", 2048), ("ECDSA", 256)))
        pairs = ([uid(half) for _, half in alice.call("CREATE_KEY_PAIR", template)] for template in templates)
        valid = requests(*keys, *pairs, x509.load_pem_x509_certificate(gateway.ca.read_bytes()).public_bytes(Encoding.DER))
        for batch in valid:
            alice.batch(*batch)
        donors = [fields[position] for batch in valid for _, payload in batch for fields, position in places(payload)]
        secrets = CANARY, keywrap.aes_key_wrap(KEY, CANARY), keywrap.aes_key_wrap(KEY, encode("KEY_VALUE", [("KEY_MATERIAL", CANARY)]))
        for _ in range(MUTATIONS):
            batch = mutate(generator.choice(valid), donors, generator)
            major, minor = generator.choice([(1, 2), (1, 4), (2, 0), (2, 1)])
            reply = exchange(alice.connection, request(batch, minor, major=major))
            assert not any(secret in reply for secret in secrets), batch
            for (operation, _), item in zip(batch, decode(reply).one("RESPONSE_MESSAGE").all("BATCH_ITEM")):
                assert item.all("RESULT_REASON") != [enums.ResultReason.GENERAL_FAILURE.value], (item, batch)
                results[operation, item.one("RESULT_STATUS")] += 1
    # The changes reach every operation, and do not only break it.
    assert all(results[operation, status] for batch in valid for operation, _ in batch for status in (0, 1)), results
