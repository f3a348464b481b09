"""Carries out the API orders that register a customer or change an account, and describes accounts to businesses.

The decision is logged under the operation's ID before the operation itself, so a retry finds the original result.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from functools import partial

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_INVALID, REASON_NOT_FOUND, REASON_WRONG_STATE, Party
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from kibubu.customers.v1.customers_pb2 import RegisterRequest
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_BLOCKED
from kibubu.raft.v1.raft_pb2 import ChangeFlags, Command, SetTier
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.phones import country_of, normalised, region_of
from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus
from node.ledger.usage import TIER_MASK
from node.products.customers.records import CustomerDecision, CustomerStates, DecisionLog
from node.products.customers.rules.registration import RegistrationRequest
from node.service.accounts.customer_records import (
    REGISTRATION,
    SUSPENSION,
    Answer,
    Customer,
    Notice,
    Registration,
    Suspension,
)
from node.service.accounts.status import SHUT
from node.service.api_keys.keys import ApiKey
from node.service.limits import ACCOUNT_NOTE_CHARACTERS_MAX
from node.service.operations import parties
from node.service.operations.kinds import OrderKind
from node.service.operations.personal_data import refused_registration_id
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.order import OK
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.rpc.codec import CustomerStatus, customer_status_name
from node.storage.books.personal_data import Fields

_REGISTRATION_KEY_CHARACTERS = 32
_NOTHING = CustomerDecision(Answer(OK))
_REASONS: dict[int, tuple[common.Reason.ValueType, str]] = {
    CustomerStatus.NUMBER_MALFORMED: (REASON_INVALID, "msisdn"),
    CustomerStatus.NUMBER_HAS_ACCOUNT: (REASON_WRONG_STATE, "msisdn"),
    CustomerStatus.NUMBER_HAD_ANOTHER_HOLDER: (REASON_WRONG_STATE, "msisdn"),
    CustomerStatus.NAME_MALFORMED: (REASON_INVALID, "name"),
    CustomerStatus.NAME_NOT_ALLOWED: (REASON_INVALID, "name"),
    CustomerStatus.ID_KIND_NOT_TAKEN: (REASON_INVALID, "id_kind"),
    CustomerStatus.ID_NUMBER_MALFORMED: (REASON_INVALID, "id_number"),
    CustomerStatus.BIRTH_DATE_MALFORMED: (REASON_INVALID, "birth_date"),
    CustomerStatus.TOO_YOUNG: (common.REASON_NOT_ALLOWED, "birth_date"),
    CustomerStatus.ID_USED_BEFORE: (REASON_WRONG_STATE, "id_number"),
    PaymentStatus.LANGUAGE_MALFORMED: (REASON_INVALID, "language"),
    PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT: (common.REASON_DUPLICATE, "idempotency_key"),
}


class Notes(JsonRecord, frozen=True):
    """What the business that manages an account has recorded about it, keyed by `Subject.notes_key`."""

    operation_id: bytes = b""  # the operation that registered the customer
    status_note: str = ""
    id_check: int = 0
    checked_by: str = ""
    holder_note: str = ""
    tier: int = 0  # the KYC tier that the business last chose


def _personal(fields: Fields, key: str, notes: Notes) -> Notes:
    if len(key) == _REGISTRATION_KEY_CHARACTERS:
        convert = partial(fields.of_registration, bytes.fromhex(key))
    else:
        convert = partial(fields.of_account, int(key))
    return replace(notes, status_note=convert(notes.status_note), holder_note=convert(notes.holder_note))


NOTES = RecordType("account_notes", TEXT_KEY, versioned_json(Notes), personal=_personal)


class Subject(Struct, frozen=True):
    """The account, or the pending registration, that an API request is about."""

    party: Party
    currency: str
    customer: Customer | None
    waiting: Registration | None = None  # set if the account has not been opened yet

    @property
    def account(self) -> int:
        return self.party.account_number

    @property
    def notes_key(self) -> str:
        return self.customer.registration_id.hex() if self.customer is not None else str(self.account)

    def is_managed_by(self, key: ApiKey) -> bool:
        """Return whether the account is one of the key's own, or was registered by the key's agent."""
        agent = self.customer.agent_account if self.customer is not None else 0
        return any(own.account_number in (self.account, agent) for own in key.accounts)


class Holders:
    def __init__(self, states: CustomerStates) -> None:
        self._states, self._view = states, states.view

    async def get_account(self, key: ApiKey, request: pb.GetAccountRequest) -> pb.GetAccountResponse:
        subject = self.find(key, request.account, request.currency)
        if request.needs_balance:
            parties.require_reading(self._view, key, subject.account)
        account = self.described(subject)
        if RIGHT_READ in key.rights and subject.is_managed_by(key):
            self.add_notes(account, subject)
        if parties.may_read(self._view, key, subject.account):
            row, balance = self._view.store.applied_row(subject.account).tolist(), account.balance
            balance.current_minor = row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED]
            balance.reserved_minor = row[Column.DEBITS_PENDING]
            balance.available_minor = balance.current_minor - balance.reserved_minor
        return pb.GetAccountResponse(account=account)

    def find(self, key: ApiKey, party: Party, currency: str = "") -> Subject:
        if (found := parties.find_account(self._view, key, party, currency)) is not None:
            account = found.account_number
            return Subject(found, parties.currency_of(self._view, account), self._states.customer(account))
        for own in key.accounts if party.kind == "msisdn" and not party.also else ():
            waiting = self._states.registration(self._states.phone(own.currency, party.number))
            if waiting is not None and waiting.customer.agent_account == own.account_number:
                named = Party(kind="msisdn", number=waiting.customer.msisdn, name=waiting.customer.name)
                return Subject(named, own.currency, waiting.customer, waiting)
        raise RefusedError(REASON_NOT_FOUND, "account", "there is no such account")

    def described(self, subject: Subject) -> pb.Account:
        """Return the details of the account that any business may see."""
        flags, status = self._states.column(subject.account, Column.FLAGS), pb.ACCOUNT_STATUS_OPEN
        if subject.waiting is not None:
            status = pb.ACCOUNT_STATUS_REGISTERED
        elif flags & AccountFlag.CLOSED:
            status = pb.ACCOUNT_STATUS_CLOSED
        elif flags & AccountFlag.FROZEN:
            status = pb.ACCOUNT_STATUS_FROZEN
        return pb.Account(party=subject.party, name=subject.party.name, currency=subject.currency, status=status)

    def notes(self, subject: Subject) -> Notes:
        return NOTES.read_or_empty(self._view.store, subject.notes_key)

    def add_notes(self, account: pb.Account, subject: Subject) -> None:
        notes, customer, holder = self.notes(subject), subject.customer, account.holder
        account.status_note, account.operation_id = notes.status_note, notes.operation_id
        account.create_time_ns = self._states.column(subject.account, Column.CREATED_NS)
        holder.tier, holder.checked_by, holder.note = self.tier(subject), notes.checked_by, notes.holder_note
        if customer is not None:
            holder.id_kind, account.create_time_ns = customer.identity.id_kind, customer.register_time_ns
            holder.id_check = pb.IdCheck.ValueType(notes.id_check) or pb.ID_CHECK_VERIFIED  # The agent saw the ID.

    def tier(self, subject: Subject) -> int:
        if subject.waiting is not None:
            return subject.waiting.customer.tier
        return self._states.column(subject.account, Column.TIER) & TIER_MASK


class AccountChangeRequest:
    """Decides one ChangeAccount order against the current ledger. `decided` raises RefusedError if it is refused.

    A business can never override the operator. It can unfreeze only what it froze itself, and can move a customer only
    between the two KYC tiers that registration offers.
    """

    def __init__(self, states: CustomerStates, key: ApiKey, subject: Subject, order: pb.ChangeAccount) -> None:
        self._states, self._key, self._subject, self._order = states, key, subject, order
        self._holders = Holders(states)
        self._flags = states.column(subject.account, Column.FLAGS)

    def decided(self) -> CustomerDecision:
        self._check()
        subject, notes = self._subject, self._notes()
        tier = self._tier(subject.customer, notes) if subject.customer is not None else 0
        decision = self._of_account(notes) if subject.waiting is None else self._of_registration(subject.waiting, tier)
        if tier and subject.account:
            moved = Command(set_tier=SetTier(account_number=subject.account, tier=tier))
            decision = replace(decision, commands=[*decision.commands, moved])
        noted = NOTES.command(subject.notes_key, replace(notes, tier=tier or notes.tier))
        return replace(decision, records=[*decision.records, noted])

    def _check(self) -> None:
        order, customer = self._order, self._subject.customer
        if rule := self._authority_problem():
            raise RefusedError(REASON_FORBIDDEN, "account", rule)
        if self._flags & AccountFlag.CLOSED:
            raise RefusedError(REASON_WRONG_STATE, "account", "the account is closed")
        if not 0 <= order.status <= pb.ACCOUNT_STATUS_CLOSED:
            raise RefusedError(REASON_INVALID, "status", "must be open, frozen or closed")
        if order.id_check not in pb.IdCheck.values():
            raise RefusedError(REASON_INVALID, "id_check", "must be verified, unverified or rejected")
        if customer is None and (order.id_check or order.HasField("tier")):
            rule = "only the operator can change the ID check or tier of an account that is not a registered customer's"
            raise RefusedError(REASON_FORBIDDEN, "id_check", rule)

    def _authority_problem(self) -> str:
        """Return why this key may not change the account, or ""."""
        if not self._subject.is_managed_by(self._key):
            return "must be one of this API key's accounts, or have been registered by the key's agent"
        if (customer := self._subject.customer) is None:
            return ""
        if not self._holders.notes(self._subject).operation_id:
            return "was not registered through the API, so only the operator can change it"
        is_shut = self._states.column(customer.agent_account, Column.FLAGS) & SHUT
        return "the agent that registered this account is frozen or closed" if is_shut else ""

    def _notes(self) -> Notes:
        order, notes = self._order, self._holders.notes(self._subject)
        texts = {field.name: value for field, value in order.ListFields() if isinstance(value, str)}
        for field, text in texts.items():
            if len(text) > ACCOUNT_NOTE_CHARACTERS_MAX:
                raise RefusedError(REASON_INVALID, field, f"must have at most {ACCOUNT_NOTE_CHARACTERS_MAX} characters")
        return replace(notes, id_check=order.id_check or notes.id_check, **texts)

    def _tier(self, customer: Customer, notes: Notes) -> int:
        """Return the account's new KYC tier, or 0 to leave it unchanged."""
        order, settings = self._order, self._states.settings(self._subject.currency)
        if not order.HasField("tier") and order.id_check in (pb.ID_CHECK_UNSPECIFIED, pb.ID_CHECK_REJECTED):
            return 0
        offered = [settings.self_registration_tier]
        if notes.id_check in (pb.ID_CHECK_UNSPECIFIED, pb.ID_CHECK_VERIFIED):
            offered.append(settings.tier_by_id.get(customer.identity.id_kind, 0))
        tier = order.tier if order.HasField("tier") else offered[-1]
        if not tier or tier not in offered:
            rule = "the operator does not offer this tier for this kind of ID and verification status"
            raise RefusedError(REASON_FORBIDDEN, "tier", rule)
        if self._holders.tier(self._subject) not in (tier, notes.tier or customer.tier):
            rule = "the operator has set this account's tier, so only the operator can change it"
            raise RefusedError(REASON_FORBIDDEN, "tier", rule)
        return tier

    def _of_registration(self, waiting: Registration, tier: int) -> CustomerDecision:
        order, customer = self._order, waiting.customer
        if order.status == pb.ACCOUNT_STATUS_CLOSED or order.id_check == pb.ID_CHECK_REJECTED:
            waiting = replace(waiting, expire_time_ns=0)
        elif order.status:
            rule = "the registration is pending; the account opens when the customer sets a PIN on the phone"
            raise RefusedError(REASON_WRONG_STATE, "status", rule)
        phone = self._states.phone(self._subject.currency, customer.msisdn)
        waiting = replace(waiting, customer=replace(customer, tier=tier or customer.tier))
        return CustomerDecision(Answer(OK), [REGISTRATION.command(phone.key, waiting)])

    def _of_account(self, notes: Notes) -> CustomerDecision:
        order, is_frozen = self._order, self._flags & AccountFlag.FROZEN
        suspension = SUSPENSION.read_or_empty(self._states.store, self._subject.account)
        if order.status == pb.ACCOUNT_STATUS_CLOSED:
            raise RefusedError(REASON_FORBIDDEN, "status", "only the operator can close an account")
        if order.status == pb.ACCOUNT_STATUS_OPEN and notes.id_check == pb.ID_CHECK_REJECTED:
            raise RefusedError(
                REASON_WRONG_STATE, "status", "the account cannot be opened while its holder's ID is rejected"
            )
        if order.status == pb.ACCOUNT_STATUS_FROZEN or order.id_check == pb.ID_CHECK_REJECTED:
            return self._freeze_again(suspension) if is_frozen else self._freeze()
        return self._unfreeze(suspension) if order.status and is_frozen else _NOTHING

    def _freeze(self) -> CustomerDecision:
        account = self._subject.account
        notice = Notice(ACCOUNT_CHANGE_BLOCKED, self._subject.currency, "", account)
        frozen = Command(change_flags=ChangeFlags(account_number=account, add=AccountFlag.FROZEN))
        suspension = SUSPENSION.command(account, Suspension(self._key.business, (self._key.key_id,)))
        return CustomerDecision(Answer(OK, notice=notice), [suspension], [frozen])

    def _freeze_again(self, suspension: Suspension) -> CustomerDecision:
        """Record a second key that freezes the account.

        Otherwise a leaked key could freeze the account first, and so keep the power to unfreeze it.
        """
        if suspension.business != self._key.business:
            return _NOTHING
        shared = replace(suspension, key_ids=tuple(dict.fromkeys((*suspension.key_ids, self._key.key_id)))[:2])
        return CustomerDecision(Answer(OK), [SUSPENSION.command(self._subject.account, shared)])

    def _unfreeze(self, suspension: Suspension) -> CustomerDecision:
        account = self._subject.account
        if suspension.business != self._key.business:
            raise RefusedError(REASON_FORBIDDEN, "status", "only the operator can unfreeze this account")
        if set(suspension.key_ids) - {self._key.key_id} and RIGHT_APPROVE not in self._key.rights:
            sentence = "another key froze this account, so unfreezing it needs the right to approve"
            raise RefusedError(REASON_FORBIDDEN, "status", sentence)
        unfrozen = Command(change_flags=ChangeFlags(account_number=account, remove=AccountFlag.FROZEN))
        return CustomerDecision(Answer(OK), [SUSPENSION.command(account, Suspension())], [unfrozen])


class _AccountKind(OrderKind):
    def __init__(self, states: CustomerStates, log: DecisionLog) -> None:
        self._states, self._log, self._holders = states, log, Holders(states)
        self._deciding = asyncio.Lock()  # `DecisionLog` rejects concurrent updates of one agent's daily count.
        self.prepare = self._log_decision

    @abstractmethod
    def _decide(self, key: ApiKey, operation: Operation, decision_id: bytes) -> CustomerDecision: ...

    async def _log_decision(self, key: ApiKey, operation: Operation) -> None:
        fingerprint = self._log.fingerprint("Operation", operation.operation_id, operation.content_hash.hex())
        if operation.order.HasField("register_customer"):  # This applies if the registration is refused.
            phones = (normalised(operation.order.register_customer.msisdn, own.currency) for own in key.accounts)
            operation.registration_id = refused_registration_id(next(filter(None, phones), ""))
        async with self._deciding:
            answer = self._log.first_answer(fingerprint)
            answer = answer or await self._log.answer(fingerprint, self._decide(key, operation, fingerprint.key))
        if answer.status:
            reason, field = _REASONS.get(answer.status, (common.REASON_NOT_ALLOWED, "agent"))
            raise RefusedError(reason, field, customer_status_name(answer.status).replace("_", " "))
        if operation.registration_id:
            operation.registration_id = fingerprint.key

    def _complete(self, key: ApiKey, operation: Operation, party: Party) -> None:
        operation.state = STATE_COMPLETED
        try:
            subject = self._holders.find(key, party)
        except RefusedError:  # The order cancelled a pending registration.
            operation.account.CopyFrom(pb.Account(party=party, status=pb.ACCOUNT_STATUS_CLOSED))
            operation.account.party.account_number = 0  # It is the caller's own value, and would reveal a name.
            return
        operation.account.CopyFrom(self._holders.described(subject))
        if subject.customer is not None:
            operation.registration_id = subject.customer.registration_id
        if subject.is_managed_by(key):
            self._holders.add_notes(operation.account, subject)
            operation.account_number = subject.customer.agent_account if subject.customer else subject.account


class RegisterCustomerKind(_AccountKind):
    def _decide(self, key: ApiKey, operation: Operation, decision_id: bytes) -> CustomerDecision:
        parties.require(key, RIGHT_COLLECT)
        order, agents = operation.order.register_customer, [own for own in key.accounts if own.kind == "agent"]
        if not agents:
            raise RefusedError(
                REASON_FORBIDDEN, "agent", "registering a customer requires an API key with an agent account"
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

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> None:
        order = operation.order.register_customer
        order.ClearField("identity")  # Other keys can read operations, and an ID number can reset a PIN.
        self._complete(key, operation, Party(kind="msisdn", number=order.msisdn))


class ChangeAccountKind(_AccountKind):
    def _decide(self, key: ApiKey, operation: Operation, decision_id: bytes) -> CustomerDecision:
        order = operation.order.change_account
        only_unfreezes = order == pb.ChangeAccount(account=order.account, status=pb.ACCOUNT_STATUS_OPEN)
        if not (only_unfreezes and RIGHT_APPROVE in key.rights):
            parties.require(key, RIGHT_PAY_OUT)
        return AccountChangeRequest(self._states, key, self._holders.find(key, order.account), order).decided()

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> None:
        self._complete(key, operation, operation.order.change_account.account)
