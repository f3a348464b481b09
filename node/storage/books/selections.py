"""Copies chosen payments and transfers of many log entries into one set of arrays, for vectorised readers.

Entries are joined before their records are chosen, because a call of numpy costs more than copying a small entry.
Records are copied as words, because numpy copies structured records field by field.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np
from msgspec import Struct

from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, PAYMENT, TRANSFER, Records
from node.ledger.state import words_of
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_reader import LedgerReader

OFFSET_MASK = (1 << OFFSET_BITS) - 1
JOINED_BYTES_MAX = 1 << 20  # of the entries that are joined at once; the last one may exceed the limit
_Arrays = tuple[Int64s, ...]
_Copy = tuple[tuple[int, int, int, int], bytes, bytes, Int64s]


class Transfers(Struct, frozen=True):
    records: Records
    outcomes: Int64s
    references: Int64s
    times_ns: Int64s
    payment_kinds: Int64s  # 0 for a transfer that is no leg of a payment


class Payments(Struct, frozen=True):
    """Payments, and the legs of one payment after the other."""

    records: Records
    references: Int64s
    times_ns: Int64s
    legs: Records
    outcomes: Int64s  # of the legs
    owners: Int64s  # for each leg, the index of its payment

    @property
    def first_legs(self) -> Int64s:
        """The reference of each payment's first leg."""
        references: Int64s = self.references & ~OFFSET_MASK | self.records["first_transfer"]
        return references

    def sums(self, of_legs: Records) -> Int64s:
        """Add up a value of the legs for each payment."""
        sums = np.zeros(len(self.records), np.int64)
        np.add.at(sums, self.owners, of_legs.astype(np.int64))
        return sums

    def only(self, is_kept: Records) -> Payments:
        if is_kept.all():
            return self
        legs = is_kept[self.owners]
        return _payments(
            words_of(self.records)[is_kept], self.references[is_kept], self.times_ns[is_kept],
            words_of(self.legs)[legs], self.outcomes[legs],
        )  # fmt: skip


class Selector:
    """Returns the records at one or more ascending references."""

    def __init__(self, store: LedgerReader, opened: dict[int, OpenBatch]) -> None:
        """`opened` has the entries that need not be read from the store, by position."""
        self._store, self._opened = store, opened

    def payments(self, references: Int64s) -> Payments:
        return _payments(*self._select(_Entries.payments, references))

    def payments_starting_at(self, references: Int64s) -> Payments:
        """Return the payments whose first legs are among these transfers."""
        return _payments(*self._select(_Entries.payments_starting_at, references))

    def transfers(self, references: Int64s) -> Transfers:
        words, *others = self._select(_Entries.transfers, references)
        return Transfers(np.frombuffer(words, TRANSFER), *others)

    def _select(self, take: Callable[[_Entries], _Arrays], references: Int64s) -> _Arrays:
        parts = [*map(take, self._joined(references))]
        return parts[0] if len(parts) == 1 else tuple(np.concatenate(arrays) for arrays in zip(*parts, strict=True))

    def _joined(self, references: Int64s) -> Iterator[_Entries]:
        positions, copies, size, start = references >> OFFSET_BITS, list[_Copy](), 0, 0
        for stop in (*((positions[1:] != positions[:-1]).nonzero()[0] + 1).tolist(), len(positions)):
            opened = self._opened.get(position := positions.item(stop - 1))
            copies.append(copy := _copy(opened) if opened else self._store.from_entry(position, _copy))
            size += len(copy[1]) + len(copy[2])
            if size >= JOINED_BYTES_MAX or stop == len(positions):
                yield _Entries(copies, references[start:stop])
                copies, size, start = [], 0, stop


def ids_of(records: Records, name: str = "id") -> list[bytes]:
    """Return a 128-bit field of each record as 16 big-endian bytes."""
    words = np.empty((len(records), 2), ">u8")
    words[:, 0], words[:, 1] = records[f"{name}_hi"], records[f"{name}_lo"]
    ids: list[bytes] = words.view("V16")[:, 0].tolist()
    return ids


def ranges(firsts: Int64s, counts: Int64s) -> Int64s:
    """Return the concatenation of `range(first, first + count)` for each pair."""
    starts: Int64s = np.subtract(firsts + counts, counts.cumsum()).repeat(counts)
    return starts + np.arange(len(starts))


def _copy(opened: OpenBatch) -> _Copy:
    batch, payments, transfers = opened.batch, opened.entry.payments, opened.entry.transfers
    header = batch.position, batch.timestamp_ns, len(payments), len(transfers)
    return header, payments.tobytes(), transfers.tobytes(), batch.outcomes.copy()


class _Entries:
    """All records of some entries, and the references that choose among them."""

    def __init__(self, copies: list[_Copy], references: Int64s) -> None:
        headers, payments, transfers, outcomes = zip(*copies, strict=True)
        self._positions, self._times_ns, payment_counts, transfer_counts = np.array(headers).T
        self._payments = np.frombuffer(b"".join(payments), PAYMENT)
        self._transfers = words_of(np.frombuffer(b"".join(transfers), TRANSFER))
        self._outcomes, self._references = np.concatenate(outcomes), references
        self._entries = self._positions.searchsorted(references >> OFFSET_BITS)  # of the references
        self._payment_starts = payment_counts.cumsum() - payment_counts
        self._transfer_starts = transfer_counts.cumsum() - transfer_counts
        self._first_legs = self._transfer_starts.repeat(payment_counts) + self._payments["first_transfer"]
        self._leg_counts = self._payments["legs"].astype(np.int64)

    def payments(self) -> _Arrays:
        return self._payments_in(self._rows(self._payment_starts))

    def payments_starting_at(self) -> _Arrays:
        is_named = np.zeros(len(self._transfers) + 1, np.bool_)
        is_named[self._rows(self._transfer_starts)] = True
        return self._payments_in((is_named.take(self._first_legs, mode="clip") & (self._leg_counts > 0)).nonzero()[0])

    def transfers(self) -> _Arrays:
        rows, kinds = self._rows(self._transfer_starts), np.zeros(len(self._transfers), np.int64)
        kinds[ranges(self._first_legs, self._leg_counts)] = self._payments["kind"].repeat(self._leg_counts)
        return self._transfers[rows], self._outcomes[rows], self._references, self._times_ns[self._entries], kinds[rows]

    def _rows(self, starts: Int64s) -> Int64s:
        return starts[self._entries] + (self._references & OFFSET_MASK)

    def _payments_in(self, rows: Int64s) -> _Arrays:
        entries = self._payment_starts.searchsorted(rows, "right") - 1
        references = (self._positions[entries] << OFFSET_BITS) + rows - self._payment_starts[entries]
        words, legs = words_of(self._payments)[rows], ranges(self._first_legs[rows], self._leg_counts[rows])
        return words, references, self._times_ns[entries], self._transfers[legs], self._outcomes[legs]


def _payments(words: Int64s, references: Int64s, times_ns: Int64s, legs: Int64s, outcomes: Int64s) -> Payments:
    records = np.frombuffer(words, PAYMENT)
    owners = np.arange(len(records)).repeat(records["legs"])
    return Payments(records, references, times_ns, np.frombuffer(legs, TRANSFER), outcomes, owners)
