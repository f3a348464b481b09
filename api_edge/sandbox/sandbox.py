"""Provides the development features of an edge: simulated phones, and API keys that callers create themselves.

The sandbox calls the nodes with its own operator certificate. A USSD edge's certificate would be blocked for its many
wrong PINs, and could not create keys.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Mapping

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import Key, PutKeyRequest
from kibubu.business.v1.operations_pb2 import Answer, Submission
from kibubu.payments.v1.payments_pb2 import Payment

from api_edge.refusals import invalid, rate_limited, refused
from api_edge.sandbox.phones import Behaviour, Phone
from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_client.phones import currency_of_phone, normalised

BUSINESS = "sandbox"  # only this business's keys may be copied
SIMULATIONS_AT_ONCE_MAX = 100
EXAMPLE_PHONE = "44012345678"  # GSMA's examples use it; it is not a valid mobile number, so no account can have it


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
                phone.ring()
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
            raise refused(
                common.REASON_FORBIDDEN, field, "only the sandbox's keys can be copied, and only to an unused ID"
            )
        request = PutKeyRequest(key=original, secret=secrets.token_hex(16))
        request.key.key_id, request.key.holder, request.key.version = key_id, holder, before.version
        if (await self._client.put_key(request)).proposal_id:
            raise refused(
                common.REASON_FORBIDDEN, field, "in this cluster a new key needs a second operator's approval"
            )
        return request.secret
