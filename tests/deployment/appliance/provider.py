"""Claims a host with the provider's credentials, in a way that the control plane would not."""

import json
import socket
import ssl
import struct

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def message(fields):
    """Encodes protobuf fields that are text, bytes or messages."""
    values = {tag: message(it) if isinstance(it, dict) else it.encode() if isinstance(it, str) else it for tag, it in fields.items()}
    return b"".join(varint(tag << 3 | 2) + varint(len(value)) + value for tag, value in values.items())


def claim_to_join(cloud, address, member, cluster_key_sha256):
    """Without a list in the claim, the host does not check itself, so the decision is the member's."""
    authority = json.loads((cloud.directory / "credentials.json").read_text())["authorities"][-1]
    issuer = x509.load_pem_x509_certificate(authority["certificate"].encode())
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string("CN=rogue")
    builder = x509.CertificateBuilder(issuer.subject, subject, key.public_key(), 1, issuer.not_valid_before_utc, issuer.not_valid_after_utc)
    builder = builder.add_extension(x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH]), False)
    certificate = builder.sign(load_pem_private_key(authority["key"].encode(), None), hashes.SHA256())
    client = cloud.directory / "rogue.pem"
    client.write_bytes(certificate.public_bytes(Encoding.PEM) + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    context = ssl.create_default_context(cadata=authority["certificate"])
    # Only Casemate connects to this port, and its internal certificates have no authority key identifier.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(client)
    # The field numbers of crates/base/protocol/src/messages/host.rs.
    request = message({100: "rogue", 102: {1: "rogue", 2: "rogue", 4: "a", 8: {1: f"{member}:2224"}, 20: {3: cluster_key_sha256}}})
    name = f"host-{address.replace('.', '-')}.casemate.internal"
    with context.wrap_socket(socket.create_connection((address, 2225), 60), server_hostname=name) as port:
        port.sendall(struct.pack(">IBQ", len(request), 0, 1) + request)
        assert port.recv(4096)
