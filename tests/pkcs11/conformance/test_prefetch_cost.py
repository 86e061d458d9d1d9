"""The prefetch does no harm to a program that writes. The tests count fetches in the bytes that the library receives."""

import os
import random
import shutil
import socket
import struct
import time
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import PyKCS11 as p11
import pytest
from cryptoki import Refused, Token, buffer, template
from test_prefetch import certificate
from test_shared_cluster import user

OWNER = "walker:the-walkers-password"
KEYS = 256
# The offset of `tcpi_bytes_received` in Linux's `struct tcp_info`.
BYTES_RECEIVED = 128


@pytest.fixture(scope="module")
def owner():
    user("create", OWNER)


@contextmanager
def traffic():
    """Yields a function that returns how many bytes this process's open connections have received."""
    # The library has several descriptors of each connection.
    descriptors = {it.stat().st_ino: int(it.name) for it in Path("/proc/self/fd").iterdir() if it.is_socket()}
    connections = [socket.socket(fileno=os.dup(it)) for it in descriptors.values()]

    def received():
        infos = (it.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 256) for it in connections if it.family == socket.AF_INET)
        return sum(struct.unpack_from("Q", it, BYTES_RECEIVED)[0] for it in infos)

    try:
        yield received
    finally:
        for connection in connections:
            connection.close()


def search(token, page, **attributes):
    token.FindObjectsInit(*template(**attributes))
    handles = []
    while found := token.next(page):
        handles += found
    token.FindObjectsFinal()
    return handles


@pytest.mark.usefixtures("owner")
def test_a_loop_that_reads_each_result_and_then_writes_receives_each_key_a_few_times():
    with Token(pin=OWNER) as token:
        for _ in range(KEYS):
            token.secret(TOKEN=True, PRIVATE=True, LABEL=b"walked")

        def walk(write):
            token.Logout()
            token.Login(p11.CKU_USER, token.pin)
            with traffic() as received:
                before = received()
                handles = search(token, KEYS, CLASS=p11.CKO_SECRET_KEY)
                for handle in handles:
                    assert token.get(handle, "LABEL")
                    write(handle)
                assert len(handles) == KEYS
                return received() - before

        reading = walk(lambda _: None)
        writing = {
            "rename": walk(lambda it: token.set(it, LABEL=b"renamed")),
            "copy and delete": walk(lambda it: (token.new("CopyObject", it), token.DestroyObject(it))),
            "delete": walk(token.DestroyObject),
        }

    print(f"bytes received for {KEYS} keys: {reading} to read, {writing}")
    # However slow the loop is, it fetches the list once and four keys for each that it reads. The writes have replies too.
    assert 0 < max(writing.values()) <= 7 * reading, writing


class Scenario:
    """Random calls of one client, beside a second one that writes.

    One object, the probe, is larger than all the others together, so the bytes of a call tell how often it was fetched.
    """

    OBJECTS, PROBE_BYTES = 36, 60_000
    PARTS = ("LABEL", "ID", "SUBJECT")
    # A search for one of these values finds about half of the objects.
    GROUPS = (b"left", b"right")

    def __init__(self, seed, first, second):
        self.random, self.first, self.second = random.Random(seed), first, second
        self.fields = certificate("generated") | {"TOKEN": True, "PRIVATE": True}
        self.version = 0
        # The current version of each object that exists.
        self.versions = {}
        self.probe = None

    def parts(self, is_probe):
        """A new version, which each part states."""
        self.version += 1
        stamp = b"%06d" % self.version
        return {"LABEL": stamp, "ID": stamp, "SUBJECT": stamp.ljust(self.PROBE_BYTES if is_probe else 0)}

    def create(self, client, is_probe=False):
        handle = client.new("CreateObject", **self.fields | self.parts(is_probe), ISSUER=self.random.choice(self.GROUPS))
        self.versions[handle] = self.version
        return handle

    def populate(self):
        position = self.random.randrange(self.OBJECTS)
        self.probe = [self.create(self.second, it == position) for it in range(self.OBJECTS)][position]

    def begin_round(self):
        """A login empties the cache."""
        self.first.Logout()
        self.first.Login(p11.CKU_USER, self.first.pin)
        self.listed, self.counts = [], Counter()
        # The oldest version that the first client may still be given. `None` once it knows of the deletion.
        self.floors = dict(self.versions)

    def search(self):
        wanted = self.random.choice([{}, {}, {"ISSUER": self.random.choice(self.GROUPS)}])
        self.listed = search(self.first, self.random.choice([1, 7, 64]), CLASS=p11.CKO_CERTIFICATE, **wanted)
        if self.random.random() < 0.3:
            self.listed.reverse()
        self.unread = list(self.listed)
        self.counts["searches"] += 1

    def search_by_label(self):
        handle = self.random.choice(list(self.versions))
        assert search(self.first, 64, LABEL=b"%06d" % self.versions[handle]) == [handle]
        self.floors[handle] = self.versions[handle]
        self.counts["searches"] += handle == self.probe
        self.read(handle)

    def read(self, handle):
        values = [buffer(bytes(self.PROBE_BYTES)) for _ in self.PARTS]
        try:
            self.first.GetAttributeValue(handle, *template(*zip(self.PARTS, values, strict=True)))
        except Refused as refusal:
            assert str(refusal) == "OBJECT_HANDLE_INVALID" and handle not in self.versions
            self.floors[handle] = None
            return

        versions = {int(it[:6]) for it in values}
        assert len(versions) == 1, "an answer mixes old and new parts"
        floor = self.floors.get(handle, 0)
        assert floor is not None and min(versions) >= floor, "an answer is older than what the client has seen"
        self.floors[handle] = min(versions)

    def write(self, client, handle):
        if handle not in self.versions:
            return

        if handle != self.probe and self.random.random() < 0.4:
            client.DestroyObject(handle)
            del self.versions[handle]
            self.create(client)
        else:
            # A search by the issuer may no longer find it.
            client.set(handle, **self.parts(handle == self.probe), ISSUER=self.random.choice(self.GROUPS))
            self.versions[handle] = self.version

        self.counts["writes"] += handle == self.probe
        if client is self.first:
            self.floors[handle] = self.versions.get(handle)

    def step(self):
        """Mostly continues a loop over the last search's results."""
        choice = self.random.random()
        if not self.listed or choice < 0.04:
            self.search()
        elif choice < 0.1:
            self.search_by_label()
        elif choice < 0.25:
            self.write(self.second, self.random.choice([self.probe, *self.listed[:8], *self.unread[:8]]))
        else:
            is_probe = self.probe in self.listed and choice < 0.4
            handle = self.probe if is_probe else self.unread.pop(0) if self.unread else self.random.choice(self.listed)
            self.read(handle)
            if self.random.random() < 0.3:
                self.write(self.first, handle)


@pytest.mark.usefixtures("owner")
@pytest.mark.parametrize("seed", [int(os.environ["SEED"])] if "SEED" in os.environ else range(int(os.environ.get("SEEDS", "2"))))
def test_an_object_is_fetched_twice_for_a_search_and_once_for_a_write_and_no_answer_is_mixed(seed, tmp_path):
    # A copy of the library has a state of its own.
    copy = shutil.copy(os.environ["MODULE"], tmp_path)
    with Token(pin=OWNER) as first, Token(copy, OWNER) as second:
        scenario = Scenario(seed, first, second)
        try:
            scenario.populate()
            assert sum(play_round(scenario) for _ in range(4)) > 0, "the probe was never fetched"
        finally:
            for handle in scenario.versions:
                second.DestroyObject(handle)


def play_round(scenario):
    """Returns how often the probe was fetched."""
    scenario.begin_round()
    counts, start = scenario.counts, time.monotonic()
    with traffic() as received:
        for _ in range(40):
            before = received()
            scenario.step()
            counts["fetches"] += (received() - before) // scenario.PROBE_BYTES
            # The bound is a promise only for the cache's second.
            if time.monotonic() - start < 1:
                assert counts["fetches"] <= 2 * counts["searches"] + counts["writes"], counts
    return counts["fetches"]
