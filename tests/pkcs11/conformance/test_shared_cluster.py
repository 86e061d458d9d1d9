"""What a program sees of other users, and what is left of its sessions after their login was lost."""

import os
import subprocess
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptoki import Refused, Token, mechanism, template, words

OTHER = "other:the-other-password"
SHARED_USERS = 0x80435304


def casemate(role, pin, line):
    environment = os.environ | {"CASEMATE_ROLE": role, "CASEMATE_PIN": pin}
    return subprocess.check_output(["casemate", *line.split()], env=environment, text=True)


def user(verb, pin):
    name, password = pin.split(":")
    casemate("admin", os.environ["ADMIN_PIN"], f"user {verb} --username {name} --role crypto-user --password {password}")


def public_object(token, *pairs):
    handle = words(0)
    token.CreateObject(*template(*pairs, CLASS=p11.CKO_DATA, TOKEN=True, PRIVATE=False, LABEL=b"site"), handle)
    return handle[0]


@pytest.fixture(scope="module")
def site():
    """Handles of objects with one label. Another user created theirs first, and more than fit into a page."""
    user("create", OTHER)
    with Token(pin=OTHER) as t:
        public = [public_object(t) for _ in range(20)]
        shared = public_object(t, (SHARED_USERS, os.environ["PIN"].split(":")[0].encode()))
    with Token() as t:
        own = public_object(t)
    yield own, shared, public
    for pin, handles in [(None, [own]), (OTHER, [shared, *public])]:
        with Token(pin=pin) as t:
            for handle in handles:
                t.DestroyObject(handle)


def test_own_objects_come_first_and_then_shared_ones(site):
    own, shared, public = site
    with Token() as t:
        assert t.find(LABEL=b"site") == [own, shared, *public]
        t.FindObjectsInit(*template(LABEL=b"site"))
        assert [t.next(1) for _ in range(23)] == [[own], [shared], *([it] for it in public), []]
        t.FindObjectsFinal()
        t.Logout()
        assert t.find(LABEL=b"site") == [*public, shared, own]


def test_a_client_can_hide_what_is_not_shared(site, monkeypatch):
    own, shared, _ = site
    configuration = Path(os.environ["CASEMATE_CONFIG"])
    hiding = configuration.with_name("hiding.toml")
    hiding.write_text(configuration.read_text().replace("[client]", "") + "\n[client]\npublic_objects = false\n")
    monkeypatch.setenv("CASEMATE_CONFIG", str(hiding))
    with Token() as t:
        assert t.find(LABEL=b"site") == [own, shared]
        t.Logout()
        assert t.find(LABEL=b"site") == []
    assert casemate("crypto-user", os.environ["PIN"], "key list --filter attr.label=site").count("site") == 2


@pytest.mark.usefixtures("site")
def test_a_command_selects_the_users_own_key(tmp_path):
    pins = [OTHER, os.environ["PIN"]]
    for pin in pins:
        casemate("crypto-user", pin, "key generate-asymmetric-pair ec --curve prime256v1 --public-label pair --private-label pair")
    for pin, path in zip(pins, "ab", strict=True):
        casemate("crypto-user", pin, f"key generate-file --encoding pem --path {tmp_path / path} --filter attr.label=pair")
    assert (tmp_path / "a").read_text() != (tmp_path / "b").read_text()
    for pin in reversed(pins):
        for half in ("public-key", "private-key"):
            casemate("crypto-user", pin, f"key delete --filter attr.label=pair attr.class={half}")


def test_operations_give_way_only_after_an_interruption():
    with Token() as t:
        t.FindObjectsInit(*template())
        t.DigestInit(mechanism("SHA256"))
        user("change-password", os.environ["PIN"] + "-changed")
        try:
            with pytest.raises(Refused, match="USER_NOT_LOGGED_IN"):
                t.next()
        finally:
            user("change-password", os.environ["PIN"])
        t.FindObjectsInit(*template())
        with pytest.raises(Refused, match="OPERATION_ACTIVE"):
            t.FindObjectsInit(*template())
        assert len(t.output("Digest", b"an interrupted operation can still be finished")) == 32
