"""Writes the archive's Parquet tables for analysts, with one row for each transfer and each payment.

The tables are derived from the entries.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from node.ledger.history import FirstSeen
from node.ledger.records import OUTCOME, PAYMENT, TRANSFER, OutcomeFlag, Records, TransferFlag, asked_id
from node.ledger.statuses import FraudDecision, PaymentKind, PaymentStatus, Status, TransferCode
from node.storage.archive import arrays
from node.storage.batch_codec import OpenBatch, decode_batch, open_batch

_LEFT_TO_PENDING = ("debit_account", "credit_account", "amount_minor", "ledger")
_OF_PAYMENT = ("payer_account", "payee_account", "amount_minor", "fee_minor", "excise_minor", "ledger")
_FEW_VALUES = ["code", "kind", "status", "decision", "ledger", "flags"]


class TablesWriter:
    def __init__(self, first_seen: Callable[[int], FirstSeen]) -> None:
        self._first_seen = first_seen
        self._parts: dict[str, list[Any]] = {"transfers": [], "payments": []}

    def add(self, values: Sequence[bytes]) -> None:
        batches = [open_batch(batch) for batch in map(decode_batch, values) if batch.entry]
        self._parts["transfers"].append(_transfers(batches, self._first_seen))
        self._parts["payments"].append(_payments(batches))

    def contents(self) -> dict[str, bytes]:
        """Return the content of each table's Parquet file, by table name."""
        return {name: _parquet(parts) for name, parts in self._parts.items()}


def _parquet(parts: list[Any]) -> bytes:
    sink = pa.BufferOutputStream()
    pq.write_table(pa.concat_tables(parts), sink, compression="zstd", use_dictionary=_FEW_VALUES)
    return bytes(sink.getvalue())


def _transfers(batches: list[OpenBatch], first_seen: Callable[[int], FirstSeen]) -> Any:
    records = _joined([one.entry.transfers for one in batches], TRANSFER)
    outcomes = _joined([one.batch.outcomes for one in batches], OUTCOME)
    is_retry = outcomes["flags"] & OutcomeFlag.DUPLICATE != 0
    is_applied = (outcomes["status"] == Status.OK) & ~is_retry
    for row in np.flatnonzero(is_applied & (outcomes["original"] != 0)).tolist():
        pending = first_seen(int(outcomes["original"][row])).words.view(TRANSFER)[0]
        for name in _LEFT_TO_PENDING:
            records[name][row] = records[name][row] or pending[name]
    has_moved = is_applied & (records["flags"] & (TransferFlag.PENDING | TransferFlag.VOID) == 0)
    columns = {
        **_places(batches, [len(one.entry.transfers) for one in batches]),
        **{name: _ids(records, name) for name in ("id", "group_id", "pending_id")},
        **{name: arrays.numbers(records[name]) for name in (*_LEFT_TO_PENDING, "flags")},
        "code": _names(records["code"], TransferCode),
        "status": _names(outcomes["status"], Status),
        "is_retry": arrays.truths(is_retry),
        "has_moved": arrays.truths(has_moved),
        **{name: arrays.numbers(outcomes[name]) for name in ("debit_balance_minor", "credit_balance_minor")},
        "narrative": _texts(records["narrative"]),
    }
    return arrays.table(columns)


def _payments(batches: list[OpenBatch]) -> Any:
    records = _joined([one.entry.payments for one in batches], PAYMENT)
    columns = {
        **_places(batches, [len(one.entry.payments) for one in batches]),
        "id": arrays.texts([f"{asked_id(record):032x}" for record in records]),
        "kind": _names(records["kind"], PaymentKind),
        **{name: arrays.numbers(records[name]) for name in (*_OF_PAYMENT, "first_transfer", "legs", "score_ppm")},
        "status": _names(records["status"], PaymentStatus),
        "decision": _names(records["decision"], FraudDecision),
        "reference": _texts(records["reference"]),
    }
    return arrays.table(columns)


def _joined(parts: list[Records], dtype: np.dtype[np.void]) -> Records:
    return np.frombuffer(bytearray().join([part.tobytes() for part in parts]), dtype)


def _places(batches: list[OpenBatch], counts: list[int]) -> dict[str, Any]:
    positions = np.repeat(np.array([one.batch.position for one in batches], np.int64), counts)
    times_us = np.repeat(np.array([one.batch.timestamp_ns // 1_000 for one in batches], np.int64), counts)
    return {
        "position": arrays.numbers(positions),
        "number": arrays.numbers(np.arange(len(positions)) - np.searchsorted(positions, positions)),
        "time": arrays.numbers(times_us, pa.timestamp("us", "UTC")),
    }


def _ids(records: Records, name: str) -> Any:
    words = zip(records[f"{name}_hi"].tolist(), records[f"{name}_lo"].tolist(), strict=True)
    return arrays.texts([f"{high:016x}{low:016x}" if high or low else "" for high, low in words])


def _names(values: Records, vocabulary: type[IntEnum]) -> Any:
    names = {member.value: member.name.lower() for member in vocabulary}
    return arrays.texts([names.get(value) or str(value) for value in values.tolist()])


def _texts(values: Records) -> Any:
    """Convert NUL-padded fields to strings. Some kinds of payment store a binary ID there, whose bytes are escaped."""
    return arrays.texts([value.rstrip(b"\0").decode(errors="backslashreplace") for value in values.tolist()])
