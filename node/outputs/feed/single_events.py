"""Builds feed events record by record: refusals, retries, notifications, and whatever else is not ordinary.

Notifications are the events that are not payments, such as a request to pay, a changed PIN, a blocked account, a
disputed reversal or an operator's manual debit.

This module also computes how much of the daily limit a payer had left just after a past event.
"""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from itertools import islice
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.installed import PRODUCTS
from node.ledger import usage
from node.ledger.columns import Column
from node.ledger.history import AppliedBatch, Int64s
from node.ledger.layout import O_ORIGINAL
from node.ledger.records import OFFSET_BITS, OutcomeFlag, Records, TransferFlag, reference_of
from node.ledger.statuses import COUNTED_CODES, CommandStatus, PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.outputs.feed.shards import WHOLE, Shard
from node.payments.kinds import BUSINESS_KEYS, KINDS
from node.products.reversals.public import decide_by_ns
from node.service.accounts.customer_records import ANSWER
from node.service.accounts.sub_accounts import owner_of
from node.service.limits import EXPORT_PAGE_BYTES_MAX, FEED_WALK_MAX
from node.service.payments import manual_debits, waits
from node.service.payments.history import id_of, payment_id_of
from node.service.payments.manual_debits import ManualDebit, debits_in
from node.service.payments.parties import outside_party
from node.service.payments.stops import number_of
from node.service.payments.stored import StoredPayments
from node.service.payments.usage import usage_of
from node.service.payments.view import LedgerView
from node.service.product import Notification
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType, writes_of
from node.service.rpc.codec import stored_message
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer
from node.storage.books.personal_data import CONVERTERS
from node.storage.books.replies import NOT_APPLIED, stored_payment, stored_transfer
from node.storage.books.selections import ids_of, transfers_in

TEXT_COPY = RecordType("text_copy", TEXT_KEY, BYTES)  # empty; the key is the SMS message's ID, position.offset.party
Notice = StoredPayment | ManualDebit | feed_pb2.Event
_COUNTED = COUNTED_CODES | {TransferCode.PAYEE_FEE}
_PAID = (feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_HELD, feed_pb2.PAYMENT_STATE_RELEASED)
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)


def notices_in(opened: OpenBatch, store: LedgerStore, view: LedgerView, *, all_brief: bool = False) -> Iterator[Notice]:
    """Yield an entry's notifications in order, skipping commands that were refused or were retries."""
    if opened.entry.commands:
        yield from _of_commands(opened, store, view, all_brief)
    if len(opened.entry.payments) and not all_brief:
        for code, build in _OF_TRANSFERS:
            if offsets := (opened.entry.transfers["code"] == code).nonzero()[0].tolist():
                yield from build(view, opened, offsets)


def _of_commands(opened: OpenBatch, store: LedgerStore, view: LedgerView, all_brief: bool) -> Iterator[Notice]:
    position, section = opened.batch.position, raft_pb2.Commands.FromString(opened.entry.commands)
    commands = [(one, one.put_document.kind or one.put_documents.kind) for one in section.commands[:]]
    commands = [(one, kind) for one, kind in commands if not kind or kind in _RANKS]
    if all_brief and not section.audit and all(kind and _NOTIFICATIONS[kind].is_optional for _, kind in commands):
        return  # Optional notifications are skipped only if the entry has no others, whose offsets would shift.
    by_pin = set() if all(kind for _, kind in commands) else set(ids_of(opened.entry.payments))
    # Notifications that older nodes do not publish come last, so that all nodes give the others the same offsets.
    for command, kind in sorted(commands, key=lambda one: _RANKS.get(one[1], 0)):
        if not kind:
            notice = _notice(command, view, by_owner=command.request_id in by_pin)
            if notice is not None and took_effect(store, command, opened):
                yield notice
        elif took_effect(store, command, opened):  # A product may rely on the transfers of its record's group.
            puts = writes_of(command)
            for put in puts if kind in CONVERTERS else ():
                put.body = store.personal.body(kind, put.key, put.body, position)
            yield from [one for put in puts if (one := _NOTIFICATIONS[kind].build(view, put)) is not None]
    if section.audit:
        yield from debits_in(store, opened)


def took_effect(store: LedgerStore, command: raft_pb2.Command, opened: OpenBatch) -> bool:
    """Return whether the ledger accepted the command in this entry. It did not if the command is a retry."""
    first, position = store.remembered(command.request_id), opened.batch.position
    return first is not None and (first.outcome.position, first.outcome.status) == (position, CommandStatus.OK)


def _notice(command: raft_pb2.Command, view: LedgerView, *, by_owner: bool) -> Notice | None:
    """Return the notification for an account's command, or None.

    `by_owner` means that the command was logged together with a check of the owner's PIN. A permanent PIN that an
    operator sets is the account's first PIN, and causes no notification.
    """
    is_temporary = command.set_pin_verifier.temporary
    if command.HasField("set_pin_verifier") and (by_owner or is_temporary):
        change = feed_pb2.ACCOUNT_CHANGE_PIN_RESET if is_temporary else feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED
        return _account(command.set_pin_verifier.account_number, change, view)
    if command.HasField("erase_account"):
        return feed_pb2.Event(erasure=feed_pb2.ErasureEvent(account_number=command.erase_account.account_number))
    if command.HasField("block_account"):
        return _account(command.block_account.account_number, feed_pb2.ACCOUNT_CHANGE_BLOCKED, view)
    return None


def _text_copy(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    position, offset, party = put.key.split(".")
    original = feed_pb2.Event(position=int(position), offset=int(offset))
    return feed_pb2.Event(copy=feed_pb2.TextCopy(original=original, party=party, author=put.author))


def _customer_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Return the account event that a `customer_answer` record contains, or None."""
    notice = ANSWER.decode(put.body).notice
    if notice is None:
        return None
    event = feed_pb2.AccountEvent(
        account_number=notice.account,
        change=feed_pb2.AccountChange.ValueType(notice.change),
        # Use the account's current number, because an earlier number may now belong to somebody else.
        msisdn=view.parties.handle_of(notice.account, "msisdn") if notice.account else notice.msisdn,
        language=view.parties.language_of(notice.account) or notice.language,
        due_time_ns=notice.due_time_ns,
        currency=notice.currency,
    )
    # Older readers of the field `account` do not know these changes.
    is_new_change = event.change >= feed_pb2.ACCOUNT_CHANGE_REGISTERED
    return feed_pb2.Event(customer=event) if is_new_change else feed_pb2.Event(account=event)


def _account(number: int, change: feed_pb2.AccountChange.ValueType, view: LedgerView) -> feed_pb2.Event:
    msisdn, language = view.parties.handle_of(number, "msisdn"), view.parties.language_of(number)
    event = feed_pb2.AccountEvent(account_number=number, change=change, msisdn=msisdn, language=language)
    if msisdn and (currency := BY_NUMBER.get(int(view.store.columns[number, Column.LEDGER]))):
        event.currency = currency.letters
    return feed_pb2.Event(account=event)


_NOTIFICATIONS = {
    one.record_name: one
    for one in (
        Notification(ANSWER.name, _customer_event, rank=1),
        Notification(TEXT_COPY.name, _text_copy, rank=3),
        *(one for product in PRODUCTS.values() for one in product.notifications),
    )
}
_OF_TRANSFERS = [(int(code), build) for one in PRODUCTS.values() for code, build in one.transfer_notifications.items()]
_RANKS = {name: one.rank for name, one in _NOTIFICATIONS.items()}


def add_remaining_limit(store: LedgerStore, event: feed_pb2.Event) -> None:
    if (payment := event.payment).state in _PAID:
        left_minor = _can_send_minor(store, payment.payer_account, event.position, event.timestamp_ns)
        if left_minor is not None:
            payment.payer_can_send_today_minor = left_minor


def _can_send_minor(store: LedgerStore, account: int, position: int, timestamp_ns: int) -> int | None:
    """Return the payer's remaining daily limit after the event, or None if it is unlimited or no longer known.

    The account's row holds the current figure, so the payments made since the event are added back.
    """
    if not store.columns.item(account, usage.TIER) & usage.TIER_MASK:
        return None
    # The tiers cache the last day that was queried, and the ledger relies on that being today, so use a copy.
    row, tiers = store.applied_row(account), copy(store.tiers)
    used = usage_of(row, tiers, timestamp_ns)
    if used is None or used.left_today_minor < 0:
        return None
    if usage.last_day(int(row[usage.TIER])) > tiers.rows_at(timestamp_ns)[used.tier, usage.TODAY]:
        return None
    since_minor = _counted_since(store, account, int(row[Column.LAST_REFERENCE]), position)
    return used.left_today_minor + since_minor if since_minor is not None else None


def _counted_since(store: LedgerStore, account: int, newest: int, position: int) -> int | None:
    """Return how much of the daily limit the account has used since `position`.

    Returns None if there are too many later transfers, or if one of them gave some of the limit back.
    """
    if newest >> OFFSET_BITS <= position:
        return 0
    sum_minor = 0
    for transfer in islice(store.history(account, newest), FEED_WALK_MAX + 1):
        if transfer.position <= position:
            return sum_minor
        record = transfer.record
        code, flags = int(record["code"]), int(record["flags"])
        if flags & TransferFlag.VOID or code in (TransferCode.REVERSAL, TransferCode.REVERSAL_END):
            return None
        if int(record["debit_account"]) == account and not flags & TransferFlag.POST and code in _COUNTED:
            sum_minor += int(record["amount_minor"])
    return None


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
        if self._store.payment_reference(id_of(stored)) != reference_of(stored.position, offset):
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
                reserver = self._view.history.payment_of(self._store.transfer_at(pending))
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
                _, event.payer_available_minor = self._view.history.balances_at(
                    event.payer_account, opened.batch.position
                )
        return _event(opened.batch, offset, payment=event)

    def notices(self, opened: OpenBatch, base: int, first: int, *, all_brief: bool) -> Iterator[feed_pb2.Event]:
        """Yield the notifications from the offset `first` on. The entry's first notification has the offset `base`."""
        for offset, notice in enumerate(notices_in(opened, self._store, self._view, all_brief=all_brief), base):
            if offset < first:
                continue
            if isinstance(notice, ManualDebit):
                event = feed_pb2.Event(manual_debit=manual_debits.event_of(self._view, notice))
            elif isinstance(notice, StoredPayment):
                event = feed_pb2.Event(dispute=self._payment(notice))
                event.dispute.state = feed_pb2.PAYMENT_STATE_HELD
            elif (event := notice).HasField("copy"):
                place = event.copy.original
                if original := self.payment_at(place.position, place.offset):
                    place.CopyFrom(original)
            event.position, event.offset, event.timestamp_ns = opened.batch.position, offset, opened.batch.timestamp_ns
            yield event

    def _held_payment(self, pending: StoredTransfer) -> StoredPayment | None:
        """Return the payment whose first leg is this transfer, or None if there is no such payment."""
        number = payment_id_of(pending)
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
            # The record names only the account through which the money left the country.
            payee = int(stored.transfers["credit_account"][-1])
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
