"""A bare KMIP client, for requests that no library sends. Tags and enumerations are PyKMIP's."""

import enum
import struct
import uuid

from kmip.core import enums
from kmip.core.enums import CryptographicAlgorithm, KeyFormatType, NameType, ObjectType, Operation, ResultReason, RevocationReasonCode, Tags


class Long(int):
    pass


class Date(int):
    pass


class Fields(list):
    """A decoded structure: pairs of a tag's name and a value."""

    def all(self, name):
        return [value for tag, value in self if tag == name]

    def one(self, name):
        (value,) = self.all(name)
        return value


class Refused(Exception):
    """Its text is the Result Reason, then the message."""


def encode(name, value):
    if isinstance(value, list):
        kind, content = 1, b"".join(field if isinstance(field, bytes) else encode(*field) for field in value)
    elif isinstance(value, enum.Enum):
        kind, content = 5, struct.pack(">I", value.value)
    elif isinstance(value, str):
        kind, content = 7, value.encode()
    elif isinstance(value, bytes):
        kind, content = 8, value
    else:
        kind, form = {int: (2, ">i"), Long: (3, ">q"), bool: (6, ">q"), Date: (9, ">q")}[type(value)]
        content = struct.pack(form, value)
    return struct.pack(">II", Tags[name].value << 8 | kind, len(content)) + content + bytes(-len(content) % 8)


def decode(data):
    fields, start = Fields(), 0
    while start < len(data):
        head, length = struct.unpack_from(">II", data, start)
        content = data[start + 8 : start + 8 + length]
        read = {1: decode, 7: bytes.decode, 8: bytes}.get(head & 255, lambda it: int.from_bytes(it, "big", signed=True))
        fields.append((Tags(head >> 8).name, read(content)))
        start += 8 + length + -length % 8
    return fields


def request(items, minor=4, header=(), major=1):
    """`items` are pairs of an operation's name and its payload."""
    version = ("PROTOCOL_VERSION", [("PROTOCOL_VERSION_MAJOR", major), ("PROTOCOL_VERSION_MINOR", minor)])
    fields = [("REQUEST_HEADER", [version, *header, ("BATCH_COUNT", len(items))])]
    for number, (operation, payload) in enumerate(items):
        identifier = [("UNIQUE_BATCH_ITEM_ID", bytes([number]))] if len(items) > 1 else []
        fields.append(("BATCH_ITEM", [("OPERATION", Operation[operation]), *identifier, ("REQUEST_PAYLOAD", list(payload))]))
    return encode("REQUEST_MESSAGE", fields)


def exchange(connection, message):
    connection.sendall(message)
    reply, length = b"", 8
    while len(reply) < length:
        if not (part := connection.recv(max(length - len(reply), 4096))):
            raise ConnectionResetError("the server closed the connection")
        reply += part
        length = 8 + int.from_bytes(reply[4:8], "big") if len(reply) >= 8 else 8
    return reply


def payload_of(item):
    if item.one("RESULT_STATUS"):
        raise Refused(f"{ResultReason(item.one('RESULT_REASON')).name}: {item.one('RESULT_MESSAGE')}")
    return item.one("RESPONSE_PAYLOAD")


def attribute(name, value):
    return "ATTRIBUTE", [("ATTRIBUTE_NAME", name), ("ATTRIBUTE_VALUE", value)]


def named(text):
    return attribute("Name", [("NAME_VALUE", text), ("NAME_TYPE", NameType.UNINTERPRETED_TEXT_STRING)])


def unique(prefix="key"):
    return f"{prefix}-{uuid.uuid4()}"


def uid(text):
    return "UNIQUE_IDENTIFIER", text


def parameters(**fields):
    return "CRYPTOGRAPHIC_PARAMETERS", [(name.upper(), value) for name, value in fields.items()]


def key_block(form, material, *more):
    return "KEY_BLOCK", [("KEY_FORMAT_TYPE", KeyFormatType[form]), ("KEY_VALUE", [("KEY_MATERIAL", material)]), *more]


def described(algorithm, bits):
    return ("CRYPTOGRAPHIC_ALGORITHM", CryptographicAlgorithm[algorithm]), ("CRYPTOGRAPHIC_LENGTH", bits)


def sized(algorithm, bits):
    return attribute("Cryptographic Algorithm", CryptographicAlgorithm[algorithm]), attribute("Cryptographic Length", bits)


def creation(*attributes, algorithm="AES", bits=256):
    return ("OBJECT_TYPE", ObjectType.SYMMETRIC_KEY), ("TEMPLATE_ATTRIBUTE", [*sized(algorithm, bits), *attributes])


def revocation(code="UNSPECIFIED", *more):
    return "REVOCATION_REASON", [("REVOCATION_REASON_CODE", RevocationReasonCode[code]), *more]


ACTIVE = attribute("Activation Date", Date(1))


class Kmip:
    """A context manager."""

    def __init__(self, connection, minor=4, header=(), major=1):
        self.connection, self.minor, self.header, self.major = connection, minor, header, major

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.close()

    def send(self, message):
        """Returns the batch items of the response."""
        response = decode(exchange(self.connection, message)).one("RESPONSE_MESSAGE")
        self.answered_minor = response.one("RESPONSE_HEADER").one("PROTOCOL_VERSION").one("PROTOCOL_VERSION_MINOR")
        return response.all("BATCH_ITEM")

    def batch(self, *items):
        items = self.send(request(items, self.minor, self.header, self.major))
        assert self.answered_minor == self.minor
        return [payload_of(item) for item in items]

    def call(self, operation, *payload):
        return self.batch((operation, payload))[0]

    def create(self, *attributes, **size):
        return self.call("CREATE", *creation(*attributes, **size)).one("UNIQUE_IDENTIFIER")

    def register(self, kind, fields, *attributes):
        payload = ("OBJECT_TYPE", ObjectType[kind]), ("TEMPLATE_ATTRIBUTE", list(attributes)), (kind, fields)
        return self.call("REGISTER", *payload).one("UNIQUE_IDENTIFIER")

    def register_aes(self, key, *attributes):
        return self.register("SYMMETRIC_KEY", [key_block("RAW", key, *described("AES", 8 * len(key)))], *attributes)

    def register_secret(self, secret, *attributes):
        return self.register("SECRET_DATA", [("SECRET_DATA_TYPE", enums.SecretDataType.PASSWORD), key_block("OPAQUE", secret)], *attributes)

    def locate(self, *fields):
        return self.call("LOCATE", *fields).all("UNIQUE_IDENTIFIER")

    def get(self, identifier, form=None):
        """Returns the key material."""
        payload = self.call("GET", uid(identifier), *([("KEY_FORMAT_TYPE", KeyFormatType[form])] if form else []))
        return payload[-1][1].one("KEY_BLOCK").one("KEY_VALUE").one("KEY_MATERIAL")

    def attributes(self, identifier, *names):
        found = self.call("GET_ATTRIBUTES", uid(identifier), *[("ATTRIBUTE_NAME", name) for name in names]).all("ATTRIBUTE")
        return Fields((it.one("ATTRIBUTE_NAME"), it.one("ATTRIBUTE_VALUE")) for it in found)


class Kmip2(Kmip):
    """Takes and returns attributes as `Kmip` does, but only in the encoding of KMIP 2."""

    def __init__(self, connection, minor):
        super().__init__(connection, minor, major=2)

    @staticmethod
    def tagged(attributes):
        return "ATTRIBUTES", [(enums.convert_attribute_name_to_tag(name).name, value) for _, ((_, name), (_, value)) in attributes]

    def create(self, *attributes, **size):
        kind, (_, template) = creation(*attributes, **size)
        return self.call("CREATE", kind, self.tagged(template)).one("UNIQUE_IDENTIFIER")

    def locate(self, *attributes):
        return super().locate(self.tagged(attributes))

    def attributes(self, identifier):
        def with_name(tag, value):
            if tag == "ATTRIBUTE":
                return f"{value.one('VENDOR_IDENTIFICATION')}-{value.one('ATTRIBUTE_NAME')}", value.one("ATTRIBUTE_VALUE")
            return enums.convert_attribute_tag_to_name(Tags[tag]), value

        return Fields(with_name(*it) for it in self.call("GET_ATTRIBUTES", uid(identifier)).one("ATTRIBUTES"))
