"""Reads our side of the books with a partner: the entries of its account, and what remains of a difference."""

from __future__ import annotations

from itertools import takewhile
from typing import NamedTuple

from kibubu.rails.v1 import reconciliation_pb2 as pb

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountKind, Column
from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import TransferCode
from node.ledger.tiers import DAY_S, NS
from node.products.rails import booking, incoming_states, states, suspense, take_backs
from node.products.rails.amendments import namesakes
from node.products.rails.differences import DAY, Difference, account_of
from node.products.rails.incoming_states import INCOMING, Facts
from node.products.rails.routes import ACCOUNT_PREFIX
from node.products.rails.states import PROGRESS, Outgoing, Standing
from node.service.payments.history import receipt_text
from node.service.payments.view import LedgerView
from node.service.statements.moves import Move, Moves
from node.service.statements.periods import page_start

READ_MAX = 2_000  # transfers or records in one call
_NOT_POSTED = int(TransferFlag.PENDING | TransferFlag.VOID)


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
    if paid is not None and (payment := states.outgoing_of(view, paid)) is not None:
        is_first = move.first_leg == reference_of(move.leg.position, move.leg.offset)
        return _outgoing_entry(view, move, payment, 1, receipt_text(view.store, paid)) if is_first else None
    if (facts := take_backs.incoming_of(view, move.transfer)) is not None:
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
    final = found.value if found is not None else states.Progress()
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
    payment = states.find(view, int(shown.mismatch.payment_id or "0", 16))
    if payment is None or payment.partner_account != account:
        return OpenItem(shown), []
    standing, stored = states.standing_of(view.store, payment), booking.stored_of(view, payment)
    shown.customer_account, shown.receipt = payment.payer_account, receipt_text(view.store, stored)
    shown.is_pending = standing.is_reserved or standing.is_refund_automatic
    booked = (
        (view.past.ending(stored) if view.past.moved(stored) else None, 1),
        (booking.find_refund(view, payment)[1], -1),
    )
    postings = [(one.timestamp_ns, sign * payment.amount_minor) for one, sign in booked if one is not None]
    return OpenItem(shown, standing), postings


def _incoming_item(view: LedgerView, account: int, shown: pb.Difference) -> tuple[OpenItem, list[tuple[int, int]]]:
    mismatch, currency = shown.mismatch, currency_of(view, account)
    number = int(mismatch.payment_id or "0", 16) or incoming_states.incoming_id(shown.partner, mismatch.reference)
    shown.customer_account = view.parties.customer(currency, mismatch.party)
    facts = INCOMING.read(view.store, number)
    if facts is None or (facts.partner, facts.reference) != (shown.partner, mismatch.reference):
        return OpenItem(shown), []
    payment = suspense.described(view, facts)
    payee = payment.payee_account or facts.payee_account
    if shown.customer_account not in (0, payee, facts.payee_account) or len(namesakes(view.store, facts)) > 1:
        shown.customer_account = 0  # Sending banks can share a reference, so staff must name the payee.
    elif payee and view.parties.kind_of(payee) not in (AccountKind.SUSPENSE, AccountKind.LIQUIDITY):
        shown.customer_account = payee
    review, shown.receipt = take_backs.REVIEW.read_or_empty(view.store, number), payment.received.receipt
    shown.is_pending = (
        payment.shortfall_minor > 0 or payment.is_in_suspense or (review.is_overdue and not facts.is_provisional)
    )
    return OpenItem(shown, incoming=facts), take_backs.postings_of(view, facts)


def _awaits_statement(view: LedgerView, account: int, stored: Difference, time_ns: int) -> bool:
    """Return whether no statement has been compared with our entry at this time, and one may still be."""
    clock = clock_of(currency_of(view, account))
    if not stored.days or str(clock.date_of(time_ns + DAY_S * NS)) < stored.days[0].day:
        return False
    day = str(clock.date_of(time_ns))
    compared = next((one for one in stored.days if one.day == day), None)
    return time_ns >= (compared or DAY.read_or_empty(view.store, f"{account}/{day}")).read_time_ns
