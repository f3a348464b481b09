"""Events of what simply went through, made from whole columns: a fifth of the work of reading each record. Whatever was
refused, reserved, repeated or is otherwise special is None here, and events.py makes it."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from numpy.typing import NDArray

from node.ledger.currencies import BY_NUMBER
from node.ledger.records import Records, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS
from node.payments.receipts import receipt_of
from node.service.bulk.references import CUT_BYTES_MIN
from node.service.limits import FEED_EVENTS_IN_PAGE_MAX
from node.storage.books.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore

_RESERVES_OR_ENDS = int(TransferFlag.PENDING | TransferFlag.POST | TransferFlag.VOID)
_STATUS_AND_FLAGS = 0xFFFF_FFFF  # of an outcome's first word
_PLAIN_KINDS = [
    kind
    for kind, terms in KINDS.items()
    if not (terms.reference_is_payment or terms.ends_abroad or kind == PaymentKind.PAY_REQUEST)
]
_NO_ID = bytes(16)
_PAYMENT_FIELDS = ("kind", "payer_account", "payee_account", "amount_minor", "ledger", "reference")
_TRANSFER_FIELDS = (
    "debit_account", "credit_account", "amount_minor", "reference", "timeout_s", "ledger", "code", "flags", "narrative",
)  # fmt: skip


def _are_plain(opened: OpenBatch) -> NDArray[np.bool_]:
    """For each transfer."""
    is_applied = opened.batch.outcomes[:, 0] & _STATUS_AND_FLAGS == 0
    plain: NDArray[np.bool_] = is_applied & (opened.entry.transfers["flags"] & _RESERVES_OR_ENDS == 0)
    return plain


def _ids(records: Records, name: str = "id") -> list[bytes]:
    words = np.stack([records[f"{name}_hi"], records[f"{name}_lo"]], axis=1).astype(">u8")
    ids: list[bytes] = words.view("V16")[:, 0].tolist()
    return ids


def brief_payments(store: LedgerStore, opened: OpenBatch, first: int) -> Iterator[feed_pb2.Event | None]:
    """One for each payment from `first` on, with the fields that FollowRequest.brief names."""
    records, position, timestamp_ns = opened.entry.payments[first:], opened.batch.position, opened.batch.timestamp_ns
    special_before = np.concatenate([[0], np.cumsum(~_are_plain(opened))])
    begin = np.where(records["legs"] > 0, records["first_transfer"], 0)
    are_plain = special_before[begin + records["legs"]] == special_before[begin]
    are_plain &= (records["legs"] > 0) & (records["amount_minor"] > 0) & np.isin(records["kind"], _PLAIN_KINDS)
    are_plain &= (records["status"] == 0) & (records["answer"] == 0)
    ids = _ids(records)
    firsts = store.payment_references([int.from_bytes(one, "big") for one in ids])
    rows = zip(are_plain.tolist(), ids, firsts, *(records[name].tolist() for name in _PAYMENT_FIELDS), strict=True)
    for offset, (is_plain, payment_id, known, kind, payer, payee, amount_minor, ledger, kept) in enumerate(rows, first):
        reference = kept.rstrip(b"\0")
        if not is_plain or known != reference_of(position, offset) or len(reference) >= CUT_BYTES_MIN:
            yield None
            continue
        payment = payments_pb2.Payment(
            payment_id=payment_id, kind=kind, amount_minor=amount_minor, currency=BY_NUMBER[ledger].letters,
            reference="" if KINDS[kind].reference_is_payee else reference.decode("utf-8", "replace"),
        )  # fmt: skip
        outcome = payments_pb2.Outcome(position=position, receipt=receipt_of(position, offset, timestamp_ns, ledger))
        event = feed_pb2.PaymentEvent(
            payment=payment, outcome=outcome, payer_account=payer, payee_account=payee,
            state=feed_pb2.PAYMENT_STATE_DONE,
        )  # fmt: skip
        yield feed_pb2.Event(position=position, offset=offset, timestamp_ns=timestamp_ns, payment=event)


def transfers(opened: OpenBatch, first: int) -> Iterator[ledger_pb2.StoredTransfer | None]:
    """One for each transfer from `first` on, as far as a page goes; with all its fields."""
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
