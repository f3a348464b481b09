"""Extracts the fraud features of a batch of payments, so that each includes the unapplied payments before it.

Without this, five payments that drain funds to one account in one batch would each look like the first.

The accounts' rows are copied, and the copies are updated by the ledger's own code, so the real rows do not change. A
payment in flight affects the copies as it will affect the ledger: it updates the features and reserves its funds.

The state that the leader saw is the payment's scoring context, which is encoded in 32 bits of the payment's record.
From this context and the log, training reconstructs exactly the features that were scored (see fraud/ledger/rounds.py).
Applying an entry does not read it.

- Bits 0..11: the low bits of the scoring time, in ticks.
- Bits 12..19: the low bits of the log position of the accounts' rows.
- Bits 20..21: how many earlier micro-batches were in flight.
- Bit 22: set for the first scored payment of a micro-batch.
- Bits 23..29: a checksum of the first 64 features, never 0.
- Bits 30..31: `WatchOnlyDecision`.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Any

import numpy as np
import numpy.typing as npt

from kibubu_client.country_clock import home_clock
from node.ledger import features as f
from node.ledger.columns import Column
from node.ledger.compiled import inlined, njit, unlocked
from node.ledger.features import FEATURE_NAMES, SECOND_FEATURE_COUNT
from node.ledger.records import OFFSET_BITS
from node.ledger.statuses import Answer

PAYER, PAYEE, AMOUNT, KIND, CODE = range(5)  # a payment's fields; KIND 0 is counted but not scored
FIELDS = 5
TABLE_MIN = 1 << 4
_NOBODY = 0  # the dummy row for every account that the batch does not name

Payments = npt.NDArray[np.int64]

TICK_NS, TICKS, POSITIONS, ROUNDS_MAX = 4_000_000, 1 << 12, 1 << 8, 3
BEGINS_ROUND, CHECKSUM, WATCHED_SHIFT = 1 << 22, 127 << 23, 30
_STOPS, _LAST = FEATURE_NAMES.index("payer_stops"), int(Column.LAST_REFERENCE)

Rows = npt.NDArray[np.float32]


@dataclass(frozen=True, slots=True)
class Overlay:
    """Copies of the account rows that a batch names, with the payments to apply to them in order."""

    rows: npt.NDArray[np.int64]
    every: Payments  # the payments in flight, followed by the batch
    places: npt.NDArray[np.int64]  # (n, 2): rows of payer and payee
    first: int  # the index of the batch's first payment in `every`
    wanted: int

    def extract(self, now_ns: int) -> npt.NDArray[np.float32]:
        """Return the features as float32 (wanted, FEATURE_COUNT).

        Call this only once, because it changes the copied rows. It releases the GIL, and may run on any thread.
        """
        out = np.empty((self.wanted, f.FEATURE_COUNT), dtype=np.float32)
        _in_order(self.rows, self.every, self.places, self.first, now_ns, home_clock().offset_minutes, out)
        return out


def lay_over(columns: Any, in_flight: Payments, payments: Payments) -> Overlay:
    """Copy the rows that `payments` name, all at the same moment, and return them as an `Overlay`.

    Each payment's features will include the payments before it and those `in_flight`, which are proposed and not yet
    applied. Both arrays are int64 (n, FIELDS). A payment that is applied but not yet answered may be counted twice,
    which can only make its accounts look busier.
    """
    every = np.concatenate([in_flight, payments])
    size = TABLE_MIN
    while size < 4 * len(payments):
        size *= 2
    table = np.zeros((size, 2), dtype=np.int64)  # account number, and its row among the copies
    accounts = np.zeros(2 * len(payments) + 1, dtype=np.int64)
    places = np.empty((len(every), 2), dtype=np.int64)
    rows = columns[accounts[: _list_accounts(every, len(in_flight), table, accounts, places)]]
    rows[_NOBODY] = 0
    return Overlay(rows, every, places, len(in_flight), int(np.count_nonzero(payments[:, KIND])))


@inlined
def _slot(table: Any, account: int) -> int:
    """Return the account's slot in the hash table, or the free slot where it belongs."""
    mask = table.shape[0] - 1
    at = np.int64((np.uint64(account) * np.uint64(0x9E3779B97F4A7C15)) >> np.uint64(33)) & mask
    while table[at, 0] != 0 and table[at, 0] != account:
        at = (at + 1) & mask
    return at


@njit
def _list_accounts(every: Any, first: int, table: Any, accounts: Any, places: Any) -> int:
    """List the batch's accounts, map every payment to their copied rows, and return how many rows are needed.

    Other accounts are not copied, because they do not affect the batch's features.
    """
    used = 1
    for i in range(first, every.shape[0]):
        for side in (PAYER, PAYEE):
            account = every[i, side]
            if every[i, PAYER] == 0:
                places[i, side] = _NOBODY
                continue
            at = _slot(table, account)
            if table[at, 0] == 0:
                table[at, 0], table[at, 1] = account, used
                accounts[used] = account
                used += 1
            places[i, side] = table[at, 1]
    for i in range(first):
        for side in (PAYER, PAYEE):
            at = _slot(table, every[i, side])
            places[i, side] = table[at, 1] if every[i, PAYER] != 0 and table[at, 0] != 0 else _NOBODY
    return used


@unlocked
def _in_order(rows: Any, payments: Any, places: Any, first: int, now_ns: int, home_minutes: int, out: Any) -> None:
    at = 0
    for i in range(payments.shape[0]):
        if places[i, PAYER] == _NOBODY and places[i, PAYEE] == _NOBODY:
            continue
        payer, payee = rows[places[i, PAYER]], rows[places[i, PAYEE]]
        payer_number, payee_number = payments[i, PAYER], payments[i, PAYEE]
        amount, kind = payments[i, AMOUNT], payments[i, KIND]
        if i >= first and kind != 0:
            f.extract_one(payer, payee, payer_number, payee_number, amount, kind, now_ns, out[at])
            f.set_local_hour(payer, now_ns, home_minutes, out[at])
            at += 1
        f.note(payer, payee, payer_number, payee_number, amount, payments[i, CODE], now_ns)
        payer[f.D_PENDING] += min(amount, f.AMOUNT_MAX)


class WatchOnlyDecision(IntEnum):
    """The decision that the model would have made if it had not been in watch-only mode."""

    ALLOW = 0
    ASK = 1
    HOLD = 2
    REFUSE = 3


def features_and_context(
    columns: Any, position: int, in_flight: Payments, rounds: int, payments: Payments, answers: bytes, now_ns: int
) -> tuple[Rows, npt.NDArray[np.int64]]:
    """Return the features and the scoring context of each payment in a micro-batch.

    `position` must have been applied before this call. `answers` holds each payment's `Answer`, because a challenge
    does not count against the payment that answers it.
    """
    overlay, tick = lay_over(columns, in_flight, payments), now_ns // TICK_NS
    rows = overlay.extract(tick * TICK_NS)
    if answers.strip(b"\0"):
        for at, answer in enumerate(answers):
            rows[at, _STOPS] = 0 if answer == Answer.RIGHT else max(0, rows[at, _STOPS] - bool(answer))
    sights = np.empty(len(rows), np.int64)
    _stamp(rows.view(np.uint32), overlay.rows, position, tick % TICKS | min(rounds, ROUNDS_MAX) << 20, sights)
    return rows, sights


@njit
def _stamp(rows: Any, accounts: Any, position: int, common: int, sights: Any) -> None:
    for i in range(len(accounts)):  # another thread may have applied more meanwhile
        position = max(position, accounts[i, _LAST] >> OFFSET_BITS)
    for i in range(len(rows)):
        total = np.int64(0)
        for k in range(SECOND_FEATURE_COUNT):  # so that the logs of earlier releases still match
            total += np.int64(rows[i, k]) * (k + 1)
        sights[i] = common | (position % POSITIONS) << 12 | (total % 127 + 1) << 23 | (0 if i else BEGINS_ROUND)


def decode_context(sight: int, position: int, proposed_ns: int) -> tuple[int, int, int]:
    """Decode a scoring context into its time, log position and number of micro-batches in flight.

    `position` and `proposed_ns` are those of the entry that contains the payment.
    """
    tick, before = proposed_ns // TICK_NS, position - 1
    return (tick - (tick - sight) % TICKS) * TICK_NS, before - (before - (sight >> 12)) % POSITIONS, sight >> 20 & 3
