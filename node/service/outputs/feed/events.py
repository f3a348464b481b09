"""Turns applied log entries into events of the change feed.

An event's offset depends only on its log entry, so it is the same on every node. Payments come first, then transfers,
then the reservations that ended in the entry, then notifications.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.history import AppliedBatch
from node.ledger.records import OutcomeFlag, Records, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, KINDS
from node.service.limits import EXPORT_PAGE_BYTES_MAX, FEED_EVENTS_IN_PAGE_MAX
from node.service.outputs.feed import brief_events, full_events
from node.service.outputs.feed.notices import notices_in
from node.service.outputs.feed.remaining_limit import can_send_minor
from node.service.outputs.feed.screening import add_screening
from node.service.outputs.feed.shards import WHOLE, Shard
from node.service.payments import manual_debits
from node.service.payments.history import id_of
from node.service.payments.outside import outside_party
from node.service.payments.stops import number_of
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.products.reversals.public import decide_by_ns
from node.service.rpc.codec import stored_message
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer
from node.storage.books.replies import stored_payment, stored_transfer

_NOT_APPLIED = 0xFFFF | int(OutcomeFlag.DUPLICATE) << 16  # the bits of an outcome that mean refused or duplicate
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_PAID = (feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_HELD, feed_pb2.PAYMENT_STATE_RELEASED)


@dataclass(slots=True)
class Page:
    """The events of one feed message, and the position and offset at which the next page starts."""

    position: int
    offset: int
    events: list[feed_pb2.Event] = field(default_factory=list)
    rows: list[full_events.Row] = field(default_factory=list)
    screening: feed_pb2.Screening | None = None

    @property
    def has_content(self) -> bool:
        return bool(self.events or self.rows or (self.screening is not None and self.screening.ListFields()))

    @property
    def room(self) -> int:
        return FEED_EVENTS_IN_PAGE_MAX - len(self.events) - len(self.rows)

    @property
    def is_full(self) -> bool:
        return self.room <= 0


@dataclass(frozen=True, slots=True)
class _Ended:
    """A reservation that was posted, was voided or expired. `offset` is the ending transfer's, or -1 for an expiry."""

    pending: int  # the reference of the pending transfer
    offset: int
    state: feed_pb2.PaymentState.ValueType


class FeedReader:
    """Reads pages of the change feed. It keeps no state between pages, so `read` may run in any thread."""

    def __init__(self, store: LedgerStore, view: LedgerView) -> None:
        self._store = store
        self._view = view
        self._stored = StoredPayments(view)

    def read(
        self, position: int, offset: int, last: int, *, payments: bool, transfers: bool, notices: bool = False,
        brief: bool = False, in_columns: bool = False, shard: Shard = WHOLE, screening: bool = False,
    ) -> Page:  # fmt: skip
        """Return one page of events, starting at event `offset` of `position` and ending no later than position
        `last`.
        """
        page = Page(position, offset, screening=feed_pb2.Screening() if screening else None)
        for batch in self._store.export(position, last, EXPORT_PAGE_BYTES_MAX):
            if batch.entry:
                opened = open_batch(batch)
                if page.screening is not None and not page.offset:
                    add_screening(page.screening, self._store, opened)
                if payments and in_columns:
                    self._add_rows(page, opened, shard)
                elif payments:
                    self._add(page, self._payments(opened, page.offset, shard, brief=brief))
                if transfers and not page.is_full:
                    self._add(page, self._transfers(opened, page.offset))
                if payments and not page.is_full:
                    self._add(page, self._endings(opened, page.offset, shard, allowance=not in_columns))
                if notices and not page.is_full:
                    self._add(page, self._notices(opened, page.offset))
            if page.is_full:
                break  # This entry may have more events, so the next page starts within it.
            page.position, page.offset = batch.position + 1, 0
        return page

    def payment_at(self, position: int, offset: int) -> feed_pb2.Event | None:
        """Return the event at this position and offset if it reports a payment or the end of a reservation, else
        None.
        """
        if not 0 < position <= self._store.applied_position:
            return None
        for batch in self._store.export(position, position, EXPORT_PAGE_BYTES_MAX):
            if batch.entry:
                opened = open_batch(batch)
                events = self._payments if offset < len(opened.entry.payments) else self._endings
                event = next(events(opened, offset), None)
                return event if event is not None and event.offset == offset else None
        return None

    @staticmethod
    def _add(page: Page, events: Iterator[feed_pb2.Event]) -> None:
        for event in events:
            page.events.append(event)
            page.offset = event.offset + 1
            if page.is_full:
                return

    def _payments(
        self, opened: OpenBatch, first: int, shard: Shard = WHOLE, *, brief: bool = False
    ) -> Iterator[feed_pb2.Event]:
        offsets = shard.payments_in(opened.entry.payments, first)[:FEED_EVENTS_IN_PAGE_MAX]
        if not offsets:
            return
        quick = (
            brief_events.brief_payments(self._store, opened, offsets)
            if brief
            else full_events.payments(self._view, opened, offsets)
        )
        for offset, made in zip(offsets, quick, strict=True):
            event = made if made is not None else self._special_payment(opened, offset)
            if made is None or not brief:
                self._add_allowance(event.payment, opened.batch)
            yield event

    def _add_rows(self, page: Page, opened: OpenBatch, shard: Shard) -> None:
        offsets = shard.payments_in(opened.entry.payments, page.offset)[: page.room]
        if not offsets:
            return
        for offset, row in zip(offsets, full_events.rows(self._view, opened, offsets), strict=True):
            if row is None:
                page.events.append(self._special_payment(opened, offset))
            else:
                page.rows.append(row)
        page.offset = offsets[-1] + 1

    def _special_payment(self, opened: OpenBatch, offset: int) -> feed_pb2.Event:
        stored = stored_payment(opened, offset)
        event = self._payment(stored)
        number = int(stored.record["id_hi"]) << 64 | int(stored.record["id_lo"])
        if self._store.payment_reference(number) != reference_of(stored.position, offset):
            event.outcome.duplicate = True
        event.state = _state_of(event.outcome, stored)
        for transfer, leg in zip(stored.transfers, stored.legs, strict=True):
            _note_balances(event, transfer, leg)
        return _event(opened.batch, offset, payment=event)

    def _transfers(self, opened: OpenBatch, first: int) -> Iterator[feed_pb2.Event]:
        base, kinds = len(opened.entry.payments), _kinds_of_legs(opened)
        begin = max(first - base, 0)
        for offset, message in enumerate(brief_events.transfers(opened, begin), begin):
            kind = kinds.get(offset, 0)
            if message is None:
                message, kind = self._special(stored_transfer(opened, offset), kind)
            event = _event(opened.batch, base + offset, transfer=message)
            event.payment_kind = kind
            yield event

    def _special(self, stored: StoredTransfer, kind: int) -> tuple[ledger_pb2.StoredTransfer, int]:
        """Return a transfer's message and its payment kind.

        A post or void has the kind of the payment that reserved.
        """
        if not int(stored.outcome["flags"]) & OutcomeFlag.DUPLICATE:
            stored = self._store.filled(stored)
            if int(stored.record["flags"]) & _ENDS and (pending := int(stored.outcome["original"])):
                reserver = self._view.past.payment_of(self._store.transfer_at(pending))
                kind = int(reserver.record["kind"]) if reserver is not None else 0
        return stored_message(stored), kind

    def _endings(
        self, opened: OpenBatch, first: int, shard: Shard = WHOLE, *, allowance: bool = True
    ) -> Iterator[feed_pb2.Event]:
        """Yield one event for each payment whose reservation ended in this entry.

        A payment is found by its first leg.
        """
        base = len(opened.entry.payments) + len(opened.batch.outcomes)
        for number, ended in enumerate(_ended_in(opened)):
            if base + number < first:
                continue
            pending = self._store.transfer_at(ended.pending)
            stored = self._held_payment(pending)
            if stored is None or not shard.may_concern(stored.record):
                continue
            event = self._payment(stored)
            event.state = ended.state
            if ended.offset >= 0:
                self._add_balances(event, opened, ended)
            if allowance:
                self._add_allowance(event, opened.batch)
            yield _event(opened.batch, base + number, payment=event)

    def _notices(self, opened: OpenBatch, first: int) -> Iterator[feed_pb2.Event]:
        if not opened.entry.commands:
            return
        base = len(opened.entry.payments) + len(opened.batch.outcomes) + sum(1 for _ in _ended_in(opened))
        entry_notices = notices_in(opened, self._store, self._view)
        for offset, notice in enumerate(entry_notices, base):
            if offset < first:
                continue
            event = _event(opened.batch, offset)
            if isinstance(notice, manual_debits.ManualDebit):
                event.manual_debit.CopyFrom(manual_debits.event_of(self._view, notice))
            elif isinstance(notice, StoredPayment):
                event.dispute.CopyFrom(self._payment(notice))
                event.dispute.state = feed_pb2.PAYMENT_STATE_HELD
            else:
                event.MergeFrom(notice)
                place = notice.copy.original
                if notice.HasField("copy") and (original := self.payment_at(place.position, place.offset)):
                    event.copy.original.CopyFrom(original)
            yield event

    def _add_allowance(self, event: feed_pb2.PaymentEvent, batch: AppliedBatch) -> None:
        if event.state in _PAID:
            left_minor = can_send_minor(self._store, event.payer_account, batch.position, batch.timestamp_ns)
            if left_minor is not None:
                event.payer_can_send_today_minor = left_minor

    def _held_payment(self, pending: StoredTransfer) -> StoredPayment | None:
        """Return the payment whose first leg is this transfer, or None if there is no such payment."""
        record = pending.record
        number = int(record["group_id_hi"]) << 64 | int(record["group_id_lo"])
        stored = self._store.lookup_payment(number) if number else None
        if stored is None or stored.position != pending.position:
            return None
        return stored if int(stored.record["first_transfer"]) == pending.offset else None

    def _add_balances(self, event: feed_pb2.PaymentEvent, opened: OpenBatch, ended: _Ended) -> None:
        """Add each party's balance after its last leg in the linked chain that ended the reservation."""
        transfers, at = opened.entry.transfers, ended.offset
        while at < len(transfers):
            leg = self._store.filled(stored_transfer(opened, at))
            _note_balances(event, leg.record, leg.outcome)
            if not int(transfers["flags"][at]) & TransferFlag.LINKED:
                return
            at += 1

    def _payment(self, stored: StoredPayment) -> feed_pb2.PaymentEvent:
        found = self._stored.described(stored)
        payer, payee = int(stored.record["payer_account"]), int(stored.record["payee_account"])
        terms = KINDS.get(int(stored.record["kind"]))
        if terms is not None and terms.ends_abroad and len(stored.transfers):
            payee = int(
                stored.transfers["credit_account"][-1]
            )  # The record names only the account through which the money left the country.
            found.outcome.payee_name = self._view.parties.name_of(payee)
        got = stored.transfers[stored.transfers["credit_account"] == payee]
        is_return = int(stored.record["kind"]) in (PaymentKind.REVERSAL, PaymentKind.REFUND)
        outside = outside_party(self._store, stored)
        names_business = is_return or (outside is not None and outside.is_payer)
        return feed_pb2.PaymentEvent(
            payment=found.payment,
            outcome=found.outcome,
            payer_account=payer,
            payee_account=payee,
            payer_name=outside.name if outside and outside.is_payer else self._view.parties.name_of(payer),
            payer_language=self._view.parties.language_of(payer),
            payee_msisdn=self._view.parties.handle_of(payee, "msisdn"),
            payee_language=self._view.parties.language_of(payee),
            payee_amount_minor=int(got["amount_minor"].sum()),
            payee_currency=BY_NUMBER[int(got["ledger"][0])].letters if len(got) else "",
            payer_left_today_minor=found.outcome.payer_left_today_minor,
            return_number=number_of(id_of(stored)) if int(stored.record["kind"]) == PaymentKind.REVERSAL else 0,
            decide_by_time_ns=decide_by_ns(stored),
            payee_business_number=self._view.parties.handle_of(payee, *BUSINESS_KEYS) if names_business else "",
        )


def _kinds_of_legs(opened: OpenBatch) -> dict[int, int]:
    """Return the payment kind of each leg in the entry, keyed by the transfer's offset."""
    columns = (opened.entry.payments[name].tolist() for name in ("first_transfer", "legs", "kind"))
    return {first + leg: kind for first, legs, kind in zip(*columns, strict=True) for leg in range(legs)}


def _note_balances(event: feed_pb2.PaymentEvent, transfer: Records, leg: Records) -> None:
    """Copy the payer's and payee's balances from one leg into the event, overwriting those of earlier legs."""
    for side in ("debit", "credit"):
        account, available_minor = int(transfer[f"{side}_account"]), int(leg[f"{side}_available_minor"])
        if account == event.payer_account:
            event.payer_available_minor = available_minor
        if account == event.payee_account:
            event.payee_balance_minor = int(leg[f"{side}_balance_minor"])
            event.payee_available_minor = available_minor


def _state_of(outcome: payments_pb2.Outcome, stored: StoredPayment) -> feed_pb2.PaymentState.ValueType:
    if outcome.status == PaymentStatus.PAYMENT_CHALLENGED:
        return feed_pb2.PAYMENT_STATE_CHALLENGED
    if outcome.status == PaymentStatus.OK:
        only_ends = len(stored.transfers) > 0 and bool(np.all(stored.transfers["flags"] & _ENDS))
        return feed_pb2.PAYMENT_STATE_DECIDED if only_ends else feed_pb2.PAYMENT_STATE_DONE
    return feed_pb2.PAYMENT_STATE_REFUSED if outcome.gsma_code else feed_pb2.PAYMENT_STATE_HELD


def _ended_in(opened: OpenBatch) -> Iterator[_Ended]:
    flags, outcomes = opened.entry.transfers["flags"], opened.batch.outcomes
    for offset in np.flatnonzero((flags & _ENDS != 0) & (outcomes[:, 0] & _NOT_APPLIED == 0)).tolist():
        posted = int(flags[offset]) & TransferFlag.POST
        state = feed_pb2.PAYMENT_STATE_RELEASED if posted else feed_pb2.PAYMENT_STATE_CANCELLED
        yield _Ended(int(outcomes[offset, 7]), offset, state)
    for reference in opened.batch.expired:
        yield _Ended(reference, -1, feed_pb2.PAYMENT_STATE_EXPIRED)


def _event(batch: AppliedBatch, offset: int, **content: Any) -> feed_pb2.Event:
    return feed_pb2.Event(position=batch.position, offset=offset, timestamp_ns=batch.timestamp_ns, **content)
