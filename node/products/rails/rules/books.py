"""Reads our side of the books with a partner, and stores the results of reconciling them with its statements."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple

from kibubu.rails.v1 import reconciliation_pb2 as pb
from msgspec import Struct

from kibubu_client.country_clock import clock_of, date_of_day
from kibubu_client.currencies import BY_NUMBER
from node.ledger import generation
from node.ledger.columns import AccountKind, Column
from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import TransferCode
from node.ledger.tiers import DAY_S, NS
from node.payments.plan import derived_id
from node.products.rails.records import incoming, outgoing
from node.products.rails.records.incoming import INCOMING, Facts
from node.products.rails.records.outgoing import PROGRESS, Outgoing, Standing
from node.products.rails.rules import booking, incoming_review
from node.products.rails.rules.amendments import with_reference
from node.products.rails.terms import ACCOUNT_PREFIX
from node.service.payments.history import receipt_text
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.statements.customer_statements import Move, Moves
from node.service.statements.periods import page_start
from node.service.supervision import needs_recovery
from node.storage.books.ledger_store import LedgerStore

READ_MAX = 2_000  # transfers or records in one call
_NOT_POSTED = int(TransferFlag.PENDING | TransferFlag.VOID)


class DayAmounts(Struct, frozen=True, array_like=True, order=True):
    day: str
    ours_minor: int
    theirs_minor: int
    read_time_ns: int  # `ours_minor` is the sum of the day's entries before this time


class Difference(JsonRecord, frozen=True, kw_only=True):
    """A payment on which our books and a partner's statements differ.

    A payment on which both sides agree has no record. A record lists only the days on which they disagree, and the
    entries of a past day never change, so the sum of those days is the whole difference.
    """

    is_incoming: bool = False
    payment_id: str = ""  # in hexadecimal; empty if unknown
    reference: str = ""
    party: str = ""  # the phone number on the statement
    days: tuple[DayAmounts, ...] = ()
    settled: tuple[tuple[int, int], ...] = ()  # each settlement's account, or 0 if it moved no money, and its amount
    reason: str = ""  # of the last settlement

    @property
    def ours_minor(self) -> int:
        return sum(one.ours_minor for one in self.days)

    @property
    def theirs_minor(self) -> int:
        return sum(one.theirs_minor for one in self.days)

    @property
    def open_minor(self) -> int:
        """The difference as of the last statement."""
        return self.theirs_minor - self.ours_minor - sum(minor for _, minor in self.settled)


class ReconciledDay(JsonRecord, frozen=True, kw_only=True):
    read_time_ns: int = 0
    source: str = ""


DIFFERENCE = RecordType("partner-difference", TEXT_KEY, versioned_json(Difference), is_finished=never)
DAY = RecordType("partner-day", TEXT_KEY, versioned_json(ReconciledDay), is_finished=never)  # by account/YYYY-MM-DD


def key_of_payment(account: int, payment_id: int) -> str:
    return f"{account}-p{payment_id:032x}"


def key_of_reference(account: int, reference: str, *, is_incoming: bool) -> str:
    return f"{account}-r{derived_id(0, f'difference {reference}', is_incoming):032x}"


def account_of(key: str) -> int:
    return int(key.partition("-")[0])


def lost_days(store: LedgerStore, currency: str, account: int) -> Iterator[str]:
    """Yield the days from which a restore may have removed payments, and which have had no statement since."""
    clock = clock_of(currency)
    for document in store.document_versions(generation.KIND, generation.KEY):
        restore = generation.generation_in(document.body)
        backup_ns = store.timestamp_at(restore.behind)
        if not needs_recovery(store, restore) or store.created_ns(account) > backup_ns:
            continue
        last = clock.day_number(max(backup_ns, restore.restored_at_s * 10**9))
        for day in map(date_of_day, range(clock.day_number(backup_ns), last + 1)):
            if (found := DAY.newest(store, f"{account}/{day}")) is None or found.position < restore.position:
                yield str(day)


def entries(view: LedgerView, account: int, before: int, start_ns: int, end_ns: int) -> pb.ListPartnerEntriesResponse:
    """Return the page that follows the transfer `before`. Raises UnknownReferenceError."""
    store, moves = view.store, Moves(view.store)
    page = pb.ListPartnerEntriesResponse(read_time_ns=min(end_ns, store.timestamp_at(store.applied_position) + 1))
    history = store.history(account, page_start(store, account, before, page.read_time_ns))
    for count, transfer in enumerate(takewhile(lambda one: one.timestamp_ns >= start_ns, history), 1):
        if transfer.timestamp_ns >= page.read_time_ns:
            continue
        if not int(transfer.record["flags"]) & _NOT_POSTED and (entry := _entry(view, account, moves.of(transfer))):
            entry.time_ns = transfer.timestamp_ns
            page.entries.append(entry)
        if count >= READ_MAX:
            page.next_page_token = str(reference_of(transfer.position, transfer.offset))
            break
    return page


def _entry(view: LedgerView, account: int, move: Move) -> pb.PartnerEntry | None:
    """Return None for a transfer that is a part of another one's entry."""
    gain_minor, paid = move.gain_minor(account), move.payment
    if move.code == TransferCode.PARTNER_DISCOUNT:
        return None
    if paid is not None and (payment := outgoing.outgoing_of(view.store, paid)) is not None:
        is_first = move.first_leg == reference_of(move.leg.position, move.leg.offset)
        return _outgoing_entry(view, move, payment, 1, receipt_text(view.store, paid)) if is_first else None
    if (facts := incoming.incoming_of(view, move.transfer)) is not None:
        return pb.PartnerEntry(
            is_incoming=True, payment_id=f"{facts.incoming_id:032x}", reference=facts.reference, party=facts.payee,
            amount_minor=-gain_minor, receipt=receipt_text(view.store, paid) if paid is not None else "",
        )  # fmt: skip
    if (payment := booking.refunded_by(view, move.leg)) is not None:
        return _outgoing_entry(view, move, payment, -1, receipt_text(view.store, booking.stored_of(view, payment)))
    return pb.PartnerEntry(is_incoming=gain_minor < 0, amount_minor=abs(gain_minor))


def _outgoing_entry(view: LedgerView, move: Move, payment: Outgoing, sign: int, receipt: str) -> pb.PartnerEntry:
    found = PROGRESS.newest(view.store, payment.key)
    while found is not None and found.version > 1 and found.position > move.transfer.position:  # Entries never change.
        found = PROGRESS.at(view.store, payment.key, found.version - 1)
    final = found.value if found is not None else outgoing.Progress()
    return pb.PartnerEntry(
        payment_id=f"{payment.payment_id:032x}", reference=final.provider_reference, receipt=receipt,
        party=payment.recipient, amount_minor=sign * payment.amount_minor, discount_minor=sign * final.discount_minor,
    )  # fmt: skip


class OpenItem(NamedTuple):
    """A difference as it is now, with its payment if the ledger has it."""

    shown: pb.Difference
    outgoing: Standing | None = None
    incoming: Facts | None = None
    is_outdated: bool = False  # a later entry of ours has had no statement, and does not explain the difference


def currency_of(view: LedgerView, account: int) -> str:
    return BY_NUMBER[int(view.store.columns[account, Column.LEDGER])].letters


def item_of(view: LedgerView, key: str, stored: Difference) -> OpenItem:
    account = account_of(key)
    days = [pb.DayAmounts(day=one.day, ours_minor=one.ours_minor, theirs_minor=one.theirs_minor) for one in stored.days]
    mismatch = pb.Mismatch(
        is_incoming=stored.is_incoming, payment_id=stored.payment_id, reference=stored.reference, party=stored.party,
        days=days,
    )  # fmt: skip
    shown = pb.Difference(
        difference_id=key, partner=view.parties.handle_of(account, "system").partition(f"/{ACCOUNT_PREFIX}")[2],
        mismatch=mismatch, ours_minor=stored.ours_minor, theirs_minor=stored.theirs_minor, open_minor=stored.open_minor,
    )  # fmt: skip
    item, postings = (_incoming_item if stored.is_incoming else _outgoing_item)(view, account, shown)
    # Without this, staff could charge a customer for a payment that we booked just after the statement's end.
    for time_ns, minor in postings:
        if not _awaits_statement(view, account, stored, time_ns):
            continue
        if abs(shown.open_minor - minor) < abs(shown.open_minor):
            shown.ours_minor += minor
            shown.open_minor -= minor
        elif time_ns >= stored.days[0].read_time_ns:
            item = item._replace(is_outdated=True)
    if shown.open_minor and shown.ours_minor and shown.theirs_minor:
        shown.kind = pb.DIFFERENCE_KIND_AMOUNTS_DIFFER
    elif shown.open_minor:
        shown.kind = pb.DIFFERENCE_KIND_ONLY_THEIRS if shown.theirs_minor else pb.DIFFERENCE_KIND_ONLY_OURS
    return item


def _outgoing_item(view: LedgerView, account: int, shown: pb.Difference) -> tuple[OpenItem, list[tuple[int, int]]]:
    payment = outgoing.find_outgoing(view, int(shown.mismatch.payment_id or "0", 16))
    if payment is None or payment.partner_account != account:
        return OpenItem(shown), []
    standing, stored = outgoing.standing_of(view.store, payment), booking.stored_of(view, payment)
    shown.customer_account, shown.receipt = payment.payer_account, receipt_text(view.store, stored)
    shown.is_pending = standing.is_reserved or standing.is_refund_automatic
    booked = (
        (view.history.ending(stored) if view.history.moved(stored) else None, 1),
        (booking.find_refund(view, payment)[1], -1),
    )
    postings = [(one.timestamp_ns, sign * payment.amount_minor) for one, sign in booked if one is not None]
    return OpenItem(shown, standing), postings


def _incoming_item(view: LedgerView, account: int, shown: pb.Difference) -> tuple[OpenItem, list[tuple[int, int]]]:
    mismatch, currency = shown.mismatch, currency_of(view, account)
    number = int(mismatch.payment_id or "0", 16) or incoming.incoming_id(shown.partner, mismatch.reference)
    shown.customer_account = view.parties.customer(currency, mismatch.party)
    facts = INCOMING.read(view.store, number)
    if facts is None or (facts.partner, facts.reference) != (shown.partner, mismatch.reference):
        return OpenItem(shown), []
    payment = incoming_review.described_payment(view, facts)
    payee = payment.payee_account or facts.payee_account
    if shown.customer_account not in (0, payee, facts.payee_account) or len(with_reference(view.store, facts)) > 1:
        shown.customer_account = 0  # Sending banks can share a reference, so staff must name the payee.
    elif payee and view.parties.kind_of(payee) not in (AccountKind.SUSPENSE, AccountKind.LIQUIDITY):
        shown.customer_account = payee
    review, shown.receipt = incoming.REVIEW.read_or_empty(view.store, number), payment.received.receipt
    is_overdue = review.is_overdue and not facts.is_provisional
    shown.is_pending = payment.shortfall_minor > 0 or payment.is_in_suspense or is_overdue
    return OpenItem(shown, incoming=facts), incoming.postings_of(view, facts)


def _awaits_statement(view: LedgerView, account: int, stored: Difference, time_ns: int) -> bool:
    """Return whether no statement has been compared with our entry at this time, and one may still be."""
    clock = clock_of(currency_of(view, account))
    if not stored.days or str(clock.date_of(time_ns + DAY_S * NS)) < stored.days[0].day:
        return False
    day = str(clock.date_of(time_ns))
    compared = next((one for one in stored.days if one.day == day), None)
    return time_ns >= (compared or DAY.read_or_empty(view.store, f"{account}/{day}")).read_time_ns
