"""This module reads the payments and transfers of the change feed as flat rows, in log order.

A node sends most of them in columns (see FollowRequest.all_brief) and the others as events. An older node sends only
events. A row's fields have the names and the order of the columns.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import starmap
from operator import attrgetter
from typing import Any

from kibubu.feed.v1 import feed_pb2
from msgspec import Struct

_PLACE = attrgetter("position", "offset")


class PaymentRow(Struct, gc=False):
    position: int
    offset: int
    timestamp_ns: int
    state: int
    payment_id: bytes
    kind: int
    payer_account: int
    payee_account: int
    amount_minor: int
    currency: str
    reference: str
    original_payment_id: bytes
    status: int
    receipt: str
    payee_fee_minor: int
    payment_position: int
    # Only events have the following. A payment in two currencies and a partner's reversal always arrive as events.
    payee_amount_minor: int = 0
    payee_currency: str = ""
    is_reversed: bool = False


class TransferRow(Struct, gc=False):
    position: int
    offset: int
    timestamp_ns: int
    payment_kind: int
    id: bytes
    debit_account: int
    credit_account: int
    amount_minor: int
    ledger: int
    code: int
    flags: int
    narrative: str
    debit_balance_minor: int
    credit_balance_minor: int


def payments_in(pages: Iterable[feed_pb2.FollowResponse]) -> list[PaymentRow]:
    """Return the pages' payment events, without duplicates."""
    rows: list[PaymentRow] = []
    for page in pages:
        rows += starmap(PaymentRow, _rows_of(page.brief_payments))
        for event in page.events:
            if event.HasField("payment") and not (outcome := (details := event.payment).outcome).duplicate:
                payment = details.payment
                rows.append(PaymentRow(
                    event.position, event.offset, event.timestamp_ns, details.state, payment.payment_id, payment.kind,
                    details.payer_account, details.payee_account, payment.amount_minor, payment.currency,
                    payment.reference, payment.original_payment_id, outcome.status, outcome.receipt,
                    outcome.payee_fee_minor, outcome.position, details.payee_amount_minor, details.payee_currency,
                    details.is_reversed,
                ))  # fmt: skip
    return sorted(rows, key=_PLACE)


def transfers_in(pages: Iterable[feed_pb2.FollowResponse]) -> list[TransferRow]:
    """Return the pages' transfers, without refused ones and duplicates."""
    rows: list[TransferRow] = []
    for page in pages:
        rows += starmap(TransferRow, _rows_of(page.brief_transfers))
        for event in page.events:
            if event.HasField("transfer") and not ((result := event.transfer.result).status or result.duplicate):
                transfer = event.transfer.transfer
                rows.append(TransferRow(
                    event.position, event.offset, event.timestamp_ns, event.payment_kind, transfer.id,
                    transfer.debit_account, transfer.credit_account, transfer.amount_minor, transfer.ledger,
                    transfer.code, transfer.flags, transfer.narrative, result.debit_balance_minor,
                    result.credit_balance_minor,
                ))  # fmt: skip
    return sorted(rows, key=_PLACE)


def _rows_of(message: feed_pb2.BriefPayments | feed_pb2.BriefTransfers) -> Iterable[tuple[Any, ...]]:
    return zip(*[getattr(message, field.name)[:] for field in message.DESCRIPTOR.fields], strict=True)
