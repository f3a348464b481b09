"""Carries out the API orders that register a customer or change an account.

The decision is logged under the operation's ID before the operation itself, so a retry finds the original result.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import ACCOUNT_STATUS_CLOSED, ACCOUNT_STATUS_OPEN, Account, ChangeAccount
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_COLLECT, RIGHT_PAY_OUT, Key
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from kibubu.customers.v1.customers_pb2 import RegisterRequest
from msgspec.structs import replace

from kibubu_client.phones import country_of, normalised, region_of
from node.ledger.statuses import PaymentStatus
from node.products.customers.api_changes import AccountChangeRequest
from node.products.customers.api_holders import NOTES, Holders, Notes
from node.products.customers.decisions import CustomerDecision, DecisionLog
from node.products.customers.registering import RegistrationRequest
from node.products.customers.registration_state import CustomerStates
from node.service.operations import parties
from node.service.operations.draft import Draft
from node.service.operations.kinds import OrderKind
from node.service.operations.personal_context import refused_registration_id
from node.service.operations.refusals import RefusedError
from node.service.rpc.customer_statuses import CustomerStatus, name_of

_REASONS: dict[int, tuple[common.Reason.ValueType, str]] = {
    CustomerStatus.NUMBER_MALFORMED: (common.REASON_INVALID, "msisdn"),
    CustomerStatus.NUMBER_HAS_ACCOUNT: (common.REASON_WRONG_STATE, "msisdn"),
    CustomerStatus.NUMBER_HAD_ANOTHER_HOLDER: (common.REASON_WRONG_STATE, "msisdn"),
    CustomerStatus.NAME_MALFORMED: (common.REASON_INVALID, "name"),
    CustomerStatus.NAME_NOT_ALLOWED: (common.REASON_INVALID, "name"),
    CustomerStatus.ID_KIND_NOT_TAKEN: (common.REASON_INVALID, "id_kind"),
    CustomerStatus.ID_NUMBER_MALFORMED: (common.REASON_INVALID, "id_number"),
    CustomerStatus.BIRTH_DATE_MALFORMED: (common.REASON_INVALID, "birth_date"),
    CustomerStatus.TOO_YOUNG: (common.REASON_NOT_ALLOWED, "birth_date"),
    CustomerStatus.ID_USED_BEFORE: (common.REASON_WRONG_STATE, "id_number"),
    PaymentStatus.LANGUAGE_MALFORMED: (common.REASON_INVALID, "language"),
    PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT: (common.REASON_DUPLICATE, "idempotency_key"),
}


class _AccountKind(OrderKind):
    def __init__(self, states: CustomerStates, log: DecisionLog) -> None:
        self._states, self._log, self._holders = states, log, Holders(states)
        self._turn = asyncio.Lock()  # `DecisionLog` rejects concurrent updates of one agent's daily count.
        self.prepare = self._log_decision

    @abstractmethod
    def _decide(self, key: Key, operation: Operation, decision_id: bytes) -> CustomerDecision: ...

    async def _log_decision(self, key: Key, operation: Operation) -> None:
        fingerprint = self._log.fingerprint("Operation", operation.operation_id, operation.content_hash.hex())
        if operation.order.HasField("register_customer"):  # This applies if the registration is refused.
            phones = (normalised(operation.order.register_customer.msisdn, own.currency) for own in key.accounts)
            operation.registration_id = refused_registration_id(next(filter(None, phones), ""))
        async with self._turn:
            answer = self._log.first_answer(fingerprint)
            answer = answer or await self._log.answer(fingerprint, self._decide(key, operation, fingerprint.key))
        if answer.status:
            reason, field = _REASONS.get(answer.status, (common.REASON_NOT_ALLOWED, "agent"))
            raise RefusedError(reason, field, name_of(answer.status).replace("_", " "))
        if operation.registration_id:
            operation.registration_id = fingerprint.key

    def _complete(self, key: Key, operation: Operation, party: common.Party) -> None:
        operation.state = STATE_COMPLETED
        try:
            subject = self._holders.find(key, party)
        except RefusedError:  # The order cancelled a pending registration.
            operation.account.CopyFrom(Account(party=party, status=ACCOUNT_STATUS_CLOSED))
            operation.account.party.account_number = 0  # It is the caller's own value, and would reveal a name.
            return
        operation.account.CopyFrom(self._holders.described(subject))
        if subject.customer is not None:
            operation.registration_id = subject.customer.registration_id
        if subject.is_looked_after_by(key):
            self._holders.add_notes(operation.account, subject)
            operation.account_number = subject.customer.agent_account if subject.customer else subject.account


class RegisterCustomerKind(_AccountKind):
    def _decide(self, key: Key, operation: Operation, decision_id: bytes) -> CustomerDecision:
        parties.require(key, RIGHT_COLLECT)
        order, agents = operation.order.register_customer, [own for own in key.accounts if own.kind == "agent"]
        if not agents:
            raise RefusedError(
                common.REASON_FORBIDDEN, "agent", "registering a customer requires an API key with an agent account"
            )
        local = (own for own in agents if country_of(normalised(order.msisdn, own.currency)) == region_of(own.currency))
        agent = next(local, agents[0])
        request = RegisterRequest(
            msisdn=order.msisdn, currency=agent.currency, name=order.name, identity=order.identity,
            language=order.language,
        )  # fmt: skip
        decision = RegistrationRequest(self._states, request, agent.account_number).decided(decision_id)
        if decision.answer.status:
            return decision
        noted = NOTES.command(decision_id.hex(), Notes(operation.operation_id))
        return replace(decision, records=[*decision.records, noted])

    def begin(self, draft: Draft, key: Key, operation: Operation) -> None:
        order = operation.order.register_customer
        order.ClearField("identity")  # Other keys can read operations, and an ID number can reset a PIN.
        self._complete(key, operation, common.Party(kind="msisdn", number=order.msisdn))


class ChangeAccountKind(_AccountKind):
    def _decide(self, key: Key, operation: Operation, decision_id: bytes) -> CustomerDecision:
        order = operation.order.change_account
        only_unfreezes = order == ChangeAccount(account=order.account, status=ACCOUNT_STATUS_OPEN)
        if not (only_unfreezes and RIGHT_APPROVE in key.rights):
            parties.require(key, RIGHT_PAY_OUT)
        return AccountChangeRequest(self._states, key, self._holders.find(key, order.account), order).decided()

    def begin(self, draft: Draft, key: Key, operation: Operation) -> None:
        self._complete(key, operation, operation.order.change_account.account)
