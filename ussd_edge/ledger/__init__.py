"""This package sends the menu's queries to the ledger, with IDs that stay the same when a gateway retries.

One timer cancels all ledger calls at their deadlines.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any, TypeVar, get_args

from kibubu_client import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from ussd_edge.ledger import account, calls
from ussd_edge.ledger.caches import InstitutionCache, PhoneReader
from ussd_edge.ledger.payments import PaymentAnswers
from ussd_edge.limits import HINT_DEADLINE_S
from ussd_edge.lockstep import NEXT_STAGE
from ussd_edge.menu import asks
from ussd_edge.menu.answers import NOT_APPLIED, SESSION_LOST, UNKNOWN, Answer
from ussd_edge.menu.asks import AskCall, Asking, AskOffer, AskPastPayees, AskProfile, AskRails, Result
from ussd_edge.menu.orders import Kind
from ussd_edge.session_memory import DroppedSessions, ShownScreens
from ussd_edge.sessions import Origin
from ussd_edge.step_ids import StepIds
from ussd_edge.store import Records

CallResult = TypeVar("CallResult")
CHECK_EVERY_S = 0.02  # so a call may end this much later than its deadline


# Sets of classes, because isinstance() with a union tries each member in turn.
_OF_MEMORY, _OF_PAYMENT = frozenset(get_args(asks.AskOfMemory)), frozenset(get_args(asks.AskOfPayment))
_HINTS = frozenset(get_args(asks.AskOfHint))
_READS = frozenset(get_args(asks.AskOfRead))  # a read that gets no answer has certainly changed nothing


class Deadlines:
    """Cancels ledger calls at their deadlines, with one timer for all of them.

    asyncio.timeout() sets and cancels a timer for each call, which costs more than building a screen.
    """

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._due_s: dict[asyncio.Task[Any] | None, float] = {}
        self._is_checking = False

    async def wait(self, call: Awaitable[CallResult], until_s: float) -> CallResult:
        """Return the call's result, or cancel it and raise TimeoutError at `until_s`, a time of the loop's clock. A
        task can wait for only one call at a time."""
        task = asyncio.current_task(self.loop)
        self._due_s[task] = until_s
        if not self._is_checking:
            self._is_checking = True
            self.loop.call_later(CHECK_EVERY_S, self._cancel_overdue)
        try:
            return await call
        except asyncio.CancelledError:
            if task is not None and task not in self._due_s and task.cancelling() == 1:
                raise TimeoutError from None
            raise
        finally:
            if self._due_s.pop(task, None) is None and task is not None:
                task.uncancel()

    def _cancel_overdue(self) -> None:
        now_s = self.loop.time()
        for task in [task for task, due_s in self._due_s.items() if due_s <= now_s and task is not None]:
            del self._due_s[task]
            task.cancel()
        self._is_checking = bool(self._due_s)
        if self._is_checking:
            self.loop.call_later(CHECK_EVERY_S, self._cancel_overdue)


class LedgerAnswers:
    """Answers the menu's requests in one session."""

    __slots__ = ("_deadlines", "_institutions", "_reader", "_records", "_shown", "origin")

    def __init__(
        self,
        reader: PhoneReader,
        records: Records,
        origin: Origin,
        deadlines: Deadlines,
        institutions: InstitutionCache,
    ) -> None:
        self._reader, self._records, self.origin = reader, records, origin
        self._deadlines, self._institutions = deadlines, institutions
        self._shown = ShownScreens(records, origin, reader.msisdn)

    async def run(self, asking: Asking[Result], until_s: float, *, in_stages: bool = False) -> Result:
        """Drive the menu to its result. Ledger calls are given up at `until_s`, a time of the event loop's clock.

        With `in_stages`, the step pauses before most queries and after each ledger call (see `Lockstep`). It
        also pauses wherever `asking` yields None.
        """
        reader, pauses = self._reader, in_stages
        try:
            ask: Any = next(asking)
            while True:
                kind = type(ask)
                if ask is None:
                    await NEXT_STAGE
                    ask, pauses = next(asking), False  # A query at the very start of a stage needs no second pause.
                    continue
                if kind is AskProfile and reader.profile is not None:
                    answer = Answer("ok", profile=reader.profile)
                elif kind is AskRails and self._institutions.first_call_ended.is_set():
                    answer = self._institutions.answer
                else:
                    if pauses:
                        await NEXT_STAGE
                    pauses = in_stages
                    if kind is AskOffer:
                        answer = await self._shown.offer(ask)
                    elif kind is AskPastPayees and ask.only is Kind.SEND_MONEY and reader.payees is not None:
                        answer = account.recent_payees(reader.payees)
                    else:
                        answer = await self.answer(ask, until_s)
                        if in_stages:
                            await NEXT_STAGE
                ask = asking.send(answer)
        except StopIteration as stop:
            result: Result = stop.value
            return result

    async def answer(self, ask: Any, until_s: float) -> Answer:
        kind, reader, records = type(ask), self._reader, self._records
        if kind in _OF_MEMORY:
            return await self._shown.answer(ask)
        if kind is asks.AskFirstQuote and await DroppedSessions(records).has_other_layout(reader.msisdn):
            return Answer(SESSION_LOST)  # the same keys may have led to the confirmation of another payment
        if kind in _HINTS:
            until_s = min(until_s, self._deadlines.loop.time() + HINT_DEADLINE_S)
        elif kind not in _READS:
            reader.use_leader()
        ids = StepIds(self.origin, reader.msisdn, records.clock_ms())
        is_payment = kind in _OF_PAYMENT
        call = PaymentAnswers(reader, ids, self._shown).answer(ask) if is_payment else self._dispatch(ask, ids)
        try:
            return await self._deadlines.wait(call, until_s)
        except UnknownOutcomeError, TimeoutError:
            return Answer(NOT_APPLIED if kind in _READS else UNKNOWN)
        except NotAppliedError, InvalidRequestError:
            return Answer(NOT_APPLIED)

    async def _dispatch(self, ask: asks.AskOfLedger, ids: StepIds) -> Answer:
        if isinstance(ask, AskRails):
            await self._institutions.first_call_ended.wait()
            return self._institutions.answer
        if isinstance(ask, AskProfile):
            return Answer("ok", profile=await self._reader.read_profile())
        # An ID from StepIds.of depends on whether the gateway has reused the session's ID. The check also stores
        # the ID's first use, which the reads of standing orders do too.
        if isinstance(ask, asks.AskBalance | asks.AskOfStandingOrder) or (isinstance(ask, AskCall) and ask.purpose):
            ids.is_session_id_reused = await self._shown.is_session_id_reused()
        if isinstance(ask, AskCall):
            return await calls.answer_call(self._reader.client, ids, ask)
        if isinstance(ask, asks.AskOfProduct):
            return await account.answer_product(self._reader, ask)
        return await account.answer_account(self._reader, ids, ask)
