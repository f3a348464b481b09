"""Builds feed events record by record: refusals, retries, notifications, and whatever else is not ordinary."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.history import AppliedBatch, Int64s
from node.ledger.layout import O_ORIGINAL
from node.ledger.records import OutcomeFlag, Records, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.outputs.feed.notices import notices_in
from node.outputs.feed.remaining_limit import add_remaining_limit
from node.outputs.feed.shards import WHOLE, Shard
from node.payments.kinds import BUSINESS_KEYS, KINDS
from node.products.reversals.public import decide_by_ns
from node.service.accounts.sub_accounts import owner_of
from node.service.limits import EXPORT_PAGE_BYTES_MAX
from node.service.payments import manual_debits, waits
from node.service.payments.history import id_of
from node.service.payments.outside import outside_party
from node.service.payments.stops import number_of
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.rpc.codec import stored_message
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import StoredPayment, StoredTransfer
from node.storage.books.replies import NOT_APPLIED, stored_payment, stored_transfer
from node.storage.books.selections import transfers_in

_ENDS = int(TransferFlag.POST | TransferFlag.VOID)


def ends_in(opened: OpenBatch) -> Int64s:
    """Return the offsets of the entry's posts and voids that took effect."""
    outcomes = opened.batch.outcomes
    ends = outcomes[:, O_ORIGINAL].nonzero()[0]
    return ends[outcomes[ends, 0] & NOT_APPLIED == 0] if len(ends) else ends


def first_ending(opened: OpenBatch) -> int:
    """Return the event offset of the entry's first ended reservation. Posts and voids come before expiries."""
    return len(opened.entry.payments) + len(opened.entry.transfers)


class SingleEvents:
    def __init__(self, view: LedgerView) -> None:
        self._store, self._view, self._stored = view.store, view, StoredPayments(view)

    def payment_at(self, position: int, offset: int) -> feed_pb2.Event | None:
        """Return the event at this place if it reports a payment or the end of a reservation, or else None."""
        is_stored = 0 < position <= self._store.applied_position
        for batch in self._store.export(position, position, EXPORT_PAGE_BYTES_MAX) if is_stored else ():
            if batch.entry and (event := self._payment_or_ending(open_batch(batch), offset)) is not None:
                add_remaining_limit(self._store, event)
                return event
        return None

    def _payment_or_ending(self, opened: OpenBatch, offset: int) -> feed_pb2.Event | None:
        if offset < len(opened.entry.payments):
            return self.payment(opened, offset) if int(opened.entry.payments["kind"][offset]) in KINDS else None
        ended = [(opened.batch.outcomes.item(at, O_ORIGINAL), at) for at in ends_in(opened).tolist()]
        ended += [(pending, None) for pending in opened.batch.expired]
        number = offset - first_ending(opened)
        return self.ending(opened, offset, *ended[number]) if 0 <= number < len(ended) else None

    def payment(self, opened: OpenBatch, offset: int) -> feed_pb2.Event:
        stored = stored_payment(opened, offset)
        event = self._payment(stored)
        number = int(stored.record["id_hi"]) << 64 | int(stored.record["id_lo"])
        if self._store.payment_reference(number) != reference_of(stored.position, offset):
            event.outcome.duplicate = True
        event.state = _state_of(event.outcome, stored)
        for transfer, leg in zip(stored.transfers, stored.legs, strict=True):
            _note_balances(event, transfer, leg)
        if event.outcome.wait_until_ns and not event.outcome.status:  # The recipient's wait follows the legs.
            self._add_balances(event, opened, int(stored.record["first_transfer"]))
        return _event(opened.batch, offset, payment=event)

    def transfers(self, opened: OpenBatch, offsets: Int64s) -> Iterator[feed_pb2.Event]:
        kinds = transfers_in([(opened, offsets)]).payment_kinds
        for offset, own_kind in zip(offsets.tolist(), kinds.tolist(), strict=True):
            message, kind = self._transfer(stored_transfer(opened, offset), own_kind)
            yield _event(opened.batch, len(opened.entry.payments) + offset, transfer=message, payment_kind=kind)

    def _transfer(self, stored: StoredTransfer, kind: int) -> tuple[ledger_pb2.StoredTransfer, int]:
        """Return a transfer's message and its payment kind.

        A post or void has the kind of the payment that reserved.
        """
        if not int(stored.outcome["flags"]) & OutcomeFlag.DUPLICATE:
            stored = self._store.filled(stored)
            if int(stored.record["flags"]) & _ENDS and (pending := int(stored.outcome["original"])):
                reserver = self._view.past.payment_of(self._store.transfer_at(pending))
                kind = int(reserver.record["kind"]) if reserver is not None else 0
        return stored_message(stored), kind

    def ending(
        self, opened: OpenBatch, offset: int, pending: int, end: int | None, shard: Shard = WHOLE
    ) -> feed_pb2.Event | None:
        """Return the event of an ended reservation, if the reference `pending` is the first leg of a payment.

        `end` is the offset of the post or void, or None for an expiry.
        """
        stored = self._held_payment(self._store.transfer_at(pending))
        if stored is None or not shard.may_concern(stored.record):
            return None
        event = self._payment(stored)
        event.state, event.outcome.wait_until_ns = feed_pb2.PAYMENT_STATE_EXPIRED, 0
        if end is not None:
            is_posted = int(opened.entry.transfers["flags"][end]) & TransferFlag.POST
            event.state = feed_pb2.PAYMENT_STATE_RELEASED if is_posted else feed_pb2.PAYMENT_STATE_CANCELLED
            self._add_balances(event, opened, end)
            if is_posted and (wait_s := waits.wait_s_of(stored.transfers)) and not waits.waits_with_payer(stored):
                event.outcome.wait_until_ns = opened.batch.timestamp_ns + wait_s * NS
            if is_posted and event.return_number:
                legs = (one for one in stored.transfers if owner_of(self._store, int(one["debit_account"])))
                event.from_savings_minor = sum(int(one["amount_minor"]) for one in legs)
            if event.payer_account not in stored.transfers["debit_account"]:  # The money came only from savings.
                _, event.payer_available_minor = self._view.past.balances_at(event.payer_account, opened.batch.position)
        return _event(opened.batch, offset, payment=event)

    def notices(self, opened: OpenBatch, base: int, first: int, *, all_brief: bool) -> Iterator[feed_pb2.Event]:
        """Yield the notifications from the offset `first` on. The entry's first notification has the offset `base`."""
        for offset, notice in enumerate(notices_in(opened, self._store, self._view, all_brief=all_brief), base):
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

    def _held_payment(self, pending: StoredTransfer) -> StoredPayment | None:
        """Return the payment whose first leg is this transfer, or None if there is no such payment."""
        record = pending.record
        number = int(record["group_id_hi"]) << 64 | int(record["group_id_lo"])
        stored = self._store.lookup_payment(number) if number else None
        if stored is None or stored.position != pending.position:
            return None
        return stored if int(stored.record["first_transfer"]) == pending.offset else None

    def _add_balances(self, event: feed_pb2.PaymentEvent, opened: OpenBatch, at: int) -> None:
        """Add each party's balance after its last leg in the linked chain that starts at this offset."""
        transfers = opened.entry.transfers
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


def _event(batch: AppliedBatch, offset: int, **content: Any) -> feed_pb2.Event:
    return feed_pb2.Event(position=batch.position, offset=offset, timestamp_ns=batch.timestamp_ns, **content)
