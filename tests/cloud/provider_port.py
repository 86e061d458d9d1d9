"""A client of port 2225 that sends what the SDK would not, for the tests of the pool key.

A message is a dictionary by field number. Those numbers are in crates/base/protocol/src/messages.
"""

import contextlib
import socket
import ssl
import struct
import time

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from processes import run, wait_for

JOINING, EMPTY, MEMBER = 1, 2, 3
# The codes of refusals.
NOT_ESCROWED, NOT_POOL_HOST, NOT_NAMED = 353, 365, 366


class Refused(Exception):
    """Its argument is the error's code."""


def varint(number):
    return bytes([number & 0x7F | 0x80]) + varint(number >> 7) if number > 0x7F else bytes([number])


def encode(message):
    parts = []
    for number, value in message.items():
        if isinstance(value, int):
            parts.append(varint(number << 3) + varint(value))
        else:
            content = encode(value) if isinstance(value, dict) else value
            parts.append(varint(number << 3 | 2) + varint(len(content)) + content)
    return b"".join(parts)


def decode(content):
    """Nested messages stay encoded, and only the last of a repeated field is kept."""
    stream, message = iter(content), {}

    def number(first):
        return first if first < 0x80 else first & 0x7F | number(next(stream)) << 7

    for first in stream:
        tag = number(first)
        value = number(next(stream))
        message[tag >> 3] = bytes(next(stream) for _ in range(value)) if tag & 7 == 2 else value
    return message


def sized(*fields):
    return b"".join(struct.pack(">I", len(it)) + it for it in fields)


def send_frame(stream, sequence, payload):
    stream.write(struct.pack(">IBQ", len(payload), 0, sequence) + payload)
    stream.flush()


def read_frame(stream):
    header = stream.read(13)
    if len(header) < 13:
        raise ConnectionResetError
    length, is_fragment, sequence = struct.unpack(">IBQ", header)
    assert not is_fragment
    return sequence, stream.read(length)


class Authority:
    """The newest installation CA of a `credentials.json`."""

    def __init__(self, credentials, directory):
        ca = credentials["authorities"][-1]
        self.key = serialization.load_pem_private_key(ca["key"].encode(), None)
        (directory / "ca.crt").write_text(ca["certificate"])
        (directory / "ca.key").write_text(ca["key"])
        new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "client.key"]
        extensions = ["-addext", "extendedKeyUsage=clientAuth", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", *new_key, "-subj", "/CN=client", "-CA", "ca.crt", "-CAkey", "ca.key", *extensions, "-out", "client.crt", cwd=directory)

        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        self.tls.load_cert_chain(directory / "client.crt", directory / "client.key")

    def sign(self, purpose, content):
        return self.key.sign(sized(f"casemate/{purpose}/v1".encode()) + content, ec.ECDSA(hashes.SHA256()))

    def public_key(self):
        return self.key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


class Port:
    """The provider port of one daemon. On a pool's host, `claim` names the daemon."""

    def __init__(self, authority, address, claim="", port=2225):
        self.authority, self.address, self.claim, self.port = authority, address, claim.encode(), port

    def exchange(self, payload):
        with socket.create_connection((self.address, self.port), timeout=60) as plain, self.authority.tls.wrap_socket(plain) as tls, tls.makefile("rwb") as stream:
            send_frame(stream, 1, payload)
            return read_frame(stream)[1]

    def ask(self, request):
        reply = decode(self.exchange(encode(request | {100: self.claim})))
        if 2 in reply:
            raise Refused(decode(reply[2])[1])
        return reply

    def health(self):
        return decode(self.ask({1: {}})[100])

    def reach(self, stage):
        """Waits until the daemon is in that stage, and returns its health."""

        def reached():
            with contextlib.suppress(OSError, Refused):
                return (health := self.health()).get(1) == stage and health
            return None

        return wait_for(reached)

    def objects(self):
        return decode(self.reach(MEMBER).get(3, b"")).get(9, 0)

    def write(self, change, pool_signature=b""):
        return self.ask({4: change, 140: pool_signature})

    def cluster(self):
        """The cluster's id and incarnation, with which most statements begin."""
        status = decode(self.health()[3])
        return status[1] + status[13]

    def admit(self, identity, pool_signature=b""):
        ends, fields = int(time.time()) + 600, decode(identity)
        join = sized(b"casemate/join/v1", *(fields[number] for number in range(1, 8)))
        signature = self.authority.sign("admission", self.cluster() + sized(join) + struct.pack(">Q", ends))
        self.write({3: {1: identity, 2: ends, 3: signature}}, pool_signature)

    def remove(self, identity):
        self.write({4: {1: decode(identity)[1]}})

    def rotate_recipient(self, key, pool_signature=b""):
        signature = self.authority.sign("recipient-rotation", self.cluster() + sized(self.health()[11], key))
        self.write({8: {1: key, 2: signature}}, pool_signature)

    def approve_successor(self, key):
        reply = self.ask({141: key})
        (data,) = (value for number, value in reply.items() if number != 1)
        return decode(data)[1]

    def back_up(self):
        """The records of a full backup."""
        pieces = [decode(self.ask({5: {}})[38])]
        while not pieces[-1].get(3):
            pieces.append(decode(self.ask({5: {1: pieces[0][1], 2: len(pieces)}})[38]))
        return [it[2] for it in pieces]

    def rewrap(self, header, identity, pool_signature=b""):
        digest, fields = hashes.Hash(hashes.SHA256()), decode(identity)
        digest.update(header)
        signature = self.authority.sign("restore", digest.finalize() + sized(sized(b"casemate/module/v1", fields[2], fields[3])) + b"\0")
        return self.write({7: {1: header, 2: identity, 3: signature}}, pool_signature)[101]

    def restore(self, records, key):
        for number, record in enumerate(records):
            self.ask({7: {1: b"restoration", 2: number, 3: record, 4: number == len(records) - 1, 5: b"" if number else key}})
