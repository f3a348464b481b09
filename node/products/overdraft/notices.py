"""Builds the feed events of overdrafts, from which customers get their SMS."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.feed.v1 import feed_pb2
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.ledger.layout import O_CREDIT_BALANCE, O_STATUS
from node.ledger.records import AMOUNT_MINOR_MAX
from node.payments.plan import derived_id, funding_id
from node.products.overdraft.records import CONSENT, WRITE_OFF
from node.service.payments.history import receipt_text
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always, never
from node.storage.batch_codec import OpenBatch
from node.storage.books.selections import ids_of


class OverdraftNotice(JsonRecord, frozen=True, kw_only=True):
    """Marks a repayment, or a draw before rules version 5. The ledger may still have refused the payment."""

    change: int
    lender: int
    fee_minor: int = 0
    due_ns: int = 0


class Reminder(JsonRecord, frozen=True, kw_only=True):
    lender: int = 0
    due_ns: int = 0
    day: int = 0  # which of the debt's reminders it is, in days after the due date
    owed_minor: int = 0
    fees_minor: int = 0
    cannot_deposit: bool = False


REMINDER = RecordType("overdraft-reminder", NUMBER_KEY, versioned_json(Reminder), is_finished=never)  # by wallet
NOTICE = RecordType("overdraft-notice", ID_KEY, versioned_json(OverdraftNotice), is_finished=always)  # by payment


def notice_command(payment_id: int, notice: OverdraftNotice) -> raft_pb2.Command:
    return NOTICE.put(payment_id, notice, request_id=derived_id(payment_id, "overdraft notice"))


def payment_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    payment_id, notice = int(put.key, 16), NOTICE.decode(put.body)
    stored = view.store.lookup_payment(payment_id)
    if stored is None or not len(stored.legs) or stored.legs["status"].any():
        return None
    event = _event(view, notice.change, int(stored.record["payer_account"]), notice.lender)
    event.receipt = receipt_text(view.store, stored)
    event.fee_minor, event.due_time_ns = notice.fee_minor, notice.due_ns
    if notice.change == pb.CHANGE_REPAID:
        event.amount_minor = int(stored.record["amount_minor"])
        event.owed_minor = int(stored.legs["debit_balance_minor"][1])
        event.wallet_available_minor = int(stored.legs["debit_available_minor"][0])
    elif (recorded := view.store.lookup_transfer(funding_id(payment_id, 1))) is not None:
        event.amount_minor = int(recorded.record["amount_minor"])
        event.owed_minor = int(recorded.outcome["credit_balance_minor"]) + notice.fee_minor
    return feed_pb2.Event(overdraft=event)


def draw_events(view: LedgerView, opened: OpenBatch, offsets: list[int]) -> Iterator[feed_pb2.Event]:
    """Derive each draw's event from its legs. The first leg's reference is the due time, or 0 if a notice has it."""
    batch, payments, draws = opened.batch, opened.entry.payments, opened.entry.transfers.take(offsets)
    amounts_minor = opened.entry.transfers["amount_minor"]
    first_with_id = {one: at for at, one in reversed([*enumerate(ids_of(payments))])}
    for offset, draw_id, payment_id, reference, lender, ledger in zip(
        offsets, ids_of(draws), ids_of(draws, "group_id"), draws["reference"].tolist(),
        draws["debit_account"].tolist(), draws["ledger"].tolist(), strict=True,
    ):  # fmt: skip
        if not reference or (own := first_with_id.get(payment_id)) is None or batch.outcomes.item(offset, O_STATUS):
            continue
        last = payments["first_transfer"].item(own) - 1  # The debt and perhaps a fee lie between draw and payment.
        if last - offset not in (1, 2) or int.from_bytes(draw_id) != funding_id(int.from_bytes(payment_id), 0):
            continue  # An operator's transfer may have any code.
        event = _event(view, pb.CHANGE_DRAWN, payments["payer_account"].item(own), lender)
        event.receipt = view.store.receipts.of(batch.position, own, batch.timestamp_ns, ledger)
        event.amount_minor, event.due_time_ns = amounts_minor.item(offset), reference & AMOUNT_MINOR_MAX
        event.fee_minor = amounts_minor.item(last) if last - offset == 2 else 0
        event.owed_minor = batch.outcomes.item(last, O_CREDIT_BALANCE)
        yield feed_pb2.Event(overdraft=event)


def consent_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    consent = CONSENT.decode(put.body)
    change = pb.CHANGE_OPTED_IN if consent.has_opted_in else pb.CHANGE_OPTED_OUT
    return feed_pb2.Event(overdraft=_event(view, change, int(put.key), consent.lender))


def reminder_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    reminder = REMINDER.decode(put.body)
    event = _event(view, pb.CHANGE_OVERDUE if reminder.day > 0 else pb.CHANGE_DUE, int(put.key), reminder.lender)
    event.owed_minor, event.fee_minor, event.due_time_ns = reminder.owed_minor, reminder.fees_minor, reminder.due_ns
    event.cannot_deposit = reminder.cannot_deposit
    return feed_pb2.Event(overdraft=event)


def write_off_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    write_off = WRITE_OFF.decode(put.body)
    event = _event(view, pb.CHANGE_WRITTEN_OFF, int(put.key), write_off.lender)
    event.amount_minor = write_off.amount_minor
    return feed_pb2.Event(overdraft=event)


def _event(view: LedgerView, change: int, wallet: int, lender: int) -> pb.OverdraftEvent:
    parties = view.parties
    return pb.OverdraftEvent(
        change=pb.Change.ValueType(change), account_number=wallet, msisdn=parties.handle_of(wallet, "msisdn"),
        language=parties.language_of(wallet), lender_name=parties.name_of(lender),
        currency=view.tariffs.currency_of(view.store.columns.item(wallet, Column.LEDGER)),
    )  # fmt: skip
