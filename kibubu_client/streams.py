"""Sends frequent unary calls over reusable streams (proto/kibubu/streams), which takes about half the CPU.

A request uses a stream only if one is open and free. Otherwise it is an ordinary unary call, so no request waits for a
stream, and nodes of earlier releases, which serve none, need no special case.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Generator
from contextlib import suppress
from typing import Any

import grpc
from kibubu.streams.v1 import streams_pb2

STREAMED_METHODS = frozenset(streams_pb2.DESCRIPTOR.services_by_name["StreamsService"].methods_by_name)
ACCEPTED_KEY = "kibubu-stream"
STREAMS_MAX = 4  # for one method of one node
IDLE_S = 0.5  # streams are opened for calls that are closer together, and closed after one to two times this long
CLOSE_S_MAX = 0.1  # how long closing waits for the node to end the idle streams
REFUSED_PAUSE_S = 10.0  # before a node that has refused a stream is asked for another


class StreamedMethod:
    """A replacement for a unary gRPC method that sends requests over streams when it can.

    `open_stream` starts a call of the equivalent streaming method.
    """

    def __init__(self, unary: Any, open_stream: Callable[[], Any]) -> None:
        self._unary, self._open_stream = unary, open_stream
        self._loop = asyncio.get_running_loop()
        self._streams: set[Any] = set()  # all open streams
        self._free: dict[Any, float] = {}  # when each idle stream became idle, oldest first
        self._opening: asyncio.Task[None] | None = None
        self._sweeping: asyncio.TimerHandle | None = None
        self._called_at = self._refused_at = -math.inf

    def __call__(self, request: Any, *, timeout: float, metadata: Any = None) -> Any:
        """Send a request and return a cancellable awaitable. A request with metadata always uses a unary call."""
        if metadata is None:
            while self._free:
                stream, _ = self._free.popitem()
                if not stream.done():
                    return _Exchange(stream, request, timeout, self._release)
            self._open_if_busy()
        return self._unary(request, timeout=timeout, metadata=metadata)

    async def close(self) -> None:
        """End the idle streams, and cancel those that are in use or whose node is slow.

        gRPC cannot wait for a cancelled stream, and logs an error if its event loop closes before the stream has ended.
        """
        self._refused_at = math.inf  # so that no more are opened
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_S_MAX):
                    if self._opening is not None:
                        await asyncio.wait([self._opening])
                    idle, self._free = self._free, {}
                    await asyncio.gather(*map(_end, idle), return_exceptions=True)
        finally:
            for waiting in (self._opening, self._sweeping, *self._streams):
                if waiting is not None:
                    waiting.cancel()

    def _open_if_busy(self) -> None:
        now = self._loop.time()
        is_busy, self._called_at = now - self._called_at < IDLE_S, now
        has_room = self._opening is None and len(self._streams) < STREAMS_MAX
        if is_busy and has_room and now - self._refused_at >= REFUSED_PAUSE_S:
            stream = self._open_stream()
            self._streams.add(stream)
            stream.add_done_callback(self._streams.discard)
            self._opening = self._loop.create_task(self._await_acceptance(stream))

    async def _await_acceptance(self, stream: Any) -> None:
        try:
            if ACCEPTED_KEY in await stream.initial_metadata():
                self._release(stream)
            else:
                self._refused_at = self._loop.time()
                stream.cancel()
        finally:
            self._opening = None

    def _release(self, stream: Any) -> None:
        self._free[stream] = self._loop.time()
        if self._sweeping is None:
            self._sweeping = self._loop.call_later(IDLE_S, self._close_idle)

    def _close_idle(self) -> None:
        for stream, since in list(self._free.items()):
            if self._loop.time() - since >= IDLE_S:
                del self._free[stream]
                stream.cancel()
        self._sweeping = self._loop.call_later(IDLE_S, self._close_idle) if self._free else None


class _Exchange:
    """One request and its response on a stream, which completes or fails like a unary call.

    Any failure also closes the stream. Otherwise a late response could be mistaken for that of the next request.
    """

    def __init__(self, stream: Any, request: Any, timeout_s: float, release: Callable[[Any], None]) -> None:
        self._stream, self._request, self._timeout_s, self._release = stream, request, timeout_s, release
        self._is_answered = self._is_late = False

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response().__await__()

    def cancel(self) -> None:
        if not self._is_answered:
            self._stream.cancel()

    def _time_out(self) -> None:
        self._is_late = True
        self.cancel()

    async def _response(self) -> Any:
        limit = asyncio.get_running_loop().call_later(self._timeout_s, self._time_out)
        try:
            await self._stream.write(self._request)
            response = await self._stream.read()
            self._is_answered = response is not grpc.aio.EOF and response is not None
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if not self._is_late or (task is not None and task.cancelling()):
                raise
            raise _error(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
        except asyncio.InvalidStateError:
            pass  # the stream had ended before the request was written
        finally:
            limit.cancel()
            self.cancel()
        if not self._is_answered:
            raise _error(grpc.StatusCode.UNAVAILABLE, "the stream ended without a response")
        self._release(self._stream)
        return response


async def _end(stream: Any) -> None:
    await stream.done_writing()
    await stream.code()


def _error(code: grpc.StatusCode, details: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=details)
