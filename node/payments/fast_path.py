"""Provides the kernels of the vectorised fast path, which price, validate and encode many common payments at once.

The fast path never rejects a payment. A payment that breaks a rule, or might, is left to the staged path
(node/service/payments/stages), which reports the reason. Both paths write identical records.
"""

from __future__ import annotations

import struct
from typing import Any

import numpy as np

from node.ledger import layout, usage
from node.ledger.columns import AccountFlag, Column
from node.ledger.compiled import merged, njit
from node.ledger.history import Int64s
from node.ledger.statuses import PaymentKind, PinVerdict, TransferCode
from node.payments.tariffs import Tariff

# The words of a payment's row. `clear` fills in the fees, in the order of tariffs.Fee, and the payer's shortfall.
ID_LO, ID_HI, PAYER, PAYEE, AMOUNT, HASH, TABLE, FEE_MAX, REFUSES_REPEAT, PIN, REFERENCE = range(11)
FEE, EXCISE, PAYEE_FEE, PAYEE_EXCISE, COMMISSION, SHORTFALL = range(13, 19)
BORROWED, FUNDING_LEGS = range(19, 21)  # of a product that covers the shortfall
ROW = struct.Struct("<4Qq2Qq2Q24s64x")
ROW_WORDS = ROW.size // 8
NO_FEE_MAX = (1 << 63) - 1
LEGS_MAX = 6
FIRST_TRANSFER = 8  # the word of records.PAYMENT that holds first_transfer, kind and legs

# The words of a table, which holds what all payments of one kind, currency and fee bearer share. Its tariff bands are
# `bands[T_FIRST:T_END]`.
T_KIND, T_SCORED_AS, T_CODE, T_LEDGER, T_FEES, T_EXCISE, T_COMMISSIONS, T_VERSION = range(8)
T_STOP_S, T_WAITS_S, T_STATUS, T_PAYER_KINDS, T_PAYEE_KINDS, T_MINIMUM, T_FIRST, T_END, T_SIGNER = range(8, 17)

# The results of `clear`. LEFT sends the payment to the staged path.
LEFT, CLEARED, CLEARED_UNLESS_REPEATED = range(3)

_SAFE_MINOR = 1 << 61  # the sum of two such amounts fits in a word
FREE = np.array([[_SAFE_MINOR, 0, 0, 0, 0, 0]], np.int64)  # the bands of a kind that has no price
_OWN_MOVE = int(TransferCode.SAVINGS_RELEASED)  # A savings deposit has this code, which leaves LAST_OUT alone.
_SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)
_CANNOT_PAY = _SHUT | int(AccountFlag.PIN_LOCKED | AccountFlag.PIN_TEMPORARY)
_KIND, _RIGHT, _NOT_CHECKED = int(Column.KIND), int(PinVerdict.RIGHT), int(PinVerdict.NOT_CHECKED)
_FEE, _EXCISE_DUTY = int(TransferCode.FEE), int(TransferCode.EXCISE_DUTY)
_PAYEE_FEE, _COMMISSION = int(TransferCode.PAYEE_FEE), int(TransferCode.COMMISSION)


def bands_of(tariff: Tariff, kind: PaymentKind, bearer: str) -> Int64s:
    """Return a tariff's bands as rows of an upper amount and its `Fee`. Other amounts are left to the staged path."""
    table, commissions = tariff.tables[kind], tariff.commissions.get(kind)
    uppers = {*table.uppers_minor}
    if commissions is not None:
        uppers |= {commissions.minimum_minor - 1, *commissions.uppers_minor}
    bands = []
    for upper in sorted(one for one in uppers if table.minimum_minor <= one <= table.uppers_minor[-1]):
        fee = tariff.fee(kind, upper, bearer) or (0, 0, upper, 0, 0)  # the payee's fee would take the whole amount
        if max(upper, *fee) >= _SAFE_MINOR:
            break
        bands.append((upper, *fee))
    return np.array(bands, np.int64).reshape(-1, 6)


@njit
def clear(
    rows: Any, tables: Any, bands: Any, accounts: Any, tiers: Any, now_ns: int, repeats_since_ns: int, out: Any
) -> None:
    """Price and validate each payment, except for its PIN and its shortfall.

    `accounts` has all payers' rows, then all payees' rows.
    """
    for i in range(len(rows)):
        table, amount, payee = rows[i, TABLE], rows[i, AMOUNT], len(rows) + i
        out[i] = LEFT
        band = tables[table, T_FIRST]
        while band < tables[table, T_END] and bands[band, 0] < amount:
            band += 1
        if amount < tables[table, T_MINIMUM] or band == tables[table, T_END]:
            continue
        for at in range(5):
            rows[i, FEE + at] = bands[band, 1 + at]
        if rows[i, PAYEE_FEE] >= amount or rows[i, FEE] > rows[i, FEE_MAX]:
            continue
        if rows[i, COMMISSION] and not tables[table, T_COMMISSIONS]:
            continue
        if accounts[i, layout.FLAGS] & _CANNOT_PAY or accounts[payee, layout.FLAGS] & _SHUT:
            continue
        if not tables[table, T_PAYER_KINDS] >> accounts[i, _KIND] & 1:
            continue
        if not tables[table, T_PAYEE_KINDS] >> accounts[payee, _KIND] & 1:
            continue
        if usage.check_limits(accounts, tiers, i, payee, amount, tables[table, T_CODE], now_ns) != layout.OK:
            continue
        has = accounts[i, layout.C_POSTED] - accounts[i, layout.D_POSTED] - accounts[i, layout.D_PENDING]
        rows[i, SHORTFALL] = max(amount + rows[i, FEE] - max(has, 0), 0)
        is_recent = accounts[i, usage.LAST_OUT] >= repeats_since_ns or tables[table, T_CODE] == _OWN_MOVE
        may_repeat = rows[i, REFUSES_REPEAT] and is_recent
        out[i] = CLEARED_UNLESS_REPEATED if may_repeat else CLEARED


@merged
def _leg(legs: Any, at: int, debit: int, credit: int, amount: int, code: int) -> int:
    """Write a leg at index `at`, unless its amount is zero. Return the index of the next leg."""
    if amount == 0:
        return at
    legs[at, layout.DEBIT], legs[at, layout.CREDIT], legs[at, layout.AMOUNT] = debit, credit, amount
    legs[at, layout.W_CODE_FLAGS] = code
    return at + 1


@njit
def write(
    rows: Any, tables: Any, decision: int, scores_ppm: Any, sights: Any, model: int, thresholds: int, records: Any,
    legs: Any, firsts: Any,
) -> None:  # fmt: skip
    """Write the payments' records and legs into zeroed arrays, exactly as `plan.pack_legs` and `legs.record_of` do.

    `firsts` receives the index of each payment's first leg, followed by the end of the last payment's legs. A
    payment's legs begin with room for those that fund it.
    """
    end = 0
    for i in range(len(rows)):
        row, table = rows[i], tables[rows[i, TABLE]]
        first = end = end + row[FUNDING_LEGS]
        payer, payee = row[PAYER], row[PAYEE]
        end = _leg(legs, end, payer, payee, row[AMOUNT] - row[PAYEE_FEE], table[T_CODE])
        end = _leg(legs, end, payer, table[T_FEES], row[FEE] - row[EXCISE], _FEE)
        end = _leg(legs, end, payer, table[T_FEES], row[PAYEE_FEE] - row[PAYEE_EXCISE], _PAYEE_FEE)
        end = _leg(legs, end, payer, table[T_EXCISE], row[PAYEE_EXCISE], _PAYEE_FEE)
        end = _leg(legs, end, payer, table[T_EXCISE], row[EXCISE], _EXCISE_DUTY)
        end = _leg(legs, end, table[T_COMMISSIONS], payee, row[COMMISSION], _COMMISSION)
        flags = layout.PENDING if table[T_STATUS] else 0  # Any status but OK means that the money is reserved.
        for at in range(first, end):
            legs[at, layout.ID_LO], legs[at, layout.ID_HI] = row[ID_LO], row[ID_HI] ^ (at - first) << 60
            legs[at, 7], legs[at, 8] = row[ID_LO], row[ID_HI]
            legs[at, layout.W_TIMEOUT_LEDGER] = table[T_WAITS_S] | table[T_LEDGER] << 32
            legs[at, layout.W_CODE_FLAGS] |= (flags | layout.LINKED if at + 1 < end else flags) << 16
            legs[at, 12], legs[at, 13], legs[at, 14] = row[REFERENCE], row[REFERENCE + 1], row[REFERENCE + 2]
        record = records[i]
        record[0], record[1], record[2], record[3] = row[ID_LO], row[ID_HI], payer, payee
        record[4], record[5], record[6], record[7] = row[AMOUNT], row[FEE], row[EXCISE], row[HASH]
        record[FIRST_TRANSFER] = first | table[T_KIND] << 32 | (end - first) << 48
        verdict = _NOT_CHECKED if table[T_SIGNER] else _RIGHT  # the signer is the payer or nobody
        record[9] = table[T_STATUS] | verdict << 24 | scores_ppm[i] << 32
        record[10], record[11] = table[T_SIGNER] << 56, table[T_VERSION] | table[T_LEDGER] << 32
        record[12], record[13], record[14] = row[REFERENCE], row[REFERENCE + 1], row[REFERENCE + 2]
        record[15] = table[T_STOP_S] | sights[i] << 32
        if table[T_SCORED_AS]:
            record[9] |= decision << 16
            record[10] |= model
            record[14] |= thresholds << 32
        firsts[i + 1] = end


@njit
def settle(records: Any, numbers: Any, legs: Any, replies: Any, balances: Any, went_through: Any) -> None:
    """Read the results of the applied payments whose indexes are in `numbers`.

    `went_through` receives whether all legs were new and succeeded. `balances` receives the payer's balance and
    available balance.
    """
    for i in range(len(numbers)):
        record = records[numbers[i]]
        first = record[FIRST_TRANSFER] & 0xFFFF_FFFF
        went_through[i] = True
        for at in range(first, first + (record[FIRST_TRANSFER] >> 48)):
            if replies[at, 0] & 0xFFFF_FFFF:  # any status or flag
                went_through[i] = False
            if legs[at, layout.DEBIT] == record[2]:
                balances[i, 0], balances[i, 1] = replies[at, 3], replies[at, 4]
