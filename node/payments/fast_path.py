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
from node.payments.prices import CUSTOMER_PERCENTS, PPM, Price, Rounding
from node.payments.tariffs import Tariff

# The words of a payment's row. `clear` fills in the fees, in the order of tariffs.Fee, and the payer's shortfall.
ID_LO, ID_HI, PAYER, PAYEE, AMOUNT, HASH, TABLE, FEE_MAX, REFUSES_REPEAT, PIN, REFERENCE = range(11)
FEE, EXCISE, PAYEE_FEE, PAYEE_EXCISE, COMMISSION, SHORTFALL = range(13, 19)
BORROWED, FUNDING_LEGS = range(19, 21)  # of a product that covers the shortfall
TAXES_MAX = 5
TAXES, PAYEE_TAXES = 21, 21 + TAXES_MAX  # the amount of each of the table's taxes
ROW = struct.Struct(f"<4Qq2Qq2Q24s{64 + 16 * TAXES_MAX}x")
ROW_WORDS = ROW.size // 8
NO_FEE_MAX = (1 << 63) - 1
LEGS_MAX = 8
FIRST_TRANSFER = 8  # the word of records.PAYMENT that holds first_transfer, kind and legs

# The words of a table, which holds what all payments of one kind, currency and fee bearer share. Its tariff bands are
# `bands[T_FIRST:T_END]`.
T_KIND, T_SCORED_AS, T_CODE, T_LEDGER, T_FEES, T_TAX_COUNT, T_COMMISSIONS, T_VERSION = range(8)
T_STOP_S, T_WAITS_S, T_STATUS, T_PAYER_KINDS, T_PAYEE_KINDS, T_MINIMUM, T_FIRST, T_END, T_SIGNER = range(8, 17)
T_TAXES, TAX_WORDS = 17, 5  # Each tax has its account, its mark and three words of its name.

# The words of a band: its upper amount, and a `Price` for the fee, the payee's share of it and the commission. Each tax
# follows with `is_on_amount`, `is_included` and a `Price`.
_B_FEE, _B_SHARE, _B_COMMISSION, _B_TAXES, _B_TAX_WORDS = 1, 8, 15, 22, 9
_BAND_WORDS = _B_TAXES + TAXES_MAX * _B_TAX_WORDS

# The results of `clear`. LEFT sends the payment to the staged path.
LEFT, CLEARED, CLEARED_UNLESS_REPEATED = range(3)

_SAFE_MINOR = 1 << 57  # such an amount, its fee and all their taxes fit in a word
FREE = np.array([[_SAFE_MINOR] + [0] * (_BAND_WORDS - 1)], np.int64)  # the bands of a kind that has no price
_OWN_MOVE = int(TransferCode.SAVINGS_RELEASED)  # A savings deposit has this code, which leaves LAST_OUT alone.
_SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)
_CANNOT_PAY = _SHUT | int(AccountFlag.PIN_LOCKED | AccountFlag.PIN_TEMPORARY)
_KIND, _RIGHT, _NOT_CHECKED = int(Column.KIND), int(PinVerdict.RIGHT), int(PinVerdict.NOT_CHECKED)
_FEE, _EXCISE_DUTY = int(TransferCode.FEE), int(TransferCode.EXCISE_DUTY)
_PAYEE_FEE, _COMMISSION = int(TransferCode.PAYEE_FEE), int(TransferCode.COMMISSION)


def bands_of(tariff: Tariff, kind: PaymentKind, bearer: str) -> Int64s:
    """Return a tariff's bands as rows. Other amounts are left to the staged path."""
    table, commissions, bands = tariff.tables[kind], tariff.commissions.get(kind), []
    percent, duty_ppm = CUSTOMER_PERCENTS.get(bearer, table.customer_percent), tariff.excise_percent * PPM // 100
    for upper in tariff.uppers_minor(kind):
        fee, commission = table.price_at(upper), commissions.price_at(upper) if commissions else Price()
        if percent is None:
            share = Price(table.shares(upper)[1])
        else:
            share = Price(rate_ppm=(100 - percent) * PPM // 100, rounding=Rounding.DOWN)
        taxes = [(tax.is_on_amount, tax.is_included, tax.table.price_at(upper)) for tax in tariff.taxes_by_kind[kind]]
        taxes = taxes or [(False, True, Price(rate_ppm=duty_ppm, whole_ppm=PPM + duty_ppm))]
        if max(upper, fee.fixed_minor, commission.fixed_minor, *(tax[2].fixed_minor for tax in taxes)) >= _SAFE_MINOR:
            break
        words = [upper, *fee, *share, *commission, *(word for tax in taxes for word in (*tax[:2], *tax[2]))]
        bands.append(words + [0] * (_BAND_WORDS - len(words)))
    return np.array(bands, np.int64).reshape(len(bands), _BAND_WORDS)


@merged
def _price(band: Any, at: int, base: int) -> Any:
    """Do what `Price.of` does. The base is divided before it is multiplied, so that nothing overflows."""
    price, rate, step = band[at], band[at + 1], band[at + 4]
    if rate and base:
        divisor = band[at + 6] * step
        bias = min(divisor * band[at + 5] // 2, divisor - 1)
        price += (base // divisor * rate + (base % divisor * rate + bias) // divisor) * step
    return min(max(price, band[at + 2]), band[at + 3])


@merged
def _charge(row: Any, band: Any, tax_count: int) -> None:
    """Fill in a row's fees, taxes and commission, as `Tariff.fee` does."""
    amount = row[AMOUNT]
    whole, row[COMMISSION] = _price(band, _B_FEE, amount), _price(band, _B_COMMISSION, amount)
    payees = _price(band, _B_SHARE, whole)
    for is_payee in range(2):
        share = total = net = payees if is_payee else whole - payees
        for tax in range(tax_count):
            at, due = _B_TAXES + tax * _B_TAX_WORDS, 0
            is_on_amount, is_included = band[at], band[at + 1]
            if not is_on_amount or is_included == is_payee:
                due = _price(band, at + 2, amount if is_on_amount else share)
            if is_included and not is_on_amount:
                due = min(due, net)
                net -= due
            else:
                total += due
            row[TAXES + is_payee * TAXES_MAX + tax] = due
        row[FEE + 2 * is_payee], row[EXCISE + 2 * is_payee] = total, total - net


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
        _charge(rows[i], bands[band], tables[table, T_TAX_COUNT])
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


@merged
def _tax_legs(legs: Any, end: int, row: Any, table: Any, amounts: int, code: int) -> int:
    for tax in range(table[T_TAX_COUNT]):
        due, at = row[amounts + tax], T_TAXES + tax * TAX_WORDS
        if due:
            legs[end, 9], legs[end, 12] = table[at + 1], table[at + 2]
            legs[end, 13], legs[end, 14] = table[at + 3], table[at + 4]
            end = _leg(legs, end, row[PAYER], table[at], due, code)
    return end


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
        end = _tax_legs(legs, end, row, table, PAYEE_TAXES, _PAYEE_FEE)
        end = _tax_legs(legs, end, row, table, TAXES, _EXCISE_DUTY)
        end = _leg(legs, end, table[T_COMMISSIONS], payee, row[COMMISSION], _COMMISSION)
        flags = layout.PENDING if table[T_STATUS] else 0  # Any status but OK means that the money is reserved.
        for at in range(first, end):
            legs[at, layout.ID_LO], legs[at, layout.ID_HI] = row[ID_LO], row[ID_HI] ^ (at - first) << 60
            legs[at, 7], legs[at, 8] = row[ID_LO], row[ID_HI]
            legs[at, layout.W_TIMEOUT_LEDGER] = table[T_WAITS_S] | table[T_LEDGER] << 32
            legs[at, layout.W_CODE_FLAGS] |= (flags | layout.LINKED if at + 1 < end else flags) << 16
            if not legs[at, 9]:  # A named tax keeps its name.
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
