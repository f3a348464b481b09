"""Copies chosen payments and transfers of many log entries into one set of arrays, for vectorised readers.

Records are copied as words, because numpy copies structured records field by field.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

import numpy as np
from msgspec import Struct

from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, PAYMENT, TRANSFER, Records
from node.ledger.state import words_of
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_reader import LedgerReader

OFFSET_MASK = (1 << OFFSET_BITS) - 1
Chosen = Sequence[tuple[OpenBatch, Int64s]]  # at least one entry, each with the offsets of its chosen records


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


def payments_in(chosen: Chosen) -> Payments:
    return _payments(*_joined(_payment_arrays(*one) for one in chosen))


def transfers_in(chosen: Chosen) -> Transfers:
    return _transfers(*_joined(_transfer_arrays(*one) for one in chosen))


def transfers_at(store: LedgerReader, references: Int64s) -> Transfers:
    """Return the transfers at one or more ascending references. Each entry is opened once."""
    parts = (store.from_entry(at, partial(_transfer_arrays, offsets=offsets)) for at, offsets in _by_entry(references))
    return _transfers(*_joined(parts))


def payments_starting_at(store: LedgerReader, references: Int64s) -> Payments:
    """Return the payments whose first legs are among one or more ascending references."""

    def take(offsets: Int64s, opened: OpenBatch) -> tuple[Int64s, ...]:
        payments, is_named = opened.entry.payments, np.zeros(len(opened.entry.transfers) + 1, np.bool_)
        is_named[offsets] = True
        is_wanted = is_named.take(payments["first_transfer"], mode="clip") & (payments["legs"] > 0)
        return _payment_arrays(opened, is_wanted.nonzero()[0])

    return _payments(*_joined(store.from_entry(at, partial(take, offsets)) for at, offsets in _by_entry(references)))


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


def _by_entry(references: Int64s) -> Iterable[tuple[int, Int64s]]:
    positions, starts = np.unique(references >> OFFSET_BITS, return_index=True)
    return zip(positions.tolist(), np.split(references & OFFSET_MASK, starts[1:]), strict=True)


def _joined(parts: Iterable[tuple[Int64s, ...]]) -> list[Int64s]:
    return [np.concatenate(arrays) for arrays in zip(*parts, strict=True)]


def _copied(records: Records, offsets: Int64s) -> Int64s:
    return np.frombuffer(records, np.int64).reshape(-1, records.itemsize // 8)[offsets]


def _places(opened: OpenBatch, offsets: Int64s) -> tuple[Int64s, Int64s]:
    return offsets + (opened.batch.position << OFFSET_BITS), np.full(len(offsets), opened.batch.timestamp_ns)


def _legs_of(payments: Records) -> Int64s:
    return ranges(payments["first_transfer"].astype(np.int64), payments["legs"].astype(np.int64))


def _payment_arrays(opened: OpenBatch, offsets: Int64s) -> tuple[Int64s, ...]:
    words = _copied(opened.entry.payments, offsets)
    legs = _legs_of(np.frombuffer(words, PAYMENT))
    return words, *_places(opened, offsets), _copied(opened.entry.transfers, legs), opened.batch.outcomes[legs]


def _transfer_arrays(opened: OpenBatch, offsets: Int64s) -> tuple[Int64s, ...]:
    transfers, payments = opened.entry.transfers, opened.entry.payments
    kinds = np.zeros(len(transfers), np.int64)
    if len(payments):
        kinds[_legs_of(payments)] = payments["kind"].repeat(payments["legs"])
    return _copied(transfers, offsets), opened.batch.outcomes[offsets], *_places(opened, offsets), kinds[offsets]


def _payments(words: Int64s, references: Int64s, times_ns: Int64s, legs: Int64s, outcomes: Int64s) -> Payments:
    records = np.frombuffer(words, PAYMENT)
    owners = np.arange(len(records)).repeat(records["legs"])
    return Payments(records, references, times_ns, np.frombuffer(legs, TRANSFER), outcomes, owners)


def _transfers(words: Int64s, *others: Int64s) -> Transfers:
    return Transfers(np.frombuffer(words, TRANSFER), *others)
