"""A loopback proxy in front of an S3 server that can stall, answer `SlowDown`, leave an upload hanging, fail to return an object, or mishandle `If-None-Match`."""

import contextlib
import http.client
import sys
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
NOT_IMPLEMENTED = b"<Error><Code>NotImplemented</Code><Message>This header is not supported.</Message></Error>"
ARCHIVED = b"<Error><Code>InvalidObjectState</Code><Message>The object is archived.</Message></Error>"
INTERNAL_ERROR = b"<Error><Code>InternalError</Code><Message>The object cannot be read.</Message></Error>"
# The ways in which an object can be unreadable.
UNREADABLE = ("archived", "error", "cut off")


def bucket_and_key(path):
    return urllib.parse.unquote(urllib.parse.urlsplit(path).path).removeprefix("/").split("/", 1)


def refusal(status, body):
    return status, [("Content-Length", len(body))], body


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self):
        proxy, length = self.server, int(self.headers.get("Content-Length", 0))
        content = self.rfile.read(length)
        if len(content) < length:
            raise ConnectionResetError
        proxy.is_open.wait()
        if proxy.is_throttled():
            return self.answer(*refusal(503, SLOW_DOWN))
        if self.command == "GET" and (way := proxy.unreadable.get(bucket_and_key(self.path)[-1])):
            return self.fail_to_return(way)
        if self.command != "PUT":
            return self.answer(*self.ask(content))
        if proxy.hold(self.path):
            self.close_connection = True
            return None
        if "If-None-Match" in self.headers and proxy.condition_status:
            if proxy.condition_status != 200:
                return self.answer(*refusal(proxy.condition_status, NOT_IMPLEMENTED))
            # The header is signed, so it cannot be removed. Without the object, the server accepts the upload.
            bucket, key = bucket_and_key(self.path)
            proxy.s3.delete_object(Bucket=bucket, Key=key)
        return self.answer(*proxy.upload(self.path, content, self.ask))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def fail_to_return(self, way):
        if way != "cut off":
            return self.answer(*(refusal(403, ARCHIVED) if way == "archived" else refusal(500, INTERNAL_ERROR)))
        status, headers, _ = self.ask(b"")
        self.close_connection = True
        return self.answer(status, headers, b"")

    def ask(self, content):
        """Returns the server's status, headers and body. The `Host` header goes along, because it is signed."""
        with contextlib.closing(http.client.HTTPConnection(self.server.target, timeout=60)) as connection:
            connection.request(self.command, self.path, content or None, dict(self.headers))
            response = connection.getresponse()
            body = response.read()
        headers = [it for it in response.getheaders() if it[0].lower() not in ("transfer-encoding", "content-length")]
        return response.status, [*headers, ("Content-Length", response.getheader("Content-Length", len(body)))], body

    def answer(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


class FaultyS3(ThreadingHTTPServer):
    """A context manager. `s3` is a client of the server itself, and `condition_status` the answer to every upload with `If-None-Match`."""

    request_queue_size = 128

    def __init__(self, s3, condition_status=None, address=("127.0.0.1", 0)):
        super().__init__(address, Handler)
        self.target, self.endpoint = urllib.parse.urlsplit(s3.meta.endpoint_url).netloc, f"http://{address[0]}:{self.server_port}"
        self.s3, self.condition_status = s3, condition_status
        self.lock, self.is_open, self.is_closed = threading.Lock(), threading.Event(), threading.Event()
        self.is_open.set()
        self.throttle_seconds, self.throttled_until, self.refusals = 0, 0, 0
        # `hung` lists every attempt at an upload that was left hanging.
        self.hangs, self.hung = [], []
        # One of `UNREADABLE`, by key.
        self.unreadable = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.is_closed.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        # Clients give up and are killed all the time.
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)

    @contextlib.contextmanager
    def stalled(self):
        """Requests get no answer meanwhile, and take effect afterwards."""
        self.is_open.clear()
        try:
            yield
        finally:
            self.is_open.set()

    def slow_down(self, seconds):
        """The time counts from the next request."""
        self.throttle_seconds = seconds

    def hang_next_upload(self, containing="", seconds=None):
        """The next upload with that text in its path gets no answer. Its connection ends after `seconds`, or with the proxy."""
        self.hangs.append((containing, seconds))

    def upload(self, _path, content, ask):
        """Passes an upload on. A subclass can record it."""
        return ask(content)

    def is_throttled(self):
        with self.lock:
            if self.throttle_seconds:
                self.throttled_until, self.throttle_seconds = time.monotonic() + self.throttle_seconds, 0
            throttled = time.monotonic() < self.throttled_until
            self.refusals += throttled
            return throttled

    def hold(self, path):
        """Blocks if the upload is to hang, and returns whether it did."""
        with self.lock:
            hang = next((it for it in self.hangs if it[0] in path), None)
            if hang or path in self.hung:
                self.hung.append(path)
            if not hang:
                return False
            self.hangs.remove(hang)
        self.is_closed.wait(hang[1])
        return True
