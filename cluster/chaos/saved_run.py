"""Saves a chaos run's evidence in one file, so that `kibubu chaos --check FILE` can check it again.

The file holds only arrays of numbers and strings, and nothing executable.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, get_type_hints

import numpy as np

from cluster.chaos.checker.payments import Attempt, PaymentEvent, PaymentEvidence, Row, StopAttempt
from cluster.chaos.checker.records import Evidence
from cluster.chaos.customers import CustomerPayment, Moved

_WIDE = frozenset({"payment_id", "original", "request"})  # 128 bits: kept as 32 hexadecimal digits
_SEEN = "seen."  # Followed by the node's ID.
Arrays = dict[str, Any]


@dataclass(slots=True)
class SavedRun:
    """A chaos run's evidence. `payments.seen` is empty in files from older versions, which hold only transfers."""

    transfers: Evidence
    payments: PaymentEvidence = field(default_factory=lambda: PaymentEvidence((), {}))
    paid: Sequence[CustomerPayment] = ()  # The customers' payments and their answers.
    # The payments between customers, according to their statements.
    moved: Counter[Moved] = field(default_factory=Counter)


def save(saved: SavedRun, path: Path) -> None:
    arrays = _of_transfers(saved.transfers) | _of_payments(saved.payments)
    arrays |= _columns("paid", saved.paid, CustomerPayment)
    arrays["moved.parties"] = np.array([key[:2] for key in saved.moved], np.str_).reshape(-1, 2)
    arrays["moved.numbers"] = np.array([(key[2], count) for key, count in saved.moved.items()], np.int64).reshape(-1, 2)
    np.savez_compressed(path, **arrays)


def load(path: Path) -> SavedRun:
    """Load a saved run. Raises ValueError, KeyError or zipfile.BadZipFile if the file is not one."""
    with np.load(path, allow_pickle=False) as file:
        arrays = {name: file[name] for name in file.files}
    transfers = _to_transfers(arrays)
    if not any(name.startswith(_SEEN) for name in arrays):
        return SavedRun(transfers)
    moved = zip(arrays["moved.parties"].tolist(), arrays["moved.numbers"].tolist(), strict=True)
    return SavedRun(
        transfers,
        _to_payments(arrays),
        _rows("paid", arrays, CustomerPayment),
        Counter({(payer, payee, amount_minor): count for (payer, payee), (amount_minor, count) in moved}),
    )


def _of_transfers(evidence: Evidence) -> Arrays:
    arrays: Arrays = {f"log_{node}": log for node, log in evidence.logs.items()}
    arrays |= {f"repeats_{node}": repeats for node, repeats in evidence.repeats.items()}
    arrays |= {f"expired_{node}": expired for node, expired in evidence.expired.items()}
    for name in ("opening_minor", "final_balances_minor"):
        arrays[name] = _pairs(getattr(evidence, name))
    arrays["aside_minor"] = np.array([evidence.aside_minor], np.int64)
    for name in ("guarded", "own_accounts"):
        arrays[name] = np.array(sorted(getattr(evidence, name)), np.int64)
    return arrays | {"operations": evidence.operations, "reads": evidence.reads}


def _to_transfers(arrays: Arrays) -> Evidence:
    return Evidence(
        arrays["operations"],
        arrays["reads"],
        _named("log_", arrays),
        _named("repeats_", arrays),
        _named("expired_", arrays),
        dict(arrays["opening_minor"].tolist()),
        dict(arrays["final_balances_minor"].tolist()),
        int(arrays["aside_minor"].sum()) if "aside_minor" in arrays else 0,
        frozenset(arrays["guarded"].tolist()),
        frozenset(arrays["own_accounts"].tolist()),
    )


def _named(prefix: str, arrays: Arrays) -> Arrays:
    return {name.removeprefix(prefix): array for name, array in arrays.items() if name.startswith(prefix)}


def _pairs(numbers: Mapping[int, int]) -> Any:
    return np.array(list(numbers.items()), np.int64).reshape(-1, 2)


def _of_payments(evidence: PaymentEvidence) -> Arrays:
    arrays = _columns("told", evidence.attempts, Attempt) | _columns("rows", evidence.rows, Row)
    arrays |= _columns("stops", evidence.stops, StopAttempt)
    for node, events in evidence.seen.items():
        arrays |= _columns(f"{_SEEN}{node}", events, PaymentEvent)
    return arrays | {name: _pairs(getattr(evidence, name)) for name in ("own", "holds", "reserved")}


def _to_payments(arrays: Arrays) -> PaymentEvidence:
    nodes = sorted({name.split(".")[1] for name in arrays if name.startswith(_SEEN)})
    return PaymentEvidence(
        _rows("told", arrays, Attempt),
        {node: _rows(f"{_SEEN}{node}", arrays, PaymentEvent) for node in nodes},
        dict(arrays["own"].tolist()),
        dict(arrays["holds"].tolist()),
        _rows("rows", arrays, Row),
        _rows("stops", arrays, StopAttempt),
        dict(arrays["reserved"].tolist()),
    )


def _columns(name: str, rows: Sequence[Any], kind: type[Any]) -> Arrays:
    """Convert a list of dataclass rows into one array per field."""
    hints, names = get_type_hints(kind), [one.name for one in fields(kind)]
    return {f"{name}.{one}": _column([getattr(row, one) for row in rows], one, hints[one]) for one in names}


def _column(values: list[Any], name: str, kind: type[Any]) -> Any:
    if name in _WIDE:
        return np.array([f"{value:032x}" for value in values], np.str_)
    return np.array(values, np.str_ if kind is str else np.float64 if kind is float else np.int64)


def _rows[T](name: str, arrays: Arrays, kind: type[T]) -> list[T]:
    hints = get_type_hints(kind)
    columns = [_values(arrays[f"{name}.{one}"].tolist(), one, hints[one]) for one in hints]
    return [kind(*row) for row in zip(*columns, strict=True)]


def _values(values: list[Any], name: str, kind: type[Any]) -> list[Any]:
    return [int(value, 16) for value in values] if name in _WIDE else [kind(value) for value in values]
