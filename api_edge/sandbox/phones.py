"""One phone of the sandbox, and what its owner does with whatever waits there."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from typing import Literal

from kibubu.consents.v1 import consents_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.payments.v1.payments_pb2 import Payment

from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_client.ids import id_bytes, new_id
from kibubu_client.records import pack_transfer

Behaviour = Literal["pays", "wrong_pin", "cancels", "no_answer", "too_little_money"]
POLL_S = 5.0  # for what did not come through this edge
CONSENTS_KEPT_MAX = 40  # fewer than an account may have: the owner ends the oldest, so there is always room
_CODE_OPERATOR = 1_001  # as of `kibubu transfer`
_log = logging.getLogger("kibubu.api")


class Phone:
    def __init__(self, client: Client, msisdn: str, currency: str, pin: str, behaviour: Behaviour) -> None:
        self.msisdn, self.currency, self.behaviour = msisdn, currency, behaviour
        self._client, self._pin = client, pin
        self._rings, self._is_idle, self._turn = asyncio.Event(), asyncio.Event(), asyncio.Lock()

    def ring(self) -> None:
        self._is_idle.clear()
        self._rings.set()

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """A customer may have few open requests, and a test sends hundreds. So each waits for the answer before."""
        async with self._turn:
            await self._is_idle.wait()
            yield
            self.ring()

    async def run(self) -> None:
        while True:
            self._rings.clear()
            try:
                await self._answer_all()
            except KibubuError as error:
                _log.info("a phone of the sandbox tries again later: %s", error)
            if not self._rings.is_set():
                self._is_idle.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._rings.wait()

    async def pay(self, payment: Payment) -> payments_pb2.Outcome:
        payment.payment_id, payment.payer_msisdn, payment.currency = id_bytes(new_id()), self.msisdn, self.currency
        if self.behaviour == "too_little_money" and payment.kind != payments_pb2.PAYMENT_KIND_REVERSAL:
            await self._empty_account()
        return await self._client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=await self._typed_pin()))

    async def _answer_all(self) -> None:
        if self.behaviour == "no_answer":
            return
        waiting = await self._client.waiting(self.msisdn, self.currency)
        for request in waiting.requests:
            await self._answer_request(request.pay_request_id)
        for reversal in waiting.reversals if self.behaviour in ("pays", "too_little_money") else ():
            await self.pay(Payment(kind=payments_pb2.PAYMENT_KIND_REVERSAL, original_payment_id=reversal.payment_id))
        consents = await self._client.phone_consents(self.msisdn, self.currency)
        for consent in consents[CONSENTS_KEPT_MAX:]:
            await self._client.end_consent(self.msisdn, self.currency, consent.number)
        for consent in consents[:CONSENTS_KEPT_MAX]:
            if consent.state == consents_pb2.CONSENT_STATE_WAITING:
                await self._answer_consent(consent.number)

    async def _answer_request(self, request_id: bytes) -> None:
        payment = Payment(kind=payments_pb2.PAYMENT_KIND_PAY_REQUEST, original_payment_id=request_id)
        if self.behaviour != "cancels" and (await self.pay(payment)).receipt:
            return
        # One that a failed try leaves open would be tried again at every look.
        if (await self._client.pay_request(request_id)).state == payments_pb2.PAY_REQUEST_STATE_OPEN:
            await self._client.decline_pay_request(request_id, self.msisdn)

    async def _answer_consent(self, number: int) -> None:
        if self.behaviour != "cancels":
            approval = consents_pb2.ApproveConsentRequest(
                request_id=id_bytes(new_id()), msisdn=self.msisdn, currency=self.currency, number=number,
                pin=await self._typed_pin(),
            )  # fmt: skip
            await self._client.approve_consent(approval)
        if self.behaviour in ("cancels", "wrong_pin"):
            await self._client.end_consent(self.msisdn, self.currency, number)

    async def _typed_pin(self) -> str:
        """Before a wrong one the owner checks the balance with the right one, so the tries never add up to a lock."""
        if self.behaviour != "wrong_pin":
            return self._pin
        check = payments_pb2.CheckBalanceRequest(
            request_id=id_bytes(new_id()), msisdn=self.msisdn, currency=self.currency, pin=self._pin
        )
        await self._client.check_balance(check)
        return self._pin[:-1] + str(9 - int(self._pin[-1]))

    async def _empty_account(self) -> None:
        """Whatever it was paid meanwhile goes back to the issuer."""
        handles = [
            ledger_pb2.Handle(key="msisdn", value=self.msisdn),
            ledger_pb2.Handle(key="system", value=f"{self.currency}/issuance"),
        ]
        own, issuer = (await self._client.lookup_accounts(ledger_pb2.LookupAccountsRequest(handles=handles))).accounts
        if own.available_minor > 0:
            transfer = pack_transfer(
                new_id(), own.account_number, issuer.account_number, own.available_minor,
                ledger=own.ledger, code=_CODE_OPERATOR, narrative=b"sandbox",
            )  # fmt: skip
            await self._client.transfer(transfer)
