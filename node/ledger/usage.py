"""Checks KYC tier limits and tracks each account's usage of them. The kernel calls these integer-only functions.

Transfers with a code in `statuses.COUNTED_CODES` count towards the payer's local day, week (from Monday) and month. The
caller computes those periods once for each batch (see tiers.py). A row stores the last day on which it had usage, and
sums from an earlier day, week or month are reset.

Row 0 of the tiers array belongs to no account. It holds the version of the ledger's rules in force (see ruleset.py).
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import Column
from node.ledger.compiled import inlined, njit
from node.ledger.features import IN, OUT, T
from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.ledger.statuses import COUNTED_CODES, Status, TransferCode

# Fields of a tier's row.
MINIMUM, MAXIMUM, DAY, WEEK, MONTH, BALANCE, TODAY, WEEK_START, MONTH_START, DORMANT_NS = range(10)
TIER_FIELDS = 10
TIERS_MAX = 64
NO_LIMIT = (1 << 63) - 1
RULES = 0  # the field of row 0 that holds the rules version

TIER, USED_1, USED_2 = int(Column.TIER), int(Column.USED_1), int(Column.USED_2)
D_POSTED, C_POSTED, C_PENDING = int(Column.DEBITS_POSTED), int(Column.CREDITS_POSTED), int(Column.CREDITS_PENDING)
CREATED, PIN_SET = int(Column.CREATED_NS), int(Column.PIN_SET_NS)
LAST_OUT, LAST_IN = OUT + T, IN + T
# The TIER column: bits 0..7 are the tier, bits 8..27 the last day with usage (counted from 1970), and bits 28..62 the
# Unix second of the last SIM swap, or 0 if none is known.
TIER_MASK, DAY_SHIFT, DAY_MAX, SIM_SHIFT = 0xFF, 8, (1 << 20) - 1, 28
BELOW_SIM = (1 << SIM_SHIFT) - 1
# The USED_1 and USED_2 columns hold the day's and the month's sum in 42 bits each. Their upper bits each hold half of
# the week's sum.
AMOUNT_BITS, AMOUNT_MAX = 42, (1 << 42) - 1  # sums are capped at this, and no limit is larger
HALF_BITS, HALF_MAX = 21, (1 << 21) - 1
COUNTED = sum(1 << code for code in COUNTED_CODES)  # a bit mask of the codes
PAYEE_FEE, REVERSAL = int(TransferCode.PAYEE_FEE), int(TransferCode.REVERSAL)
OK = int(Status.OK)
DORMANT, UNDER_MINIMUM, OVER_MAXIMUM = (
    int(Status.DEBIT_ACCOUNT_DORMANT),
    int(Status.DEBIT_ACCOUNT_UNDER_PAYMENT_MINIMUM),
    int(Status.DEBIT_ACCOUNT_OVER_PAYMENT_LIMIT),
)
OVER_DAY, OVER_WEEK, OVER_MONTH, OVER_BALANCE = (
    int(Status.DEBIT_ACCOUNT_OVER_DAY_LIMIT),
    int(Status.DEBIT_ACCOUNT_OVER_WEEK_LIMIT),
    int(Status.DEBIT_ACCOUNT_OVER_MONTH_LIMIT),
    int(Status.CREDIT_ACCOUNT_OVER_BALANCE_LIMIT),
)

# The fields of a row's saved usage, with which a failed chain is rolled back.
B_ACCOUNT, B_TIER, B_USED_1, B_USED_2 = range(4)
BEFORE_FIELDS = 4

i64 = np.int64


@inlined
def has_rules(tiers: Any, version: int) -> bool:
    """Return whether this version of the rules, or a later one, is in force."""
    return tiers[0, RULES] >= version


@inlined
def is_counted(code: int, tiers: Any) -> bool:
    """Return whether a transfer code counts against limits. The payee's fee does, as it is part of the amount sent."""
    if code == PAYEE_FEE:
        return has_rules(tiers, RETURNS_AND_NUMBERS)
    return code < 62 and (COUNTED >> code) & 1 != 0


@inlined
def returned_day(code: int, reference: int, tiers: Any) -> int:
    """Return the day on which a reversal's original counted against its payer's limits, or -1 if that is not given."""
    if code == REVERSAL and 0 < reference <= DAY_MAX and has_rules(tiers, RETURNS_AND_NUMBERS):
        return reference - 1
    return i64(-1)


@njit
def used(columns: Any, account: int) -> tuple[int, int, int]:
    """Return an account's usage in minor units for its last active day, that day's week and that day's month."""
    first, second = columns[account, USED_1], columns[account, USED_2]
    week = (first >> AMOUNT_BITS) | (second >> AMOUNT_BITS) << HALF_BITS
    return first & AMOUNT_MAX, week, second & AMOUNT_MAX


@njit
def _write_used(columns: Any, account: int, day: int, week: int, month: int) -> None:
    day, week, month = (
        min(max(day, 0), AMOUNT_MAX), min(max(week, 0), AMOUNT_MAX), min(max(month, 0), AMOUNT_MAX)
    )  # fmt: skip
    columns[account, USED_1] = day | (week & HALF_MAX) << AMOUNT_BITS
    columns[account, USED_2] = month | (week >> HALF_BITS) << AMOUNT_BITS


@inlined
def last_day(word: int) -> int:
    return (word >> DAY_SHIFT) & DAY_MAX


@njit
def last_use_ns(columns: Any, tiers: Any, account: int) -> int:
    """Return when the owner last used the account, which decides whether it is dormant.

    From rules version 2, incoming money does not count. A correct PIN does not count either, because it arrives with
    the very payment that a dormant account must not make.
    """
    used_ns = max(columns[account, LAST_OUT], max(columns[account, CREATED], columns[account, PIN_SET]))
    if not has_rules(tiers, RETURNS_AND_NUMBERS):
        used_ns = max(used_ns, columns[account, LAST_IN])
    return used_ns


@njit
def check_limits(columns: Any, tiers: Any, debit: int, credit: int, amount: int, code: int, timestamp_ns: int) -> int:
    """Check a counted transfer against the tier limits of both accounts, and return the status."""
    word = columns[debit, TIER]
    if word & TIER_MASK:
        tier, last = tiers[word & TIER_MASK], last_day(word)
        if tier[DORMANT_NS] != 0 and timestamp_ns - last_use_ns(columns, tiers, debit) >= tier[DORMANT_NS]:
            return DORMANT
        if amount < tier[MINIMUM] and code != PAYEE_FEE:
            return UNDER_MINIMUM
        if amount > tier[MAXIMUM]:
            return OVER_MAXIMUM
        day, week, month = used(columns, debit)
        if amount > tier[DAY] - (day if last >= tier[TODAY] else i64(0)):
            return OVER_DAY
        if amount > tier[WEEK] - (week if last >= tier[WEEK_START] else i64(0)):
            return OVER_WEEK
        if amount > tier[MONTH] - (month if last >= tier[MONTH_START] else i64(0)):
            return OVER_MONTH
    word = columns[credit, TIER]
    if word & TIER_MASK:
        has = max(columns[credit, C_POSTED] + columns[credit, C_PENDING] - columns[credit, D_POSTED], 0)
        if amount > tiers[word & TIER_MASK, BALANCE] - has:
            return OVER_BALANCE
    return OK


@njit
def count(columns: Any, tiers: Any, account: int, amount: int, before: Any) -> int:
    """Add an amount to the usage of a payer that has a tier, and return the day on which it counts."""
    keep(columns, account, before)
    word = columns[account, TIER]
    tier, last = tiers[word & TIER_MASK], last_day(word)
    day, week, month = used(columns, account)
    amount = min(amount, AMOUNT_MAX)
    day = amount + (day if last >= tier[TODAY] else i64(0))
    week = amount + (week if last >= tier[WEEK_START] else i64(0))
    month = amount + (month if last >= tier[MONTH_START] else i64(0))
    _write_used(columns, account, day, week, month)
    last = max(last, tier[TODAY])
    columns[account, TIER] = word & ~(DAY_MAX << DAY_SHIFT) | last << DAY_SHIFT
    return last


@njit
def give_back(columns: Any, account: int, amount: int, counted_day: int, before: Any) -> None:
    """Subtract a released or reversed amount from an account's usage.

    Each of the day's, week's and month's sums is reduced only if it still covers `counted_day`.
    """
    keep(columns, account, before)
    last = last_day(columns[account, TIER])
    day, week, month = used(columns, account)
    amount = min(amount, AMOUNT_MAX)
    day -= amount if counted_day >= last else i64(0)
    week -= amount if counted_day >= week_start(last) else i64(0)
    month -= amount if counted_day >= month_start(last) else i64(0)
    _write_used(columns, account, day, week, month)


@njit
def keep(columns: Any, account: int, before: Any) -> None:
    before[B_ACCOUNT], before[B_TIER] = account, columns[account, TIER]
    before[B_USED_1], before[B_USED_2] = columns[account, USED_1], columns[account, USED_2]


@njit
def restore(columns: Any, before: Any) -> None:
    account = before[B_ACCOUNT]
    columns[account, TIER] = before[B_TIER]
    columns[account, USED_1], columns[account, USED_2] = before[B_USED_1], before[B_USED_2]


@njit
def week_start(day: int) -> int:
    """Return the Monday of a day's week. Days count from 1 January 1970, which was a Thursday."""
    return (day + 3) // 7 * 7 - 3


@njit
def month_start(day: int) -> int:
    """Return the first day of a day's month. Years are counted from March, so that a leap day ends its year."""
    since_march_of_0 = day + 719_468
    of_era = since_march_of_0 % 146_097
    year = (of_era - of_era // 1_460 + of_era // 36_524 - of_era // 146_096) // 365
    of_year = of_era - (365 * year + year // 4 - year // 100)
    month = (5 * of_year + 2) // 153
    return day - (of_year - (153 * month + 2) // 5)
