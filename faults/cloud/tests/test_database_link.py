"""The proxy holds back one direction, loses nothing, and records only real silences."""

import contextlib
import select
import socket
import time
from collections.abc import Iterator
from types import SimpleNamespace
from unittest import mock

import pytest
from database_link import DIRECTIONS, FROM_SERVER, TO_SERVER, DatabaseLink
from history import Silence

MOMENT_SECONDS = 0.05


@pytest.fixture
def bed(monkeypatch: pytest.MonkeyPatch) -> Iterator[SimpleNamespace]:
    """A link, and both ends of one connection through it. The link's clock moves only when a test sets it."""
    it = SimpleNamespace(now=100, events=[])
    monkeypatch.setattr("database_link.time", SimpleNamespace(time=lambda: it.now))
    with contextlib.ExitStack() as stack:
        it.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        it.listener.settimeout(10)
        it.link = stack.enter_context(DatabaseLink(1, [it.listener.getsockname()], mock.Mock(add=it.events.append)))
        it.client = stack.enter_context(socket.create_connection(it.link.addresses[0], timeout=10))
        it.server = stack.enter_context(it.listener.accept()[0])
        it.server.settimeout(10)
        yield it


def arrives(source: socket.socket, sink: socket.socket, data: bytes = b"data") -> bool:
    source.sendall(data)
    return sink.recv(100) == data


def is_quiet(connection: socket.socket) -> bool:
    readable, _, _ = select.select([connection], [], [], MOMENT_SECONDS)
    return not readable


@pytest.mark.parametrize("direction", DIRECTIONS)
def test_a_stall_delays_the_bytes_and_the_hang_up_of_one_direction(bed: SimpleNamespace, direction: str) -> None:
    source, sink = (bed.client, bed.server) if direction == TO_SERVER else (bed.server, bed.client)
    with bed.link.stalled(direction):
        source.sendall(b"held")
        source.shutdown(socket.SHUT_WR)
        assert arrives(sink, source)
        assert is_quiet(sink)

    assert [sink.recv(100), sink.recv(100)] == [b"held", b""]


def test_a_connection_that_was_given_up_during_a_stall_never_reaches_the_server(bed: SimpleNamespace) -> None:
    with bed.link.stalled(FROM_SERVER):
        with socket.create_connection(bed.link.addresses[0]) as abandoned:
            abandoned.sendall(b"abandoned")
        time.sleep(MOMENT_SECONDS)
        patient = socket.create_connection(bed.link.addresses[0])

    with patient, bed.listener.accept()[0] as server:
        assert arrives(patient, server, b"patient")

    bed.listener.settimeout(MOMENT_SECONDS)
    with pytest.raises(TimeoutError):
        bed.listener.accept()


def test_a_silence_lasts_from_the_last_answer_to_the_first_after_the_stall(bed: SimpleNamespace) -> None:
    for bed.now in 100, 101:
        assert arrives(bed.server, bed.client)

    with bed.link.stalled(TO_SERVER):
        bed.now = 113
        assert arrives(bed.server, bed.client, b"a timeout's error")

    bed.now = 140
    assert arrives(bed.client, bed.server)
    bed.now = 141
    assert arrives(bed.server, bed.client)

    bed.now = 150
    bed.link.close()
    assert bed.events == [Silence(101, 141, 1), Silence(141, 150, 1)]


def test_a_refusal_is_an_answer(bed: SimpleNamespace) -> None:
    assert arrives(bed.server, bed.client, b"E\0\0\0\x13SFATAL\0C53300\0\0")
    assert (bed.link.last_answer, bed.link.refusals) == (100, 1)
