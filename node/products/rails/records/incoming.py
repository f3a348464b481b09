"""The stored facts of an incoming payment, its result as the ledger shows it, and its return to the partner.

The facts are stored under an ID that is derived from the partner and its reference. Every attempt to credit the
money has that ID plus the attempt's number, and a later attempt is made only after the ledger has refused the one
before. So at most one attempt succeeds, whichever leader or connector repeats the work. No attempt is made while a
payment is provisional, so until its commit, a change of the facts is enough to cancel it.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from itertools import count, takewhile
from typing import NamedTuple

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.bank_references import narrative_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind
from node.ledger.records import leg_id
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments.plan import LEGS_MAX, Leg, derived_id, pack_chain
from node.products.rails import terms
from node.products.rails.terms import BUSINESS_KINDS
from node.products.treasury.public import FloatLine
from node.service.accounts.status import is_closed
from node.service.payments import manual_debits
from node.service.payments.history import id_of, payment_id_of
from node.service.payments.holdings import sources_of
from node.service.payments.parties import OutsideParty
from node.service.payments.screening import BlockedParties
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always, never
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer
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
    slot: int = 0  # see rules/amendments.py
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

    @property
    def reverses_debit(self) -> bool:
        """Such a credit on the trust account can repeat every other field of the deposit that the debit took back."""
        return self.deposit is not None and self.deposit.hold == "reversal"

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
    attempts = range(facts.incoming_id, facts.incoming_id + ATTEMPTS_MAX)
    for number in [int(facts.issued_by, 16)] if facts.issued_by else attempts:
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


class Review(JsonRecord, frozen=True, kw_only=True):
    """The record of an incoming payment that needs staff.

    The ledger books only what the payee still holds. The rest is the shortfall: the amount by which the partner's books
    differ from ours until staff settle it. These records are rare, so a leader can read all of them.
    """

    currency: str = ""
    is_open: bool = False  # until staff settle it
    is_overdue: bool = False  # a provisional credit, until it is credited or cancelled
    claims: tuple[tuple[str, int], ...] = ()  # the ID and amount of each take-back; 0 rejects the whole payment
    doubts: tuple[tuple[str, int], ...] = ()  # likewise, of the messages that moved no money
    tried_minor: int = 0  # the claimed amount at the last automatic recovery
    recovered_minor: int = 0
    settled_minor: int = 0  # recovered, written off, or corrected by hand
    doubted_minor: int = 0  # the sum of the doubts since staff last closed the review
    chains: tuple[str, ...] = ()  # the hexadecimal IDs of the transfer chains that returned money
    detail: str = ""  # the partner's last message, or the evidence that staff gave

    def claimed_minor(self, facts: Facts) -> int:
        amounts = [minor for _, minor in self.claims]
        return max(sum(amounts), facts.amount_minor if 0 in amounts else 0)

    def shortfall_minor(self, facts: Facts) -> int:
        return self.claimed_minor(facts) - self.settled_minor + self.doubted_minor if self.is_open else 0

    def owed_minor(self, facts: Facts) -> int:
        """Return what may still be taken from the payee, who never loses more than was credited."""
        claimed_minor = min(self.claimed_minor(facts), facts.amount_minor) if self.currency == facts.currency else 0
        return max(claimed_minor - self.settled_minor, 0)


REVIEW = RecordType("incoming-review", ID_KEY, versioned_json(Review), is_finished=never)  # by incoming ID
RECOVERY = RecordType("incoming-recovery", ID_KEY, TEXT, is_finished=always)  # the chain of an automatic recovery


def open_reviews(store: LedgerStore, after_key: str = "") -> Iterator[tuple[int, Review]]:
    for one in (one for page in REVIEW.pages(store, after_key) for one in page):
        if (review := one.value).is_open or review.is_overdue:
            yield int(one.key, 16), review


def source_of(store: LedgerStore, facts: Facts) -> int:
    """Return the account that the money came from."""
    name = "issuance" if facts.is_trust_deposit else terms.ACCOUNT_PREFIX + facts.partner
    return terms.system_account(store, facts.currency, name)


def has_source(store: LedgerStore, facts: Facts) -> bool:
    """Return whether the account that the money came from exists and is not closed."""
    return bool(source := source_of(store, facts)) and not is_closed(store, source)


def recovering(view: LedgerView, facts: Facts, review: Review) -> tuple[Review, bytes]:
    """Return the review and the transfers that take what is owed from whoever got the money, without borrowing."""
    standing, owed_minor, chain_id, parts = standing_of(view, facts), review.owed_minor(facts), 0, {}
    holder = standing.account
    if standing.received.result == pb.INCOMING_RESULT_IN_SUSPENSE:
        allocation = allocation_of(view.store, facts, standing.account)
        if not (holder := allocation.account):  # With the allocation's ID, the money leaves the account only once.
            chain_id, parts = allocation.transfer_id, sources_of(view, standing.account, owed_minor)
    if holder and view.parties.kind_of(holder) in {AccountKind.CUSTOMER, *BUSINESS_KINDS}:
        parts = sources_of(view, holder, owed_minor)
    review = replace(review, recovered_minor=review.recovered_minor + sum(parts.values()))
    return returning(view.store, facts, review, parts, chain_id) if parts else (review, b"")


def returning(
    store: LedgerStore, facts: Facts, review: Review, parts: dict[int, int], chain_id: int = 0
) -> tuple[Review, bytes]:
    """Return the review and the transfers that pay the partner from these accounts, even if they are frozen."""
    ids = (derived_id(facts.incoming_id, "take-back", number) for number in count())
    chain_id = chain_id or next(one for one in ids if store.lookup_transfer(one) is None)
    source, ledger = source_of(store, facts), CURRENCIES[facts.currency].number
    narrative = b"%032x" % facts.incoming_id
    if facts.is_trust_deposit and review.claims:  # The bank's statement shows the reference of its debit.
        narrative = narrative_of(review.claims[-1][0]).encode()
    legs = [
        Leg(account, source, minor, TransferCode.REVERSAL, ledger, narrative=narrative)
        for account, minor in parts.items()
    ]
    settled_minor, chains = review.settled_minor + sum(parts.values()), (*review.chains, f"{chain_id:032x}")
    return replace(review, settled_minor=settled_minor, chains=chains), pack_chain(chain_id, legs)


def _legs_of(store: LedgerStore, chain: str) -> list[StoredTransfer]:
    found = (store.lookup_transfer(leg_id(int(chain, 16), number)) for number in range(LEGS_MAX))
    return [one for one in takewhile(bool, found) if one is not None and not int(one.outcome["status"])]


def recovery_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Report an automatic recovery, so that the payee gets an SMS. One that staff approve is a manual debit."""
    if not (legs := _legs_of(view.store, RECOVERY.decode(put.body))):
        return None
    event = manual_debits.event_of(view, manual_debits.ManualDebit(legs[-1], "", (*legs[:-1],)))
    event.is_reversed = True
    # Later events are numbered after this one, so its existence must not depend on what can change, such as a phone.
    is_from_suspense = view.parties.kind_of(event.payer_account) == AccountKind.SUSPENSE
    return None if is_from_suspense else feed_pb2.Event(manual_debit=event)


def _returns_of(view: LedgerView, facts: Facts, credited: int) -> list[StoredTransfer]:
    store = view.store
    legs = [leg for chain in REVIEW.read_or_empty(store, facts.incoming_id).chains for leg in _legs_of(store, chain)]
    if credited and view.parties.kind_of(credited) == AccountKind.SUSPENSE:
        allocation = allocation_of(store, facts, credited)
        if allocation.account == source_of(store, facts):
            legs += _legs_of(store, f"{allocation.transfer_id:x}")
    return legs


def postings_of(view: LedgerView, facts: Facts) -> list[tuple[int, int]]:
    """Return the time and amount of each posting on the partner's account. Money that went back is negative."""
    standing = standing_of(view, facts)
    credit = [(standing.received.receive_time_ns, facts.amount_minor)] if standing.account else []
    returns = _returns_of(view, facts, standing.account)
    return credit + [(one.timestamp_ns, -int(one.record["amount_minor"])) for one in returns]


def incoming_of(view: LedgerView, transfer: StoredTransfer) -> Facts | None:
    """Return the incoming payment among whose postings this transfer on a partner's account is."""
    narrative = bytes(transfer.record["narrative"])
    is_named = transfer.record["code"] == TransferCode.REVERSAL and re.fullmatch(b"[0-9a-f]{32}", narrative)
    facts = facts_of_attempt(view.store, int(narrative, 16) if is_named else payment_id_of(transfer))
    if facts is None or int(transfer.record["debit_account"]) == source_of(view.store, facts):
        return facts
    places = [(one.position, one.offset) for one in _returns_of(view, facts, standing_of(view, facts).account)]
    return facts if (transfer.position, transfer.offset) in places else None
