"""Builds feed events for ordinary successful payments and transfers, with vectorised code.

This costs a fifth as much as reading each record. For anything refused, reserved, repeated or otherwise special, these
functions yield None, and events.py builds the event.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from numpy.typing import NDArray

from kibubu_client.currencies import BY_NUMBER
from node.ledger.records import PAYMENT, PAYMENT_WORDS, Records, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS
from node.service.accounts.sub_accounts import OWN_MOVE
from node.service.limits import FEED_EVENTS_IN_PAGE_MAX
from node.service.payments.long_references import CUT_BYTES_MIN
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore

_RESERVES_OR_ENDS = int(TransferFlag.PENDING | TransferFlag.POST | TransferFlag.VOID)
_STATUS_AND_FLAGS = 0xFFFF_FFFF  # in an outcome's first word
_PLAIN_KINDS = [
    kind
    for kind, terms in KINDS.items()
    if terms.code is not OWN_MOVE
    and not (
        terms.reference_is_payment or terms.ends_abroad or terms.has_outside_party or kind == PaymentKind.PAY_REQUEST
    )
]
_IS_PLAIN_KIND = np.isin(np.arange(1 << 16), _PLAIN_KINDS)
_NO_ID = bytes(16)
_PAYMENT_FIELDS = ("kind", "payer_account", "payee_account", "amount_minor", "ledger")
_TRANSFER_FIELDS = (
    "debit_account", "credit_account", "amount_minor", "reference", "timeout_s", "ledger", "code", "flags", "narrative",
)  # fmt: skip


def _are_plain(opened: OpenBatch) -> NDArray[np.bool_]:
    """Return a mask of the transfers that were applied and that neither create nor end a reservation."""
    is_applied = opened.batch.outcomes[:, 0] & _STATUS_AND_FLAGS == 0
    plain: NDArray[np.bool_] = is_applied & (opened.entry.transfers["flags"] & _RESERVES_OR_ENDS == 0)
    return plain


def _ids(records: Records, name: str = "id") -> list[bytes]:
    words = np.stack([records[f"{name}_hi"], records[f"{name}_lo"]], axis=1).astype(">u8")
    ids: list[bytes] = words.view("V16")[:, 0].tolist()
    return ids


def payment_rows(
    store: LedgerStore, opened: OpenBatch, offsets: list[int], fields: tuple[str, ...]
) -> Iterator[tuple[Any, ...] | None]:
    """Yield each payment's offset, ID, reference and the named fields, or None if the payment is not ordinary."""
    # Copy the records as words, because numpy copies structured records field by field.
    words = opened.entry.payments.view(np.uint64).reshape(-1, PAYMENT_WORDS)[offsets]
    records, position = words.view(PAYMENT)[:, 0], opened.batch.position
    special_before = np.concatenate([[0], np.cumsum(~_are_plain(opened))])
    begin = np.where(records["legs"] > 0, records["first_transfer"], 0)
    are_plain = special_before[begin + records["legs"]] == special_before[begin]
    are_plain &= (records["legs"] > 0) & (records["amount_minor"] > 0) & _IS_PLAIN_KIND[records["kind"]]
    are_plain &= (records["status"] == 0) & (records["answer"] == 0) & (records["stop_s"] == 0)
    ids = _ids(records)
    firsts = store.payment_references([int.from_bytes(one, "big") for one in ids])
    kept = [one.rstrip(b"\0") for one in records["reference"].tolist()]
    references = [one.decode("utf-8", "replace") for one in kept]
    rows = zip(offsets, ids, references, *(records[name].tolist() for name in fields), strict=True)
    base = reference_of(position, 0)
    for is_plain, known, octets, row in zip(are_plain.tolist(), firsts, kept, rows, strict=True):
        yield row if is_plain and known == base + row[0] and len(octets) < CUT_BYTES_MIN else None


def brief_payments(store: LedgerStore, opened: OpenBatch, offsets: list[int]) -> Iterator[feed_pb2.Event | None]:
    """Yield a brief event (see FollowRequest.brief) for each payment, or None if the payment is not ordinary."""
    position, timestamp_ns = opened.batch.position, opened.batch.timestamp_ns
    receipt_of = store.receipts.of
    for row in payment_rows(store, opened, offsets, _PAYMENT_FIELDS):
        if row is None:
            yield None
            continue
        offset, payment_id, reference, kind, payer, payee, amount_minor, ledger = row
        payment = payments_pb2.Payment(
            payment_id=payment_id, kind=kind, amount_minor=amount_minor, currency=BY_NUMBER[ledger].letters,
            reference="" if KINDS[kind].reference_is_payee else reference,
        )  # fmt: skip
        outcome = payments_pb2.Outcome(position=position, receipt=receipt_of(position, offset, timestamp_ns, ledger))
        event = feed_pb2.PaymentEvent(
            payment=payment, outcome=outcome, payer_account=payer, payee_account=payee,
            state=feed_pb2.PAYMENT_STATE_DONE,
        )  # fmt: skip
        yield feed_pb2.Event(position=position, offset=offset, timestamp_ns=timestamp_ns, payment=event)


def transfers(opened: OpenBatch, first: int) -> Iterator[ledger_pb2.StoredTransfer | None]:
    """Yield a full message for each transfer from `first` on, up to one page, or None if it is not ordinary."""
    part, batch = slice(first, first + FEED_EVENTS_IN_PAGE_MAX), opened.batch
    records = opened.entry.transfers[part]
    rows = zip(
        _are_plain(opened)[part].tolist(), _ids(records), _ids(records, "group_id"),
        batch.outcomes[part, 1:5].tolist(), *(records[name].tolist() for name in _TRANSFER_FIELDS), strict=True,
    )  # fmt: skip
    for offset, (is_plain, own_id, group_id, balances_minor, *fields) in enumerate(rows, first):
        if not is_plain:
            yield None
            continue
        debit, credit, amount_minor, reference, timeout_s, ledger, code, flags, narrative = fields
        yield ledger_pb2.StoredTransfer(
            transfer=ledger_pb2.Transfer(
                id=own_id, debit_account=debit, credit_account=credit, amount_minor=amount_minor,
                group_id=b"" if group_id == _NO_ID else group_id, reference=reference, timeout_s=timeout_s,
                ledger=ledger, code=code, flags=flags, narrative=narrative.rstrip(b"\0").decode("utf-8", "replace"),
            ),
            result=ledger_pb2.TransferResult(
                status_name="ok", position=batch.position, offset=offset, timestamp_ns=batch.timestamp_ns,
                debit_balance_minor=balances_minor[0], debit_available_minor=balances_minor[1],
                credit_balance_minor=balances_minor[2], credit_available_minor=balances_minor[3],
            ),
        )  # fmt: skip
