"""Keeps the CAs on the operator's machine, and issues the certificates that are missing, outdated or about to expire."""

import ipaddress
import os
import re
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

PEM = serialization.Encoding.PEM
SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
CA_DAYS = 7300
ELECTION_CA = "Casemate election CA"


def certificate(file: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(file.read_bytes())


def public_part(file: Path) -> str:
    return certificate(file).public_bytes(PEM).decode()


def split(bundle: str) -> list[str]:
    return re.findall(r"(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n", bundle)


def is_election_ca(text: str) -> bool:
    return ELECTION_CA in x509.load_pem_x509_certificate(text.encode()).subject.rfc4514_string()


def alternative_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def generate(common_name: str, days: int, extensions: list[x509.ExtensionType], issuer: Path | None) -> bytes:
    """Returns a certificate and its new key. Without an issuer, it is a CA."""
    key, now, is_ca = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC), issuer is None
    signer: Any = serialization.load_pem_private_key(issuer.read_bytes(), None) if issuer else key
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    unused = ["content_commitment", "key_encipherment", "data_encipherment", "key_agreement", "encipher_only", "decipher_only"]
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(certificate(issuer).subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(x509.KeyUsage(digital_signature=not is_ca, key_cert_sign=is_ca, crl_sign=is_ca, **dict.fromkeys(unused, False)), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return builder.sign(signer, hashes.SHA256()).public_bytes(PEM) + private


class Authority:
    def __init__(self, directory: Path, days: int) -> None:
        self.directory, self.days = directory, days
        self.former, self.current, self.next = (directory / name for name in ("ca-former.crt", "ca.pem", "ca-next.pem"))
        self.election = directory / "election-ca.pem"
        self.written: list[str] = []

    def write(self, file: Path, content: bytes) -> None:
        if file.exists() and file.read_bytes() == content:
            return
        with tempfile.NamedTemporaryFile(dir=self.directory, delete=False) as new:
            new.write(content)
            new.flush()
            os.fsync(new.fileno())
        os.replace(new.name, file)
        self.written.append(file.name)

    def create(self, file: Path, name: str = "Casemate CA") -> None:
        if not file.exists():
            self.write(file, generate(f"{name} {os.urandom(4).hex()}", CA_DAYS, [], None))

    def trusted_by(self, file: Path, bundles: list[str]) -> bool:
        return all(file.exists() and public_part(file) in bundle for bundle in bundles)

    def prepare(self, step: str, bundles: list[str]) -> None:
        """`bundles` are the CAs that the installed machines trust."""
        is_lost = bool(bundles) and not self.current.exists() and (step == "add" or self.next.exists())
        if not is_lost and not self.trusted_by(self.current, bundles):
            raise AnsibleActionFail(
                f"the machines were not installed with the CA in {self.directory}: set casemate_secrets to their directory. "
                "If that is lost, start a new CA in an empty directory, with casemate_ca_step=add"
            )
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not is_lost:
            self.create(self.current)
        elif not self.former.exists():
            # One machine must not be able to make the others trust a CA.
            shared = [it for it in split(bundles[0]) if all(it in bundle for bundle in bundles)]
            if not shared:
                raise AnsibleActionFail("the machines have no CA in common: compare their /etc/casemate/ca.crt")
            self.write(self.former, "".join(shared).encode())
        if step == "add":
            self.create(self.next)
        elif step == "switch" and (self.next.exists() or not self.former.exists()):
            if not self.next.exists() or not self.trusted_by(self.next, bundles):
                raise AnsibleActionFail("the machines do not trust a new CA yet: run with casemate_ca_step=add first")
            if not is_lost:
                self.write(self.former, public_part(self.current).encode())
                self.election.unlink(missing_ok=True)
            self.next.replace(self.current)
        elif step == "drop":
            if self.next.exists():
                raise AnsibleActionFail("the old CA is still in use: run with casemate_ca_step=switch first")
            self.former.unlink(missing_ok=True)
        trusted = [text for it in (self.former, self.current, self.next) if it.exists() for text in split(it.read_text())]
        self.write(self.directory / "ca.crt", "".join(trusted).encode())

    def is_current(self, found: x509.Certificate, issuer: Path, extensions: list[x509.ExtensionType]) -> bool:
        expiry = getattr(found, "not_valid_after_utc", None) or found.not_valid_after.replace(tzinfo=UTC)
        return (
            found.issuer == certificate(issuer).subject
            and expiry - datetime.now(UTC) > timedelta(days=self.days) / 2
            and all(wanted in [it.value for it in found.extensions] for wanted in extensions)
        )

    def issue(self, issuer: Path, stem: str, common_name: str, names: list[str], usages: list[x509.ObjectIdentifier]) -> None:
        file = self.directory / f"{stem}.pem"
        extensions = [x509.SubjectAlternativeName(map(alternative_name, sorted(set(names)))), x509.ExtendedKeyUsage(usages)]
        if not file.exists() or not self.is_current(certificate(file), issuer, extensions):
            self.write(file, generate(common_name, self.days, extensions, issuer))


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        arguments = self._task.args
        authority = Authority(Path(f"{arguments['directory']}/"), int(arguments["days"]))
        authority.prepare(arguments["step"], arguments["bundles"])
        # Until the switch from a lost CA, these certificates are only for machines that have none.
        is_lost = not authority.current.exists()
        issuer = authority.next if is_lost else authority.current
        authority.issue(issuer, "api", "Casemate cloud API", arguments["api_names"], [SERVER])
        if arguments["database_addresses"]:
            authority.create(authority.election, ELECTION_CA)
            authority.write(authority.directory / "election-ca.crt", public_part(authority.election).encode())
        for address in arguments["database_addresses"]:
            # PostgreSQL takes the common name for the role.
            authority.issue(issuer, f"database-{address}", "postgres", [address], [SERVER, CLIENT])
            authority.issue(issuer, f"front-end-{address}", "casemate", [address], [CLIENT])
            # `status` warns before the front end's certificate expires, so the one that it cannot read must last as long.
            if f"front-end-{address}.pem" in authority.written:
                (authority.directory / f"election-{address}.pem").unlink(missing_ok=True)
            authority.issue(authority.election, f"election-{address}", address, [address], [SERVER, CLIENT])
        members = arguments["election_bundles"]
        has_one_ca = bool(members) and not any(is_election_ca(it) for bundle in members for it in split(bundle))
        return {"changed": bool(authority.written), "written": authority.written, "is_ca_lost": is_lost, "has_one_ca": has_one_ca}
