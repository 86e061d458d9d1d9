"""How many requests, connections and writes the common jobs take, and that the savings hide no change."""

import functools
import json
import os
import subprocess
import time
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptoki import P256, Refused, Token, mechanism, words
from test_prefetch import pair
from test_shared_cluster import casemate, user

OWNER, KEYS = "counter:the-counters-password", 30
KEY_WRAP = 0x2109
ATTEMPTS_MAX = 30


@pytest.fixture(scope="module", autouse=True)
def keys():
    user("create", OWNER)
    with Token(pin=OWNER) as t:
        names = ({"TOKEN": True, "PRIVATE": True, "LABEL": f"counted{number}".encode()} for number in range(KEYS))
        handles = [handle for it in names for handle in pair(t, "EC_KEY_PAIR_GEN", {"EC_PARAMS": P256}, **it)]
    yield
    with Token(pin=OWNER) as t:
        for handle in handles:
            t.DestroyObject(handle)


def counter(name):
    [hsm] = json.loads(casemate("admin", os.environ["ADMIN_PIN"], "cluster status --json"))["data"]["hsms"]
    return hsm[name]


def growth(name, action):
    before = counter(name)
    action()
    return counter(name) - before


@functools.cache
def cost_of_counting(name):
    return min(growth(name, lambda: None) for _ in range(4))


def assert_at_most(budget, name, action):
    """On a busy machine, health checks and expired caches add to some attempts. They subtract from none, so the best counts."""
    counts = []
    while not counts or counts[-1] > budget:
        assert len(counts) < ATTEMPTS_MAX, counts
        counts.append(growth(name, action) - cost_of_counting(name))


def sign(token, key):
    return token.once("Sign", mechanism("ECDSA"), key, bytes(32))


def wrapped_length(token, by, key, algorithm):
    length = words(0)
    token.WrapKey(algorithm, by, key, None, length)
    return length[0]


def test_a_process_that_signs_once_sends_a_login_a_search_a_signature_and_a_logout():
    """With TCP, TLS and the hello, that is six round trips, because nothing waits for the logout."""

    def sign_once():
        with Token(pin=OWNER) as t:
            sign(t, *t.find(CLASS=p11.CKO_PRIVATE_KEY, LABEL=b"counted0"))
            t.CloseSession()

    assert_at_most(4, "requests", sign_once)


def test_a_new_pair_its_public_attributes_and_a_signature_take_two_requests():
    handles = []
    with Token(pin=OWNER) as t:

        def job():
            public, private = pair(t, "EC_KEY_PAIR_GEN", {"EC_PARAMS": P256}, TOKEN=True, PRIVATE=True)
            handles.extend((public, private))
            assert t.get(public, "EC_PARAMS") == P256
            assert len(t.get(public, "EC_POINT")) == 67
            sign(t, private)

        assert_at_most(2, "requests", job)

        job()
        t.set(handles[-1], SIGN=False, LABEL=b"changed")
        assert t.get(handles[-1], "LABEL") == b"changed"
        with pytest.raises(Refused, match="KEY_FUNCTION_NOT_PERMITTED"):
            sign(t, handles[-1])
        for handle in handles:
            t.DestroyObject(handle)


def test_a_length_query_and_its_wrap_take_one_request():
    with Token(pin=OWNER) as t:
        by, key, algorithm = t.secret(), t.secret(), mechanism(KEY_WRAP)

        def job():
            length = wrapped_length(t, by, key, algorithm)
            with pytest.raises(Refused, match="BUFFER_TOO_SMALL"):
                t.output("WrapKey", algorithm, by, key, size=length - 1)
            assert len(t.output("WrapKey", algorithm, by, key, size=length)) == length

        assert_at_most(1, "requests", job)


def test_the_result_of_a_length_query_serves_only_the_same_call_and_only_once():
    with Token(pin=OWNER) as t:
        first, second, default, own_iv = t.secret(), t.secret(VALUE=bytes(32)), mechanism(KEY_WRAP), mechanism(KEY_WRAP, bytes(8))
        calls = [(default, first, first), (default, first, second), (default, second, first), (own_iv, first, first)]
        expected = [t.output("WrapKey", *call) for call in calls]
        assert len(set(expected)) == len(calls)
        for call, result in zip(calls, expected, strict=True):
            wrapped_length(t, first, first, default)
            assert t.output("WrapKey", *call) == result

        wrapped_length(t, first, second, default)
        t.set(second, EXTRACTABLE=False)
        with pytest.raises(Refused, match="KEY_UNEXTRACTABLE"):
            t.output("WrapKey", default, first, second)


def test_the_result_of_a_length_query_expires():
    with Token(pin=OWNER) as t:
        by, key = t.secret(), t.secret(TOKEN=True, PRIVATE=True, LABEL=b"queried")
        wrapped_length(t, by, key, mechanism(KEY_WRAP))
        casemate("crypto-user", OWNER, "key delete --filter attr.label=queried")
        time.sleep(1)
        with pytest.raises(Refused, match="KEY_HANDLE_INVALID"):
            t.output("WrapKey", mechanism(KEY_WRAP), by, key)


def test_envelope_encryption_shares_its_writes_and_a_destroyed_key_fails_at_once():
    with Token(pin=OWNER) as t:
        by, algorithm = t.secret(), mechanism(KEY_WRAP)
        wrapped = t.output("WrapKey", algorithm, by, by)

        def unwrap():
            return t.new("UnwrapKey", algorithm, by, wrapped, CLASS=p11.CKO_SECRET_KEY, KEY_TYPE=p11.CKK_AES, SENSITIVE=True, ENCRYPT=True)

        def job():
            for _ in range(100):
                key = unwrap()
                t.once("Encrypt", mechanism("AES_ECB"), key, bytes(16))
                t.DestroyObject(key)

        # The HSM commits at most ten batches a second, however many keys they have.
        counting, began = cost_of_counting("index"), time.monotonic()
        assert growth("index", job) - counting <= 1 + 10 * (time.monotonic() - began)

        key = unwrap()
        t.EncryptInit(mechanism("AES_ECB"), key)
        t.DestroyObject(key)
        with pytest.raises(Refused, match="KEY_HANDLE_INVALID"):
            t.output("Encrypt", bytes(16))


def test_a_program_that_logs_in_for_each_key_keeps_its_connection():
    def sockets():
        return {it.stat().st_ino for it in Path("/proc/self/fd").iterdir() if it.is_socket()}

    with Token(pin=OWNER) as t:
        before = sockets()
        for number in range(KEYS):
            [key] = t.find(CLASS=p11.CKO_PRIVATE_KEY, LABEL=f"counted{number}".encode())
            sign(t, key)
            t.CloseSession()
            t.open()
            assert not t.find(CLASS=p11.CKO_PRIVATE_KEY)
            t.Login(p11.CKU_USER, t.pin)
        assert sockets() == before


def test_p11tool_lists_private_keys_with_a_few_writes():
    def job():
        command = ["p11tool", "--provider", os.environ["MODULE"], "--login", "--list-privkeys", "pkcs11:manufacturer=Casemate"]
        assert subprocess.check_output(command, env=os.environ | {"GNUTLS_PIN": OWNER}, text=True).count("Label: counted") == KEYS

    assert_at_most(4, "index", job)
