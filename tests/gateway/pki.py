"""A certificate authority for tests."""

import datetime
import ipaddress
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

DAY = datetime.timedelta(days=1)


def der(tag, *parts):
    content = b"".join(parts)
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag]) + (b"" if len(content) < 128 else bytes([128 + len(length)])) + length + content


def der_items(sequence):
    def span(data):
        start = 2 + max(data[1] - 128, 0)
        return start, start + (int.from_bytes(data[2:start]) or data[1])

    rest = sequence[span(sequence)[0] :]
    while rest:
        end = span(rest)[1]
        yield rest[:end]
        rest = rest[end:]


class Pki:
    def __init__(self, directory):
        directory.mkdir()
        self.directory, self.key = directory, ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"{directory.name} CA")])
        usage = x509.KeyUsage(*[False] * 5, True, *[False] * 3)
        self.ca, _ = self._write("ca", self.name, self.key, 30, x509.BasicConstraints(ca=True, path_length=None), usage)

    def issue(self, name, *, hosts=(), key=None, days=30):
        """Returns the files of a certificate and its key: a server's if it has `hosts`, or else a client's."""
        extensions = [x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH if hosts else ExtendedKeyUsageOID.CLIENT_AUTH])]
        if hosts:
            names = [x509.IPAddress(ipaddress.ip_address(host)) if host[0].isdigit() else x509.DNSName(host) for host in hosts]
            extensions.append(x509.SubjectAlternativeName(names))
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        return self._write(name, subject, key or ec.generate_private_key(ec.SECP256R1()), days, *extensions)

    def identity(self, name):
        """The files of a client certificate, which is issued at the first call."""
        files = self.directory / f"{name}.crt", self.directory / f"{name}.key"
        return files if files[0].exists() else self.issue(name)

    def issue_version_1(self, name, key, days=30):
        """`openssl x509 -req` before OpenSSL 3.2 issues these, and `cryptography` cannot."""
        certificate, private = self.issue(name, key=key, days=days)
        leaf = x509.load_pem_x509_certificate(certificate.read_bytes())
        _version, *fields, _extensions = der_items(leaf.tbs_certificate_bytes)
        signed = der(0x30, *fields)
        signature = der(0x03, b"\0", self.key.sign(signed, ec.ECDSA(hashes.SHA256())))
        certificate.write_text(ssl.DER_cert_to_PEM_cert(der(0x30, signed, fields[1], signature)))
        return certificate, private

    def _write(self, name, subject, key, days, *extensions):
        now = datetime.datetime.now(datetime.UTC)
        builder = x509.CertificateBuilder(self.name, subject, key.public_key(), x509.random_serial_number(), now - 2 * DAY, now + days * DAY)
        authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        for extension in (*extensions, authority, x509.SubjectKeyIdentifier.from_public_key(key.public_key())):
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        certificate, private = self.directory / f"{name}.crt", self.directory / f"{name}.key"
        certificate.write_bytes(builder.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
        private.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
        return certificate, private
