"""Simulates one sandbox phone, whose owner answers requests to pay, reversals and consents with a fixed behaviour."""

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
POLL_S = 5.0  # polling finds requests that came through another edge
CONSENTS_KEPT_MAX = 40  # below an account's limit; the phone cancels older consents to make room
_CODE_OPERATOR = 1_001  # the transfer code that `kibubu transfer` uses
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
        """Wait until the phone has answered its earlier requests, and wake it when the block ends.

        A customer may have only a few open requests, and a test may send hundreds.
        """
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
                _log.info("a sandbox phone could not answer its requests and will try again later: %s", error)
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
        # Decline a request that is still open, or the phone would retry it at every poll.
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
        """Return the PIN that this phone enters.

        Before a wrong PIN, it checks its balance with the right one, so that the failed attempts never lock the
        account.
        """
        if self.behaviour != "wrong_pin":
            return self._pin
        check = payments_pb2.CheckBalanceRequest(
            request_id=id_bytes(new_id()), msisdn=self.msisdn, currency=self.currency, pin=self._pin
        )
        await self._client.check_balance(check)
        return self._pin[:-1] + str(9 - int(self._pin[-1]))

    async def _empty_account(self) -> None:
        """Transfer the phone's available balance back to the sandbox's funds, so that its next payment fails."""
        handles = [
            ledger_pb2.Handle(key="msisdn", value=self.msisdn),
            ledger_pb2.Handle(key="system", value=f"{self.currency}/sandbox"),
            ledger_pb2.Handle(key="system", value=f"{self.currency}/issuance"),  # funded an earlier release's sandbox
        ]
        own, *sources = (await self._client.lookup_accounts(ledger_pb2.LookupAccountsRequest(handles=handles))).accounts
        issuer = sources[0] if sources[0].account_number else sources[1]
        if own.available_minor > 0:
            transfer = pack_transfer(
                new_id(), own.account_number, issuer.account_number, own.available_minor,
                ledger=own.ledger, code=_CODE_OPERATOR, narrative=b"sandbox",
            )  # fmt: skip
            await self._client.transfer(transfer)
