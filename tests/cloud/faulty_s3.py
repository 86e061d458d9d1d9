"""A loopback proxy in front of an S3 server that can answer `SlowDown`, leave an upload hanging, or mishandle `If-None-Match`."""

import contextlib
import http.client
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
NOT_IMPLEMENTED = b"<Error><Code>NotImplemented</Code><Message>This header is not supported.</Message></Error>"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        proxy, body = self.server, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if proxy.is_throttled():
            return self.answer(503, [("Content-Length", len(SLOW_DOWN))], SLOW_DOWN)
        if self.command == "PUT" and proxy.takes_hang(self.path):
            proxy.closing.wait()
            return None
        if self.command == "PUT" and "If-None-Match" in self.headers and proxy.condition_status:
            if proxy.condition_status != 200:
                return self.answer(proxy.condition_status, [("Content-Length", len(NOT_IMPLEMENTED))], NOT_IMPLEMENTED)
            # The header is signed, so it cannot be removed. Without the object, the server accepts the upload.
            bucket, key = urllib.parse.unquote(self.path).removeprefix("/").split("/", 1)
            proxy.s3.delete_object(Bucket=bucket, Key=key)
        with contextlib.closing(http.client.HTTPConnection(proxy.target, timeout=60)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            content = response.read()
        headers = [it for it in response.getheaders() if it[0].lower() not in ("transfer-encoding", "content-length")]
        return self.answer(response.status, [*headers, ("Content-Length", response.getheader("Content-Length", len(content)))], content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def answer(self, status, headers, content):
        with contextlib.suppress(ConnectionError):
            self.send_response_only(status)
            for name, value in headers:
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else content)

    def log_message(self, *_):
        pass


class FaultyS3(ThreadingHTTPServer):
    def __init__(self, endpoint, s3=None, condition_status=None):
        """`condition_status` is the answer to every upload with `If-None-Match`. For 200, `s3` must be a client of the server."""
        super().__init__(("127.0.0.1", 0), Handler)
        self.target, self.endpoint = endpoint.removeprefix("http://"), f"http://127.0.0.1:{self.server_port}"
        self.s3, self.condition_status = s3, condition_status
        self.lock, self.closing = threading.Lock(), threading.Event()
        self.throttle_seconds, self.throttled_until, self.refusals = 0, 0, 0
        # The next upload whose path contains `hang` gets no answer. `hung` lists the attempts at it.
        self.hang, self.hung = None, []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def is_throttled(self):
        """The throttling starts with the next request."""
        with self.lock:
            if self.throttle_seconds:
                self.throttled_until, self.throttle_seconds = time.monotonic() + self.throttle_seconds, 0
            throttled = time.monotonic() < self.throttled_until
            self.refusals += throttled
            return throttled

    def takes_hang(self, path):
        with self.lock:
            hangs = self.hang is not None and self.hang in path
            if hangs or path in self.hung:
                self.hang = None
                self.hung.append(path)
            return hangs

    def __exit__(self, *_):
        self.closing.set()
        self.shutdown()
        self.server_close()
