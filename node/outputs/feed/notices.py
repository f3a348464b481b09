"""Builds the feed events that are not payments.

Examples are a request to pay, a changed PIN, a blocked account, a disputed reversal and an operator's manual debit.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.installed import PRODUCTS
from node.ledger.columns import Column
from node.ledger.statuses import CommandStatus
from node.service.accounts.customer_records import ANSWER
from node.service.payments.manual_debits import ManualDebit, debits_in
from node.service.payments.view import LedgerView
from node.service.product import Notification
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import CONVERTERS
from node.storage.books.selections import ids_of

TEXT_COPY = RecordType("text_copy", TEXT_KEY, BYTES)  # empty; the key is the SMS message's ID, position.offset.party
Notice = StoredPayment | ManualDebit | feed_pb2.Event


def notices_in(opened: OpenBatch, store: LedgerStore, view: LedgerView, *, all_brief: bool = False) -> Iterator[Notice]:
    """Yield an entry's notifications in order, skipping commands that were refused or were retries."""
    if opened.entry.commands:
        yield from _of_commands(opened, store, view, all_brief)
    if len(opened.entry.payments) and not all_brief:
        for code, build in _OF_TRANSFERS:
            for offset in (opened.entry.transfers["code"] == code).nonzero()[0].tolist():
                if (event := build(view, opened, offset)) is not None:
                    yield event


def _of_commands(opened: OpenBatch, store: LedgerStore, view: LedgerView, all_brief: bool) -> Iterator[Notice]:
    position, section = opened.batch.position, raft_pb2.Commands.FromString(opened.entry.commands)
    commands = [(one, kind) for one in section.commands[:] if not (kind := one.put_document.kind) or kind in _RANKS]
    if all_brief and not section.audit and all(kind and _NOTIFICATIONS[kind].is_optional for _, kind in commands):
        return  # Optional notifications are skipped only if the entry has no others, whose offsets would shift.
    by_pin = set() if all(kind for _, kind in commands) else set(ids_of(opened.entry.payments))
    # Notifications that older nodes do not publish come last, so that all nodes give the others the same offsets.
    for command, kind in sorted(commands, key=lambda one: _RANKS.get(one[1], 0)):
        if kind in CONVERTERS:
            put = command.put_document
            put.body = store.personal.body(kind, put.key, put.body, position)
        notice = _notice(command, view, by_owner=command.request_id in by_pin)
        if notice is not None:
            remembered = store.remembered(command.request_id)
            outcome = remembered.outcome if remembered is not None else None
            if outcome is not None and (outcome.position, outcome.status) == (position, CommandStatus.OK):
                yield notice
    if section.audit:
        yield from debits_in(store, opened)


def _notice(command: raft_pb2.Command, view: LedgerView, *, by_owner: bool) -> Notice | None:
    """Return the notification for a command, or None.

    `by_owner` means that the command was logged together with a check of the owner's PIN. A permanent PIN that an
    operator sets is the account's first PIN, and causes no notification.
    """
    if (notification := _NOTIFICATIONS.get(command.put_document.kind)) is not None:
        return notification.build(view, command.put_document)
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
    notice = customer_notice(put, view)
    if notice is None:
        return None
    # Older readers of the field `account` do not know these changes.
    is_new_change = notice.change >= feed_pb2.ACCOUNT_CHANGE_REGISTERED
    return feed_pb2.Event(customer=notice) if is_new_change else feed_pb2.Event(account=notice)


def _account(number: int, change: feed_pb2.AccountChange.ValueType, view: LedgerView) -> feed_pb2.Event:
    msisdn, language = view.parties.handle_of(number, "msisdn"), view.parties.language_of(number)
    event = feed_pb2.AccountEvent(account_number=number, change=change, msisdn=msisdn, language=language)
    if msisdn and (currency := BY_NUMBER.get(int(view.store.columns[number, Column.LEDGER]))):
        event.currency = currency.letters
    return feed_pb2.Event(account=event)


def customer_notice(put: raft_pb2.PutDocument, view: LedgerView) -> feed_pb2.AccountEvent | None:
    """Return the account event that a `customer_answer` record contains, or None."""
    notice = ANSWER.decode(put.body).notice
    if notice is None:
        return None
    return feed_pb2.AccountEvent(
        account_number=notice.account,
        change=feed_pb2.AccountChange.ValueType(notice.change),
        # Use the account's current number, because an earlier number may now belong to somebody else.
        msisdn=view.parties.handle_of(notice.account, "msisdn") if notice.account else notice.msisdn,
        language=view.parties.language_of(notice.account) or notice.language,
        due_time_ns=notice.due_time_ns,
        currency=notice.currency,
    )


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
