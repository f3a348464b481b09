"""Implements CustomersService: registration, and setting, changing and resetting PINs.

The other modules of this package make the decisions. This one awaits the read barrier and the log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from functools import partial
from typing import Any

from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc
from kibubu.customers.v1.customers_pb2 import CustomerResponse

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.payments.kinds import OF_OWN_ACCOUNT, PIN_ALONE, KindTerms
from node.products.customers import first_pin, forgotten_pin, new_pin
from node.products.customers.back_office import BackOffice
from node.products.customers.decisions import (
    AUTHOR,
    ID_USED,
    CustomerDecision,
    DecisionLog,
    Fingerprint,
    fingerprint_under,
    refused,
)
from node.products.customers.names import BusinessNames
from node.products.customers.permits import Permit, Purpose, grant_of, permit_in, signed
from node.products.customers.registering import RegistrationRequest
from node.products.customers.registration_state import CustomerStates, Phone
from node.service.accounts import blocks
from node.service.accounts.customer_records import Answer
from node.service.accounts.identity import read_id_number
from node.service.approvals.proposals import Proposals
from node.service.limits import PERMIT_S
from node.service.payments.order import OK, Order
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of
from node.service.rpc.customer_statuses import CustomerStatus, name_of
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.service.settings.key_ring import keyed_hash

_FINISH = {Purpose.CHANGE: new_pin.change, Purpose.FIRST: first_pin.finish, Purpose.RESET: forgotten_pin.finish}


class CustomersServicer(customers_pb2_grpc.CustomersServiceServicer):
    def __init__(
        self, view: LedgerView, pipeline: PaymentPipeline, barrier: ReadBarrier, guard: Guard, admission: Admission
    ) -> None:
        self._view, self._pipeline, self._barrier, self._guard = view, pipeline, barrier, guard
        self._states = CustomerStates(view)
        self._business_names = BusinessNames(view.store, view.time_ns)
        self._log = DecisionLog(view, admission, guard)
        self._office = BackOffice(self._states, Proposals(view.store, admission, view.time_ns))

    async def GetStanding(self, request: customers_pb2.GetStandingRequest, context: Any) -> customers_pb2.Standing:
        async with self._guard.call("GetStanding", context):
            await self._barrier()
            return self._states.of(request.currency, request.msisdn)

    async def Register(self, request: customers_pb2.RegisterRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("Register", context, leader_only=True):
            businesses: Container[str] = ()
            # An agent reads the name from an ID document.
            if not request.agent_msisdn and request.currency in CURRENCIES:
                businesses = await asyncio.to_thread(self._business_names.current, CURRENCIES[request.currency].number)
            phone = await self._phone(request.currency, request.msisdn)
            validated = RegistrationRequest(self._states, request, businesses=businesses).validated()
            if request.validate_only:
                return self._response(validated)
            agent = self._states.phone(request.currency, request.agent_msisdn)
            fingerprint = self._log.fingerprint(
                "Register", request.request_id, phone.key, agent.key, request.name, *_parts(request.identity)
            )
            if self._log.first_answer(fingerprint) is None:
                if not validated.status and request.agent_msisdn:
                    validated = await self._judge_pin(fingerprint, agent, request.agent_pin, PIN_ALONE)
                if validated.status:
                    return self._response(validated)
            return await self._once(
                fingerprint, lambda: RegistrationRequest(self._states, request).decided(fingerprint.key), phone
            )

    async def CheckPin(self, request: customers_pb2.CheckPinRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("CheckPin", context, leader_only=True):
            phone = await self._phone(request.currency, request.msisdn)
            fingerprint = self._log.fingerprint("CheckPin", request.request_id, phone.key)
            return self._response(await self._judge_pin(fingerprint, phone, request.pin, OF_OWN_ACCOUNT), phone)

    async def _judge_pin(self, fingerprint: Fingerprint, phone: Phone, pin: str, terms: KindTerms) -> Answer:
        """Check a PIN in the same way as a payment's: the attempt is counted and logged.

        A retry with the same PIN is the same attempt, and one with another PIN is a new attempt.
        """
        account, ring = phone.account, self._view.key_ring
        if not account:
            return Answer(PaymentStatus.PAYER_NOT_FOUND)
        try_id = ring.try_id(partial(_try_id, fingerprint, account, pin))
        order = Order(try_id, terms, CURRENCIES[phone.currency].number, 0, account, account)
        outcome = await self._pipeline.decide(order, pin)
        if outcome.status:
            return Answer(outcome.status, outcome.pin_tries_left if outcome.status == PaymentStatus.PIN_WRONG else 0)
        # Guesses are not counted while locked, so a retry must not confirm one.
        if blocks.is_locked(self._view.store, account):
            return Answer(PaymentStatus.PIN_LOCKED)
        stored = pin_rules.stored_verifier(self._view.store.columns[account].tolist())
        verifier = ring.as_before(lambda key: pin_rules.verifier(key, account, pin), lambda one: one == stored)
        return Answer(OK, grant=grant_of(ring.current, Purpose.CHANGE, verifier, outcome.timestamp_ns))

    async def CheckIdNumber(self, request: customers_pb2.CheckIdNumberRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("CheckIdNumber", context, leader_only=True):
            phone, id_number = await self._phone(request.currency, request.msisdn), read_id_number(request.id_number)
            fingerprint = self._log.fingerprint("CheckIdNumber", request.request_id, phone.key, id_number)
            first = self._log.first_answer(fingerprint)
            if first is not None and self._view.time_ns() > first.answer_time_ns + PERMIT_S * NS:
                # Otherwise an old request ID would allow uncounted guesses of the ID number.
                return self._response(ID_USED)
            return await self._once(fingerprint, lambda: self._of_id_number(phone, id_number), phone)

    def _of_id_number(self, phone: Phone, id_number: str) -> CustomerDecision:
        if not id_number:
            return refused(CustomerStatus.ID_NUMBER_MALFORMED)
        if (waiting := self._states.registration(phone)) is not None:
            return first_pin.check_id_number(self._states, phone, waiting, id_number)
        if not phone.account:
            return refused(PaymentStatus.PAYER_NOT_FOUND)
        return forgotten_pin.check_id_number(self._states, phone, id_number)

    async def SetPin(self, request: customers_pb2.SetPinRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("SetPin", context, leader_only=True):
            phone, pin = await self._phone(request.currency, request.msisdn), request.new_pin
            permit = permit_in(self._view.key_ring, request.permit, phone.key, self._view.time_ns())
            status: int = CustomerStatus.PERMIT_NOT_VALID
            if permit is not None:
                status = new_pin.refusal_of(self._states, phone, permit, pin)
            if request.validate_only:
                return self._response(Answer(status))
            fingerprint = self._log.fingerprint("SetPin", request.request_id, phone.key, request.permit)
            if permit is None or status:
                return await self._once(fingerprint, lambda: refused(status))
            return await self._set_pin(fingerprint, phone, permit, pin)

    async def _set_pin(self, fingerprint: Fingerprint, phone: Phone, permit: Permit, pin: str) -> CustomerResponse:
        if permit.purpose is Purpose.FIRST and not phone.account and self._log.first_answer(fingerprint) is None:
            opening = first_pin.open_account(self._states, phone, permit)
            if opening.answer.status:
                return self._response(opening.answer)
            await self._log.write(fingerprint.content, opening)
            phone = self._states.phone(phone.currency, phone.msisdn)
        return await self._once(fingerprint, lambda: _FINISH[permit.purpose](self._states, phone, permit, pin))

    async def Cancel(self, request: customers_pb2.CancelRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("Cancel", context, leader_only=True):
            phone = await self._phone(request.currency, request.msisdn)
            fingerprint = self._log.fingerprint("Cancel", request.request_id, phone.key)
            cancel = forgotten_pin.cancel if phone.account else first_pin.cancel
            return await self._once(fingerprint, lambda: cancel(self._states, phone))

    async def GetRegistration(
        self, request: customers_pb2.GetRegistrationRequest, context: Any
    ) -> customers_pb2.GetRegistrationResponse:
        async with self._guard.call("GetRegistration", context):
            await self._barrier()
            return self._office.registration(request)

    async def LookupIdNumber(
        self, request: customers_pb2.LookupIdNumberRequest, context: Any
    ) -> customers_pb2.LookupIdNumberResponse:
        async with self._guard.call("LookupIdNumber", context):
            await self._barrier()
            return customers_pb2.LookupIdNumberResponse(account_numbers=self._states.holders_of(request.id_number))

    async def RecordId(self, request: customers_pb2.RecordIdRequest, context: Any) -> CustomerResponse:
        async with self._guard.call("RecordId", context, leader_only=True):
            await self._barrier()
            person, account = person_of(context.auth_context()) or AUTHOR, str(request.account_number)
            fingerprint = self._log.fingerprint("RecordId", request.request_id, account, *_parts(request.identity))
            return await self._once(fingerprint, lambda: self._office.record_id(request, fingerprint.key, person))

    async def _phone(self, currency: str, msisdn: str) -> Phone:
        """Look up the phone after a read barrier, because only a confirmed leader may refuse without logging."""
        await self._barrier()
        return self._states.phone(currency, msisdn)

    async def _once(
        self, fingerprint: Fingerprint, decide: Callable[[], CustomerDecision], phone: Phone | None = None
    ) -> CustomerResponse:
        first = self._log.first_answer(fingerprint)
        response = self._response(first or await self._log.answer(fingerprint, decide()), phone)
        response.duplicate = first is not None and first is not ID_USED
        return response

    def _response(self, answer: Answer, phone: Phone | None = None) -> CustomerResponse:
        """Convert a stored result to a response. If it grants a permit, the permit is signed for `phone`."""
        return CustomerResponse(
            status=answer.status,
            status_name=name_of(answer.status),
            tries_left=answer.tries_left,
            permit=signed(self._view.pin_key, answer.grant, phone.key) if answer.grant and phone else "",
            reset_ready_time_ns=answer.reset_ready_time_ns,
            expire_time_ns=answer.expire_time_ns,
            age_years_min=answer.age_years_min,
            proposal_id=answer.proposal_id,
        )


def _try_id(fingerprint: Fingerprint, account: int, pin: str, key: bytes) -> int:
    content = fingerprint_under(fingerprint.request, key).content
    return int.from_bytes(keyed_hash(key, content, pin_rules.verifier(key, account, pin)), "big")


def _parts(identity: customers_pb2.Identity) -> tuple[str, str, str]:
    return identity.id_kind, identity.id_number, identity.birth_date
