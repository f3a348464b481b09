"""Passes look-ups from waiting payers to the connectors, and the partners' answers back. All of it is in memory."""

from __future__ import annotations

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from kibubu.rails.v1 import rails_pb2 as pb

from node.service import sources

ANSWER_S = 5.0  # how long a payer waits for the partner
CLAIM_WAIT_S = 1.0  # how long a connector's call waits for a look-up
REPEATED_NS = 120 * 10**9  # how long an answer is repeated, so that all screens of a USSD session show the same
WAITING_MAX = 2_000  # for each partner, so that one that hangs cannot crowd out the others
REMEMBERED_MAX = 100_000
_UNAVAILABLE = pb.LookupAnswer(result=pb.LOOKUP_RESULT_UNAVAILABLE)


class Asked(NamedTuple):
    time_ns: int
    answer: asyncio.Future[pb.LookupAnswer]


class Lookups:
    def __init__(self, time_ns: Callable[[], int]) -> None:
        self._time_ns = time_ns
        self._asked: OrderedDict[bytes, Asked] = OrderedDict()  # by subject, oldest first
        self._unclaimed: defaultdict[str, dict[bytes, tuple[pb.Claim, float]]] = defaultdict(dict)  # by look-up ID
        self._waiting: dict[bytes, tuple[str, bytes, Asked]] = {}  # the partner and the subject, by look-up ID
        self._waiting_counts: defaultdict[str, int] = defaultdict(int)
        self._arrived = asyncio.Event()

    def earlier(self, subject: bytes) -> Asked | None:
        """Return a recent or running look-up of the same subject."""
        asked = self._asked.get(subject)
        return asked if asked is not None and self._time_ns() < asked.time_ns + REPEATED_NS else None

    def ask(self, subject: bytes, payment: pb.Claim) -> Asked:
        """Queue a look-up. Its answer arrives within ANSWER_S, and other payers may share it, so never cancel it."""
        loop, partner = asyncio.get_running_loop(), payment.partner
        asked = Asked(self._time_ns(), loop.create_future())
        if self._waiting_counts[partner] >= WAITING_MAX:
            asked.answer.set_result(_UNAVAILABLE)
            return asked
        self._asked[subject] = asked
        self._asked.move_to_end(subject)
        while len(self._asked) > REMEMBERED_MAX or self.earlier(next(iter(self._asked))) is None:
            self._asked.popitem(last=False)
        lookup_id = sources.random_bytes(16)
        self._unclaimed[partner][lookup_id] = payment, loop.time() + ANSWER_S
        self._waiting[lookup_id] = partner, subject, asked
        self._waiting_counts[partner] += 1
        timer = loop.call_later(ANSWER_S, self._end, lookup_id, _UNAVAILABLE)
        asked.answer.add_done_callback(lambda _: timer.cancel())
        self._arrived.set()
        self._arrived = asyncio.Event()
        return asked

    async def claim(self, partners: Sequence[str], count_max: int) -> list[pb.Lookup]:
        """Take the oldest look-ups of these partners. If there are none, wait for up to CLAIM_WAIT_S."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CLAIM_WAIT_S):
                while not any(self._unclaimed.get(partner) for partner in partners):
                    await self._arrived.wait()
        now_s, taken = asyncio.get_running_loop().time(), list[pb.Lookup]()
        for partner in partners:
            queue = self._unclaimed.get(partner, {})
            for lookup_id in [*queue][: count_max // len(partners)]:
                payment, end_s = queue.pop(lookup_id)
                taken.append(
                    pb.Lookup(lookup_id=lookup_id, payment=payment, timeout_ms=max(int(1e3 * (end_s - now_s)), 1))
                )
        return taken

    def answer(self, answers: Iterable[pb.LookupAnswer]) -> None:
        for answer in answers:
            self._end(answer.lookup_id, answer)

    def _end(self, lookup_id: bytes, answer: pb.LookupAnswer) -> None:
        if lookup_id not in self._waiting:
            return
        partner, subject, asked = self._waiting.pop(lookup_id)
        self._waiting_counts[partner] -= 1
        self._unclaimed[partner].pop(lookup_id, None)
        if answer.result not in (pb.LOOKUP_RESULT_FOUND, pb.LOOKUP_RESULT_NOT_FOUND):  # The next attempt may succeed.
            self._asked.pop(subject, None)
        kept = pb.LookupAnswer()
        kept.CopyFrom(answer)  # A part of a message would keep the whole request in memory.
        asked.answer.set_result(kept)
