"""Computes the features of a PaySim file row by row in time order: the nodes' features, then the PaySim-only ones.

Accounts, pairs and amounts are kept in fixed-size, 8-way set-associative caches, so any file fits in memory. A full
set evicts its least recently seen entry. An entry that is seen again gets a bonus, so that senders who appear only once
do not evict the receivers who recur.

One step is one hour. The rows of a step share a timestamp, and fraud/paysim/reading.py determines their order.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.compiled import njit
from fraud.paysim import features as extra
from fraud.paysim.reading import CASH_IN, TRANSFER, Block
from kibubu_client.country_clock import HOME
from node.ledger import features as f
from node.ledger.columns import COLUMN_COUNT, AccountFlag, AccountKind, Column
from node.ledger.statuses import TransferCode

CACHE_WAYS = 8
ACCOUNT_SETS_MAX = 1 << 17  # a million accounts, 590 MB when all are in use
PAIR_SETS_MAX = 1 << 18  # two million pairs and amounts, 56 MB
SETS_MIN = 1 << 10
BACK_AGAIN = 4_000_000  # the bonus in ticks for a recurring key; each row takes two ticks
START_NS = HOME.start_ns(date(2026, 1, 1))  # so that the nodes' code sees step 0 as midnight
FEATURE_NAMES = f.FEATURE_NAMES[: f.FIRST_FEATURE_COUNT] + extra.NAMES  # pair features come from `extra` here
FEATURE_COUNT = len(FEATURE_NAMES)
CUSTOMER, TILL, PRINCIPAL = int(AccountKind.CUSTOMER), int(AccountKind.TILL), int(TransferCode.PRINCIPAL)
NO_OVERDRAW = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
D_POSTED, C_POSTED, KIND, FLAGS, CREATED = f.D_POSTED, f.C_POSTED, f.KIND, f.FLAGS, f.CREATED
# Only an account's feature columns and the time when it was first seen are stored.
FIRST, KEPT_CREATED, KEPT = int(Column.FEATURES), f.FEATURE_COLUMN_COUNT, f.FEATURE_COLUMN_COUNT + 1
CONFIRMED_MAX = 4_000_000  # the most frauds that are recorded, 96 MB
MATURITY_STEPS = 72  # hours until a fraud is confirmed; at most a tenth of the file's time span
LABEL_DATES = (0.2, 0.45, 0.7)  # the fractions of the time span at which confirmed frauds are updated

Floats = npt.NDArray[np.float32]


def sets_for(entries: int, most: int) -> int:
    """Return the number of sets for twice as many entries: a power of two from SETS_MIN to `most`."""
    sets = SETS_MIN
    while sets * CACHE_WAYS < 2 * entries and sets < most:
        sets *= 2
    return sets


@njit
def _first_slot(keys: Any, key: int) -> Any:
    mixed = np.uint64(key) * np.uint64(0x9E3779B97F4A7C15)
    return np.int64((mixed >> np.uint64(20)) & np.uint64(keys.shape[0] // CACHE_WAYS - 1)) * CACHE_WAYS


@njit
def find_in_cache(keys: Any, seen: Any, key: int, now: int) -> int:
    """Return the slot of `key`. If the key is new, evict an entry for it and return ~slot, which is negative."""
    first = _first_slot(keys, key)
    oldest: Any = first
    for at in range(first, first + CACHE_WAYS):
        if keys[at] == key and seen[at] != 0:
            seen[at] = now + BACK_AGAIN
            return at
        if seen[at] < seen[oldest]:
            oldest = at
    keys[oldest] = key
    seen[oldest] = now
    return ~oldest


@njit
def peek_in_cache(keys: Any, seen: Any, key: int) -> int:
    """Return the slot of `key`, or -1 if it is not cached. Changes nothing."""
    first = _first_slot(keys, key)
    for at in range(first, first + CACHE_WAYS):
        if keys[at] == key and seen[at] != 0:
            return at
    return -1


@dataclass(frozen=True, slots=True)
class Labels:
    """The schedule on which fraud labels become known to the features.

    At each of a few dates, the frauds older than `maturity_steps` are confirmed. The last date is the start of the
    evaluation period. No row therefore sees a label from its own period, and labels are as stale in training as they
    are in evaluation.
    """

    dates: tuple[int, ...]  # steps, in ascending order
    frauds_max: int
    maturity_steps: int

    @classmethod
    def of(cls, first_step: int, last_step: int, frauds_max: int) -> Labels:
        span = last_step - first_step + 1
        dates = tuple(first_step + int(np.ceil(span * share)) for share in LABEL_DATES)
        return cls(dates, frauds_max, min(MATURITY_STEPS, span // 10))


class History:
    """The per-account and per-pair statistics of all rows read so far, from which `read` computes features."""

    def __init__(self, labels: Labels, account_sets: int = ACCOUNT_SETS_MAX, pair_sets: int = PAIR_SETS_MAX) -> None:
        self._dates = np.array(labels.dates, np.int64)
        self._known_until = self._dates - labels.maturity_steps
        frauds = min(labels.frauds_max, CONFIRMED_MAX)
        self._found, self._found_at = np.zeros((frauds, 2), np.uint64), np.zeros(frauds, np.int64)
        self._counts = np.zeros(3, np.int64)  # frauds recorded, frauds confirmed, label dates passed
        accounts, pairs = account_sets * CACHE_WAYS, pair_sets * CACHE_WAYS
        self._accounts = (
            np.zeros(accounts, np.uint64), np.zeros(accounts, np.int64), np.zeros((accounts, KEPT), np.int64),
            np.zeros((accounts, extra.WIDTH), np.float32), np.zeros((accounts, extra.HOURS_WIDTH), np.uint16),
        )  # fmt: skip
        self._pairs = (
            np.zeros(pairs, np.uint64), np.zeros(pairs, np.int64), np.zeros((pairs, extra.PAIR_WIDTH), np.float32)
        )  # fmt: skip
        self._tick, self._usual = np.zeros(1, np.int64), np.zeros(extra.USUAL_WIDTH)

    @classmethod
    def for_rows(cls, labels: Labels, rows: int) -> History:
        return cls(labels, sets_for(2 * rows, ACCOUNT_SETS_MAX), sets_for(2 * rows, PAIR_SETS_MAX))

    def read(self, block: Block, wanted: npt.NDArray[np.bool_] | None = None) -> Floats:
        """Add a block to the history, and return the features of its `wanted` rows as float32 (rows, FEATURE_COUNT).

        Each row's features use only what was known before that row.
        """
        wanted = np.ones(len(block), np.bool_) if wanted is None else wanted
        out = np.zeros((int(np.count_nonzero(wanted)), FEATURE_COUNT), np.float32)
        facts = (
            block.step, block.type, block.amount_minor, block.origin_balance_minor, block.destination_balance_minor,
            block.is_merchant,
        )  # fmt: skip
        _read(
            facts, block.origin, block.destination, wanted, self._accounts, self._pairs, self._usual, self._tick, out,
            block.fraud, self._dates, self._known_until, self._found, self._found_at, self._counts,
        )  # fmt: skip
        return out


@njit
def _account(accounts: Any, key: int, tick: int, now_ns: int) -> int:
    keys, seen, kept, rows, hours = accounts
    at = find_in_cache(keys, seen, key, tick)
    if at >= 0:
        return at
    at = ~at
    kept[at] = 0
    rows[at] = 0
    hours[at] = 0
    kept[at, KEPT_CREATED] = now_ns
    return at


@njit
def _pair(keys: Any, seen: Any, pairs: Any, key: int, tick: int) -> int:
    at = find_in_cache(keys, seen, key, tick)
    if at >= 0:
        return at
    pairs[~at] = 0
    return ~at


@njit
def _confirm(keys: Any, seen: Any, rows: Any, until_step: int, found: Any, found_at: Any, counts: Any) -> None:
    """Count the frauds up to `until_step` against their payers and payees.

    `counts[1]` is how many were already counted.
    """
    while counts[1] < counts[0] and found_at[counts[1]] <= until_step:
        payer, payee = peek_in_cache(keys, seen, found[counts[1], 0]), peek_in_cache(keys, seen, found[counts[1], 1])
        if payer >= 0:
            rows[payer, extra.CONFIRMED_OUT] += 1.0
        if payee >= 0:
            rows[payee, extra.CONFIRMED_IN] += 1.0
        counts[1] += 1


@njit
def _lay_out(row: Any, kept: Any, kind: int, balance: int) -> None:
    """Expand an account's stored columns into a ledger row, as the nodes' feature code expects."""
    for k in range(f.FEATURE_COLUMN_COUNT):
        row[FIRST + k] = kept[k]
    row[CREATED], row[FLAGS], row[KIND] = kept[KEPT_CREATED], NO_OVERDRAW, kind
    row[C_POSTED], row[D_POSTED] = balance, 0


@njit
def _keep(row: Any, kept: Any) -> None:
    for k in range(f.FEATURE_COLUMN_COUNT):
        kept[k] = row[FIRST + k]


@njit
def _read(
    facts: Any, origins: Any, destinations: Any, wanted: Any, accounts: Any, all_pairs: Any, usual: Any, ticks: Any,
    out: Any, fraud: Any, dates: Any, known_until: Any, found: Any, found_at: Any, counts: Any,
) -> None:  # fmt: skip
    keys, seen, kept, rows, hours = accounts
    pair_keys, pair_seen, pairs = all_pairs
    steps, kinds, amounts, balances, payee_balances, merchants = facts
    o, d = np.zeros(COLUMN_COUNT, np.int64), np.zeros(COLUMN_COUNT, np.int64)
    stranger = np.zeros(extra.PAIR_WIDTH, np.float32)
    odd, filled = np.uint64(0xD6E8FEB86659FD93), 0
    for i in range(len(steps)):
        step, kind, amount, balance = steps[i], kinds[i], amounts[i], balances[i]
        now_ns = START_NS + step * f.HOUR_NS
        while counts[2] < len(dates) and step >= dates[counts[2]]:
            _confirm(keys, seen, rows, known_until[counts[2]], found, found_at, counts)
            counts[2] += 1
        if fraud[i] and counts[2] < len(dates) and counts[0] < len(found):
            found[counts[0], 0], found[counts[0], 1], found_at[counts[0]] = origins[i], destinations[i], step
            counts[0] += 1
        ticks[0] += 2
        payer = _account(accounts, origins[i], ticks[0], now_ns)
        # Use a later tick, so that the payee cannot evict the payer.
        payee = _account(accounts, destinations[i], ticks[0] + 1, now_ns)
        there = _pair(pair_keys, pair_seen, pairs, origins[i] * odd + destinations[i], ticks[0])
        payer_number, payee_number = np.int64(origins[i] >> np.uint64(1)), np.int64(destinations[i] >> np.uint64(1))
        _lay_out(o, kept[payer], CUSTOMER, balance)
        _lay_out(d, kept[payee], TILL if merchants[i] else CUSTOMER, payee_balances[i])
        to = o if payer == payee else d
        # The transfers of exactly this amount, by anybody.
        at_same = peek_in_cache(pair_keys, pair_seen, np.uint64(amount) * odd)
        if wanted[i]:
            at_back = peek_in_cache(pair_keys, pair_seen, destinations[i] * odd + origins[i])
            back = pairs[at_back] if at_back >= 0 else stranger
            same = pairs[at_same] if at_same >= 0 else stranger
            row = out[filled]
            f.extract_first(o, to, payer_number, payee_number, amount, kind, now_ns, row)
            extra.extract(
                rows[payer], rows[payee], hours[payer], hours[payee], pairs[there], back, same, usual, step, kind,
                amount, balance, payee_balances[i], merchants[i], row[f.FIRST_FEATURE_COUNT :],
            )  # fmt: skip
            filled += 1
        if kind == CASH_IN:
            f.note_payer(to, payer_number, amount, PRINCIPAL, now_ns)
            f.note_payee(o, payee_number, amount, now_ns)
        else:
            f.note_payer(o, payee_number, amount, PRINCIPAL, now_ns)
            f.note_payee(to, payer_number, amount, now_ns)
        _keep(o, kept[payer])
        if payer != payee:
            _keep(d, kept[payee])
        extra.update(
            rows[payer], rows[payee], hours[payer], hours[payee], pairs[there], usual, step, kind, amount, balance
        )
        if kind == TRANSFER:
            same_at = _pair(pair_keys, pair_seen, pairs, np.uint64(amount) * odd, ticks[0])
            pairs[same_at, extra.PAIR_COUNT] += 1.0
            pairs[same_at, extra.PAIR_LAST] = step
