"""Computes the trial balance at any time.

It starts from the nearest stored end-of-day totals, and adjusts them by the postings in between. The client adds up the
rows of all pages.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.currencies import clock_of_ledger
from node.ledger.history import Int64s
from node.storage.books.closings import added_up, by_kind, is_of, postings_of
from node.storage.books.ledger_store import LedgerStore

STEP_BYTES = 1 << 20
_PARTS_MAX = 16
_PART = re.compile(r"(\d{1,15}):(\d{1,15}):(-?[01]):(-?[01]):(-?\d{1,4})?", re.ASCII)
_OLDER = re.compile(r"(\d{1,15})\.(\d{1,15})", re.ASCII)
_NOTHING: Int64s = np.zeros((0, 4), dtype=np.int64)


@dataclass(frozen=True, slots=True)
class EntryRange:
    """A range of log entries that remains to be summed, with the factor (1, 0 or -1) for the balance and the period."""

    first: int
    last: int
    in_balance: int
    in_span: int
    offset_s: int | None  # restricts it to ledgers with this UTC offset; None means all ledgers

    def __str__(self) -> str:
        minutes = "" if self.offset_s is None else str(self.offset_s // 60)
        return f"{self.first}:{self.last}:{self.in_balance}:{self.in_span}:{minutes}"


def parse_parts(store: LedgerStore, token: str, to_ns: int) -> list[EntryRange] | None:
    """Parse a page token. Return None if this service did not issue it."""
    older = _OLDER.fullmatch(token)
    if older is not None:
        parts = _as_parts(store, int(older[1]), int(older[2]), to_ns)
    else:
        found = [_PART.fullmatch(text) for text in token.split(",", _PARTS_MAX - 1)]
        parts = [_part(one) for one in found if one is not None]
        if len(parts) < len(found):
            return None
    return parts if parts and all(0 < store.stored_from(part.first) <= part.last for part in parts) else None


def _part(found: re.Match[str]) -> EntryRange:
    first, last, in_balance, in_span = map(int, found.groups()[:4])
    return EntryRange(first, last, in_balance, in_span, int(found[5]) * 60 if found[5] else None)


def _as_parts(store: LedgerStore, first: int, last: int, to_ns: int) -> list[EntryRange]:
    """Convert an older release's page token: later postings are subtracted, and those in the period are reported."""
    if not 0 < first <= last:
        return []
    end = store.position_at(to_ns) if to_ns else last + 1
    parts = (
        EntryRange(first, min(last, store.stored_up_to(end - 1)), 0, 1, None),
        EntryRange(max(first, end), last, -1, 0, None),
    )
    return [part for part in parts if part.first <= part.last]


def first_page(
    store: LedgerStore, from_ns: int, to_ns: int, ledgers: Sequence[int]
) -> ledger_pb2.GetTrialBalanceResponse:
    """Return the first page of the trial balance at `to_ns`, or now if that is 0.

    A non-zero `from_ns` adds the turnover since then. An empty `ledgers` means all ledgers.
    """
    position, now = store.posted_now()
    now = _of_ledgers(now, ledgers)
    end = store.stored_up_to(store.position_at(to_ns) - 1) if to_ns else position
    start = store.stored_up_to(store.position_at(from_ns) - 1) if from_ns else -1
    balance, span, parts = [_NOTHING], [_NOTHING], []
    for offset_s in sorted({clock_of_ledger(ledger).offset_s for ledger in now[:, 0].tolist()}):
        known = [(position, now[is_of(now[:, 0], offset_s)]), *_known_days(store, offset_s, ledgers)]
        at, sums = _nearest(known, end)
        balance.append(sums)
        parts += _between(at, end, 1, 1 if start >= 0 else 0, offset_s)
        if start >= 0:
            before_at, before = _nearest(known, start)
            span += [sums, _times(before, -1)]
            parts += _between(before_at, start, 0, -1, offset_s)
    return _response(added_up(*balance), added_up(*span), parts, position)


def _known_days(store: LedgerStore, offset_s: int, ledgers: Sequence[int]) -> Iterator[tuple[int, Int64s]]:
    """Yield each closed day's last position and cumulative totals, newest first, and finally the empty ledger."""
    with store.database.snapshot() as snapshot:
        for closing in snapshot.closed_days(offset_s):
            yield closing.last_position, _of_ledgers(closing.posted, ledgers)
    yield 0, _NOTHING


def _nearest(known: Sequence[tuple[int, Int64s]], position: int) -> tuple[int, Int64s]:
    return min(known, key=lambda one: abs(one[0] - position))


def _between(known: int, wanted: int, in_balance: int, in_span: int, offset_s: int) -> list[EntryRange]:
    """Return the range of entries that converts the totals at position `known` into those at `wanted`."""
    if known == wanted:
        return []
    if known < wanted:
        return [EntryRange(known + 1, wanted, in_balance, in_span, offset_s)]
    return [EntryRange(wanted + 1, known, -in_balance, -in_span, offset_s)]


def next_page(
    store: LedgerStore, parts: Sequence[EntryRange], ledgers: Sequence[int], is_over: Callable[[], bool]
) -> ledger_pb2.GetTrialBalanceResponse:
    balance, span, left = [_NOTHING], [_NOTHING], list(parts)
    while left:
        part = left.pop(0)
        batches = store.export(part.first, part.last, STEP_BYTES)
        sums = by_kind(np.concatenate([postings_of(batch, store.first_seen) for batch in batches]), store.columns)
        if part.offset_s is not None:
            sums = sums[is_of(sums[:, 0], part.offset_s)]
        sums = _of_ledgers(sums, ledgers)
        balance.append(_times(sums, part.in_balance))
        span.append(_times(sums, part.in_span))
        if batches[-1].position < part.last:
            left.insert(0, replace(part, first=batches[-1].position + 1))
        if is_over():
            break
    return _response(added_up(*balance), added_up(*span), left, store.applied_position)


def _of_ledgers(sums: Int64s, ledgers: Sequence[int]) -> Int64s:
    return sums[np.isin(sums[:, 0], ledgers)] if ledgers else sums


def _times(sums: Int64s, factor: int) -> Int64s:
    return np.concatenate([sums[:, :2], sums[:, 2:] * factor], axis=1)


def _response(
    balance: Int64s, span: Int64s, parts: Sequence[EntryRange], position: int
) -> ledger_pb2.GetTrialBalanceResponse:
    rows: dict[tuple[int, int], ledger_pb2.TrialBalanceRow] = {}
    for prefix, table in ("", balance), ("span_", span):
        for ledger, kind, debits_minor, credits_minor in table.tolist():
            row = rows.setdefault((ledger, kind), ledger_pb2.TrialBalanceRow(ledger=ledger, kind=kind))
            setattr(row, f"{prefix}debits_minor", debits_minor)
            setattr(row, f"{prefix}credits_minor", credits_minor)
    return ledger_pb2.GetTrialBalanceResponse(
        rows=[row for _, row in sorted(rows.items())],
        next_page_token=",".join(map(str, parts)),
        as_of_position=position,
    )
