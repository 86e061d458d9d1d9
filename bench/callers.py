"""Callers with one HTTPS connection each, and the latencies and rates that they see."""

import contextlib
import http.client
import ssl
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from threading import Event

from kms import post
from processes import run


@dataclass
class Request:
    path: str
    headers: dict[str, str]
    body: str
    method: str = "POST"


NextRequest = Callable[[], Request]


class Throttled(Exception):
    """The front end had too many writes waiting."""


def unique() -> str:
    return uuid.uuid4().hex


class Server:
    def __init__(self, address: str, ca: Path) -> None:
        self.address, self.context = address, ssl.create_default_context(cafile=ca)

    @contextlib.contextmanager
    def connect(self) -> Iterator[http.client.HTTPSConnection]:
        with contextlib.closing(http.client.HTTPSConnection(self.address, context=self.context, timeout=60)) as connection:
            connection.connect()
            yield connection

    def call(self, request: Request) -> str:
        with self.connect() as connection:
            return send(connection, request)

    def latency_ms(self, next_request: NextRequest, seconds: float) -> float:
        """The median of one caller, without the first call, which fills caches."""
        with self.connect() as connection:
            send(connection, next_request())
            return median(repeat(connection, next_request, seconds)) * 1000

    def rate(self, next_request: NextRequest, callers: int, seconds: float) -> float:
        """Calls per second, until every caller has its last answer."""
        with contextlib.ExitStack() as stack, ThreadPoolExecutor(callers) as pool:
            connections = [stack.enter_context(self.connect()) for _ in range(callers)]
            start = time.perf_counter()
            calls = sum(pool.map(lambda connection: len(repeat(connection, next_request, seconds)), connections))
            return calls / (time.perf_counter() - start)

    def steady_rate(self, request: Request, callers: int, seconds: int) -> float:
        """Calls per second with wrk, for a request that may be repeated and is answered faster than Python can send it."""
        with tempfile.NamedTemporaryFile("w") as file:
            print(post(request.path, request.headers, request.body), end="", file=file, flush=True)
            options = ["-t1", f"-c{callers}", "-d2m", "--timeout=60", "-s", Path(__file__).with_name("steady_rate.lua")]
            output = run("wrk", *options, f"https://{self.address}", "--", file.name, 2 * callers, seconds).stdout

        assert "rate " in output, output
        return float(output.partition("rate ")[2])

    @contextlib.contextmanager
    def calling(self, next_request: NextRequest, per_second: int) -> Iterator[None]:
        """Starts calls at even intervals until the block ends, however long each takes."""
        has_ended = Event()

        def start_calls() -> None:
            with ThreadPoolExecutor(per_second) as pool:
                calls = [pool.submit(self.call, next_request())]
                while not has_ended.wait(1 / per_second):
                    calls.append(pool.submit(self.call, next_request()))
            for call in calls:
                call.result()

        with ThreadPoolExecutor(1) as thread:
            started = thread.submit(start_calls)
            try:
                yield
            finally:
                has_ended.set()
        started.result()


def role_calls(server: Server, create: Request, delete: Request) -> dict[str, NextRequest]:
    """`CreateRole` and `DeleteRole` of one role. Each first sends the other if that is needed, which is not timed."""
    exists = False

    def next_request(creates: bool) -> Request:
        nonlocal exists
        if exists == creates:
            server.call(delete if creates else create)
        exists = creates
        return create if creates else delete

    return {"CreateRole": lambda: next_request(creates=True), "DeleteRole": lambda: next_request(creates=False)}


def send(connection: http.client.HTTPSConnection, request: Request) -> str:
    connection.request(request.method, request.path, request.body.encode(), request.headers)
    response = connection.getresponse()
    text = response.read().decode()
    if "too many writes" in text:
        raise Throttled
    assert response.status < 300, f"{response.status} for {request.path} {request.body[:200]}: {text}"
    return text


def repeat(connection: http.client.HTTPSConnection, next_request: NextRequest, seconds: float) -> list[float]:
    """Returns the seconds that each call took, except the throttled ones."""
    end, durations = time.perf_counter() + seconds, []
    while time.perf_counter() < end:
        request = next_request()
        start = time.perf_counter()
        with contextlib.suppress(Throttled):
            send(connection, request)
            durations.append(time.perf_counter() - start)
    return durations
