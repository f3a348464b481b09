"""Reads an account's transfers for a period, and its balance at a past time.

Both start near the requested time, work within a time limit, and return where the next call should resume.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache, partial

from kibubu.ledger.v1 import ledger_pb2

from node.ledger.records import OFFSET_BITS, reference_of
from node.service.payments.history import payment_id_of, receipt_text
from node.service.payments.manual_debits import ManualReceipts
from node.storage.books.history_start import newest_move_before
from node.storage.books.ledger_store import LedgerStore, StoredTransfer

_OFFSET_MASK = (1 << OFFSET_BITS) - 1


@dataclass(slots=True)
class StatementPage:
    transfers: list[StoredTransfer] = field(default_factory=list)
    receipts: list[str] = field(default_factory=list)
    payment_kinds: list[int] = field(default_factory=list)
    next_reference: int = 0  # the last transfer that was scanned, or 0 on the last page


def statement_page(
    store: LedgerStore, account: int, before: int, size: int, from_ns: int, to_ns: int, is_over: Callable[[], bool]
) -> StatementPage:
    """Return a page of the transfers with from_ns <= time < to_ns, newest first. A `to_ns` of 0 means no end.

    Raises UnknownReferenceError if `before` is not one of the account's transfers.
    """
    page, manual = StatementPage(), ManualReceipts(store)
    of_payment = cache(partial(_receipt_and_kind, store))
    for stored in store.history(account, page_start(store, account, before, to_ns)):
        if stored.timestamp_ns < from_ns:
            break
        if not to_ns or stored.timestamp_ns < to_ns:
            page.transfers.append(stored)
            of_debit = manual.of(stored)
            receipt, kind = (of_debit, 0) if of_debit else of_payment(payment_id_of(stored))
            page.receipts.append(receipt)
            page.payment_kinds.append(kind)
        if len(page.transfers) == size or is_over():
            page.next_reference = reference_of(stored.position, stored.offset)
            break
    return page


def page_start(store: LedgerStore, account: int, before: int, to_ns: int) -> int:
    """Return the reference at which the backward scan starts. The first transfers may still be at or after `to_ns`."""
    if before:
        return store.behind(before, account)
    return newest_move_before(store, account, to_ns).reference if to_ns else store.newest_move(account)[1]


def _receipt_and_kind(store: LedgerStore, payment_id: int) -> tuple[str, int]:
    paid = store.lookup_payment(payment_id) if payment_id else None
    return (receipt_text(store, paid), int(paid.record["kind"])) if paid else ("", 0)


def balance_at(
    store: LedgerStore, account: int, before: int, time_ns: int, is_over: Callable[[], bool]
) -> ledger_pb2.GetBalanceAtResponse:
    """Return the balance after the account's last transfer before `time_ns`, or a page token if time runs out.

    Raises UnknownReferenceError if `before` is not one of the account's transfers.
    """
    if before:
        reference = store.behind(before, account)
    else:
        move = newest_move_before(store, account, time_ns)
        if move.is_last:
            return _left_by(store, move.reference, move.balance_minor)
        reference = move.reference
    for stored in store.history(account, reference):
        reference = reference_of(stored.position, stored.offset)
        if stored.timestamp_ns < time_ns:
            side = "debit" if int(stored.record["debit_account"]) == account else "credit"
            return _left_by(store, reference, int(stored.outcome[f"{side}_balance_minor"]))
        if is_over():
            return ledger_pb2.GetBalanceAtResponse(next_page_token=str(reference))
    return ledger_pb2.GetBalanceAtResponse()


def _left_by(store: LedgerStore, reference: int, balance_minor: int) -> ledger_pb2.GetBalanceAtResponse:
    """Return the response for the balance after a transfer. A reference of 0 means that there was no transfer."""
    if not reference:
        return ledger_pb2.GetBalanceAtResponse()
    position = reference >> OFFSET_BITS
    return ledger_pb2.GetBalanceAtResponse(
        balance_minor=balance_minor,
        position=position,
        offset=reference & _OFFSET_MASK,
        timestamp_ns=store.timestamp_at(position),
    )
