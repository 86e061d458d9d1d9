"""A cluster with KMIP objects as a release wrote it. All its keys are test keys.

To write a release's fixture: CASEMATE_BIN=DIRECTORY_OF_PROGRAMS PYTHONPATH=tests/cloud python tests/gateway/released_objects.py
"""

import contextlib
import itertools
import json
import os
import re
import shutil
import ssl
import subprocess
import tarfile
import tempfile
from pathlib import Path

from cryptography.hazmat.primitives import keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from gateways import Cluster, Gateway
from kmip.core.enums import BlockCipherMode, CertificateType, ObjectType, OpaqueDataType
from kmip_wire import ACTIVE, Kmip, attribute, described, key_block, named, parameters, revocation, sized, uid
from pki import Pki
from processes import BIN, ROOT, loopback_network, run, wait_for
from test_kmip_model import NO_ENCODING, SHA256, derive, mask, register_wrapped, wrapping, wrapping_key

FIXTURES = ROOT / "tests/cluster/compatibility/kmip"
MANIFEST = "fixture.json"
GCM = parameters(block_cipher_mode=BlockCipherMode.GCM)


def plain(value):
    """A decoded KMIP value as JSON has it."""
    if isinstance(value, list):
        return [[tag, plain(it)] for tag, it in value]
    return value.hex() if isinstance(value, bytes) else value


def write_objects(alice, bob):
    """Objects of each kind and state, by name."""
    objects = {
        "pre-active": alice.create(named("pre-active")),
        "active": alice.register_aes(os.urandom(32), named("active"), ACTIVE, attribute("Object Group", "databases")),
        "secret": alice.register_secret(os.urandom(300), named("secret")),
        "compromised": alice.create(named("compromised"), ACTIVE),
        "hmac": alice.create(named("hmac"), algorithm="HMAC_SHA256", bits=512),
    }
    alice.call("ADD_ATTRIBUTE", uid(objects["active"]), attribute("x-Vendor", "example"))
    alice.call("REVOKE", uid(objects["compromised"]), revocation("KEY_COMPROMISE"))
    for algorithm, bits in ("RSA", 2048), ("ECDSA", 256):
        pair = alice.call("CREATE_KEY_PAIR", ("COMMON_TEMPLATE_ATTRIBUTE", list(sized(algorithm, bits))))
        objects[f"{algorithm} private"], objects[f"{algorithm} public"] = (identifier for _, identifier in pair)
    destroyed = alice.create(named("destroyed"))
    alice.call("DESTROY", uid(destroyed))
    sealed = alice.create(named("not extractable"), ACTIVE, attribute("Extractable", False))
    _, *encrypted = alice.call("ENCRYPT", uid(sealed), GCM, ("DATA", b"text"))
    return {
        "objects": {name: {"id": it, "material": alice.get(it).hex(), "attributes": plain(alice.attributes(it))} for name, it in objects.items()},
        "destroyed": destroyed,
        "not_extractable": sealed,
        "encrypted": plain(encrypted),
        "bobs": bob.create(named("active")),
    }


def write_further_kinds(client, certificate):
    """The kinds that release 0.5.0 added, each with the whole reply to Get."""
    secret, key = os.urandom(32), os.urandom(32)
    by, base, replaced = wrapping_key(client, secret), client.register_aes(key, mask("DERIVE_KEY")), client.create(named("re-keyed"), ACTIVE)
    opaque = ("OPAQUE_OBJECT", [("OPAQUE_DATA_TYPE", OpaqueDataType.NONE), ("OPAQUE_DATA_VALUE", b"text")])
    private = rsa.generate_private_key(65537, 2048)
    pkcs8 = private.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    objects = {
        "certificate": client.register("CERTIFICATE", [("CERTIFICATE_TYPE", CertificateType.X_509), ("CERTIFICATE_VALUE", certificate)]),
        "opaque": client.call("REGISTER", ("OBJECT_TYPE", ObjectType.OPAQUE_DATA), ("TEMPLATE_ATTRIBUTE", []), opaque).one("UNIQUE_IDENTIFIER"),
        "template": client.register("TEMPLATE", [attribute("Contact Information", "from the template")], named("template")),
        "large secret": client.register_secret(os.urandom(20_000)),
        "mislabelled": client.register("PRIVATE_KEY", [key_block("PKCS_1", pkcs8, *described("RSA", 2048))]),
        "wrapping": by,
        "wrapped": register_wrapped(client, keywrap.aes_key_wrap(secret, key), wrapping(by, NO_ENCODING)),
        "wrapped elsewhere": register_wrapped(client, os.urandom(40), wrapping("elsewhere")),
        "base": base,
        "derived": derive(client, base, "HMAC", [parameters(hashing_algorithm=SHA256), ("DERIVATION_DATA", b"text")]),
        "replaced": replaced,
        "replacement": client.call("REKEY", uid(replaced)).one("UNIQUE_IDENTIFIER"),
    }
    return {name: {"id": it, "reply": plain(client.call("GET", uid(it))), "attributes": plain(client.attributes(it))} for name, it in objects.items()}


def write():
    version = run(BIN / "casemate-gateway", "--version").stdout.split()[1]
    with Cluster(hsms=1) as cluster:
        with Gateway(cluster) as gateway, Kmip(gateway.kmip_socket("alice")) as alice, Kmip(gateway.kmip_socket("bob")) as bob:
            manifest = write_objects(alice, bob)
            manifest["further_kinds"] = write_further_kinds(bob, ssl.PEM_cert_to_DER_cert(gateway.ca.read_text()))
        cluster.dev("down")
        fixture = cluster.directory / "fixture"
        shutil.copytree(cluster.config.parent / "hsm-1/data", fixture / "data")
        for name in "casemate.toml", "customerCA.crt":
            shutil.copy(cluster.config.parent / name, fixture)
        (fixture / MANIFEST).write_text(json.dumps(manifest, indent=1))
        FIXTURES.mkdir(exist_ok=True)
        shutil.make_archive(str(FIXTURES / version), "gztar", fixture, owner="root", group="root")


class ReleasedCluster(contextlib.ExitStack):
    """A context manager that runs a fixture's HSM, and that a `Gateway` takes in place of a `Cluster`."""

    def __init__(self, fixture):
        super().__init__()
        self.network = self.enter_context(loopback_network())
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="casemate-gateway-")))
        self.config, self.pki, self.gateway_numbers = self.directory / "casemate.toml", Pki(self.directory / "pki"), itertools.count(1)
        with tarfile.open(fixture) as archive:
            archive.extractall(self.directory)
        self.manifest = json.loads((self.directory / MANIFEST).read_text())

    def start(self):
        address, log = f"127.{self.network}.2.1:2223", self.directory / "log"
        self.config.write_text(re.sub(r"addresses = .*", f'addresses = ["{address}"]', self.config.read_text()))
        (self.directory / "hsmd.toml").write_text(f'data_directory = "{self.directory}/data"\nlisten = "{address}"\n')
        with log.open("w") as file:
            daemon = self.enter_context(subprocess.Popen([BIN / "casemate-hsmd", "--config", self.directory / "hsmd.toml"], stderr=file))
        self.callback(daemon.kill)
        wait_for(lambda: "ready" in log.read_text(), log.read_text)


if __name__ == "__main__":
    write()
