"""Stands between an installation and a real S3 server. It records what the store accepts, and makes it fail."""

import contextlib
import http.client
import http.server
import json
import socket
import threading
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any

from history import Recorder, Removed, Stored

BUCKET = "faults"
# An object begins with a magic number, a public key and a signature (docs/internals/formats.md).
HEADER_OFFSET = 8 + 32 + 64
SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
HANG_SECONDS = 60


def is_restore_point(content: bytes) -> bool:
    if not content.startswith(b"CSMTOBJ"):
        return False
    length = int.from_bytes(content[HEADER_OFFSET : HEADER_OFFSET + 4])
    return json.loads(content[HEADER_OFFSET + 4 :][:length])["end"] == "point"


class StoreProxy(http.server.ThreadingHTTPServer):
    """A context manager. `s3` is a client of the server itself."""

    request_queue_size = 128

    def __init__(self, address: str, s3: Any, prefix: str, recorder: Recorder) -> None:
        super().__init__((address, 9000), Forwarder)
        self.s3, self.prefix, self.recorder = s3, prefix, recorder
        self.settings = {"url": f"s3://{BUCKET}/{prefix}", "endpoint": f"http://{address}:9000"}
        self.is_open, self.is_closed = threading.Event(), threading.Event()
        self.is_open.set()
        self.slow_down_until, self.hangs = 0.0, threading.Semaphore(0)
        # Held during each upload, so that a rollback has all objects or none of the later ones.
        self.lock = threading.Lock()
        self.names: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.is_closed.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Clients give up and are killed all the time."""

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        """Requests get no answer meanwhile, and take effect afterwards."""
        self.is_open.clear()
        try:
            yield
        finally:
            self.is_open.set()

    def slow_down(self, seconds: float) -> None:
        self.slow_down_until = time.monotonic() + seconds

    def hang_next_upload(self) -> None:
        self.hangs.release()

    def snapshot(self) -> int:
        return len(self.names)

    def return_to(self, snapshot: int) -> int:
        """Returns the number of objects that are lost."""
        with self.lock:
            lost, self.names = self.names[snapshot:], self.names[:snapshot]
            for name in reversed(lost):
                self.s3.delete_object(Bucket=BUCKET, Key=f"{self.prefix}/{name}")
                self.recorder.add(Removed(time.time(), name))
        return len(lost)


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: StoreProxy
    upstream: http.client.HTTPConnection

    def setup(self) -> None:
        super().setup()
        self.upstream = http.client.HTTPConnection(urllib.parse.urlsplit(self.server.s3.meta.endpoint_url).netloc, timeout=60)

    def finish(self) -> None:
        self.upstream.close()
        super().finish()

    def log_message(self, *_: Any) -> None:
        pass

    def forward(self) -> None:
        proxy, length = self.server, int(self.headers.get("Content-Length", 0))
        content = self.rfile.read(length)
        if len(content) < length:
            raise ConnectionResetError
        proxy.is_open.wait()
        if time.monotonic() < proxy.slow_down_until:
            self.answer(503, [("Content-Length", str(len(SLOW_DOWN)))], SLOW_DOWN)
        elif self.command != "PUT":
            self.answer(*self.ask(content))
        elif proxy.hangs.acquire(blocking=False):
            proxy.is_closed.wait(HANG_SECONDS)
            self.connection.shutdown(socket.SHUT_RDWR)
        else:
            with proxy.lock:
                status, headers, body = self.ask(content)
                if status == 200:
                    name = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path).removeprefix(f"/{BUCKET}/{proxy.prefix}/")
                    proxy.names.append(name)
                    proxy.recorder.add(Stored(time.time(), name, is_restore_point(content)))
            self.answer(status, headers, body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def ask(self, content: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
        """The `Host` header goes along, because it is signed."""
        self.upstream.request(self.command, self.path, content or None, dict(self.headers))
        response = self.upstream.getresponse()
        body = response.read()
        headers = [(name, value) for name, value in response.getheaders() if name.lower() != "transfer-encoding"]
        if response.getheader("Content-Length") is None:
            headers.append(("Content-Length", str(len(body))))
        return response.status, headers, body

    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)
