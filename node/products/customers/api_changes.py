"""Decides the changes that a business requests to an account that it manages.

A business can never override the operator. It can unfreeze only what it froze itself, and can move a customer only
between the two KYC tiers that registration offers.
"""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_INVALID, REASON_WRONG_STATE
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, Key
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_BLOCKED
from kibubu.raft.v1.raft_pb2 import ChangeFlags, Command, SetTier
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.products.customers.api_holders import NOTES, Holders, Notes, Subject
from node.products.customers.decisions import CustomerDecision
from node.products.customers.registration_state import CustomerStates
from node.service.accounts.blocks import SHUT
from node.service.accounts.customer_records import (
    REGISTRATION,
    SUSPENSION,
    Answer,
    Customer,
    Notice,
    Registration,
    Suspension,
)
from node.service.limits import ACCOUNT_NOTE_CHARACTERS_MAX
from node.service.operations.refusals import RefusedError
from node.service.payments.order import OK

_NOTHING = CustomerDecision(Answer(OK))


class AccountChangeRequest:
    """Decides one ChangeAccount order against the current ledger. `decided` raises RefusedError if it is refused."""

    def __init__(self, states: CustomerStates, key: Key, subject: Subject, order: pb.ChangeAccount) -> None:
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
        if not self._subject.is_looked_after_by(self._key):
            raise RefusedError(
                REASON_FORBIDDEN,
                "account",
                "must be one of this API key's accounts, or have been registered by the key's agent",
            )
        if customer is not None and not self._holders.notes(self._subject).operation_id:
            raise RefusedError(
                REASON_FORBIDDEN, "account", "was not registered through the API, so only the operator can change it"
            )
        if customer is not None and self._states.column(customer.agent_account, Column.FLAGS) & SHUT:
            raise RefusedError(
                REASON_FORBIDDEN, "account", "the agent that registered this account is frozen or closed"
            )
        if self._flags & AccountFlag.CLOSED:
            raise RefusedError(REASON_WRONG_STATE, "account", "the account is closed")
        if not 0 <= order.status <= pb.ACCOUNT_STATUS_CLOSED:
            raise RefusedError(REASON_INVALID, "status", "must be open, frozen or closed")
        if order.id_check not in pb.IdCheck.values():
            raise RefusedError(REASON_INVALID, "id_check", "must be verified, unverified or rejected")
        if customer is None and (order.id_check or order.HasField("tier")):
            raise RefusedError(
                REASON_FORBIDDEN,
                "id_check",
                "only the operator can change the ID check or tier of an account that is not a registered customer's",
            )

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
            raise RefusedError(
                REASON_FORBIDDEN,
                "tier",
                "the operator does not offer this tier for this kind of ID and verification status",
            )
        if self._holders.tier(self._subject) not in (tier, notes.tier or customer.tier):
            raise RefusedError(
                REASON_FORBIDDEN, "tier", "the operator has set this account's tier, so only the operator can change it"
            )
        return tier

    def _of_registration(self, waiting: Registration, tier: int) -> CustomerDecision:
        order, customer = self._order, waiting.customer
        if order.status == pb.ACCOUNT_STATUS_CLOSED or order.id_check == pb.ID_CHECK_REJECTED:
            waiting = replace(waiting, expire_time_ns=0)
        elif order.status:
            raise RefusedError(
                REASON_WRONG_STATE,
                "status",
                "the registration is pending; the account opens when the customer sets a PIN on the phone",
            )
        phone = self._states.phone(self._subject.currency, customer.msisdn)
        waiting = replace(waiting, customer=replace(customer, tier=tier or customer.tier))
        return CustomerDecision(Answer(OK), [REGISTRATION.command(phone.key, waiting)])

    def _of_account(self, notes: Notes) -> CustomerDecision:
        order, is_frozen = self._order, self._flags & AccountFlag.FROZEN
        if order.status == pb.ACCOUNT_STATUS_CLOSED:
            raise RefusedError(REASON_FORBIDDEN, "status", "only the operator can close an account")
        if order.status == pb.ACCOUNT_STATUS_OPEN and notes.id_check == pb.ID_CHECK_REJECTED:
            raise RefusedError(
                REASON_WRONG_STATE, "status", "the account cannot be opened while its holder's ID is rejected"
            )
        if order.status == pb.ACCOUNT_STATUS_FROZEN or order.id_check == pb.ID_CHECK_REJECTED:
            return self._freeze_again() if is_frozen else self._freeze()
        return self._thaw() if order.status and is_frozen else _NOTHING

    def _freeze(self) -> CustomerDecision:
        account = self._subject.account
        notice = Notice(ACCOUNT_CHANGE_BLOCKED, self._subject.currency, "", account)
        frozen = Command(change_flags=ChangeFlags(account_number=account, add=AccountFlag.FROZEN))
        suspension = SUSPENSION.command(account, Suspension(self._key.business, (self._key.key_id,)))
        return CustomerDecision(Answer(OK, notice=notice), [suspension], [frozen])

    def _suspension(self) -> Suspension:
        return SUSPENSION.read_or_empty(self._states.store, self._subject.account)

    def _freeze_again(self) -> CustomerDecision:
        """Record a second key that freezes the account.

        Otherwise a leaked key could freeze the account first, and so keep the power to unfreeze it.
        """
        suspension = self._suspension()
        if suspension.business != self._key.business:
            return _NOTHING
        key_ids = tuple(dict.fromkeys((*suspension.key_ids, self._key.key_id)))[:2]
        return CustomerDecision(
            Answer(OK), [SUSPENSION.command(self._subject.account, replace(suspension, key_ids=key_ids))]
        )

    def _thaw(self) -> CustomerDecision:
        account, suspension = self._subject.account, self._suspension()
        if suspension.business != self._key.business:
            raise RefusedError(REASON_FORBIDDEN, "status", "only the operator can unfreeze this account")
        if set(suspension.key_ids) - {self._key.key_id} and RIGHT_APPROVE not in self._key.rights:
            sentence = "another key froze this account, so unfreezing it needs the right to approve"
            raise RefusedError(REASON_FORBIDDEN, "status", sentence)
        thawed = Command(change_flags=ChangeFlags(account_number=account, remove=AccountFlag.FROZEN))
        return CustomerDecision(Answer(OK), [SUSPENSION.command(account, Suspension())], [thawed])
