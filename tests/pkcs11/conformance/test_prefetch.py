"""The attributes of a search's results arrive together, and are what the HSM would have answered."""

import datetime
import json
import os
import re
import subprocess
import time
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptoki import P256, Refused, Token, mechanism, template, words
from test_shared_cluster import casemate, user

OWNER, PAIRS, BUDGET = "lister:the-listers-password", 100, 30
# Every type that PyKCS11 names, ours, and one that nobody knows. The templates need buffers of another form.
TYPES = sorted({it for it in p11.CKA if isinstance(it, int) and not it & 0x40000000} | {*range(0x80435301, 0x80435309), 0x8000BEEF})


def certificate(name):
    key, subject, now = ed25519.Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string(f"CN={name}"), datetime.datetime.now(datetime.UTC)
    made = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now, now + datetime.timedelta(1)).sign(key, None)
    value = made.public_bytes(serialization.Encoding.DER)
    return {"CLASS": p11.CKO_CERTIFICATE, "CERTIFICATE_TYPE": p11.CKC_X_509, "SUBJECT": subject.public_bytes(), "VALUE": value}


def pair(token, algorithm, public, **both):
    handles = words(0), words(0)
    token.GenerateKeyPair(mechanism(algorithm), *template(**public, **both), *template(SIGN=True, **both), *handles)
    return [it[0] for it in handles]


@pytest.fixture(scope="module")
def site():
    """A user with a hundred key pairs and their certificates."""
    user("create", OWNER)
    with Token(pin=OWNER) as t:
        handles = []
        for name in (f"key{number}" for number in range(PAIRS)):
            names = {"TOKEN": True, "PRIVATE": True, "LABEL": name.encode(), "ID": name.encode()}
            handles += [*pair(t, "EC_KEY_PAIR_GEN", {"EC_PARAMS": P256}, **names), t.new("CreateObject", **certificate(name), **names)]
    yield
    with Token(pin=OWNER) as t:
        for handle in handles:
            t.DestroyObject(handle)


@pytest.fixture
def token(site):
    """That user's session. Its objects with the label `own` are deleted afterwards."""
    with Token(pin=OWNER) as t:
        yield t
        for handle in t.find(LABEL=b"own"):
            t.DestroyObject(handle)


def requests():
    status = json.loads(casemate("admin", os.environ["ADMIN_PIN"], "cluster status --json"))
    return sum(it["requests"] for it in status["data"]["hsms"])


def requests_of(action):
    """Includes the few requests that it takes to count them."""
    before = requests()
    action()
    return requests() - before


def answer(token, handle, number):
    try:
        return token.get(handle, number)
    except Refused as refusal:
        return str(refusal)


def test_each_attribute_of_each_kind_of_object_is_what_the_hsm_answers(token, monkeypatch):
    own = {"TOKEN": True, "LABEL": b"own"}
    handles = [
        *pair(token, "EC_KEY_PAIR_GEN", {"EC_PARAMS": P256}, **own),
        *pair(token, "RSA_PKCS_KEY_PAIR_GEN", {"MODULUS_BITS": 2048, "PUBLIC_EXPONENT": b"\1\0\1"}, **own),
        *pair(token, 0x1055, {"EC_PARAMS": bytes.fromhex("06032b6570")}, **own),
        token.secret(**own),
        token.secret(SENSITIVE=False, **own),
        token.data(**own),
        token.new("CreateObject", **certificate("own"), **own),
    ]

    def answers():
        return {(handle, number): answer(token, handle, number) for number in TYPES for handle in token.find(LABEL=b"own")}

    prefetched = answers()
    assert {handle for handle, _ in prefetched} == set(handles)

    configuration = Path(os.environ["CASEMATE_CONFIG"])
    direct = configuration.with_name("direct.toml")
    direct.write_text(configuration.read_text().replace("[client]", "") + "\n[client]\nprefetch_attributes = false\n")
    monkeypatch.setenv("CASEMATE_CONFIG", str(direct))
    token.__exit__()
    token.__enter__()
    assert requests_of(lambda: [token.get(it, "LABEL") for it in 5 * token.find(LABEL=b"own")]) > 5 * len(handles)
    assert prefetched == answers()


def test_an_own_write_and_a_logout_show_at_once(token):
    kept, deleted = (token.secret(TOKEN=True, PRIVATE=True, LABEL=b"own", ID=b"old") for _ in range(2))

    def fetch():
        assert all(token.get(it, "LABEL") == b"own" for it in token.find(LABEL=b"own"))

    fetch()
    token.set(kept, ID=b"new")
    assert token.get(kept, "ID") == b"new"
    fetch()
    token.DestroyObject(deleted)
    assert answer(token, deleted, "ID") == "OBJECT_HANDLE_INVALID"
    fetch()
    token.Logout()
    assert answer(token, kept, "ID") == "OBJECT_HANDLE_INVALID"
    token.Login(p11.CKU_USER, token.pin)


def test_another_clients_deletion_shows_at_once_in_searches_secrets_and_uses_and_in_attributes_after_a_second(token):
    key, data = token.secret(TOKEN=True, SENSITIVE=False, LABEL=b"own"), token.data(TOKEN=True, LABEL=b"own")
    token.once("Encrypt", mechanism("AES_ECB"), key, bytes(16))
    assert [token.get(it, "VALUE") for it in token.find(LABEL=b"own")] == [bytes(range(32)), b"old"]
    for kind in ("secrkey", "data"):
        tool("--delete-object", "--type", kind, "--label", "own")
    deleted = time.monotonic()

    assert [answer(token, it, "VALUE") for it in (key, data)] == 2 * ["OBJECT_HANDLE_INVALID"] and not token.find(LABEL=b"own")
    with pytest.raises(Refused, match="KEY_HANDLE_INVALID"):
        token.once("Encrypt", mechanism("AES_ECB"), key, bytes(16))
    time.sleep(max(0, deleted + 1 - time.monotonic()))
    assert answer(token, key, "LABEL") == "OBJECT_HANDLE_INVALID"


def run(*command, **environment):
    return subprocess.run(command, env=os.environ | environment, check=True, stdout=subprocess.PIPE, input=bytes(32), start_new_session=True).stdout


def tool(*options, module=None):
    return run("pkcs11-tool", "--module", module or os.environ["MODULE"], "--login", "--pin", OWNER, *options)


def list_with_pkcs11_tool(module, _):
    assert tool("--list-objects", module=module).count(b" key99\n") >= 3


def sign_with_the_engine(module, _):
    key = f"pkcs11:object=key99;type=private;pin-value={OWNER}"
    assert run("openssl", "pkeyutl", "-sign", "-engine", "pkcs11", "-keyform", "engine", "-inkey", key, PKCS11_MODULE_PATH=module)


def list_with_ssh_keygen(module, directory):
    (directory / "pin").write_text(f"#!/bin/sh\necho {OWNER}\n")
    (directory / "pin").chmod(0o700)
    keys = run("ssh-keygen", "-D", module, SSH_ASKPASS=str(directory / "pin"), SSH_ASKPASS_REQUIRE="force")
    assert keys.count(b"ecdsa-sha2-nistp256") == PAIRS


def list_with_keytool(module, directory):
    (directory / "provider.cfg").write_text(f"name = casemate\nlibrary = {module}\n")
    provider = ["-addprovider", "SunPKCS11", "-providerarg", directory / "provider.cfg"]
    assert run("keytool", "-list", "-storetype", "PKCS11", "-storepass", OWNER, *provider).count(b"PrivateKeyEntry") == PAIRS


@pytest.mark.usefixtures("site")
@pytest.mark.parametrize("program", [list_with_pkcs11_tool, sign_with_the_engine, list_with_ssh_keygen, list_with_keytool])
def test_a_program_makes_few_requests_beyond_its_searches(program, tmp_path, monkeypatch):
    (spy,) = Path("/usr/lib").glob("*/pkcs11-spy.so")
    monkeypatch.setenv("PKCS11SPY", os.environ["MODULE"])
    monkeypatch.setenv("PKCS11SPY_OUTPUT", str(tmp_path / "calls"))
    count = requests_of(lambda: program(str(spy), tmp_path))

    searches = len(re.findall(r"^\d+: C_FindObjectsInit$", (tmp_path / "calls").read_text(errors="replace"), re.MULTILINE))
    assert 0 < searches <= count <= searches + BUDGET
