"""What a KMIP client must not reach or do, and bad input."""

import os
import random

import pytest
from kmip.core import enums
from kmip_wire import (
    ACTIVE,
    Kmip,
    Long,
    Refused,
    attribute,
    creation,
    described,
    encode,
    key_block,
    named,
    parameters,
    payload_of,
    request,
    revocation,
    uid,
    unique,
)

CBC = parameters(block_cipher_mode=enums.BlockCipherMode.CBC)
BLOCK = ("DATA", bytes(16))
USES = {
    "GET": [],
    "GET_ATTRIBUTES": [],
    "GET_ATTRIBUTE_LIST": [],
    "CHECK": [],
    "OBTAIN_LEASE": [],
    "ADD_ATTRIBUTE": [attribute("x-new", "b")],
    "MODIFY_ATTRIBUTE": [attribute("x-old", "b")],
    "DELETE_ATTRIBUTE": [("ATTRIBUTE_NAME", "x-old")],
    "ENCRYPT": [CBC, BLOCK],
    "DECRYPT": [CBC, BLOCK, ("IV_COUNTER_NONCE", bytes(16))],
    "MAC": [BLOCK],
    "SIGN": [BLOCK],
    "REKEY": [],
    "ACTIVATE": [],
    "REVOKE": [revocation()],
    "DESTROY": [],
}


@pytest.fixture
def alice(gateway):
    with Kmip(gateway.kmip_socket("alice")) as client:
        yield client


def test_another_client_and_an_unknown_certificate_reach_nothing(gateway, cluster, alice):
    name = named(unique())
    identifier = alice.create(name, ACTIVE, attribute("x-old", "a"))
    before = alice.attributes(identifier)
    cluster.cli(f"key share --filter attr.label=kmip/{identifier} attr.class=secret-key --username bob --role crypto-user", "alice")
    with Kmip(gateway.kmip_socket("bob")) as bob:
        for operation, payload in USES.items():
            with pytest.raises(Refused, match="ITEM_NOT_FOUND"):
                bob.call(operation, uid(identifier), *payload)
            with Kmip(gateway.kmip_socket("unknown"), minor=1) as unknown, pytest.raises(Refused, match="AUTHENTICATION_NOT_SUCCESSFUL"):
                unknown.call(operation, uid(identifier), *payload)
        assert identifier not in bob.locate() and not bob.locate(name) and not bob.locate(attribute("Unique Identifier", identifier))
        # Each user has their own names.
        assert [bob.create(name)] == bob.locate(name)
    assert (alice.attributes(identifier), alice.locate(name)) == (before, [identifier])


def test_keys_from_other_interfaces_are_out_of_reach(cluster, alice):
    before, identifier = alice.locate(), unique()[4:]
    options = "--key-length-bytes 32 --attributes extractable=true sensitive=false"
    reference = cluster.cli(f"key generate-symmetric aes --label kmip/{identifier} {options}", "alice")["key"]["key-reference"]
    for guess in identifier, f"kmip/{identifier}", reference, str(int(reference, 16)):
        with pytest.raises(Refused, match="ITEM_NOT_FOUND"):
            alice.get(guess)
        with pytest.raises(Refused, match="ITEM_NOT_FOUND"):
            alice.call("DESTROY", uid(guess))
    assert alice.locate() == before
    cluster.cli(f"key delete --filter key-reference={reference}", "alice")


@pytest.mark.parametrize(("name", "value", "reason"), [("Sensitive", True, "SENSITIVE"), ("Extractable", False, "NOT_EXTRACTABLE")])
def test_a_restricted_key_is_used_but_stays_in_the_hsm(cluster, alice, name, value, reason):
    identifier = alice.create(attribute(name, value), ACTIVE)
    selector = f"--filter attr.label=kmip/{identifier} attr.{name.lower()}={str(value).lower()}"
    assert cluster.cli(f"key list {selector}", "alice")["total_key_count"] == 1
    with pytest.raises(AssertionError, match="CKA_DESTROYABLE"):
        cluster.cli(f"key delete {selector}", "alice")
    with pytest.raises(Refused, match="read-only"):
        alice.call("MODIFY_ATTRIBUTE", uid(identifier), attribute(name, not value))
    assert len(alice.call("ENCRYPT", uid(identifier), CBC, BLOCK).one("DATA")) == 16
    for alice.minor, expected in (4, reason), (2, "PERMISSION_DENIED"):
        with pytest.raises(Refused, match=f"^{expected}:"):
            alice.get(identifier)


def test_what_is_not_supported_is_refused_and_changes_nothing(alice):
    name = named(unique())
    target, before = uid(alice.create(name, ACTIVE)), alice.locate()
    limits = attribute("Usage Limits", [("USAGE_LIMITS_TOTAL", Long(-1)), ("USAGE_LIMITS_UNIT", enums.UsageLimitsUnit.BYTE)])
    aes = described("AES", 256)
    for expected, action in [
        ("FEATURE_NOT_SUPPORTED: the field", lambda: alice.call("REVOKE", target, revocation(), ("DEACTIVATION_DATE", Long(1)))),
        ("FEATURE_NOT_SUPPORTED: the field", lambda: alice.call("DESTROY", name)),
        ("FEATURE_NOT_SUPPORTED: the field", lambda: alice.call("LOCATE", ("NAME_VALUE", "a"))),
        ("INVALID_FIELD: only GCM", lambda: alice.call("ENCRYPT", target, ("CRYPTOGRAPHIC_PARAMETERS", [*CBC[1], ("TAG_LENGTH", 16)]), BLOCK)),
        ("INVALID_FIELD: the HSM can enforce", lambda: alice.register_secret(bytes(1025), attribute("Sensitive", True))),
        ("FEATURE_NOT_SUPPORTED: streaming", lambda: alice.call("ENCRYPT", target, CBC, BLOCK, ("INIT_INDICATOR", True))),
        ("OPERATION_NOT_SUPPORTED", lambda: alice.call("ARCHIVE", target)),
        ("INVALID_FIELD: another object already has this Name", lambda: alice.create(name)),
        ("INVALID_FIELD: the only operation policy", lambda: alice.create(attribute("Operation Policy Name", "admins"))),
        ("INVALID_FIELD: the usage limits", lambda: alice.create(limits)),
        ("INVALID_FIELD: there is no symmetric Aes key of 100 bits", lambda: alice.create(bits=100)),
        ("INVALID_FIELD: the key does not have", lambda: alice.register("SYMMETRIC_KEY", [key_block("RAW", bytes(16), *aes)])),
        ("INVALID_FIELD: an object has at most 65536", lambda: alice.register_secret(bytes(65537))),
        ("INVALID_FIELD: an object has at most 32768", lambda: alice.create(attribute("x-long", "a" * 32768))),
        ("INVALID_FIELD: an object has at most 32768", lambda: alice.call("ADD_ATTRIBUTE", target, attribute("x-long", "a" * 32768))),
        ("INVALID_FIELD: a revocation message", lambda: alice.call("REVOKE", target, revocation("SUPERSEDED", ("REVOCATION_MESSAGE", "a" * 4097)))),
        ("CRYPTOGRAPHIC_FAILURE", lambda: alice.call("ENCRYPT", target, CBC, ("DATA", b"no whole block"))),
        ("INVALID_MESSAGE: a request must have 1 to 64", lambda: alice.batch(*[("CREATE", creation())] * 65)),
    ]:
        with pytest.raises(Refused, match=expected):
            action()
    assert alice.locate() == before


def test_depth_and_size_are_refused_at_once(alice):
    nested = encode("DATA", 1)
    for _ in range(10_000):
        nested = encode("DATA", [nested])
    with pytest.raises(Refused, match="INVALID_MESSAGE.*deeper than 16"):
        alice.call("QUERY", nested)
    # Only the header is sent.
    with pytest.raises(Refused, match="INVALID_MESSAGE.*longer than 262144"):
        payload_of(*alice.send(bytes.fromhex("42007801 00040000")))


@pytest.mark.slow
def test_a_full_object_can_still_be_revoked_and_destroyed(alice):
    target = uid(alice.create(ACTIVE, *[attribute("Object Group", unique()) for _ in range(32)], attribute("x-long", "a" * 28_000)))
    alice.call("REVOKE", target, revocation("KEY_COMPROMISE", ("REVOCATION_MESSAGE", "a" * 4096)))
    assert alice.call("DESTROY", target) == [target]


@pytest.mark.slow
def test_mutated_requests_are_answered(gateway):
    generator = random.Random(1)
    with Kmip(gateway.kmip_socket("bob")) as bob:
        target = uid(bob.create(ACTIVE, attribute("x-old", "a")))
        secret = [
            ("OBJECT_TYPE", enums.ObjectType.SECRET_DATA),
            ("SECRET_DATA", [("SECRET_DATA_TYPE", enums.SecretDataType.SEED), key_block("RAW", os.urandom(8))]),
        ]
        items = [(operation, [target, *payload]) for operation, payload in USES.items() if operation not in ("REVOKE", "ADD_ATTRIBUTE")]
        messages = [request([item]) for item in [*items, ("CREATE", creation(ACTIVE)), ("REGISTER", secret), ("LOCATE", [named("a")])]]
        reasons = set()
        for _ in range(5000):
            message = bytearray(generator.choice(messages))
            for _ in range(generator.randint(1, 3)):
                message[generator.randrange(8, len(message))] = generator.choice([0, 1, 2, 5, 7, 8, 255, generator.randrange(256)])
            reasons.update(*[item.all("RESULT_REASON") for item in bob.send(message)])
    assert len(reasons) > 4 and enums.ResultReason.GENERAL_FAILURE.value not in reasons
    assert "panicked" not in gateway.log.read_text()
