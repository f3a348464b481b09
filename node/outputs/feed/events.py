"""Turns applied log entries into pages of the change feed.

A page can also list what sanctions screening must look at: changed accounts, and payments with outside parties.

An event's offset depends only on its log entry, so it is the same on every node. Payments come first, then transfers,
then the reservations that ended in the entry, then notifications. A page first chooses its records from all of its
entries, and then builds the ordinary events together. single_events.py builds the others.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger import layout
from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, Records
from node.outputs.feed import vectorised_events
from node.outputs.feed.shards import WHOLE, Shard
from node.outputs.feed.single_events import SingleEvents, add_remaining_limit, ends_in, first_ending
from node.outputs.feed.vectorised_events import PaymentColumns
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.status import account_of
from node.service.limits import EXPORT_PAGE_BYTES_MAX, FEED_EVENTS_IN_PAGE_MAX
from node.service.payments.parties import PARTY_FINDERS
from node.service.payments.screening import NAMED, named_payments, outside_payment
from node.service.payments.view import LedgerView
from node.service.rpc.columns import Columns, serialised
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books import selections
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.replies import stored_payment
from node.storage.books.selections import OFFSET_MASK, Payments

REFUSALS_TOGETHER_MIN = 8  # Fewer are cheaper to build one by one.
_CHANGES = frozenset({"set_name", "set_flags", "change_flags", "add_handle"})


def _add_screening(screening: feed_pb2.Screening, store: LedgerStore, opened: OpenBatch) -> None:
    if opened.entry.commands:
        commands = raft_pb2.Commands.FromString(opened.entry.commands).commands[:]
        commands = [one for one in commands if one.put_document.kind in ("", CUSTOMER.name, NAMED.name)]
        for put in (one.put_document for one in commands if one.put_document.kind == NAMED.name):
            screening.outside_payments.extend(named_payments(store, int(put.key, 16)))
        screening.changed_accounts.extend(sorted({_changed_account(store, one) for one in commands} - {0}))
    if not PARTY_FINDERS.keys().isdisjoint((payments := opened.entry.payments)["kind"].tolist()):
        for offset in np.flatnonzero(np.isin(payments["kind"], list(PARTY_FINDERS))).tolist():
            if (payment := outside_payment(store, stored_payment(opened, offset))) is not None:
                screening.outside_payments.append(payment)


def _changed_account(store: LedgerStore, command: raft_pb2.Command) -> int:
    action = command.WhichOneof("action")
    if action == "create_account":
        remembered = store.remembered(command.request_id)
        return remembered.outcome.account_number if remembered is not None else 0
    if command.put_document.kind == CUSTOMER.name:
        return int(command.put_document.key)
    return account_of(command) if action in _CHANGES else 0


@dataclass(slots=True)
class Page:
    """The content of one feed message, and the position and offset at which the next page starts."""

    position: int
    offset: int
    content: feed_pb2.FollowResponse = field(default_factory=feed_pb2.FollowResponse)

    @property
    def events(self) -> list[feed_pb2.Event]:
        return self.content.events[:]

    @property
    def event_count(self) -> int:
        """The number of events, including those in columns."""
        in_columns = self.content.plain, self.content.brief_payments, self.content.brief_transfers
        return len(self.content.events) + sum(len(one.position) for one in in_columns)

    @property
    def has_content(self) -> bool:
        return bool(self.event_count or self.content.screening.ListFields())


class FeedReader:
    """Reads pages of the change feed. It keeps no state between pages, so `read` may run in any thread."""

    def __init__(self, store: LedgerStore, view: LedgerView) -> None:
        self._store, self._view, self._single = store, view, SingleEvents(view)
        self.payment_at = self._single.payment_at

    def read(
        self, position: int, offset: int, last: int, *, payments: bool, transfers: bool, notices: bool = False,
        brief: bool = False, all_brief: bool = False, in_columns: bool = False, shard: Shard = WHOLE,
        screening: bool = False,
    ) -> Page:  # fmt: skip
        """Return one page of events, from event `offset` of `position` up to position `last` at most."""
        page = Page(position, offset)
        builder = _PageBuilder(self._view, self._single, page, shard, brief, all_brief, in_columns)
        for batch in self._store.export(position, last, EXPORT_PAGE_BYTES_MAX):
            if batch.entry:
                opened = open_batch(batch)
                if screening and not page.offset:
                    _add_screening(page.content.screening, self._store, opened)
                builder.choose(opened, payments=payments, transfers=transfers, notices=notices)
            if not builder.room:
                break  # This entry may have more events, so the next page starts within it.
            page.position, page.offset = batch.position + 1, 0
        builder.build()
        return page


class _PageBuilder:
    def __init__(
        self, view: LedgerView, single: SingleEvents, page: Page, shard: Shard, brief: bool, all_brief: bool,
        in_columns: bool,
    ) -> None:  # fmt: skip
        self._view, self._store, self._single, self._page, self._shard = view, view.store, single, page, shard
        self._brief, self._all_brief, self._in_columns = brief, all_brief, in_columns
        self._has_limits = not (all_brief or in_columns)
        self.room = FEED_EVENTS_IN_PAGE_MAX
        self._opened: dict[int, OpenBatch] = {}  # by position
        self._payments, self._transfers, self._ends = (list[tuple[OpenBatch, Int64s]]() for _ in range(3))
        self._transfer_offsets, self._end_offsets = list[Int64s](), list[Int64s]()  # of their events
        self._events: list[tuple[int, int, bytes]] = []  # position, offset, and a FollowResponse with that event

    def choose(self, opened: OpenBatch, *, payments: bool, transfers: bool, notices: bool) -> None:
        """Add as many of the entry's events as fit, and move the page's offset past them."""
        entry, batch, page = opened.entry, opened.batch, self._page
        self._opened[batch.position] = opened
        if payments and len(entry.payments):
            offsets = self._shard.payments_in(entry.payments, page.offset)[: self.room]
            if len(offsets):
                self._payments.append((opened, offsets))
                page.offset, self.room = offsets.item(-1) + 1, self.room - len(offsets)
        if transfers and (taken := self._take(len(entry.payments), len(entry.transfers))):
            self._choose_transfers(opened, np.arange(taken.start, taken.stop))
        if not (payments or notices):
            return
        ends, base = ends_in(opened), first_ending(opened)
        if payments and (taken := self._take(base, len(ends))):
            self._ends.append((opened, ends[taken.start : taken.stop]))
            self._end_offsets.append(np.arange(base + taken.start, base + taken.stop))
        base += len(ends)
        for number in self._take(base, len(batch.expired)) if payments else ():
            self._add(self._single.ending(opened, base + number, batch.expired[number], None, self._shard))
        base += len(batch.expired)
        if notices and self.room:
            for event in self._single.notices(opened, base, page.offset, all_brief=self._all_brief):
                self._events.append(_item(event))
                page.offset, self.room = event.offset + 1, self.room - 1
                if not self.room:
                    break

    def _take(self, base: int, count: int) -> range:
        """Return which of the `count` events from the offset `base` on belong to this page."""
        if taken := range(max(self._page.offset - base, 0), count)[: self.room]:
            self._page.offset, self.room = base + taken.stop, self.room - len(taken)
        return taken

    def _choose_transfers(self, opened: OpenBatch, offsets: Int64s) -> None:
        is_ordinary = vectorised_events.are_ordinary_transfers(opened.batch.outcomes[offsets])
        if not is_ordinary.all():
            self._events += map(_item, self._single.transfers(opened, offsets[~is_ordinary]))
            offsets = offsets[is_ordinary]
        self._transfers.append((opened, offsets))
        self._transfer_offsets.append(offsets + len(opened.entry.payments))

    def build(self) -> None:
        if self._payments:
            self._build_payments(selections.payments_in(self._payments))
        if self._transfers:
            self._build_transfers(selections.transfers_in(self._transfers), np.concatenate(self._transfer_offsets))
        if self._ends:
            self._build_endings(selections.transfers_in(self._ends), np.concatenate(self._end_offsets))
        self._events.sort()
        self._page.content.MergeFromString(b"".join([event for _, _, event in self._events]))

    def _build_transfers(self, transfers: selections.Transfers, offsets: Int64s) -> None:
        places = _places(transfers.references, offsets, transfers.times_ns)
        if self._all_brief:
            columns = vectorised_events.brief_transfer_columns(self._store, transfers)
            _extend(self._page.content.brief_transfers, {**places, **columns})
        else:
            self._add_all({**places, **vectorised_events.transfer_event_columns(self._store, transfers)})

    def _build_payments(self, payments: Payments) -> None:
        is_left = vectorised_events.are_ordinary_payments(self._store, payments)
        if not is_left.all():
            self._build_others(payments.only(~is_left))
        if self._in_columns or (self._brief and not self._all_brief):
            is_plain = is_left & vectorised_events.are_plain_payments(payments.records)
            is_left &= ~is_plain
            if not self._in_columns:
                self._add_payments(payments, is_plain, brief=True)
            elif is_plain.any():
                self._page.content.plain.CopyFrom(PaymentColumns(self._view, payments.only(is_plain)).plain())
        self._add_payments(payments, is_left, brief=False)

    def _build_others(self, payments: Payments) -> None:
        """Build refusals together, so that an overload does not also slow the feed, and the rest one by one."""
        references = payments.references
        if len(references) >= REFUSALS_TOGETHER_MIN:
            is_refusal = vectorised_events.are_ordinary_refusals(self._store, payments)
            if is_refusal.sum() >= REFUSALS_TOGETHER_MIN:
                refused, references = payments.only(is_refusal), references[~is_refusal]
                places = _places(refused.references, refused.references & OFFSET_MASK, refused.times_ns)
                self._add_all(places | {"payment": PaymentColumns(self._view, refused).refused()})
        for reference in references.tolist():
            self._add(self._single.payment(self._opened[reference >> OFFSET_BITS], reference & OFFSET_MASK))

    def _add_payments(self, payments: Payments, is_wanted: Records, *, brief: bool) -> None:
        if is_wanted.any():
            payments = payments.only(is_wanted)
            columns, references = PaymentColumns(self._view, payments), payments.references
            places = _places(references, references & OFFSET_MASK, payments.times_ns)
            if self._all_brief:
                _extend(self._page.content.brief_payments, places | columns.brief_columns())
            else:
                event = columns.brief() if brief else columns.full(payments.outcomes)
                self._add_all(places | {"payment": event}, is_full=not brief)

    def _build_endings(self, ends: selections.Transfers, offsets: Int64s) -> None:
        """Add an event for each post or void of a payment's first leg."""
        originals = ends.outcomes[:, layout.O_ORIGINAL]
        order = originals.argsort()
        payments = selections.payments_starting_at(self._store, originals[order])
        payments = payments.only(self._shard.may_concern(payments.records))
        if not len(payments.records):
            return
        firsts = order[originals[order].searchsorted(payments.first_legs)]
        # An ordinary ending is one chain that ends all legs of its payment, in their order.
        counts = payments.records["legs"].astype(np.int64)
        chains = np.minimum(selections.ranges(firsts, counts), len(originals) - 1)
        differs = originals[chains] != selections.ranges(payments.first_legs, counts)
        differs |= ends.references[chains] != selections.ranges(ends.references[firsts], counts)
        differs |= (ends.records["flags"][chains] ^ payments.legs["flags"]) & layout.LINKED != 0
        is_ordinary = vectorised_events.are_ordinary_payments(self._store, payments) & (payments.sums(differs) == 0)
        for at in firsts[~is_ordinary].tolist():
            position, end = divmod(ends.references.item(at), 1 << OFFSET_BITS)
            self._add(self._single.ending(self._opened[position], offsets.item(at), originals.item(at), end))
        if len(firsts := firsts[is_ordinary]):
            columns = PaymentColumns(self._view, payments.only(is_ordinary))
            end_legs = chains[is_ordinary[payments.owners]]
            event = columns.brief_columns() if self._all_brief else columns.full(ends.outcomes[end_legs])
            is_posted = ends.records["flags"][firsts] & layout.POST
            event["state"] = np.where(is_posted, feed_pb2.PAYMENT_STATE_RELEASED, feed_pb2.PAYMENT_STATE_CANCELLED)
            places = _places(ends.references[firsts], offsets[firsts], ends.times_ns[firsts])
            if self._all_brief:
                _extend(self._page.content.brief_payments, places | event)
            else:
                self._add_all(places | {"payment": event}, is_full=True)

    def _add_all(self, columns: Columns, *, is_full: bool = False) -> None:
        positions, offsets = columns["position"], columns["offset"]
        events = serialised(feed_pb2.Event.DESCRIPTOR, len(offsets), columns, depth=1)
        if is_full and self._has_limits:
            for event in feed_pb2.FollowResponse.FromString(b"".join(events)).events:
                self._add(event)
        else:
            self._events += zip(positions.tolist(), offsets.tolist(), events, strict=True)

    def _add(self, event: feed_pb2.Event | None) -> None:
        if event is not None:
            if self._has_limits:
                add_remaining_limit(self._store, event)
            self._events.append(_item(event))


def _places(references: Int64s, offsets: Int64s, times_ns: Int64s) -> dict[str, Any]:
    return {"position": references >> OFFSET_BITS, "offset": offsets, "timestamp_ns": times_ns}


def _extend(message: feed_pb2.BriefPayments | feed_pb2.BriefTransfers, columns: Columns) -> None:
    for name, column in columns.items():
        getattr(message, name).extend(column if isinstance(column, list) else column.tolist())


def _item(event: feed_pb2.Event) -> tuple[int, int, bytes]:
    return event.position, event.offset, feed_pb2.FollowResponse(events=[event]).SerializeToString()
