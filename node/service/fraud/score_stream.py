"""Sends scoring requests to the fraud sidecar over one long-lived gRPC stream.

In Python, a separate call for each request takes about twice as long; `kibubu bench --fraud-cost` measures both.
Responses arrive in the order of the requests. A request that timed out keeps its place in the queue, and its late
response is discarded.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

import grpc
from kibubu.fraud.v1 import fraud_pb2

LAST_SHARE = 0.1  # the share of the timeout that is reserved for reading a response that has already arrived
Waiting = deque[asyncio.Future[fraud_pb2.ScoreResponse]]


class ScoreStream:
    def __init__(self, open_call: Callable[[], Any]) -> None:
        """`open_call` starts the bidirectional gRPC call, and is called again whenever the stream has ended."""
        self._open_call = open_call
        self._call: Any = None
        self._waiting: Waiting = deque()
        self._writing = asyncio.Lock()  # gRPC allows only one write at a time on a stream.
        self._readers: set[asyncio.Task[None]] = set()

    async def ask(
        self, question: fraud_pb2.ScoreRequest, timeout_s: float, meanwhile: Callable[[], None]
    ) -> fraud_pb2.ScoreResponse:
        """Send a request and return its response. `meanwhile` is called once the request has been sent.

        Raises TimeoutError, or AioRpcError if the stream ends first.
        """
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[fraud_pb2.ScoreResponse] = loop.create_future()
        async with asyncio.timeout(None) as limit:
            # If this process stalls, the timeout could expire while the response is waiting unread. The last part of
            # the timeout therefore starts only when the event loop runs again, which leaves time to read the response.
            last = LAST_SHARE * timeout_s
            timer = loop.call_later(timeout_s - last, lambda: limit.reschedule(loop.time() + last))
            try:
                async with self._writing:
                    call = self.open()
                    self._waiting.append(answer)
                    await call.write(question)  # A timeout during this write ends the stream.
                meanwhile()
                return await answer
            finally:
                timer.cancel()
                answer.cancel()

    def open(self) -> Any:
        """Return the open stream, starting a new one if necessary."""
        if self._call is None or self._call.done():
            self._call, self._waiting = self._open_call(), deque()
            reader = asyncio.create_task(_hand_out(self._call, self._waiting))
            self._readers.add(reader)
            reader.add_done_callback(self._readers.discard)
        return self._call

    async def close(self) -> None:
        if self._call is not None:
            self._call.cancel()
        await asyncio.gather(*self._readers)


async def _hand_out(call: Any, waiting: Waiting) -> None:
    """Pass each response to the oldest waiting request. When the stream ends, fail all requests that still wait."""
    try:
        while (answer := await call.read()) is not grpc.aio.EOF:
            # After an unparsable or unrequested response, later responses cannot be trusted.
            if answer is None or not waiting:
                call.cancel()
                break
            first = waiting.popleft()
            if not first.done():
                first.set_result(answer)
    except (grpc.aio.AioRpcError, asyncio.CancelledError):
        pass  # The status code is passed to the waiting requests below.
    error = grpc.aio.AioRpcError(
        await call.code(), grpc.aio.Metadata(), grpc.aio.Metadata(), details=await call.details()
    )
    for other in waiting:
        if not other.done():
            other.set_exception(error)
