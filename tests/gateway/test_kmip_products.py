"""Replays the requests of three products, as their source shows them. The products do not run.

All three use libkmip, which limits responses to 8,192 bytes and reads their fields in a fixed order.
"""

import os
import time

import pytest
from kmip.core import enums
from kmip_wire import Date, Kmip, attribute, creation, decode, described, exchange, named, payload_of, request, revocation, sized, uid, unique

pytestmark = pytest.mark.slow

SYMMETRIC, SECRET = (attribute("Object Type", enums.ObjectType[it]) for it in ("SYMMETRIC_KEY", "SECRET_DATA"))
MASK = attribute("Cryptographic Usage Mask", 12)


def tags(fields):
    return [tag for tag, _ in fields]


class Libkmip(Kmip):
    def __init__(self, gateway, *authentication):
        super().__init__(gateway.kmip_socket("alice"))
        self.authentication = authentication

    def call(self, operation, *payload):
        minor = 4 if operation in ("REGISTER", "GET_ATTRIBUTES") else 0
        header = [("MAXIMUM_RESPONSE_SIZE", 8192), *self.authentication, ("TIME_STAMP", Date(time.time()))]
        reply = exchange(self.connection, request([(operation, payload)], minor, header))
        (_, header), (_, item) = decode(reply).one("RESPONSE_MESSAGE")
        assert len(reply) <= 8192 and header.one("PROTOCOL_VERSION") == [("PROTOCOL_VERSION_MAJOR", 1), ("PROTOCOL_VERSION_MINOR", minor)]
        assert tags(header) == ["PROTOCOL_VERSION", "TIME_STAMP", "BATCH_COUNT"]
        payload = payload_of(item)
        assert tags(item) == ["OPERATION", "RESULT_STATUS", "RESPONSE_PAYLOAD"]
        return payload

    def register_key(self, key, *attributes):
        """kmip_bio_register_symmetric_key, which states a point compression for an AES key."""
        compression = ("KEY_COMPRESSION_TYPE", enums.KeyCompressionType.EC_PUBLIC_KEY_TYPE_UNCOMPRESSED)
        block = [("KEY_FORMAT_TYPE", enums.KeyFormatType.RAW), compression, ("KEY_VALUE", [("KEY_MATERIAL", key)]), *described("AES", 8 * len(key))]
        return self.register("SYMMETRIC_KEY", [("KEY_BLOCK", block)], *sized("AES", 8 * len(key)), MASK, *attributes)

    def get_key(self, identifier):
        payload = self.call("GET", uid(identifier))
        block = payload.one("SYMMETRIC_KEY").one("KEY_BLOCK")
        assert tags(payload) == ["OBJECT_TYPE", "UNIQUE_IDENTIFIER", "SYMMETRIC_KEY"]
        assert tags(block) == ["KEY_FORMAT_TYPE", "KEY_VALUE", "CRYPTOGRAPHIC_ALGORITHM", "CRYPTOGRAPHIC_LENGTH"]
        assert block.one("KEY_FORMAT_TYPE") == enums.KeyFormatType.RAW.value and tags(block.one("KEY_VALUE")) == ["KEY_MATERIAL"]
        return block.one("KEY_VALUE").one("KEY_MATERIAL")

    def locate_in_pages(self, *attributes):
        """kmippp asks for 16 at a time. Without a total, it goes on until a page is empty."""
        found = []
        while page := self.locate(("MAXIMUM_ITEMS", 16), *([("OFFSET_ITEMS", len(found))] if found else []), *attributes):
            assert not set(page) & set(found)
            found += page
        return found


@pytest.mark.parametrize("has_group", [True, False])
def test_percona_server_for_mysql(gateway, has_group):
    """keyring_kmip/backend/backend.cc: store, load_cache at the next start, and erase."""
    group, prefix = attribute("Object Group", unique() if has_group else ""), unique("INNODBKey")
    keyring = {f"{prefix}-{number}": os.urandom(32) for number in range(40)} | {f"{prefix}-secret": b"a password"}

    def load_cache():
        with Libkmip(gateway) as client:
            selector, cache = [group] if has_group else [], {}
            for kind, get in (SYMMETRIC, client.get_key), (SECRET, client.get):
                for identifier in client.locate_in_pages(kind, *selector):
                    names = [it.one("NAME_VALUE") for it in client.attributes(identifier, "Name").all("Name")]
                    cache |= {name: (identifier, get(identifier)) for name in names if name.startswith(prefix)}
            return cache

    for name, value in keyring.items():
        with Libkmip(gateway) as client:
            register = client.register_secret if name.endswith("secret") else client.register_key
            client.call("ACTIVATE", uid(register(value, named(name), group)))
    cache = load_cache()
    assert {name: value for name, (_, value) in cache.items()} == keyring
    for identifier, _ in cache.values():
        with Libkmip(gateway) as client:
            client.call("REVOKE", uid(identifier), revocation("UNSPECIFIED", ("REVOCATION_MESSAGE", "Deleting the key")))
            client.call("DESTROY", uid(identifier))
    assert not load_cache()


def test_pg_tde(gateway):
    """keyring_kmip_impl.c: it looks for the principal key, registers it, and never activates it."""
    name, key = named(unique("principal")), os.urandom(16)
    with Libkmip(gateway) as client:
        assert not client.locate(("MAXIMUM_ITEMS", 16), SYMMETRIC, name)
        client.register_key(key, name)
    with Libkmip(gateway) as client:
        (identifier,) = client.locate(("MAXIMUM_ITEMS", 16), SYMMETRIC, name)
        assert client.get_key(identifier) == key


def test_ceph_object_gateway(gateway):
    """rgw_kmip_client_impl.cc: Create, Locate by name alone and Get, on one connection, with a password."""
    credential = [
        ("CREDENTIAL_TYPE", enums.CredentialType.USERNAME_AND_PASSWORD),
        ("CREDENTIAL_VALUE", [("USERNAME", "bob"), ("PASSWORD", "rgw-secret")]),
    ]
    name = named(unique("pykmip"))
    with Libkmip(gateway, ("AUTHENTICATION", [("CREDENTIAL", credential)])) as client:
        identifier = client.call("CREATE", *creation(MASK, name)).one("UNIQUE_IDENTIFIER")
        assert client.locate(name) == [identifier]
        key = client.get_key(identifier)
    # The certificate decides the user.
    with Kmip(gateway.kmip_socket("alice")) as alice:
        assert alice.get(identifier) == key and len(key) == 32
    assert "rgw-secret" not in str(gateway.access_log())
