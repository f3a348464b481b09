"""Answers over HTTP, of a real server process, as they arrive at a socket."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import uvicorn
from uvicorn.server import ServerState

from kibubu_shared.process.http import HEAD_BYTES_MAX, KEEP_ALIVE_S, REQUEST_S, TimedHttpProtocol

PROGRAM = """
import os, sys
from kibubu_shared.process.http import serve

async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        while (message := await receive())["type"] != "lifespan.shutdown":
            await send({"type": "lifespan.startup.complete"})
        await send({"type": "lifespan.shutdown.complete"})
        return
    await receive()
    path = scope["path"][1:]
    body = b"x" * int(path) if path else scope["client"][0].encode()
    body = b"%d" % os.getpid() if scope["query_string"] == b"pid" else body
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(body))]})
    await send({"type": "http.response.body", "body": body})

serve(app, ("127.0.0.1", int(sys.argv[1])), connections_max=10, request_s=float(sys.argv[2]))
"""


@contextmanager
def serving(port: int, request_s: float) -> Iterator[int]:
    environment = {**os.environ, "PYTHONPATH": os.getcwd()}  # noqa: PTH109
    process = subprocess.Popen([sys.executable, "-c", PROGRAM, str(port), str(request_s)], env=environment)
    try:
        yield port
    finally:
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=60) in (0, -signal.SIGTERM)


@pytest.fixture
def server(unused_tcp_port: int) -> Iterator[int]:
    with serving(unused_tcp_port, request_s=600) as port:
        yield port


def connected(port: int) -> socket.socket:
    end_s = time.monotonic() + 60
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port), timeout=60)
        except ConnectionRefusedError:
            assert time.monotonic() < end_s, "the server does not come up"
            time.sleep(0.05)


def ask(length: int, more: bytes = b"") -> bytes:
    return b"GET /%d HTTP/1.1\r\nHost: edge\r\n%s\r\n" % (length, more)


def test_headers_and_body_leave_together(server: int) -> None:
    with connected(server) as caller:
        for length in (0, 3, 160):
            caller.sendall(ask(length))
            arrived = caller.recv(65_536)
            assert arrived.startswith(b"HTTP/1.1 200 OK\r\n")
            assert arrived.endswith(b"\r\n\r\n" + b"x" * length)


def test_what_is_written_before_the_end_of_a_connection_arrives(server: int) -> None:
    """A body of many packets, after an answer to a request that came with it; and then no more."""
    length = 3_000_000
    with connected(server) as caller:
        caller.sendall(ask(5) + ask(length, b"Connection: close\r\n"))
        arrived = bytearray()
        while part := caller.recv(65_536):
            arrived += part
    first, _, second = bytes(arrived).partition(b"\r\n\r\nxxxxx")
    assert first.startswith(b"HTTP/1.1 200 OK")
    assert second.startswith(b"HTTP/1.1 200 OK")
    assert len(second.partition(b"\r\n\r\n")[2]) == length


def test_a_header_does_not_change_who_calls(server: int) -> None:
    with connected(server) as caller:
        caller.sendall(b"GET / HTTP/1.1\r\nHost: edge\r\nX-Forwarded-For: 203.0.113.5\r\n\r\n")
        assert caller.recv(65_536).endswith(b"\r\n\r\n127.0.0.1")


def test_who_sends_byte_by_byte_is_not_waited_for(unused_tcp_port: int) -> None:
    """The whole request would take two minutes; who sends nothing at all is gone, too."""
    request = ask(3, b"X-Long: " + b"x" * 6_000 + b"\r\n")
    with serving(unused_tcp_port, request_s=0.2) as port, connected(port) as silent, connected(port) as caller:
        caller.settimeout(0.02)
        sent = 0
        with contextlib.suppress(ConnectionError):
            while sent < len(request):
                sent += caller.send(request[sent : sent + 1])
                with contextlib.suppress(TimeoutError):
                    assert caller.recv(1) == b""
                    break
        assert sent < len(request)
        assert silent.recv(1) == b""


def test_the_longest_silent_makes_room(server: int) -> None:
    """Ten connections are the maximum; thirty that say nothing keep nobody out."""
    with contextlib.ExitStack() as callers:
        silent = [callers.enter_context(connected(server)) for _ in range(30)]
        for caller in (callers.enter_context(connected(server)), silent[-1]):
            caller.sendall(ask(3))
            assert caller.recv(65_536).startswith(b"HTTP/1.1 200 OK\r\n")
        assert silent[0].recv(1) == b""


@pytest.mark.parametrize(("requests", "statuses"), [(30, {b"200", b"503"}), (3, {b"200"})])
def test_each_request_of_a_burst_beyond_the_limit_gets_a_response(server: int, requests, statuses) -> None:
    """A reset would leave the caller without the request's outcome. The burst's idle connections make room."""
    with contextlib.ExitStack() as stack:
        (first := stack.enter_context(connected(server))).sendall(b"GET /?pid HTTP/1.1\r\nHost: a\r\n\r\n")
        os.kill(pid := int(first.recv(65_536).split()[-1]), signal.SIGSTOP)
        try:
            os.waitpid(pid, os.WUNTRACED)
            callers = [stack.enter_context(connected(server)) for _ in range(30)][:requests]
            for caller in callers:
                caller.sendall(ask(3))
        finally:
            os.kill(pid, signal.SIGCONT)
        assert {caller.recv(12)[-3:] for caller in callers} <= statuses


class Line:
    """A connection whose time passes by hand: `running` are the seconds after which the server would end it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timers: list[tuple[float, Callable[[], None], asyncio.Handle]] = []
        self.answer = asyncio.Event()
        self.read, self.unsent, self.closing, self.ended = True, 0, False, False
        config = uvicorn.Config(
            self._app, interface="asgi3", ws="none", log_config=None, timeout_keep_alive=int(KEEP_ALIVE_S)
        )
        self.protocol = TimedHttpProtocol(
            config=config, server_state=ServerState(), app_state={}, _loop=self, request_s=REQUEST_S, silent={}
        )
        self.protocol.connection_made(self)  # type: ignore[arg-type]

    async def _app(self, _: Any, receive: Any, send: Any) -> None:
        while (await receive()).get("more_body"):
            pass
        await self.answer.wait()
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    async def take(self, data: bytes) -> set[float]:
        self.protocol.data_received(data)
        return await self._settled()

    async def _settled(self) -> set[float]:
        for _ in range(10):
            await asyncio.sleep(0)
        return self.running

    @property
    def running(self) -> set[float]:
        return {seconds for seconds, _, handle in self._timers if not handle.cancelled()}

    async def pass_time(self) -> set[float]:
        for _, callback, handle in self._timers[:]:
            if not handle.cancelled():
                handle.cancel()
                callback()
        return await self._settled()

    # As a loop and as a transport.
    def call_later(self, seconds: float, callback: Callable[[], None]) -> asyncio.Handle:
        handle = asyncio.Handle(callback, (), self._loop)
        self._timers.append((seconds, callback, handle))
        return handle

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._loop.call_soon(callback)

    def create_task(self, work: Any) -> asyncio.Task[None]:
        return self._loop.create_task(work)

    def get_extra_info(self, _: str) -> None: ...

    def write(self, _: bytes) -> None: ...

    def close(self) -> None:
        self.closing = True

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def is_closing(self) -> bool:
        return self.closing or self.ended

    def pause_reading(self) -> None:
        self.read = False

    def resume_reading(self) -> None:
        self.read = True

    def abort(self) -> None:
        self.ended = True
        self.answer.set()
        self.protocol.connection_lost(ConnectionAbortedError())


WITH_BODY = ask(0, b"Content-Length: 5\r\n")


async def test_a_request_has_its_time_and_a_connection_may_rest_between_two() -> None:
    line = Line()
    assert line.running == {REQUEST_S}
    assert await line.take(ask(0)) == set()  # it is for us to answer
    line.answer.set()
    assert await line.take(ask(0)) == {KEEP_ALIVE_S}
    assert await line.take(ask(0)[:-2]) == {REQUEST_S}
    assert await line.take(b"\r\n") == {KEEP_ALIVE_S}
    assert await line.take(WITH_BODY + b"1234") == {REQUEST_S}
    assert await line.take(b"5") == {KEEP_ALIVE_S}
    assert await line.take(b"\r\n") == {REQUEST_S}  # a blank line is no request
    assert await line.pass_time() == set()
    assert line.ended


async def test_half_a_request_behind_a_whole_one_has_its_time_once_we_listen() -> None:
    line = Line()
    assert await line.take(ask(0)) == set()
    assert await line.take(WITH_BODY) == {REQUEST_S}
    assert not line.read
    assert await line.pass_time() == {REQUEST_S}
    assert not line.ended
    line.answer.set()
    assert await line.take(b"1234") == {REQUEST_S}
    assert await line.pass_time() == set()
    assert line.ended


async def test_an_answer_that_nobody_reads_is_given_up() -> None:
    line = Line()
    assert await line.take(ask(0)) == set()
    line.protocol.pause_writing()
    assert line.running == {KEEP_ALIVE_S}
    assert await line.take(ask(0)) == {KEEP_ALIVE_S}  # more requests win no time
    line.protocol.resume_writing()
    assert line.running == set()
    line.unsent = 1
    line.protocol.transport.close()
    assert line.running == {KEEP_ALIVE_S}
    assert await line.pass_time() == set()
    assert line.ended


async def test_a_head_without_end_is_not_kept() -> None:
    line = Line()
    await line.take(ask(0)[:-2] + b"x: " + b"y" * (HEAD_BYTES_MAX - len(ask(0)) - 1))
    assert not line.is_closing()
    await line.take(b"y")
    assert line.is_closing()
