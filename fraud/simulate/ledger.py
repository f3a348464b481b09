"""Implements the simulation's ledger as compiled kernels: balances, fees and limits.

The nodes' own code extracts the features before each payment and updates them after it.
"""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from fraud.compiled import njit
from fraud.simulate import population as p
from fraud.simulate.population import Ints, Population
from node.ledger import features as f
from node.ledger import fraud_stops, relations
from node.ledger.columns import COLUMN_COUNT, AccountFlag, AccountKind
from node.ledger.statuses import TransferCode

BALANCE_MAX_MINOR = 50_000_000  # for a customer account
ROUND_UNITS_MINOR = (100, 100, 1_000, 1_000, 5_000, 5_000, 10_000, 10_000, 10_000)
TARIFF = Path(__file__).parents[2] / "node" / "payments" / "tariffs" / "kenya-2023-07-29.toml"
_TABLES = {
    p.SEND: "send_money", p.TILL: "pay_till", p.BILL: "pay_bill", p.AIRTIME: "buy_airtime", p.UTILITY: "pay_bill",
    p.WALLET: "send_money", p.BANK: "send_money",
}  # fmt: skip
# After the ledger's own columns, a row lists the account's last payments to partners, newest first. They stand in for
# the history that a node reads. Each has a time, a destination and an amount.
TRAIL_PAYMENTS, TRAIL_FIELDS = 24, 3
_TRAIL_END = COLUMN_COUNT + TRAIL_PAYMENTS * TRAIL_FIELDS
# Unless the last column is 0, the account's payments from that amount need a decision. BOTH_WAYS adds its receipts.
WATCH, BOTH_WAYS = _TRAIL_END, -1
ROW_WIDTH = WATCH + 1
_YOUNG_NS = relations.YOUNG_H * f.HOUR_NS
PRINCIPAL, AIRTIME_CODE, ISSUE = int(TransferCode.PRINCIPAL), int(TransferCode.AIRTIME), int(TransferCode.ISSUE)
CUSTOMER, AGENT, OPEN = int(AccountKind.CUSTOMER), int(AccountKind.AGENT), int(fraud_stops.ChallengeState.OPEN)
ISSUANCE = int(AccountKind.ISSUANCE)
D_POSTED, C_POSTED, KIND, FLAGS, CREATED, PIN_SET = f.D_POSTED, f.C_POSTED, f.KIND, f.FLAGS, f.CREATED, f.PIN_SET


class PreFilter(NamedTuple):
    """A pre-filter that selects the few honest payments that a fraud check might stop.

    The other payments never leave compiled code. It holds a model's calibrated trees and makes no decisions. By default
    it selects nothing.
    """

    from_ns: int = 1 << 62
    odds_min: float = 0.0
    stake_min_minor: float = 0.0  # the minimum of odds times stake
    harm_minor: float = 0.0  # the stake is the amount plus this
    bias: float = 0.0
    depths: npt.NDArray[np.uint64] = np.zeros(0, np.uint64)
    split_features: npt.NDArray[np.uint8] = np.zeros((0, 0), np.uint8)
    borders: npt.NDArray[np.float32] = np.zeros((0, 0), np.float32)
    leaf_offsets: npt.NDArray[np.uint64] = np.zeros(0, np.uint64)
    leaves: npt.NDArray[np.float64] = np.zeros(0)


def accounts_of(population: Population) -> Ints:
    columns = np.zeros((len(population.joined_ns), ROW_WIDTH), dtype=np.int64)
    columns[:, f.LEDGER] = p.CURRENCY.number
    columns[:, CREATED] = population.joined_ns
    columns[1 : population.customers + 1, KIND] = CUSTOMER
    columns[1 : population.customers + 1, PIN_SET] = population.joined_ns[1 : population.customers + 1]
    for accounts, kind in (
        (population.agents, AccountKind.AGENT),
        (population.merchants, AccountKind.TILL),
        (population.billers, AccountKind.PAYBILL),
        (population.airtime, AccountKind.AIRTIME),
        ([population.partner(rail) for rail in f.OUTSIDE_KINDS], AccountKind.LIQUIDITY),
        (population.issuer, AccountKind.ISSUANCE),
    ):
        columns[accounts, KIND] = kind
    columns[1 : population.airtime, FLAGS] = AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
    return columns


def tariff_bands() -> Ints:
    """Return the tariff file's bands as (kinds, bands, 3): from, to and fee in minor units, padded with zeros."""
    table = tomllib.loads(TARIFF.read_text(encoding="utf-8"))
    bands = {kind: [band[:3] for band in table[name]["bands"]] for kind, name in _TABLES.items()}
    out = np.zeros((max(bands), max(map(len, bands.values())), 3), dtype=np.int64)
    for kind, rows in bands.items():
        out[kind - 1, : len(rows)] = np.array(rows, dtype=np.int64) * 100
    return out


@njit
def _fee(bands: Any, kind: int, amount: int) -> int:
    """Return the fee for an amount, or -1 if no band covers it."""
    for k in range(bands.shape[1]):
        # A band ends where the next begins: cents between two whole shillings belong to the lower one.
        if bands[kind - 1, k, 1] and bands[kind - 1, k, 0] <= amount < bands[kind - 1, k, 1] + 100:
            return bands[kind - 1, k, 2]
    return -1


@njit
def _charge(columns: Any, bands: Any, payer: int, payee: int, kind: int, amount: int) -> int:
    """Return the fee, or -1 if no band covers the amount.

    The simulation charges only for payments between customers.
    """
    fee = _fee(bands, kind, amount)
    return fee if columns[payer, KIND] == CUSTOMER and columns[payee, KIND] == CUSTOMER else min(fee, 0)


@njit
def prepare(columns: Any, bands: Any, event: Any, payment: Any, row: Any) -> bool:
    """Return whether the ledger would accept the event.

    If so, fill `payment` with its final amount and, unless it is empty, `row` with its features.
    """
    now_ns, payer, payee, kind, mode, amount, _, _, _, _ = event
    available = columns[payer, C_POSTED] - columns[payer, D_POSTED]
    if mode == p.SHARE:
        amount = available * amount // 1_000_000
        amount = min(amount, available - max(0, _charge(columns, bands, payer, payee, kind, amount)))
    elif mode == p.OF_LAST_IN:
        amount = columns[payer, f.LAST_IN_AMOUNT] * amount // 1_000_000
    # Honest customers round these amounts too, so that round amounts do not identify thieves.
    unit = ROUND_UNITS_MINOR[amount // 7 % len(ROUND_UNITS_MINOR)] if mode != p.EXACT and amount > 10_000 else 100
    amount = amount // unit * unit
    fee = _charge(columns, bands, payer, payee, kind, amount)
    if fee < 0 or amount < 100 or amount + fee > available or payer == payee:
        return False
    room = BALANCE_MAX_MINOR - (columns[payee, C_POSTED] - columns[payee, D_POSTED])
    if columns[payee, KIND] == CUSTOMER and amount > room:
        return False
    for field in range(len(event)):
        payment[field] = event[field]
    payment[p.AMOUNT] = amount
    if len(row):
        payment[p.IS_KNOWN] = kind in p.RAILS and is_known(columns[payer], payment)
        f.extract_one(columns[payer], columns[payee], payer, payee, amount, kind, now_ns, row)
    return True


@njit
def _destination(payment: Any) -> int:
    return payment[p.PAYEE] << 32 | payment[p.DESTINATION]


@njit
def is_known(payer: Any, payment: Any) -> bool:
    """Return whether the destination is known for this amount, as in node/service/payments/payer_history.py."""
    is_own_phone = payment[p.KIND] == p.AIRTIME and payment[p.DESTINATION] == p.OWN
    largest_minor = relations.usual_minor(payer, relations.OUT_WORD) if is_own_phone else 0
    recent_minor = payment[p.AMOUNT]
    for at in range(COLUMN_COUNT, _TRAIL_END, TRAIL_FIELDS):
        if payer[at + 1] != _destination(payment):
            continue
        if payer[at] > payment[p.TIME] - _YOUNG_NS:
            recent_minor += payer[at + 2]
        else:
            largest_minor = max(largest_minor, payer[at + 2])
    return bool(recent_minor <= 2 * largest_minor)


@njit
def _extend_trail(payer: Any, payment: Any) -> None:
    for at in range(_TRAIL_END - 1, COLUMN_COUNT + TRAIL_FIELDS - 1, -1):
        payer[at] = payer[at - TRAIL_FIELDS]
    payer[COLUMN_COUNT] = payment[p.TIME]
    payer[COLUMN_COUNT + 1] = _destination(payment)
    payer[COLUMN_COUNT + 2] = payment[p.AMOUNT]


@njit
def post(columns: Any, bands: Any, payment: Any) -> None:
    now_ns, payer, payee, kind, _, amount, _, _, _, _ = payment
    fee = 0 if kind == p.FUNDING else _charge(columns, bands, payer, payee, kind, amount)
    columns[payer, D_POSTED] += amount + fee
    columns[payee, C_POSTED] += amount
    code = AIRTIME_CODE if kind == p.AIRTIME else PRINCIPAL
    f.update(columns, payer, payee, amount, ISSUE if columns[payer, KIND] == ISSUANCE else code, now_ns)
    if kind in p.RAILS:
        _extend_trail(columns[payer], payment)


@njit
def _sum_of_leaves(pre_filter: Any, row: Any) -> float:
    """Sum the trees' leaves for a single row; fraud/trees.py would score eight.

    Unsigned indexes avoid a wraparound check.
    """
    depths, features, borders = pre_filter.depths, pre_filter.split_features, pre_filter.borders
    leaf_offsets, leaves = pre_filter.leaf_offsets, pre_filter.leaves
    total = 0.0
    for tree in range(np.uint64(len(depths))):
        leaf = leaf_offsets[tree]
        for level in range(depths[tree]):
            leaf += np.uint64(row[features[tree, level]] > borders[tree, level]) << level
        total += leaves[leaf]
    return total


@njit
def needs_a_decision(pre_filter: Any, columns: Any, payment: Any, row: Any) -> bool:
    payer, now_ns = payment[p.PAYER], payment[p.TIME]
    if now_ns < pre_filter.from_ns or columns[payer, KIND] == AGENT:
        return False
    if fraud_stops.stops(columns[payer], now_ns) or fraud_stops.standing(columns[payer], now_ns) >= OPEN:
        return True
    if now_ns < columns[payer, PIN_SET] + p.COOL_DOWN_NS and payment[p.AMOUNT] >= p.COOL_DOWN_FROM_MINOR:
        return True
    odds = np.exp(pre_filter.bias + _sum_of_leaves(pre_filter, row))
    stake_minor = payment[p.AMOUNT] + pre_filter.harm_minor
    return bool(odds >= pre_filter.odds_min and odds * stake_minor >= pre_filter.stake_min_minor)


@njit
def fast_forward(columns: Any, bands: Any, events: Any) -> None:
    """Apply honest events without a fraud check and without a history. They cannot spend reserved money."""
    payment, no_row = np.empty(events.shape[1], np.int64), np.empty(0, np.float32)
    for event in events:
        payer = columns[event[p.PAYER]]
        if event[p.MODE] == p.PIN_RESET:
            payer[PIN_SET] = event[p.TIME]
        elif event[p.KIND] == p.FUNDING:
            post(columns, bands, event)
        elif (
            prepare(columns, bands, event, payment, no_row)
            and payment[p.AMOUNT] <= payer[C_POSTED] - payer[D_POSTED] - payer[f.D_PENDING]
        ):
            post(columns, bands, payment)


@njit
def _is_watched(columns: Any, payment: Any) -> bool:
    from_minor = columns[payment[p.PAYER], WATCH]
    return bool((from_minor != 0 and payment[p.AMOUNT] >= from_minor) or columns[payment[p.PAYEE], WATCH] == BOTH_WAYS)


@njit
def advance(columns: Any, bands: Any, events: Any, pre_filter: Any, payments: Any, rows: Any) -> tuple[int, int, bool]:
    """Apply honest events until one needs a fraud decision.

    Returns the number of events processed, the number of payments written, and whether the last payment is still
    unposted because it needs a decision.
    """
    made = 0
    for i in range(len(events)):
        event = events[i]
        if event[p.MODE] == p.PIN_RESET:
            columns[event[p.PAYER], PIN_SET] = event[p.TIME]
        elif event[p.KIND] == p.FUNDING:
            post(columns, bands, event)
        elif prepare(columns, bands, event, payments[made], rows[made]):
            payment = payments[made]
            if _is_watched(columns, payment) or needs_a_decision(pre_filter, columns, payment, rows[made]):
                return i + 1, made + 1, True
            post(columns, bands, payment)
            made += 1
    return len(events), made, False
