"""Writes and reads the archive's Parquet files. No other module of the archive imports pyarrow.

The file of entries has one row for each stored batch, byte for byte. It has few columns and small row groups, because
an account's history refers to single entries all over the archive.

Arrow arrays are built directly from buffers, because `pyarrow.array` would import pandas into a running node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq
from blake3 import blake3

from node.ledger.history import FirstSeen
from node.ledger.records import OUTCOME, PAYMENT, TRANSFER, OutcomeFlag, Records, TransferFlag, asked_id
from node.ledger.statuses import FraudDecision, PaymentKind, PaymentStatus, Status, TransferCode
from node.storage.archive import encryption
from node.storage.archive.catalog import Segment, unusable
from node.storage.batch_codec import (
    OpenBatch,
    chain_hash_of,
    decode_batch,
    open_batch,
    with_chain_hash,
    without_chain_hash,
)

_CONTENT = ["chain_hash", "batch"]
_SCHEMA = pa.schema([("position", pa.int64()), *((name, pa.binary()) for name in _CONTENT)])
_DIGEST_BYTES = 16

_LEFT_TO_PENDING = ("debit_account", "credit_account", "amount_minor", "ledger")
_OF_PAYMENT = ("payer_account", "payee_account", "amount_minor", "fee_minor", "excise_minor", "ledger")
_FEW_VALUES = ["code", "kind", "status", "decision", "ledger", "flags"]


def _number_array(values: npt.NDArray[Any], kind: Any = None) -> Any:
    kind = pa.from_numpy_dtype(values.dtype) if kind is None else kind
    return pa.Array.from_buffers(kind, len(values), [None, pa.py_buffer(values.tobytes())])


def _truth_array(values: npt.NDArray[np.bool_]) -> Any:
    return pa.Array.from_buffers(pa.bool_(), len(values), [None, pa.py_buffer(np.packbits(values, bitorder="little"))])


def _binary_array(values: Sequence[bytes]) -> Any:
    offsets = np.cumsum([0, *map(len, values)], dtype=np.int32)
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(b"".join(values))]
    return pa.Array.from_buffers(pa.binary(), len(values), buffers)


def _text_array(values: Sequence[str]) -> Any:
    return _binary_array([value.encode() for value in values]).view(pa.string())


def _arrow_table(columns: dict[str, Any]) -> Any:
    return pa.Table.from_arrays(list(columns.values()), list(columns))


class EntriesWriter:
    def __init__(self, first: int, previous_chain_hash: bytes, key: bytes) -> None:
        self._position, self._key = first, key
        self._sink = pa.BufferOutputStream()
        about = {"kibubu_archive": "1", "previous_chain_hash": previous_chain_hash.hex()}
        self._writer = pq.ParquetWriter(
            self._sink, _SCHEMA.with_metadata(about), compression="zstd", use_dictionary=False, write_statistics=False
        )
        self.group_firsts: list[int] = []
        self.group_digests: list[bytes] = []

    def add_group(self, values: Sequence[bytes]) -> None:
        first = self._position
        hidden = [encryption.crypt(value, position, self._key) for position, value in enumerate(values, first)]
        columns = {
            "position": _number_array(np.arange(first, first + len(values))),
            "chain_hash": _binary_array([chain_hash_of(value) for value in values]),
            "batch": _binary_array([without_chain_hash(value) for value in hidden]),
        }
        self._writer.write_table(_arrow_table(columns))
        self.group_firsts.append(first)
        self.group_digests.append(_digest([columns[name] for name in _CONTENT]))
        self._position += len(values)

    def content(self) -> bytes:
        self._writer.close()
        return bytes(self._sink.getvalue())


class RowGroup:
    """One row group of archived entries, verified against its digest. Loading a bad one raises ArchiveError."""

    def __init__(self, folder: Path, segment: Segment, number: int) -> None:
        path = folder / segment.files[0].name
        try:
            with pa.OSFile(str(path)) as file:
                rows = pq.ParquetFile(file, pre_buffer=False).read_row_group(number, _CONTENT, use_threads=False)
            self._hashes, self._batches = (rows[name].chunk(0) for name in _CONTENT)
            digest = _digest([self._hashes, self._batches])
        except (OSError, ValueError, LookupError, TypeError, pa.ArrowException) as error:
            raise unusable(path, error) from error
        if digest != segment.group_digests[number]:
            raise unusable(path)
        self._first, self._key = segment.group_firsts[number], segment.commands_key
        self.positions = range(self._first, self._first + len(self._batches))

    def batch(self, position: int) -> bytes:
        row = position - self._first
        value = with_chain_hash(self._batches[row].as_py(), self._hashes[row].as_py())
        return encryption.crypt(value, position, self._key)


def _digest(columns: Sequence[Any]) -> bytes:
    digest = blake3()
    for column in columns:
        _, offsets, data = column.buffers()
        ends = np.frombuffer(offsets, "<i4", len(column) + 1)
        digest.update(ends.tobytes())
        digest.update(memoryview(data).cast("B")[: ends[-1]])
    return digest.digest(_DIGEST_BYTES)


class TablesWriter:
    """Writes the archive's Parquet tables for analysts, with one row for each transfer and each payment.

    The tables are derived from the entries.
    """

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
        **{name: _number_array(records[name]) for name in (*_LEFT_TO_PENDING, "flags")},
        "code": _names(records["code"], TransferCode),
        "status": _names(outcomes["status"], Status),
        "is_retry": _truth_array(is_retry),
        "has_moved": _truth_array(has_moved),
        **{name: _number_array(outcomes[name]) for name in ("debit_balance_minor", "credit_balance_minor")},
        "narrative": _texts(records["narrative"]),
    }
    return _arrow_table(columns)


def _payments(batches: list[OpenBatch]) -> Any:
    records = _joined([one.entry.payments for one in batches], PAYMENT)
    columns = {
        **_places(batches, [len(one.entry.payments) for one in batches]),
        "id": _text_array([f"{asked_id(record):032x}" for record in records]),
        "kind": _names(records["kind"], PaymentKind),
        **{name: _number_array(records[name]) for name in (*_OF_PAYMENT, "first_transfer", "legs", "score_ppm")},
        "status": _names(records["status"], PaymentStatus),
        "decision": _names(records["decision"], FraudDecision),
        "reference": _texts(records["reference"]),
    }
    return _arrow_table(columns)


def _joined(parts: list[Records], dtype: np.dtype[np.void]) -> Records:
    return np.frombuffer(bytearray().join([part.tobytes() for part in parts]), dtype)


def _places(batches: list[OpenBatch], counts: list[int]) -> dict[str, Any]:
    positions = np.repeat(np.array([one.batch.position for one in batches], np.int64), counts)
    times_us = np.repeat(np.array([one.batch.timestamp_ns // 1_000 for one in batches], np.int64), counts)
    return {
        "position": _number_array(positions),
        "number": _number_array(np.arange(len(positions)) - np.searchsorted(positions, positions)),
        "time": _number_array(times_us, pa.timestamp("us", "UTC")),
    }


def _ids(records: Records, name: str) -> Any:
    words = zip(records[f"{name}_hi"].tolist(), records[f"{name}_lo"].tolist(), strict=True)
    return _text_array([f"{high:016x}{low:016x}" if high or low else "" for high, low in words])


def _names(values: Records, vocabulary: type[IntEnum]) -> Any:
    names = {member.value: member.name.lower() for member in vocabulary}
    return _text_array([names.get(value) or str(value) for value in values.tolist()])


def _texts(values: Records) -> Any:
    """Convert NUL-padded fields to strings. Some kinds of payment store a binary ID there, whose bytes are escaped."""
    return _text_array([value.rstrip(b"\0").decode(errors="backslashreplace") for value in values.tolist()])
