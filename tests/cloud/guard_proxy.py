"""A proxy in front of PostgreSQL that can weaken the guard of a write in one round trip, delay such a write, or lose its answer."""

import contextlib
import random
import re
import select
import socket
import threading

from postgres import LossyProxy

GUARD = b"SELECT abs(-9223372036854775807"
CANCELLED = b"SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(1)\0"
ACCOUNT_LOCK = re.compile(rb"SELECT (pg_advisory_xact_lock\(\d+\));")
# Each is a pattern in the guard's text, and its replacement.
REWRITES = {
    "no guard": (rb"THEN 0 ELSE 1", b"THEN 0 ELSE 0"),
    "rows only exist": (rb"AND body = (\$\d+)", rb"AND \1 IS NOT NULL"),
    "absent rows are not checked": (rb"(NOT EXISTS \([^)]*)\)", rb"\1 AND false)"),
    "counts are not checked": (rb"AS found\) < \d+", b"AS found) >= 0"),
}
IN_THE_LOCKS_STATEMENT = "the guard is in the lock's statement"
BEGIN_IS_REFUSED = "the server refuses the BEGIN before a guard"


def messages(source):
    """Yields each message of a client with its type, and `None` whenever the client pauses. The first message has no type."""
    buffer, type_bytes, poll = b"", 0, select.poll()
    poll.register(source, select.POLLIN)
    while True:
        end = type_bytes + int.from_bytes(buffer[type_bytes : type_bytes + 4])
        if len(buffer) >= max(end, type_bytes + 4):
            yield buffer[:type_bytes], buffer[type_bytes + 4 : end]
            buffer, type_bytes = buffer[end:], 1
            continue
        if not poll.poll(20):
            yield None
        if not (data := source.recv(65536)):
            return
        buffer += data


def frame(kind, body):
    return kind + (len(body) + 4).to_bytes(4) + body


class GuardProxy(LossyProxy):
    """`server` can be replaced, as in a failover. `guarded` counts the commits with a guard, and `unanswered` those that were cut off."""

    def __init__(self, server, address):
        self.weakness, self.loss_share, self.guarded, self.unanswered = None, 0, 0, 0
        self.deaf, self.refused = set(), 0
        # If `stalls` is set, the next write with a guard is held back until its front end has given up, and `resume` is set.
        self.stalls, self.resume, self.delivered = False, threading.Event(), threading.Event()
        super().__init__(server, address)

    def accept(self):
        # The loop ends at each connection that the server refuses.
        while self.listener.fileno() >= 0:
            super().accept()

    def forward(self, source, sink, _):
        is_client = sink.family == socket.AF_UNIX
        with contextlib.suppress(OSError, ValueError):
            if is_client:
                self.forward_statements(source, sink)
            while not is_client and (data := source.recv(65536)):
                if sink not in self.deaf:
                    sink.sendall(data)
                elif b"COMMIT\0" in data or b"ROLLBACK\0" in data:
                    self.delivered.set()
                    break
        self.shut_down(sink)
        source.close()

    def forward_statements(self, client, server):
        held, has_guard, incoming = None, False, messages(client)
        for message in incoming:
            kind, body = message or (None, b"")
            is_guard = kind == b"P" and GUARD in body
            if held and is_guard and self.stalls:
                self.stalls = False
                self.deliver_late(client, server, [(b"Q", held), message, *filter(None, incoming)])
                break
            if held and self.weakness == BEGIN_IS_REFUSED:
                self.refused += is_guard
                server.sendall(frame(b"Q", CANCELLED if is_guard else held))
                held = None
            if held:
                if is_guard:
                    body = body.replace(b"END)", b"END), " + ACCOUNT_LOCK.search(held)[1])
                server.sendall(frame(b"Q", ACCOUNT_LOCK.sub(b"", held) if is_guard else held))
                held = None

            if is_guard and self.weakness in REWRITES:
                body = re.sub(*REWRITES[self.weakness], body)
            has_guard = is_guard or (has_guard and not body.startswith(b"BEGIN"))
            if has_guard and (kind, body) == (b"Q", b"COMMIT\0"):
                self.note_commit(client)

            if (self.stalls or self.weakness in (IN_THE_LOCKS_STATEMENT, BEGIN_IS_REFUSED)) and kind == b"Q" and ACCOUNT_LOCK.search(body):
                held = body
            elif message:
                server.sendall(frame(kind, body))

    def deliver_late(self, client, server, write):
        self.deaf.add(client)
        self.resume.wait(120)
        server.sendall(b"".join(frame(*it) for it in write))
        self.delivered.wait(60)

    def note_commit(self, client):
        self.guarded += 1
        if random.random() < self.loss_share:
            self.unanswered += 1
            self.deaf.add(client)
