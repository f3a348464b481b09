"""Provides the development features of an edge: simulated phones, and API keys that callers create themselves.

A phone answers requests to pay, reversals and consents with a fixed behaviour, through the calls that a USSD edge
makes.

The sandbox calls the nodes with its own operator certificate. A USSD edge's certificate would be blocked for its many
wrong PINs, and could not create keys.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Literal

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, Party
from kibubu.business.v1.keys_pb2 import Key, PutKeyRequest
from kibubu.business.v1.operations_pb2 import Answer, Submission
from kibubu.consents.v1 import consents_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.payments.v1.payments_pb2 import Payment

from api_edge.refusals import invalid, rate_limited, refused
from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_client.ids import id_bytes, new_id
from kibubu_client.phones import currency_of_phone, normalised
from kibubu_client.records import pack_transfer

Behaviour = Literal["pays", "wrong_pin", "cancels", "no_answer", "too_little_money"]
POLL_S = 5.0  # polling finds requests that came through another edge
CONSENTS_KEPT_MAX = 40  # below an account's limit; the phone cancels older consents to make room
_CODE_OPERATOR = 1_001  # the transfer code that `kibubu transfer` uses
_log = logging.getLogger("kibubu.api")

BUSINESS = "sandbox"  # only this business's keys may be copied
SIMULATIONS_AT_ONCE_MAX = 100
EXAMPLE_PHONE = "44012345678"  # GSMA's examples use it; it is not a valid mobile number, so no account can have it


class Phone:
    def __init__(self, client: Client, msisdn: str, currency: str, pin: str, behaviour: Behaviour) -> None:
        self.msisdn, self.currency, self.behaviour = msisdn, currency, behaviour
        self._client, self._pin = client, pin
        self._woken, self._is_idle, self._turn = asyncio.Event(), asyncio.Event(), asyncio.Lock()

    def wake(self) -> None:
        self._is_idle.clear()
        self._woken.set()

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait until the phone has answered its earlier requests, and wake it when the block ends.

        A customer may have only a few open requests, and a test may send hundreds.
        """
        async with self._turn:
            await self._is_idle.wait()
            yield
            self.wake()

    async def run(self) -> None:
        while True:
            self._woken.clear()
            try:
                await self._answer_all()
            except KibubuError as error:
                _log.info("a sandbox phone could not answer its requests and will try again later: %s", error)
            if not self._woken.is_set():
                self._is_idle.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._woken.wait()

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


class Sandbox:
    def __init__(self, make_client: Callable[[], Client], pin: str, behaviours: Mapping[str, Behaviour]) -> None:
        self._make_client, self._pin, self._behaviours = make_client, pin, behaviours
        self._phones: dict[str, Phone] = {}
        self._simulations = 0

    async def run(self, _edge: object) -> None:
        async with self._make_client() as self._client, asyncio.TaskGroup() as self._tasks:
            for msisdn, behaviour in self._behaviours.items():
                self._phones[msisdn] = Phone(self._client, msisdn, currency_of_phone(msisdn), self._pin, behaviour)
                self._tasks.create_task(self._phones[msisdn].run())
            await asyncio.Future()

    def replace_example_phone(self, party: Party) -> None:
        """Replace the phone number of GSMA's examples with the first sandbox phone that pays."""
        if party.kind == "msisdn" and party.number.lstrip("+ ") == EXAMPLE_PHONE:
            party.number = next((msisdn for msisdn, does in self._behaviours.items() if does == "pays"), party.number)

    async def submit(self, client: Client, submission: Submission) -> Answer:
        """Submit an order through the edge's client, and wake the sandbox phones that may have to answer it."""
        order = submission.order
        parties = [order.pay.payer, order.pay.payee, order.quotation.payer, order.quotation.payee]
        for party in (*parties, *(row.payee for row in order.submit_batch.rows or submission.batch_slice.rows)):
            self.replace_example_phone(party)
        number = order.pay.payer.number or order.ask_consent.account.number
        payer = self._phones.get(normalised(number, order.pay.currency or order.ask_consent.currency))
        async with payer.turn() if payer else contextlib.nullcontext():
            answer = await client.submit_operation(submission)
        if not (number or answer.operation.ended_at_once):
            for phone in self._phones.values():
                phone.wake()
        return answer

    async def simulate(self, payment: Payment, phone_field: str) -> None:
        """Start a payment from a sandbox phone and return without its outcome.

        The outcome is not awaited, because the caller's own server may first have to validate the payment.
        """
        phone = self._phones.get(payment.payer_msisdn)
        if phone is None or phone.behaviour != "pays":
            paying = ", ".join(msisdn for msisdn, behaviour in self._behaviours.items() if behaviour == "pays")
            raise invalid(phone_field, f"must be a phone of the sandbox that pays: {paying}")
        quote = await self._client.quote(payment)
        if quote.status:
            field = "reference" if quote.status_name == "reference_malformed" else "amount_minor"
            raise invalid(field, quote.status_name.replace("_", " "))
        if self._simulations >= SIMULATIONS_AT_ONCE_MAX:
            raise rate_limited(f"{SIMULATIONS_AT_ONCE_MAX} simulated payments are under way.", 1)
        self._simulations += 1
        self._tasks.create_task(self._pay(phone, payment))

    async def _pay(self, phone: Phone, payment: Payment) -> None:
        with contextlib.suppress(KibubuError):  # a failed payment simply produces no confirmation
            await phone.pay(payment)
        self._simulations -= 1

    async def copy_key(self, original: Key, key_id: str, field: str) -> str:
        """Create a key with the same access as `original`, or give an existing copy a new secret.

        Returns the secret.
        """
        before = await self._client.get_key(key_id)
        holder = f"copy of {original.key_id}"
        if original.business != BUSINESS or (before.version and before.holder != holder):
            raise refused(REASON_FORBIDDEN, field, "only the sandbox's keys can be copied, and only to an unused ID")
        request = PutKeyRequest(key=original, secret=secrets.token_hex(16))
        request.key.key_id, request.key.holder, request.key.version = key_id, holder, before.version
        if (await self._client.put_key(request)).proposal_id:
            raise refused(REASON_FORBIDDEN, field, "in this cluster a new key needs a second operator's approval")
        return request.secret
