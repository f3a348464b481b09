"""Lets staff look up a customer's registration, and record an identity document for an account."""

from __future__ import annotations

from kibubu.customers.v1 import customers_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import asdict

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.usage import TIER_MASK
from node.products.customers.decisions import CustomerDecision, refused
from node.products.customers.names import marked
from node.products.customers.registration_state import CustomerStates, Phone
from node.service.accounts import blocks
from node.service.accounts.customer_records import CUSTOMER, Answer, Customer, Identity
from node.service.accounts.identity import ID_KINDS, read_birth_date, read_id_number
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import Proposals
from node.service.limits import AGE_YEARS_MAX, ID_CHARACTERS_MAX, ID_CHARACTERS_MIN
from node.service.payments.order import OK
from node.service.rpc.customer_statuses import CustomerStatus
from node.service.rpc.errors import InvalidRequestError


class BackOffice:
    """The staff's registration calls. Each method raises InvalidRequestError for an invalid request."""

    def __init__(self, states: CustomerStates, proposals: Proposals) -> None:
        self._states, self._store, self._proposals = states, states.store, proposals
        self._approval_rules = MakerCheckerRules(states.store)

    def registration(self, request: customers_pb2.GetRegistrationRequest) -> customers_pb2.GetRegistrationResponse:
        states, account = self._states, request.account_number
        if bool(account) == bool(request.msisdn):
            raise InvalidRequestError("account_number: give either account_number or msisdn, but not both")
        phone = self._phone_of(account) if account else states.phone(request.currency, request.msisdn)
        waiting = states.registration(phone)
        customer = waiting.customer if waiting is not None else states.customer(phone.account)
        response = customers_pb2.GetRegistrationResponse(
            found=customer is not None,
            registration=registration_message(customer) if customer is not None else None,
            account_number=phone.account,
            standing=states.of(phone.currency, phone.msisdn) if phone.msisdn else None,
        )
        if waiting is not None:
            response.registration.expire_time_ns = waiting.expire_time_ns
            response.registration.wrong_tries = waiting.wrong_tries
        return response

    def record_id(
        self, request: customers_pb2.RecordIdRequest, registration_id: bytes, person: str
    ) -> CustomerDecision:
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
        is_doubtful = blocks.is_locked(self._store, account) and states.customer(account) is None
        marks = [blocks.mark_of(self._store, account)] if is_doubtful else []
        return CustomerDecision(answer, [states.with_claim(phone.currency, customer, account)], [*commands, *marks])

    def _unmarked_name(self, phone: Phone) -> str:
        """Return the account's name without the mark that shows that its ID was unverified."""
        name, before = self._states.view.parties.name_of(phone.account), self._states.customer(phone.account)
        mark = self._states.settings(phone.currency).unverified_mark
        return before.name if before is not None and name == marked(before.name, mark) else name

    def _phone_of(self, account: int) -> Phone:
        ledger = self._states.column(account, Column.LEDGER) if account <= self._store.accounts_total else 0
        if ledger not in BY_NUMBER:
            raise InvalidRequestError("account_number: there is no such account in a known currency")
        return Phone(BY_NUMBER[ledger].letters, self._states.view.parties.handle_of(account, "msisdn"), account)

    def _identity(self, shown: customers_pb2.Identity, currency: str) -> Identity:
        kind = shown.id_kind or self._states.settings(currency).usual_id_kind
        if kind not in ID_KINDS:
            raise InvalidRequestError(f"identity.id_kind: must be one of {', '.join(ID_KINDS)}")
        if not (number := read_id_number(shown.id_number)):
            raise InvalidRequestError(
                f"identity.id_number: must be {ID_CHARACTERS_MIN} to {ID_CHARACTERS_MAX} digits, or digits and letters"
            )
        if not (settings := self._states.settings(currency)).has_id_form(kind, number):
            raise InvalidRequestError(
                f"identity.id_number: must match {settings.id_forms[kind]}, the pattern for {kind}"
            )
        if (born := read_birth_date(shown.birth_date, self._states.today(currency))) is None:
            raise InvalidRequestError(
                f"identity.birth_date: must be a date within the last {AGE_YEARS_MAX} years, such as 1990-12-31"
            )
        return Identity(kind, number, born.isoformat())


def registration_message(customer: Customer) -> customers_pb2.Registration:
    fields = asdict(customer) | {"identity": asdict(customer.identity)}
    del fields["format"]
    return customers_pb2.Registration(**fields)
