"""Fills the source token, and compares it with the cluster through PKCS#11."""

import datetime
import os
import pty
import subprocess
import sys

import pkcs11
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass
from pkcs11.util.ec import encode_named_curve_parameters
from pkcs11.util.rsa import decode_rsa_private_key
from pkcs11.util.x509 import decode_x509_certificate

EXTRACTABLE = {Attribute.EXTRACTABLE: True, Attribute.SENSITIVE: True}
MESSAGE = b"sixteen byte msg" * 2
ED25519 = bytes.fromhex("06032b6570")
DATES = {Attribute.START_DATE: datetime.date(2020, 1, 1), Attribute.END_DATE: datetime.date(2090, 1, 1)}


def login(module, label, pin):
    return pkcs11.lib(os.environ[module]).get_token(token_label=label).open(rw=True, user_pin=pin)


def source():
    return login("SOURCE", "old", "source-pin")


def cluster():
    return login("MODULE", "casemate", os.environ["PIN"])


def find(session, kind, label):
    return list(session.get_objects({Attribute.CLASS: kind, Attribute.LABEL: label}))


def aes(session, label, key_id, **more):
    session.generate_key(KeyType.AES, 256, label=label, id=key_id, store=True, template=EXTRACTABLE, **more)


def generic(session, label, template):
    kind = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.GENERIC_SECRET, Attribute.TOKEN: True}
    session.create_object({**kind, **EXTRACTABLE, Attribute.LABEL: label, Attribute.VALUE: os.urandom(37), **template})


def ec(session, label, key_id, template):
    parameters = {Attribute.EC_PARAMS: encode_named_curve_parameters("secp256r1")}
    domain = session.create_domain_parameters(KeyType.EC, parameters, local=True)
    domain.generate_keypair(label=label, id=key_id, store=True, private_template=template)


def fill():
    with source() as session:
        session.generate_keypair(KeyType.RSA, 2048, label="signing", id=b"\1", store=True, private_template=EXTRACTABLE)
        ec(session, "ec", b"\2", EXTRACTABLE)
        ec(session, "root", b"\7", {Attribute.EXTRACTABLE: False})
        aes(session, "database", b"\4")
        aes(session, 'é "quoted"\n', b"\5", capabilities=MechanismFlag.DECRYPT)
        aes(session, "", b"")
        aes(session, "", b"")
        stored = {Attribute.TOKEN: True}
        generic(session, "mac", {Attribute.SIGN: True})
        generic(session, "guarded", {Attribute.WRAP_WITH_TRUSTED: True})
        weak = rsa.generate_private_key(65537, 1024).private_bytes(
            serialization.Encoding.DER, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        )
        names = {Attribute.LABEL: "weak", Attribute.ID: b"\x08"}
        session.create_object({**decode_rsa_private_key(weak), **stored, **EXTRACTABLE, **names})
        for _ in range(2):
            command = "openssl req -x509 -newkey ed25519 -nodes -keyout /dev/null -subj /CN=web -outform DER"
            der = subprocess.run(command.split(), check=True, capture_output=True).stdout
            session.create_object({**decode_x509_certificate(der), **stored, Attribute.LABEL: "web"})
        session.create_object({Attribute.CLASS: ObjectClass.DATA, **stored, Attribute.LABEL: "note", Attribute.VALUE: MESSAGE})


def ciphertexts(session, label):
    keys = find(session, ObjectClass.SECRET_KEY, label)
    return sorted(key.encrypt(MESSAGE, mechanism=Mechanism.AES_ECB) for key in keys)


def results(session):
    [signing] = find(session, ObjectClass.PRIVATE_KEY, "signing")
    [public] = find(session, ObjectClass.PUBLIC_KEY, "signing")
    [mac] = find(session, ObjectClass.SECRET_KEY, "mac")
    [limited] = find(session, ObjectClass.SECRET_KEY, 'é "quoted"\n')
    signature = signing.sign(MESSAGE, mechanism=Mechanism.SHA256_RSA_PKCS)
    assert public.verify(MESSAGE, signature, mechanism=Mechanism.SHA256_RSA_PKCS)
    kept = [Attribute.ID, Attribute.SENSITIVE, Attribute.EXTRACTABLE, Attribute.SIGN, Attribute.DECRYPT, Attribute.UNWRAP]
    return [
        signature,
        mac.sign(MESSAGE, mechanism=Mechanism.SHA256_HMAC),
        ciphertexts(session, "database"),
        ciphertexts(session, ""),
        limited.decrypt(MESSAGE, mechanism=Mechanism.AES_ECB),
        limited[Attribute.ENCRYPT],
        [key[attribute] for key in (signing, mac, limited) for attribute in kept],
        sorted(it[Attribute.VALUE] for it in find(session, ObjectClass.CERTIFICATE, "web")),
        [it[Attribute.VALUE] for it in find(session, ObjectClass.DATA, "note")],
    ]


def compare():
    with source() as old, cluster() as new:
        assert results(old) == results(new)
        for signer, verifier in [(old, new), (new, old)]:
            [private], [public] = find(signer, ObjectClass.PRIVATE_KEY, "ec"), find(verifier, ObjectClass.PUBLIC_KEY, "ec")
            assert public.verify(MESSAGE, private.sign(MESSAGE, mechanism=Mechanism.ECDSA), mechanism=Mechanism.ECDSA)
        # No transport key is left on either side.
        assert [len(list(session.get_objects())) for session in (old, new)] == [16, 13]


def add(count):
    with source() as session:
        aes(session, "database", b"\4")
        generic(session, "mac", {Attribute.SIGN: True})
        generic(session, "seed", {Attribute.SIGN: False, Attribute.DERIVE: True})
        for _ in range(int(count)):
            aes(session, "bulk", b"")


def interrupt(*command):
    process, terminal = pty.fork()
    if process == 0:
        os.execvp(command[0], command)
    shown = b""
    while b"[5/60] secret-key" not in shown:
        shown += os.read(terminal, 64)
    os.kill(process, 9)
    os.waitpid(process, 0)


def compare_added():
    with source() as old, cluster() as new:
        for label in ["bulk", "database"]:
            assert ciphertexts(old, label) == ciphertexts(new, label)
        assert sorted(key[Attribute.EXTRACTABLE] for key in find(new, ObjectClass.SECRET_KEY, "database")) == [False, True]


def ed25519(session, label, template):
    domain = session.create_domain_parameters(KeyType.EC_EDWARDS, {Attribute.EC_PARAMS: ED25519}, local=True)
    domain.generate_keypair(label=label, store=True, mechanism=Mechanism.EC_EDWARDS_KEY_PAIR_GEN, private_template=template)


def signature(session, label, mechanism):
    """Also checks the signature with the public half."""
    [private], [public] = (find(session, kind, label) for kind in (ObjectClass.PRIVATE_KEY, ObjectClass.PUBLIC_KEY))
    signed = private.sign(MESSAGE, mechanism=mechanism)
    assert public.verify(MESSAGE, signed, mechanism=mechanism)
    return signed


def add_unusual():
    with source() as session:
        ed25519(session, "readable", {Attribute.EXTRACTABLE: True, Attribute.SENSITIVE: False})
        ed25519(session, "sensitive", EXTRACTABLE)
        for key_id, private in [(b"\1", True), (b"\2", False)]:
            template = {**EXTRACTABLE, **DATES, Attribute.PRIVATE: private}
            session.generate_key(KeyType.AES, 256, label="dated", id=key_id, store=True, template=template)


def compare_unusual():
    with source() as old, cluster() as new:
        assert signature(old, "readable", Mechanism.EDDSA) == signature(new, "readable", Mechanism.EDDSA)
        assert find(new, ObjectClass.PRIVATE_KEY, "readable")[0][Attribute.SENSITIVE]
        assert ciphertexts(old, "dated") == ciphertexts(new, "dated")
        [dated] = new.get_objects({Attribute.LABEL: "dated", Attribute.ID: b"\2"})
        assert {attribute: dated[attribute] for attribute in DATES} == DATES


def fill_cloudhsm():
    with login("MODULE", "casemate", os.environ["AWS_PIN"]) as session:
        session.generate_keypair(KeyType.RSA, 2048, label="aws-rsa", store=True, private_template=EXTRACTABLE)
        ec(session, "aws-ec", b"", EXTRACTABLE)
        ed25519(session, "aws-ed25519", EXTRACTABLE)
        aes(session, "aws-aes", b"")
        generic(session, "aws-mac", {Attribute.SIGN: True})


def compare_cloudhsm():
    def computed(pin):
        with login("MODULE", "casemate", os.environ[pin]) as session:
            signature(session, "aws-ec", Mechanism.ECDSA)
            [mac] = find(session, ObjectClass.SECRET_KEY, "aws-mac")
            return [
                signature(session, "aws-rsa", Mechanism.SHA256_RSA_PKCS),
                signature(session, "aws-ed25519", Mechanism.EDDSA),
                find(session, ObjectClass.PUBLIC_KEY, "aws-ec")[0][Attribute.EC_POINT],
                ciphertexts(session, "aws-aes"),
                mac.sign(MESSAGE, mechanism=Mechanism.SHA256_HMAC),
            ]

    assert computed("AWS_PIN") == computed("PIN")


globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
