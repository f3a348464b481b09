"""The stored facts of an incoming payment, and its result as the ledger shows it.

The facts are stored under an ID that is derived from the partner and its reference. Every attempt to credit the
money has that ID plus the attempt's number, and a later attempt is made only after the ledger has refused the one
before. So at most one attempt succeeds, whichever leader or connector repeats the work. No attempt is made while a
payment is provisional, so until its commit, a change of the facts is enough to cancel it.
"""

from __future__ import annotations

import hashlib
from typing import NamedTuple

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments.plan import derived_id
from node.products.treasury.public import FloatLine
from node.service.payments.blocked_parties import BlockedParties
from node.service.payments.history import id_of
from node.service.payments.outside import OutsideParty
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields

ATTEMPTS_MAX = 128  # The low byte of an ID numbers the attempts: first to the payee, and then to the suspense account.
_ATTEMPT_MASK = 2 * ATTEMPTS_MAX - 1
CANCELLED = int(PaymentStatus.REQUEST_WAS_DECLINED)
_OF_PARTNER = (PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY, PaymentStatus.PAYER_FROZEN)


class Deposit(Struct, frozen=True):
    line: FloatLine
    value_day: int = 0
    hold: str = ""  # why the line itself needs staff
    is_doubtful: bool = False  # other float may be for the same line

    @property
    def reasons(self) -> str:
        return ", ".join(sorted({self.hold, "possible_duplicate" * self.is_doubtful} - {""}))


class Facts(JsonRecord, frozen=True, kw_only=True):
    partner: str = ""
    reference: str = ""
    amount_minor: int = 0
    currency: str = ""
    payee: str = ""
    digest: str = ""  # in hexadecimal
    may_refuse: bool = False
    is_trust_deposit: bool = False
    batch_reference: str = ""  # normalised; set if the deposit is one of several payments in a bank's entry
    payer_name: str = ""
    payer_account: str = ""
    payee_account: int = 0  # the holder of `payee` on arrival, whose key encrypts `payer_name`; 0 if there was none
    partner_name: str = ""
    time_ns: int = 0
    expire_time_ns: int = 0  # the sender's deadline, after which it must not be credited; 0 means no deadline
    issued_by: str = ""  # the hexadecimal ID of another transfer that had already used this bank reference
    is_held: bool = False  # its sender was blocked, or it was already taken back, so it goes only to suspense
    deposit: Deposit | None = None
    slot: int = 0  # see amendments.py
    identifiers: tuple[tuple[str, str], ...] = ()
    is_provisional: bool = False  # the scheme has not committed it
    is_awaited: bool = False  # a placeholder: only a take-back has arrived
    is_from_statement: bool = False  # staff recorded it, so its amount is all that a repeat must match
    refusal: int = 0  # the PaymentStatus with which it was refused or cancelled before any attempt

    @property
    def incoming_id(self) -> int:
        reference = f"{self.reference}\x1f{self.slot}" if self.slot else self.reference
        return incoming_id(self.partner, reference, is_trust_deposit=self.is_trust_deposit)

    def committed(self) -> Facts:
        """Committed money cannot be refused any more, so it goes to suspense if the payee cannot take it."""
        return replace(self, is_provisional=False, may_refuse=False, expire_time_ns=0, refusal=0)

    @property
    def content(self) -> tuple[int, str, str, str]:
        """The fields that a repeat must not change."""
        return self.amount_minor, self.currency, self.payee, self.digest

    def is_from(self, blocked: BlockedParties) -> bool:
        return blocked.has(self.payer_account, self.payer_name, self.currency)

    def is_expired(self, now_ns: int) -> bool:
        return 0 < self.expire_time_ns <= now_ns

    def index_key(self, owner: int | str) -> str:
        return f"{index_start(owner, self.time_ns)}{self.incoming_id >> 64:016x}"


def _personal(fields: Fields, key: str, facts: Facts) -> Facts:
    if facts.payee_account:
        return replace(facts, payer_name=fields.of_account(facts.payee_account, facts.payer_name))
    own_id = hashlib.blake2b(key.encode(), digest_size=16, person=b"incoming").digest()  # no command has this ID
    return replace(facts, payer_name=fields.of_registration(own_id, facts.payer_name))


INCOMING = RecordType("incoming-payment", ID_KEY, versioned_json(Facts), personal=_personal, is_finished=always)
# Lists the IDs in hexadecimal by time, under a partner's account number, and under a currency for its suspense account.
INDEX = RecordType("incoming-index", TEXT_KEY, TEXT)


def incoming_id(partner: str, reference: str, *, is_trust_deposit: bool = False) -> int:
    return derived_id(0, f"incoming\x1f{partner}\x1f{reference}", is_trust_deposit) & ~_ATTEMPT_MASK


def index_start(owner: int | str, time_ns: int) -> str:
    return f"{owner}/{time_ns:016x}"


def facts_of_attempt(store: LedgerStore, attempt_id: int) -> Facts | None:
    return INCOMING.read(store, attempt_id & ~_ATTEMPT_MASK)


def party_of(store: LedgerStore, stored: StoredPayment) -> OutsideParty | None:
    if (facts := facts_of_attempt(store, id_of(stored))) is None:
        return None
    name = facts.payer_name or facts.partner_name
    return OutsideParty(name, facts.payer_account, facts.partner, facts.partner_name, facts.reference, is_payer=True)


class IncomingState(NamedTuple):
    """What has become of an incoming payment so far."""

    received: pb.Received
    account: int = 0  # the account that was credited
    next_id: int = 0  # the ID of the next attempt, if one is due

    @property
    def is_for_suspense(self) -> bool:
        return self.next_id & _ATTEMPT_MASK >= ATTEMPTS_MAX


def standing_of(view: LedgerView, facts: Facts) -> IncomingState:
    received = pb.Received(result=pb.INCOMING_RESULT_TRY_AGAIN, digest=bytes.fromhex(facts.digest))
    if facts.is_awaited:
        return IncomingState(pb.Received())
    if facts.refusal or facts.is_expired(facts.time_ns):
        _add_refusal(received, facts.refusal or PaymentStatus.REQUEST_EXPIRED)
        received.result, received.receive_time_ns = pb.INCOMING_RESULT_REFUSED, facts.time_ns
        return IncomingState(received)
    if facts.is_provisional:
        received.result, received.receive_time_ns = pb.INCOMING_RESULT_RESERVED, facts.time_ns
        return IncomingState(received)
    return _of_deposit(view, facts, received) if facts.is_trust_deposit else _of_payment(view, facts, received)


class Allocation(NamedTuple):
    """The transfer that moves a payment out of the suspense account."""

    transfer_id: int
    account: int  # 0 if the transfer is still to be made
    amount_minor: int  # what the partner has not taken back before


def allocation_of(store: LedgerStore, facts: Facts, suspense: int) -> Allocation:
    attempt, left_minor, own_id = 0, facts.amount_minor, facts.incoming_id
    while (transfer := store.lookup_transfer(number := derived_id(own_id, "allocation", attempt))) is not None:
        if not int(transfer.outcome["status"]) and int(transfer.record["debit_account"]) == suspense:
            if int(transfer.record["code"]) != TransferCode.REVERSAL:
                return Allocation(number, int(transfer.record["credit_account"]), left_minor)
            left_minor -= int(transfer.record["amount_minor"])
        attempt += 1
    return Allocation(number, 0, left_minor)


def _add_refusal(received: pb.Received, status: int) -> None:
    received.status, received.status_name = status, PaymentStatus(status).name.lower()


def _of_payment(view: LedgerView, facts: Facts, received: pb.Received) -> IncomingState:
    first = facts.incoming_id
    number = first + ATTEMPTS_MAX if facts.is_held else first
    while number <= first + _ATTEMPT_MASK:
        if (stored := view.store.lookup_payment(number)) is None:
            return IncomingState(received, next_id=number)
        is_for_payee, number = number < first + ATTEMPTS_MAX, number + 1
        if int(stored.record["kind"]) != PaymentKind.RECEIVE_FROM_PARTNER:  # Callers choose IDs, so one may take ours.
            continue
        outcome = StoredPayments(view).outcome_in(stored)
        if not outcome.status:
            received.result = pb.INCOMING_RESULT_CREDITED if is_for_payee else pb.INCOMING_RESULT_IN_SUSPENSE
            received.receipt, received.receive_time_ns = outcome.receipt, outcome.timestamp_ns
            if facts.is_held:
                _add_refusal(received, PaymentStatus.PAYER_FROZEN)
            return IncomingState(received, int(stored.record["payee_account"]))
        # Money that cannot be refused waits for the partner's account. Suspense is only for a problem of the payee.
        if facts.may_refuse or (is_for_payee and outcome.status not in _OF_PARTNER):
            _add_refusal(received, outcome.status)
            if facts.may_refuse:
                received.result, received.receive_time_ns = pb.INCOMING_RESULT_REFUSED, outcome.timestamp_ns
                break
            number = first + ATTEMPTS_MAX
    return IncomingState(received)


def _of_deposit(view: LedgerView, facts: Facts, received: pb.Received) -> IncomingState:
    numbers = (
        [int(facts.issued_by, 16)] if facts.issued_by else range(facts.incoming_id, facts.incoming_id + ATTEMPTS_MAX)
    )
    for number in numbers:
        if (transfer := view.store.lookup_transfer(number)) is None:
            return IncomingState(received, next_id=number)
        if int(transfer.outcome["status"]) or int(transfer.record["code"]) != TransferCode.ISSUE:
            continue
        account, received.receive_time_ns = int(transfer.record["credit_account"]), transfer.timestamp_ns
        received.result = pb.INCOMING_RESULT_CREDITED
        if facts.issued_by:
            received.detail = "float was already issued under this bank reference"
            if int(transfer.record["amount_minor"]) != facts.amount_minor:
                received.result, received.detail = pb.INCOMING_RESULT_DIFFERS, f"{received.detail}, for another amount"
        elif view.parties.kind_of(account) == AccountKind.SUSPENSE:
            received.result = pb.INCOMING_RESULT_IN_SUSPENSE
            if facts.deposit is not None and facts.deposit.reasons:
                received.status_name = facts.deposit.reasons
            else:
                _add_refusal(received, PaymentStatus.PAYEE_NOT_FOUND)
        return IncomingState(received, account)
    return IncomingState(received)
