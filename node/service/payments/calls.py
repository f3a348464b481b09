"""Calls that wait for the outcomes of their payments."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import groupby, repeat
from typing import Any

from kibubu.payments.v1 import payments_pb2

from node.service.limits import OUTCOME_WAIT_S
from node.service.payments.fast_path.cleared import Packed
from node.service.payments.retries import Result
from node.service.rpc.actors import current_actor
from node.service.rpc.errors import ServiceError, UnknownOutcomeError

Asked = tuple[payments_pb2.MakePaymentRequest, payments_pb2.Payment]  # protobuf makes a field anew whenever it is read
Answer = Result | Packed


class Call:
    """Payments that came in one call: one future and one time limit for all of them, not for each."""

    __slots__ = ("_answers", "_future", "_missing", "actor")

    def __init__(self, payments: int) -> None:
        self._answers: list[Answer | None] = [None] * payments
        self._missing = payments
        self.actor = current_actor()
        self._future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def put(self, index: int, result: Answer) -> None:
        self._answers[index] = result
        self._missing -= 1
        if not self._missing:
            self._end()

    def fail(self, error: Exception) -> None:
        if not self._future.done():
            self._future.set_exception(error)

    def _end(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def answers(self) -> list[Answer]:
        if self._missing:
            limit = self._future.get_loop().call_later(OUTCOME_WAIT_S, self._end)
            try:
                await self._future
            finally:
                limit.cancel()
        unknown = UnknownOutcomeError("no outcome in time; ask again with the same id")
        return [answer if answer is not None else unknown for answer in self._answers]


Seat = tuple[Call, int]  # where a payment's answer goes


class Arrived:
    """Calls whose requests no round has looked at yet."""

    def __init__(self) -> None:
        self._calls: deque[tuple[Call, Sequence[Asked]]] = deque()
        self._payments = 0

    def __len__(self) -> int:
        return self._payments

    def add(self, call: Call, asked: Sequence[Asked]) -> None:
        self._calls.append((call, asked))
        self._payments += len(asked)

    def take(self, payments_max: int) -> tuple[list[Asked], list[Seat]]:
        """The oldest calls, each whole."""
        every: list[Asked] = []
        seats: list[Seat] = []
        while self._calls and len(every) + len(self._calls[0][1]) <= payments_max:
            call, asked = self._calls.popleft()
            every += asked
            seats += zip(repeat(call), range(len(asked)))
        self._payments -= len(every)
        return every, seats


def response_of(answers: Sequence[Answer]) -> payments_pb2.MakePaymentsResponse:
    response = payments_pb2.MakePaymentsResponse()
    groups: Iterable[tuple[type, Iterable[Any]]] = groupby(answers, type)
    for kind, alike in groups:
        if kind is bytes:
            response.MergeFromString(b"".join(alike))
        elif issubclass(kind, ServiceError):
            for error in alike:
                response.items.add(error_code=error.code.value[0], error_message=str(error))
        else:
            for outcome in alike:
                response.items.add(outcome=outcome)
    return response
