"""Sends the reads that only prepare a USSD screen to the followers, in batches over long-lived streams.

These reads never fail and never wait long. If no node answers promptly and with recent data, a read returns None and
the caller asks the leader instead. The same happens with nodes that predate this service.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Sequence
from typing import Any

import grpc
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.screens.v1 import screens_pb2, screens_pb2_grpc

from kibubu_client.batching import Batcher
from kibubu_client.leader import LeaderCaller
from kibubu_client.payments import HABITS_IN_CALL_MAX

READS_IN_REQUEST_MAX = 512
REQUEST_INTERVAL_S = 0.008  # one request costs as much as ten reads in it, so a busy client batches them
ANSWER_S_MAX = 0.5  # after this long, the client switches to another node
SEARCH_EVERY_S = 0.5  # how often to try the other nodes while a follower is missing
REQUESTS_IN_TURN = 128  # about a second of a busy client; related reads then find the same follower's caches
POSITION_AGE_S = 0.5  # a node must have applied every payment that this client saw confirmed twice this long ago
_FAILURES = (grpc.RpcError, grpc.aio.UsageError, asyncio.InvalidStateError, TimeoutError)
Read = p.Phone | p.Payment | p.HabitsQuery


class _Stream:
    """One open stream to one node. It carries one request at a time."""

    def __init__(self, node: int, channel: grpc.aio.Channel) -> None:
        self.node = node
        self._call: Any = screens_pb2_grpc.ScreenReadsServiceStub(channel).Read()
        self.is_leader = self.is_lagging = False

    async def ask(self, request: screens_pb2.ReadRequest) -> screens_pb2.ReadResponse | None:
        """Return the response. If there is no usable one, close the stream and return None."""
        response = None
        try:
            async with asyncio.timeout(ANSWER_S_MAX):
                await self._call.write(request)
                response = await self._call.read()
        except _FAILURES:
            pass
        except asyncio.CancelledError:  # gRPC also raises this when the stream or its channel has been closed
            if (task := asyncio.current_task()) is not None and task.cancelling():
                self.close()
                raise
        if isinstance(response, screens_pb2.ReadResponse):
            self.is_leader = response.is_leader
            if not response.is_lagging:
                return response
            self.is_lagging = True
        self.close()
        return None

    def close(self) -> None:
        self._call.cancel()


class ScreenReads:
    """The client for screen reads. The followers take turns, and the leader is used only while none answers."""

    def __init__(self, nodes: LeaderCaller) -> None:
        self._nodes = nodes
        self._batcher = Batcher[Read, Any](self._send, weight_max=READS_IN_REQUEST_MAX, in_flight_max=1)
        self._batcher.interval_s = REQUEST_INTERVAL_S
        self._streams: list[_Stream] = []  # at most one to each node, in a random order
        self._requests = 0
        self._searching: asyncio.Task[None] | None = None
        self._position_seen = self._position_ageing = self._position_min = 0
        self._aged_at_s = self._seen_at_s = 0.0

    def start(self) -> None:
        """Look for followers in the background, unless all are in use."""
        if not self._has_all_followers() and (self._searching is None or self._searching.done()):
            self._searching = asyncio.get_running_loop().create_task(self._search())

    def dial(self, phone: p.Phone) -> asyncio.Future[screens_pb2.Dial | None]:
        return self._batcher.submit(phone)

    def quote(self, payment: p.Payment) -> asyncio.Future[p.QuotePaymentResponse | None]:
        """Return a future quote. It is also None if the quote would refuse the payment or warn of a duplicate."""
        return self._batcher.submit(payment)

    def habits(self, query: p.HabitsQuery) -> asyncio.Future[p.Habits | None]:
        return self._batcher.submit(query, weight=READS_IN_REQUEST_MAX // HABITS_IN_CALL_MAX)

    def note_position(self, position: int) -> None:
        """Record a log position that the leader has confirmed.

        A follower cannot notice by itself that the leader's messages reach it late, but it can be asked to have applied
        this position.
        """
        if position > self._position_seen:
            self._position_seen, self._seen_at_s = position, time.monotonic()

    async def close(self) -> None:
        await self._batcher.close()
        if self._searching is not None:
            self._searching.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._searching
        for stream in self._streams:
            stream.close()

    def _followers(self) -> list[_Stream]:
        return [one for one in self._streams if not one.is_leader]

    def _has_all_followers(self) -> bool:
        return len(self._followers()) >= max(len(self._nodes.channels) - 1, 1)

    def _request(self) -> screens_pb2.ReadRequest:
        now_s = time.monotonic()
        if now_s - self._seen_at_s >= POSITION_AGE_S:
            self._position_min = self._position_ageing = self._position_seen
        elif now_s - self._aged_at_s >= POSITION_AGE_S:
            self._position_min, self._position_ageing = self._position_ageing, self._position_seen
            self._aged_at_s = now_s
        return screens_pb2.ReadRequest(position_min=self._position_min)

    async def _send(self, reads: list[Read]) -> list[Any]:
        response = None
        if streams := self._followers() or self._streams:
            stream, request = streams[self._requests // REQUESTS_IN_TURN % len(streams)], self._request()
            self._requests += 1
            request.dials.extend([one for one in reads if type(one) is p.Phone])
            request.quotes.extend([one for one in reads if type(one) is p.Payment])
            request.habits.extend([one for one in reads if type(one) is p.HabitsQuery])
            response = await stream.ask(request)
            if response is None and stream in self._streams:
                self._streams.remove(stream)
        self.start()
        return [None] * len(reads) if response is None else answers_in(response, reads)

    async def _search(self) -> None:
        """Try the nodes that are not known as followers, until all followers answer."""
        while True:
            others = [*set(range(len(self._nodes.channels))) - {one.node for one in self._followers()}]
            for node in random.sample(others, len(others)):
                await self._try(node)
                if self._has_all_followers():
                    return
            await asyncio.sleep(SEARCH_EVERY_S)

    async def _try(self, node: int) -> None:
        """Open a stream to a node. It replaces an earlier one only if the node no longer leads."""
        stream = _Stream(node, self._nodes.channels[node])
        if await stream.ask(self._request()) is None:
            # If no node has the position, the cluster may have been restored to an earlier state.
            if stream.is_leader and stream.is_lagging and not self._followers():
                self._position_seen = self._position_ageing = self._position_min = 0
            return
        if (earlier := next((one for one in self._streams if one.node == node), None)) is not None:
            if stream.is_leader:
                stream.close()
                return
            earlier.close()
            self._streams.remove(earlier)
        self._streams.append(stream)


def answers_in(response: screens_pb2.ReadResponse, reads: Sequence[Read]) -> list[Any]:
    """Return the answers in the order of the reads."""
    answers = {
        p.Phone: iter(response.dials),
        p.Payment: iter([one if one.status_name else None for one in response.quotes]),
        p.HabitsQuery: iter(response.habits),
    }
    return [next(answers[type(one)]) for one in reads]
