"""Sends the menu's requests to the ledger, under ids that are the same when a gateway retries."""

from __future__ import annotations

import asyncio

from kibubu_client import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from ussd_edge.ledger import account, consents, customers
from ussd_edge.ledger.holder import Holder
from ussd_edge.ledger.payments import PaymentAnswers
from ussd_edge.limits import HINT_DEADLINE_S
from ussd_edge.menu.answers import NOT_APPLIED, UNKNOWN, Answer
from ussd_edge.menu.asks import (
    Ask,
    AskApproveConsent,
    AskBalance,
    AskFirstQuote,
    AskForPayment,
    AskHabits,
    Asking,
    AskOfAccount,
    AskOfConsent,
    AskOfCustomer,
    AskOffer,
    AskOfHint,
    AskOfList,
    AskOfMemory,
    AskOfPayment,
    AskProfile,
    AskQuote,
    Result,
)
from ussd_edge.menu.orders import Kind
from ussd_edge.promises import Promises
from ussd_edge.records import Records
from ussd_edge.sessions import Origin
from ussd_edge.step_ids import StepIds

_HABITS_OF_SEND = AskHabits(Kind.SEND_MONEY)
_ONLY_READS = (AskQuote, AskFirstQuote, AskOfHint, AskOfList)


class LedgerAnswers:
    """Answers the menu in one step of a session."""

    __slots__ = ("_holder", "_origin", "_promises", "_records")

    def __init__(self, holder: Holder, records: Records, origin: Origin) -> None:
        self._holder, self._records, self._origin = holder, records, origin
        self._promises = Promises(records, origin, holder.msisdn)

    async def run(self, asking: Asking[Result], until_s: float) -> Result:
        """Drive the menu to its result. Ledger calls are given up at `until_s`, a time of the event loop's clock."""
        holder = self._holder
        try:
            ask = next(asking)
            while True:
                if type(ask) is AskOffer:
                    answer = await self._promises.offer(ask)
                elif type(ask) is AskProfile and holder.profile is not None:
                    answer = Answer("ok", profile=holder.profile)
                elif holder.payees is not None and ask == _HABITS_OF_SEND:
                    answer = account.recent_payees(holder.payees)
                else:
                    answer = await self.answer(ask, until_s)
                ask = asking.send(answer)
        except StopIteration as stop:
            result: Result = stop.value
            return result

    async def answer(self, ask: Ask, until_s: float) -> Answer:
        if isinstance(ask, AskOfMemory):
            return await self._promises.answer(ask)
        if isinstance(ask, AskOfHint):
            until_s = min(until_s, asyncio.get_running_loop().time() + HINT_DEADLINE_S)
        elif not isinstance(ask, _ONLY_READS):
            self._holder.use_leader()
        try:
            async with asyncio.timeout_at(until_s):
                return await self._dispatch(ask)
        except (UnknownOutcomeError, TimeoutError):
            return Answer(NOT_APPLIED if isinstance(ask, AskQuote | AskOfList | AskOfHint) else UNKNOWN)
        except (NotAppliedError, InvalidRequestError):
            return Answer(NOT_APPLIED)

    async def _dispatch(self, ask: AskProfile | AskOfPayment | AskOfAccount | AskOfCustomer | AskOfConsent) -> Answer:
        holder, ids = self._holder, StepIds(self._origin, self._holder.msisdn, self._records.clock_ms())
        if isinstance(ask, AskOfPayment):
            return await PaymentAnswers(holder, ids, self._promises).answer(ask)
        if isinstance(ask, AskProfile):
            return Answer("ok", profile=await holder.read_profile())
        if isinstance(ask, AskBalance | AskForPayment | AskOfCustomer | AskApproveConsent):
            ids.is_number_reused = await self._promises.is_number_reused()
        if isinstance(ask, AskOfAccount):
            return await account.answer(holder, ids, ask)
        if isinstance(ask, AskOfConsent):
            return await consents.answer(holder, ids, ask)
        return await customers.answer(holder, ids, ask)
