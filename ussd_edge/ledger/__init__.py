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
    AskForPayment,
    Asking,
    AskOfAccount,
    AskOfConsent,
    AskOfCustomer,
    AskOfHint,
    AskOfList,
    AskOfMemory,
    AskOfPayment,
    AskProfile,
    AskQuote,
    Result,
)
from ussd_edge.promises import Promises
from ussd_edge.step_ids import StepIds


class LedgerAnswers:
    """Answers for one step of a session."""

    def __init__(self, holder: Holder, ids: StepIds, promises: Promises) -> None:
        self._holder, self._ids, self._promises = holder, ids, promises

    async def run(self, asking: Asking[Result], until_s: float) -> Result:
        try:
            ask = next(asking)
            while True:
                ask = asking.send(await self.answer(ask, until_s))
        except StopIteration as stop:
            result: Result = stop.value
            return result

    async def answer(self, ask: Ask, until_s: float) -> Answer:
        """Gives up on the ledger at `until_s`, a time of the event loop's clock."""
        if isinstance(ask, AskOfMemory):
            return await self._promises.answer(ask)
        if isinstance(ask, AskOfHint):
            until_s = min(until_s, asyncio.get_running_loop().time() + HINT_DEADLINE_S)
        try:
            async with asyncio.timeout_at(until_s):
                return await self._dispatch(ask)
        except (UnknownOutcomeError, TimeoutError):
            return Answer(NOT_APPLIED if isinstance(ask, AskQuote | AskOfList | AskOfHint) else UNKNOWN)
        except (NotAppliedError, InvalidRequestError):
            return Answer(NOT_APPLIED)

    async def _dispatch(self, ask: AskProfile | AskOfPayment | AskOfAccount | AskOfCustomer | AskOfConsent) -> Answer:
        if isinstance(ask, AskProfile):
            return Answer("ok", profile=await self._holder.profile())
        if isinstance(ask, AskOfPayment):
            return await PaymentAnswers(self._holder, self._ids, self._promises).answer(ask)
        if isinstance(ask, AskBalance | AskForPayment | AskOfCustomer | AskApproveConsent):
            self._ids.is_number_reused = await self._promises.is_number_reused()
        if isinstance(ask, AskOfAccount):
            return await account.answer(self._holder, self._ids, ask)
        if isinstance(ask, AskOfConsent):
            return await consents.answer(self._holder, self._ids, ask)
        return await customers.answer(self._holder, self._ids, ask)
