"""A TCP proxy between one front end and PostgreSQL. It stalls on request, and records when the server has not answered."""

import contextlib
import select
import socket
import threading
import time
from collections.abc import Iterator, Sequence

from history import Recorder, Silence

TO_SERVER, FROM_SERVER = DIRECTIONS = "to the server", "from the server"
# A front end polls four times a second. Shorter pauses would only fill the history.
SILENCE_SECONDS_MIN = 2
# The field of an ErrorResponse that has the SQLSTATE too_many_connections.
TOO_MANY_CONNECTIONS = b"\0C53300\0"
Address = tuple[str, int]


def shut_down(connection: socket.socket, how: int = socket.SHUT_RDWR) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(how)


def has_hung_up(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


class DatabaseLink(contextlib.ExitStack):
    """A context manager. For each server, it listens on a free port of that server's address."""

    def __init__(self, front_end: int, servers: Sequence[Address], recorder: Recorder) -> None:
        super().__init__()
        self.front_end, self.recorder = front_end, recorder
        self.flows = {direction: threading.Event() for direction in DIRECTIONS}
        for flow in self.flows.values():
            flow.set()

        self.lock = threading.Lock()
        self.last_answer: float | None = None
        # The connections that a server has refused because it had too many.
        self.refusals = 0
        # The history must also have a silence that lasts until the end.
        self.callback(self.note_answer)

        self.addresses: list[Address] = []
        for server in servers:
            listener = self.enter_context(socket.create_server((server[0], 0)))
            self.callback(shut_down, listener)
            self.addresses.append(listener.getsockname())
            threading.Thread(target=self.accept, args=(listener, server), daemon=True).start()

    @property
    def is_stalled(self) -> bool:
        return not all(flow.is_set() for flow in self.flows.values())

    @contextlib.contextmanager
    def stalled(self, direction: str) -> Iterator[None]:
        """Holds back that direction's bytes and hang-ups. They arrive afterwards, as they do when TCP retransmits them."""
        self.flows[direction].clear()
        try:
            yield
        finally:
            self.flows[direction].set()

    def accept(self, listener: socket.socket, server: Address) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                threading.Thread(target=self.serve, args=(client, server), daemon=True).start()

    def serve(self, client: socket.socket, address: Address) -> None:
        with client, contextlib.suppress(OSError):
            # TCP's handshake needs both directions, so a server never sees the attempts that were given up during a stall.
            for flow in self.flows.values():
                flow.wait()
            if has_hung_up(client):
                return

            with socket.create_connection(address) as server:
                for end in client, server:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

                requests = threading.Thread(target=self.forward, args=(client, server, TO_SERVER), daemon=True)
                requests.start()
                self.forward(server, client, FROM_SERVER)
                requests.join()

    def forward(self, source: socket.socket, sink: socket.socket, direction: str) -> None:
        flow = self.flows[direction]
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                flow.wait()
                # What a server sends while it gets no requests, such as the error of a timeout, cannot answer a new poll.
                if direction == FROM_SERVER and not self.is_stalled:
                    self.note_answer(is_refusal=TOO_MANY_CONNECTIONS in data)
                sink.sendall(data)

        flow.wait()
        shut_down(sink, socket.SHUT_WR)

    def note_answer(self, is_refusal: bool = False) -> None:
        """A refusal is an answer too. Otherwise a front end that uses up the server's connections would excuse itself."""
        with self.lock:
            now = time.time()
            if self.last_answer is not None and now - self.last_answer >= SILENCE_SECONDS_MIN:
                self.recorder.add(Silence(self.last_answer, now, self.front_end))
            self.last_answer = now
            self.refusals += is_refusal
