"""Reads and validates a PaySim file of any size (CSV, gzipped CSV, Parquet, .xlsx) as blocks of whole time steps.

Only what is known before a payment is kept. New balances, flags and failed rows are dropped, because they reveal fraud
in both versions of PaySim. PaySim also writes a fraud's two rows next to each other, so each step is reordered. Money
arrives before it leaves (deposits, transfers, payments, debits, withdrawals), and rows of one type are ordered by a
hash of their content.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields
from pathlib import Path

import numpy as np
import numpy.typing as npt
import polars as pl

from fraud import DataError
from fraud.paysim.frames import FAILED, NEW_BALANCE, Frame, frames

TYPES = ("CASH_IN", "CASH_OUT", "DEBIT", "PAYMENT", "TRANSFER")
PLACE_IN_STEP = np.array([0, 0, 4, 3, 2, 1])  # by type: CASH_IN, TRANSFER, PAYMENT, DEBIT, CASH_OUT
CASH_IN = TYPES.index("CASH_IN") + 1  # its money goes from the destination to the origin
TRANSFER = TYPES.index("TRANSFER") + 1
CHUNK_ROWS = 50_000
STEP_ROWS_MAX = 20_000_000
STEP_MAX = 10_000_000
AMOUNT_MAX = 1e13  # major units; leaves headroom for sums of int64 minor units

Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Block:
    """Columns of rows in time order. A block from `blocks` contains only whole steps."""

    step: Ints
    type: Ints  # index in TYPES + 1
    amount_minor: Ints
    origin: npt.NDArray[np.uint64]  # hash of the name
    destination: npt.NDArray[np.uint64]
    origin_balance_minor: Ints  # before the row
    destination_balance_minor: Ints
    is_merchant: Ints
    fraud: Ints  # 0 or 1
    draw: npt.NDArray[np.uint64]  # a content hash that orders the rows of one type within a step

    def __len__(self) -> int:
        return len(self.step)

    def take(self, rows: npt.NDArray[np.int64] | slice) -> Block:
        return Block(*(getattr(self, field.name)[rows] for field in fields(self)))


@dataclass(frozen=True, slots=True)
class Summary:
    rows: int  # excludes failed rows
    failed_rows: int
    first_step: int
    last_step: int
    rows_by_type: dict[str, int]
    frauds_by_type: dict[str, int]

    @property
    def fraud_types(self) -> list[int]:
        """Return the types in which fraud occurs, as indexes in TYPES + 1."""
        return [number for number, name in enumerate(TYPES, 1) if self.frauds_by_type[name]]


def summarise(path: Path, done: Callable[[int], None] = lambda _: None) -> Summary:
    """Validate the whole file and return its counts, calling `done` with the size of each chunk.

    Raises DataError at the first problem.
    """
    rows = failed = 0
    first = last = -1
    by_type, frauds = np.zeros(len(TYPES) + 1, np.int64), np.zeros(len(TYPES) + 1, np.int64)
    for block, dropped in _chunks(path):
        failed += dropped
        done(len(block) + dropped)
        if not len(block):
            continue
        first = int(block.step[0]) if first < 0 else first
        last = int(block.step[-1])
        rows += len(block)
        by_type += np.bincount(block.type, minlength=len(by_type))
        frauds += np.bincount(block.type, weights=block.fraud, minlength=len(frauds)).astype(np.int64)
    if not rows:
        raise DataError(f"{path}: no payments in it")
    named = [dict(zip(TYPES, counts[1:].tolist(), strict=True)) for counts in (by_type, frauds)]
    return Summary(rows, failed, first, last, *named)


def blocks(path: Path) -> Iterator[Block]:
    """Yield the successful rows in blocks of whole steps, each step reordered as the module's docstring describes."""
    waiting: list[Block] = []
    for block, _ in _chunks(path):
        if not len(block):
            continue
        begin = int(np.searchsorted(block.step, block.step[-1]))  # the last step may continue in the next chunk
        if begin:
            yield _ordered(_joined([*waiting, block.take(slice(0, begin))]))
            waiting = []
        elif waiting and waiting[0].step[0] != block.step[0]:
            yield _ordered(_joined(waiting))
            waiting = []
        waiting.append(block.take(slice(begin, None)))
        if sum(map(len, waiting)) > STEP_ROWS_MAX:
            raise DataError(f"{path}: step {block.step[-1]}: more than {STEP_ROWS_MAX:,} rows in one step")
    if waiting:
        yield _ordered(_joined(waiting))


def _joined(parts: list[Block]) -> Block:
    return Block(*(np.concatenate([getattr(part, field.name) for part in parts]) for field in fields(Block)))


def _ordered(block: Block) -> Block:
    return block.take(np.lexsort((block.draw, PLACE_IN_STEP[block.type], block.step)))


def _chunks(path: Path) -> Iterator[tuple[Block, int]]:
    """Yield chunks of validated rows in file order, each with the number of failed rows that were dropped."""
    last_step = 0
    for frame in frames(path, CHUNK_ROWS):
        block, failed = _checked(frame, last_step)
        last_step = int(block.step[-1]) if len(block) else last_step
        keep = np.flatnonzero(~failed)
        yield (block, 0) if len(keep) == len(block) else (block.take(keep), len(block) - len(keep))


def _checked(frame: Frame, last_step: int) -> tuple[Block, npt.NDArray[np.bool_]]:
    step = _number(frame, "step", 0, STEP_MAX, whole=True).astype(np.int64)
    backward = np.flatnonzero(np.diff(step, prepend=last_step) < 0)
    if len(backward):
        at = int(backward[0])
        before = step[at - 1] if at else last_step
        raise DataError(
            f"line {frame.line(at)}: step: {step[at]} comes after {before}; the rows must be in order of time"
        )
    amount_minor = _minor(frame, "amount", 0)
    old_minor = _minor(frame, "oldbalanceOrg")
    kinds = _types(frame)
    origin, destination = _name(frame, "nameOrig"), _name(frame, "nameDest")
    block = Block(
        step=step,
        type=kinds,
        amount_minor=amount_minor,
        origin=origin,
        destination=destination,
        origin_balance_minor=old_minor,
        destination_balance_minor=_minor(frame, "oldbalanceDest"),
        is_merchant=frame.cells["nameDest"].str.starts_with("M").to_numpy().astype(np.int64),
        fraud=_number(frame, "isFraud", 0, 1, whole=True).astype(np.int64),
        draw=_draw(origin, destination, amount_minor, old_minor, kinds),
    )
    return block, _failed(frame, block)


def _number(frame: Frame, name: str, least: float, most: float, *, whole: bool = False) -> npt.NDArray[np.float64]:
    numbers = frame.numbers(name)
    with np.errstate(invalid="ignore"):
        good = (numbers >= least) & (numbers <= most)
    if whole:
        good &= numbers == np.floor(numbers)
    rule = "a whole number" if whole else "a number"
    _require(frame, name, good, f"{rule} from {least:,.0f} to {most:,.0f}")
    return numbers


def _require(frame: Frame, name: str, good: npt.NDArray[np.bool_], rule: str) -> None:
    if not good.all():
        at = int(good.argmin())
        raise DataError(f"line {frame.line(at)}: {name}: must be {rule}, is {frame.cells[name][at]!r}")


def _minor(frame: Frame, name: str, least: float = -AMOUNT_MAX) -> Ints:
    return np.rint(_number(frame, name, least, AMOUNT_MAX) * 100).astype(np.int64)


def _types(frame: Frame) -> Ints:
    numbers = _numbered(frame.cells["type"])
    if not numbers.all():  # PaySim's paper writes CASH-IN
        numbers = _numbered(frame.cells["type"].str.strip_chars().str.to_uppercase().str.replace(r"[-\s]", "_"))
    _require(frame, "type", numbers != 0, f"one of {', '.join(TYPES)}")
    return numbers


def _numbered(types: pl.Series) -> Ints:
    numbers = list(range(1, len(TYPES) + 1))
    return types.replace_strict(TYPES, numbers, default=0, return_dtype=pl.Int64).fill_null(0).to_numpy()


def _name(frame: Frame, name: str) -> npt.NDArray[np.uint64]:
    empty = frame.cells[name].is_null() | (frame.cells[name].str.len_bytes() == 0)
    if empty.any():
        raise DataError(f"line {frame.line(int(empty.arg_max() or 0))}: {name}: must not be empty")
    return frame.cells[name].hash(seed=1).to_numpy()


def _failed(frame: Frame, block: Block) -> npt.NDArray[np.bool_]:
    """Return a mask of the failed payments: flagged so in the file, or unaffordable with an unchanged balance."""
    if FAILED in frame.cells.columns:
        return np.equal(_number(frame, FAILED, 0, 1, whole=True), 1)
    if NEW_BALANCE not in frame.cells.columns:
        return np.zeros(len(block), dtype=np.bool_)
    stayed = _minor(frame, NEW_BALANCE) == block.origin_balance_minor
    could_not_pay = (block.origin_balance_minor > 0) & (block.amount_minor > block.origin_balance_minor)
    failed: npt.NDArray[np.bool_] = stayed & could_not_pay & (block.type != CASH_IN)
    return failed


def _draw(*parts: npt.NDArray[np.generic]) -> npt.NDArray[np.uint64]:
    """Return a 64-bit hash of each row's content, which never depends on its label or its line number."""
    mixed = np.zeros(len(parts[0]), dtype=np.uint64)
    for part in parts:
        mixed = (mixed ^ part.astype(np.uint64)) * np.uint64(0x9E3779B97F4A7C15)
        mixed ^= mixed >> np.uint64(29)
        mixed *= np.uint64(0xBF58476D1CE4E5B9)
        mixed ^= mixed >> np.uint64(32)
    return mixed
