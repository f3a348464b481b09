"""Implements CustomersService: registration, and setting, changing and resetting PINs.

Staff can also look up a customer's registration, and record an identity document for an account.

The other modules of this package make the decisions. This one awaits the read barrier and the log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from functools import partial
from typing import Any

from kibubu.customers.v1 import customers_pb2 as pb
from kibubu.customers.v1 import customers_pb2_grpc
from kibubu.customers.v1.customers_pb2 import CustomerResponse
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import asdict

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.ledger.usage import TIER_MASK
from node.payments import pin as pin_rules
from node.payments.kinds import OF_OWN_ACCOUNT, PIN_ALONE, KindTerms
from node.products.customers.records import (
    AUTHOR,
    ID_USED,
    CustomerDecision,
    CustomerStates,
    DecisionLog,
    Fingerprint,
    Phone,
    fingerprint_under,
    refused,
)
from node.products.customers.rules import pins, registration
from node.products.customers.rules.pins import Purpose, grant_of, permit_in, signed_permit
from node.products.customers.rules.registration import BusinessNames, RegistrationRequest, marked_name
from node.service.accounts import status
from node.service.accounts.customer_records import CUSTOMER, Answer, Customer, Identity
from node.service.accounts.identity import ID_KINDS, read_birth_date, read_id_number
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import Proposals
from node.service.limits import AGE_YEARS_MAX, ID_CHARACTERS_MAX, ID_CHARACTERS_MIN, PERMIT_S
from node.service.payments.order import OK, Order
from node.service.payments.pin_orders import current_verdict
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.auth import person_of
from node.service.rpc.codec import CustomerStatus, customer_status_name
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only
from node.service.settings.key_ring import keyed_hash

_FINISH = {
    Purpose.CHANGE: pins.change_pin,
    Purpose.FIRST: registration.finish_registration,
    Purpose.RESET: pins.finish_reset,
}


class BackOffice:
    """The staff's registration calls. Each method raises InvalidRequestError for an invalid request."""

    def __init__(self, states: CustomerStates, proposals: Proposals) -> None:
        self._states, self._store, self._proposals = states, states.store, proposals
        self._approval_rules = MakerCheckerRules(states.store)

    def registration(self, request: pb.GetRegistrationRequest) -> pb.GetRegistrationResponse:
        states, account = self._states, request.account_number
        if bool(account) == bool(request.msisdn):
            raise InvalidRequestError("account_number: give either account_number or msisdn, but not both")
        phone = self._phone_of(account) if account else states.phone(request.currency, request.msisdn)
        waiting = states.registration(phone)
        customer = waiting.customer if waiting is not None else states.customer(phone.account)
        response = pb.GetRegistrationResponse(
            found=customer is not None,
            registration=registration_message(customer) if customer is not None else None,
            account_number=phone.account,
            standing=states.of(phone.currency, phone.msisdn) if phone.msisdn else None,
        )
        if waiting is not None:
            response.registration.expire_time_ns = waiting.expire_time_ns
            response.registration.wrong_tries = waiting.wrong_tries
        return response

    def record_id(self, request: pb.RecordIdRequest, registration_id: bytes, person: str) -> CustomerDecision:
        states, account = self._states, request.account_number
        phone, is_closed = self._phone_of(account), states.column(account, Column.FLAGS) & AccountFlag.CLOSED
        if is_closed or states.column(account, Column.KIND) != AccountKind.CUSTOMER:
            raise InvalidRequestError("account_number: must be a customer's open account")
        customer = Customer(
            registration_id=registration_id,
            msisdn=phone.msisdn,
            name=self._unmarked_name(phone),
            identity=self._identity(request.identity, phone.currency),
            tier=states.column(account, Column.TIER) & TIER_MASK,
            register_time_ns=states.view.time_ns(),
            operator=person,
        )
        if states.id_is_used(phone.currency, customer, but_by=account):
            return refused(CustomerStatus.ID_USED_BEFORE)
        answer, commands = Answer(OK), [CUSTOMER.command(account, customer, person)]
        if customer.name != states.view.parties.name_of(account):
            commands.append(raft_pb2.Command(set_name=raft_pb2.SetName(account_number=account, name=customer.name)))
        if self._approval_rules.of_later_pin(account):  # Whoever sets the ID number can use it to reset the PIN.
            proposal_id, command = self._proposals.proposing(person, commands)
            commands = [command]
            answer = Answer(CustomerStatus.WAITS_FOR_ANOTHER_PERSON, proposal_id=proposal_id)
        # Older releases did not mark blocks. An account that is locked when it gets its first ID may have been blocked
        # as stolen, so it is marked now.
        is_doubtful = status.is_locked(self._store, account) and states.customer(account) is None
        marks = [status.block_mark(self._store, account)] if is_doubtful else []
        return CustomerDecision(answer, [states.with_claim(phone.currency, customer, account)], [*commands, *marks])

    def _unmarked_name(self, phone: Phone) -> str:
        """Return the account's name without the mark that shows that its ID was unverified."""
        name, before = self._states.view.parties.name_of(phone.account), self._states.customer(phone.account)
        mark = self._states.settings(phone.currency).unverified_mark
        return before.name if before is not None and name == marked_name(before.name, mark) else name

    def _phone_of(self, account: int) -> Phone:
        ledger = self._states.column(account, Column.LEDGER) if account <= self._store.accounts_total else 0
        if ledger not in BY_NUMBER:
            raise InvalidRequestError("account_number: there is no such account in a known currency")
        return Phone(BY_NUMBER[ledger].letters, self._states.view.parties.handle_of(account, "msisdn"), account)

    def _identity(self, shown: pb.Identity, currency: str) -> Identity:
        settings = self._states.settings(currency)
        kind = shown.id_kind or settings.usual_id_kind
        if kind not in ID_KINDS:
            raise InvalidRequestError(f"identity.id_kind: must be one of {', '.join(ID_KINDS)}")
        if not (number := read_id_number(shown.id_number)):
            raise InvalidRequestError(
                f"identity.id_number: must be {ID_CHARACTERS_MIN} to {ID_CHARACTERS_MAX} digits, or digits and letters"
            )
        if not settings.has_id_form(kind, number):
            raise InvalidRequestError(
                f"identity.id_number: must match {settings.id_forms[kind]}, the pattern for {kind}"
            )
        if (born := read_birth_date(shown.birth_date, self._states.today(currency))) is None:
            raise InvalidRequestError(
                f"identity.birth_date: must be a date within the last {AGE_YEARS_MAX} years, such as 1990-12-31"
            )
        return Identity(kind, number, born.isoformat())


def registration_message(customer: Customer) -> pb.Registration:
    fields = asdict(customer)
    fields["identity"] = asdict(customer.identity)
    del fields["format"]
    return pb.Registration(**fields)


class CustomersServicer(ProductServicer, customers_pb2_grpc.CustomersServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._states = CustomerStates(self._view)
        self._business_names = BusinessNames(self._store, self._view.time_ns)
        self._log = DecisionLog(self._view, self._admission, self._guard)
        self._office = BackOffice(self._states, self._proposals)

    async def GetStanding(self, request: pb.GetStandingRequest, context: Any) -> pb.Standing:
        await self._barrier()
        return self._states.of(request.currency, request.msisdn)

    @leader_only
    async def Register(self, request: pb.RegisterRequest, context: Any) -> CustomerResponse:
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

    @leader_only
    async def CheckPin(self, request: pb.CheckPinRequest, context: Any) -> CustomerResponse:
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
        outcome = await self._parts.pipeline.decide(order, pin)
        if terms is PIN_ALONE:  # CheckPin is exempt: a repeated PIN change needs its permit, which sets no other PIN.
            outcome = current_verdict(self._view, account, outcome)
        if outcome.status:
            return Answer(outcome.status, outcome.pin_tries_left if outcome.status == PaymentStatus.PIN_WRONG else 0)
        # Guesses are not counted while locked, so a retry must not confirm one.
        if status.is_locked(self._view.store, account):
            return Answer(PaymentStatus.PIN_LOCKED)
        stored = pin_rules.stored_verifier(self._view.store.columns[account].tolist())
        verifier = ring.as_before(lambda key: pin_rules.verifier(key, account, pin), lambda one: one == stored)
        return Answer(OK, grant=grant_of(ring.current, Purpose.CHANGE, verifier, outcome.timestamp_ns))

    @leader_only
    async def CheckIdNumber(self, request: pb.CheckIdNumberRequest, context: Any) -> CustomerResponse:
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
            return registration.check_id_for_registration(self._states, phone, waiting, id_number)
        if not phone.account:
            return refused(PaymentStatus.PAYER_NOT_FOUND)
        return pins.check_id_for_reset(self._states, phone, id_number)

    @leader_only
    async def SetPin(self, request: pb.SetPinRequest, context: Any) -> CustomerResponse:
        phone, pin = await self._phone(request.currency, request.msisdn), request.new_pin
        permit = permit_in(self._view.key_ring, request.permit, phone.key, self._view.time_ns())
        status = pins.refusal_of_pin(self._states, phone, permit, pin) if permit else CustomerStatus.PERMIT_NOT_VALID
        if request.validate_only:
            return self._response(Answer(status))
        fingerprint = self._log.fingerprint("SetPin", request.request_id, phone.key, request.permit)
        if permit is None or status:
            return await self._once(fingerprint, lambda: refused(status))
        if permit.purpose is Purpose.FIRST and not phone.account and self._log.first_answer(fingerprint) is None:
            opening = registration.open_account(self._states, phone, permit)
            if opening.answer.status:
                return self._response(opening.answer)
            await self._log.write(fingerprint.content, opening)
            phone = self._states.phone(phone.currency, phone.msisdn)
        return await self._once(fingerprint, lambda: _FINISH[permit.purpose](self._states, phone, permit, pin))

    @leader_only
    async def Cancel(self, request: pb.CancelRequest, context: Any) -> CustomerResponse:
        phone = await self._phone(request.currency, request.msisdn)
        fingerprint = self._log.fingerprint("Cancel", request.request_id, phone.key)
        cancel = pins.cancel_reset if phone.account else registration.cancel_registration
        return await self._once(fingerprint, lambda: cancel(self._states, phone))

    async def GetRegistration(self, request: pb.GetRegistrationRequest, context: Any) -> pb.GetRegistrationResponse:
        await self._barrier()
        return self._office.registration(request)

    async def LookupIdNumber(self, request: pb.LookupIdNumberRequest, context: Any) -> pb.LookupIdNumberResponse:
        await self._barrier()
        return pb.LookupIdNumberResponse(account_numbers=self._states.holders_of(request.id_number))

    @leader_only
    async def RecordId(self, request: pb.RecordIdRequest, context: Any) -> CustomerResponse:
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
            status_name=customer_status_name(answer.status),
            tries_left=answer.tries_left,
            permit=signed_permit(self._view.pin_key, answer.grant, phone.key) if answer.grant and phone else "",
            reset_ready_time_ns=answer.reset_ready_time_ns,
            expire_time_ns=answer.expire_time_ns,
            age_years_min=answer.age_years_min,
            proposal_id=answer.proposal_id,
        )


def _try_id(fingerprint: Fingerprint, account: int, pin: str, key: bytes) -> int:
    content = fingerprint_under(fingerprint.request, key).content
    return int.from_bytes(keyed_hash(key, content, pin_rules.verifier(key, account, pin)), "big")


def _parts(identity: pb.Identity) -> tuple[str, str, str]:
    return identity.id_kind, identity.id_number, identity.birth_date
