"""Maintains the fraud features of each account, and extracts them just before a payment is proposed.

The features are integer columns in the account's row. They hold sums and counts that decay with a half-life of an hour,
a day or a week (in steps of a quarter half-life), the last counterparties, and the hours of the day at which the
account sends. They are part of the replicated state, so they survive fail-over and need no second database. The fraud
simulator trains on this same code.

Updates use only integers, and are identical on every node. Extraction uses floats and runs only on the leader, and its
results never enter the log.
"""

from __future__ import annotations

import hashlib
from typing import Any

import numpy as np

from kibubu_client.country_clock import COUNTRY_CLOCKS, HOME
from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger import fraud_stops, relations
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.compiled import inlined, merged, njit
from node.ledger.statuses import PaymentKind, TransferCode

FEATURE_NAMES: tuple[str, ...] = (
    "amount_minor",
    "kind",
    "hour_of_day",
    "hour_is_usual",  # 0..9: how often the payer sent in this hour and the two adjacent ones
    "payer_age_h",
    "payee_age_h",
    "payee_kind",
    "pin_age_h",  # -1 if no PIN was ever set
    "share_of_available",  # amount / what the payer may spend now
    "drained_share_1h",  # the share of the payer's funds of an hour ago that is spent, including this payment
    "amount_to_mean",
    "amount_to_largest",
    "s_since_out",
    "s_since_in",
    "out_count_1h",
    "out_sum_1h_minor",
    "out_count_1d",
    "out_sum_1d_minor",
    "out_count_7d",
    "out_sum_7d_minor",
    "in_count_1h",
    "in_sum_1h_minor",
    "in_count_1d",
    "in_sum_1d_minor",
    "pass_through_1d",  # sent / received, including this payment
    "amount_to_last_in",
    "payee_is_new",
    "new_payees_1d",
    "payee_in_count_1d",
    "payee_in_sum_1d_minor",
    "payee_new_payers_1d",
    "payee_pass_through_1d",
    "payee_s_since_in",
    "airtime_sum_1d_minor",
    "amount_is_round",  # a multiple of 100 currency units
    "payer_kind",
    "payee_knows_payer",  # one is among the other's last four payers or payees
    "new_payers_1d",  # of the payer
    "payee_new_payer_share_1d",
    "payee_in_count_7d",
    "payee_drained_share_1d",  # the share spent of what the payee had a day ago or has received since
    "payee_s_since_out",
    "amount_to_payee_mean_7d",  # amount / what the payee receives on average
    "amount_to_payee_last_in",
    "relation_age_h",  # since the payer first paid this payee; -1 if never
    "relation_count",
    "amount_to_relation_largest",
    "relation_largest_to_usual",  # every ratio to a usual amount is -1 while there is no usual amount
    "back_relation_age_h",  # since the payee first paid this payer
    "to_new_share_7d",  # the share of the payer's funds sent to new payees, including this payment
    "to_new_to_usual",
    "amount_to_usual",
    "payer_out_total",
    "old_relations",
    "from_new_share_1d",
    "last_in_to_usual_in",
    "amount_to_payee_usual_in",
    "amount_to_payee_usual_out",
    "payee_out_total",
    "payee_old_relations",
    "rested_to_usual",  # uses the part of the amount that was not received today
    "drained_share_7d",
    "pin_reset_age_h",  # 1e6 if the PIN is the account's first
    "payer_stops",
    "payee_reporters",  # customers who reported the payee; the caller fills this and the next, which no row holds
    "destination_reporters",  # the same for a number behind a partner
    "sim_newness",  # 1 at a recorded SIM swap, 1/2 a day later, and 0 without one
    "available_minor",
    "available_to_usual",
    "last_out_to_usual",  # the mean payment of the payer's last active hour, however long ago that was
    "amount_to_last_out",
    "out_1d_to_usual",
    "route_recency",  # 4 for the newest of the last four accounts paid, or 0; a partner counts as one account
    "route_age_h",  # since the payer first paid this account or partner; 0 if never
    "last_in_share",  # the last receipt / what the payer may spend now
    "amount_to_usual_in",
)
FEATURE_COUNT = len(FEATURE_NAMES)
FIRST_FEATURE_COUNT = 44  # in release 0.1.0; later features are only appended
SECOND_FEATURE_COUNT = 64  # in releases 0.2.0 and 0.3.0


def schema_of(count: int) -> int:
    """Return a 63-bit hash of the first `count` feature names, by which a model with other features is rejected."""
    return int.from_bytes(hashlib.sha256("\n".join(FEATURE_NAMES[:count]).encode()).digest()[:8], "little") >> 1


FEATURE_SCHEMA = schema_of(FEATURE_COUNT)
COUNTS_BY_SCHEMA = {schema_of(count): count for count in (FIRST_FEATURE_COUNT, SECOND_FEATURE_COUNT, FEATURE_COUNT)}

_AT = int(Column.FEATURES)
OUT, IN = _AT + 0, _AT + 7  # two blocks of seven: last time, then count and sum for 1 h, 1 d and 7 d
T, COUNT_1H, SUM_1H, COUNT_1D, SUM_1D, COUNT_7D, SUM_7D = range(7)
LARGEST, MEAN, LAST_IN_AMOUNT = _AT + 14, _AT + 15, _AT + 16
PAYEES, PAYEES_NEXT, NEW_PAYEES = _AT + 17, _AT + 21, _AT + 22  # a ring buffer of four
PAYERS, PAYERS_NEXT, NEW_PAYERS = _AT + 23, _AT + 27, _AT + 28
HOURS = _AT + 29  # 24 counters of two bits
AIRTIME_SUM = _AT + 30
FEATURE_COLUMN_COUNT = 31
RING = 4

QUARTER_1H, QUARTER_1D, QUARTER_7D = (h * 3_600_000_000_000 // 4 for h in (1, 24, 168))
ONE = 1_024  # counts are fixed-point, in units of 1/1024
AMOUNT_MAX = 1 << 40  # larger amounts are capped at this, so that no sum can overflow
_KEEP = (65_536, 55_109, 46_341, 38_968)  # 2^16 * 2^(-k/4)
KEEP = np.array(_KEEP, dtype=np.int64)
HOUR_NS = 3_600_000_000_000
_AT_HOME, _DEFAULT_HOME_MINUTES = -1, HOME.offset_minutes
_OFFSETS_MINUTES = np.full(max(BY_NUMBER) + 1, _AT_HOME, dtype=np.int16)
_OFFSETS_MINUTES[[CURRENCIES[one].number for one in COUNTRY_CLOCKS]] = [
    one.offset_minutes for one in COUNTRY_CLOCKS.values()
]
_MIDNIGHT_UTC_SLOT = 3  # part of the stored row format; never change it
FEE, EXCISE, COMMISSION = int(TransferCode.FEE), int(TransferCode.EXCISE_DUTY), int(TransferCode.COMMISSION)
PAYEE_FEE, REVERSAL = int(TransferCode.PAYEE_FEE), int(TransferCode.REVERSAL)
FEE_BACK, EXCISE_BACK = int(TransferCode.FEE_RETURNED), int(TransferCode.EXCISE_RETURNED)
_AUTOMATIC_FIRST, _AUTOMATIC_LAST = int(TransferCode.INTEREST), int(TransferCode.DEBT_FEE)
ISSUE, AIRTIME = int(TransferCode.ISSUE), int(TransferCode.AIRTIME)
LEDGER, KIND, FLAGS, CREATED = int(Column.LEDGER), int(Column.KIND), int(Column.FLAGS), int(Column.CREATED_NS)
D_POSTED, C_POSTED = int(Column.DEBITS_POSTED), int(Column.CREDITS_POSTED)
D_PENDING, OVERDRAFT, PIN_SET = int(Column.DEBITS_PENDING), int(Column.OVERDRAFT_LIMIT), int(Column.PIN_SET_NS)
VOUCHER, _BUY_AIRTIME = int(TransferCode.VOUCHER), int(PaymentKind.BUY_AIRTIME)
FIRST_PIN_NS = HOUR_NS  # a PIN set this soon after the account was opened is its first, not a reset
NO_OVERDRAW = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
OUTSIDE_KINDS = (int(PaymentKind.PAY_UTILITY), int(PaymentKind.SEND_TO_WALLET), int(PaymentKind.SEND_TO_BANK))
"""The payment kinds whose payee in the ledger is a partner's account, which stands for all of its destinations."""
_PAY_UTILITY, _PAY_BILL, _SEND_MONEY = map(int, (PaymentKind.PAY_UTILITY, PaymentKind.PAY_BILL, PaymentKind.SEND_MONEY))
_PAYBILL, _CUSTOMER = int(AccountKind.PAYBILL), int(AccountKind.CUSTOMER)
_TIER, _SIM_SHIFT = int(Column.TIER), 28  # see usage.py, which imports this module
NEVER_S = 1e9  # the time since an event that has not happened


@njit
def faded(value: int, quarters: int) -> int:
    """Return `value * 2^(-quarters / 4)` in integer arithmetic. `value` must be below 2^47."""
    if quarters <= 0 or value == 0:
        return value
    if quarters >= 188:
        return 0
    return (value * KEEP[quarters & 3] >> 16) >> (quarters >> 2)


@njit
def _quarters(last_ns: int, now_ns: int, quarter_ns: int) -> int:
    """Return how many quarter half-lives lie between two times.

    Unsigned division is used because it is twice as fast.
    """
    return np.int64(np.uint64(now_ns) // np.uint64(quarter_ns) - np.uint64(last_ns) // np.uint64(quarter_ns))


@merged
def _add(row: Any, at: int, amount: int, now_ns: int) -> None:
    last = row[at + T]
    hours, days, weeks = (
        _quarters(last, now_ns, QUARTER_1H),
        _quarters(last, now_ns, QUARTER_1D),
        _quarters(last, now_ns, QUARTER_7D),
    )
    row[at + COUNT_1H] = _sum(faded(row[at + COUNT_1H], hours), ONE)
    row[at + SUM_1H] = _sum(faded(row[at + SUM_1H], hours), amount)
    row[at + COUNT_1D] = _sum(faded(row[at + COUNT_1D], days), ONE)
    row[at + SUM_1D] = _sum(faded(row[at + SUM_1D], days), amount)
    row[at + COUNT_7D] = _sum(faded(row[at + COUNT_7D], weeks), ONE)
    row[at + SUM_7D] = _sum(faded(row[at + SUM_7D], weeks), amount)
    row[at + T] = now_ns


@njit
def _sum(a: int, b: int) -> int:
    return min(a + b, (1 << 46) - 1)


@inlined
def _ring_mask(row: Any) -> int:
    return relations.ACCOUNT_MASK if relations.is_packed(row) else -1


@njit
def _is_in_ring(row: Any, ring: int, account: int) -> bool:
    for k in range(RING):  # noqa: SIM110 - a generator is no business of a compiled kernel
        if row[ring + k] & _ring_mask(row) == account:
            return True
    return False


@merged
def _meet(row: Any, ring: int, account: int) -> bool:
    """Add a counterparty to a ring of the last four distinct ones. Return True if it was not already there."""
    if _is_in_ring(row, ring, account):
        return False
    turn = row[ring + RING]
    at = ring + (turn & (RING - 1))
    row[at] = row[at] & ~_ring_mask(row) | account
    row[ring + RING] = turn & ~(RING - 1) | (turn + 1) & (RING - 1) if relations.is_packed(row) else turn + 1
    return True


@njit
def _hour_slot(now_ns: int) -> int:
    """Return which of the 24 counters in HOURS covers this time. Only adjacency matters, so no time zone is needed."""
    return (now_ns // HOUR_NS + _MIDNIGHT_UTC_SLOT) % 24


@merged
def set_local_hour(payer: Any, now_ns: int, home_minutes: int, out: Any) -> None:
    """Set the feature that holds the hour of the day on the clock of the payer's currency.

    Compiled code is shared by all operators, so a caller with real payments passes the operator's UTC offset here.
    """
    fixed = _OFFSETS_MINUTES[payer[LEDGER]] if 0 <= payer[LEDGER] < len(_OFFSETS_MINUTES) else _AT_HOME
    out[2] = (now_ns + (home_minutes if fixed == _AT_HOME else fixed) * (HOUR_NS // 60)) // HOUR_NS % 24


@inlined
def is_bookkeeping(code: int) -> bool:
    is_automatic = _AUTOMATIC_FIRST <= code <= _AUTOMATIC_LAST
    return is_automatic or code in (FEE, EXCISE, COMMISSION, PAYEE_FEE, REVERSAL, FEE_BACK, EXCISE_BACK)


@njit
def update(columns: Any, debit_row: int, credit_row: int, amount_minor: int, code: int, timestamp_ns: int) -> None:
    """Update both accounts' features for one transfer that moves money, under the newest rules."""
    payer, payee = columns[debit_row], columns[credit_row]
    note_transfer(payer, payee, debit_row, credit_row, amount_minor, code, timestamp_ns, True, False)


@njit
def note_transfer(
    payer: Any, payee: Any, debit_row: int, credit_row: int, amount_minor: int, code: int, timestamp_ns: int,
    has_relations: bool, may_expire: bool,
) -> None:  # fmt: skip
    """Update both rows' features for one transfer. Fees, duties, commissions and reversals are ignored."""
    if is_bookkeeping(code):
        return
    if has_relations:
        relate_payer(payer, credit_row, amount_minor, code, timestamp_ns, may_expire)
        relate_payee(payee, debit_row, amount_minor, code, timestamp_ns, may_expire)
    note_payer(payer, credit_row, amount_minor, code, timestamp_ns)
    note_payee(payee, debit_row, amount_minor, timestamp_ns)


@njit
def note(
    payer: Any, payee: Any, debit_row: int, credit_row: int, amount_minor: int, code: int, timestamp_ns: int
) -> None:
    """Update the features like `update`, but on two given rows. `debit_row` and `credit_row` are account numbers."""
    relate_payer(payer, credit_row, amount_minor, code, timestamp_ns, False)
    relate_payee(payee, debit_row, amount_minor, code, timestamp_ns, False)
    note_payer(payer, credit_row, amount_minor, code, timestamp_ns)
    note_payee(payee, debit_row, amount_minor, timestamp_ns)


@njit
def _to_new(row: Any, now_ns: int) -> int:
    return faded(relations.sum_minor(row, relations.TO_NEW), _quarters(row[OUT + T], now_ns, QUARTER_7D))


@njit
def _from_new(row: Any, now_ns: int) -> int:
    return faded(relations.sum_minor(row, relations.FROM_NEW), _quarters(row[IN + T], now_ns, QUARTER_1D))


@merged
def relate_payer(payer: Any, credit_row: int, amount_minor: int, code: int, now_ns: int, may_expire: bool) -> None:
    """Update the payer's record of known payees. Call this before `note_payer`.

    A reservation that can expire, such as a held payment, does not make its recipient a known payee. Neither does a
    voucher, because one account stands for all voucher recipients.
    """
    if code == ISSUE:
        return
    relations.pack(payer)
    amount = min(amount_minor, AMOUNT_MAX)
    is_new = code != AIRTIME and relations.is_new(relations.find(payer, credit_row), amount, now_ns)
    relations.put_sum(payer, relations.TO_NEW, _sum(_to_new(payer, now_ns), amount if is_new else 0))
    if code != AIRTIME and code != VOUCHER and not may_expire:
        relations.note_paid(payer, credit_row, amount, now_ns)
        relations.note_usual(payer, relations.OUT_WORD, amount)


@merged
def relate_payee(payee: Any, debit_row: int, amount_minor: int, code: int, now_ns: int, may_expire: bool) -> None:
    """Update the payee's sum from new payers and its usual incoming amount. Call this before `note_payee`."""
    relations.pack(payee)
    amount = min(amount_minor, AMOUNT_MAX)
    is_new = code != ISSUE and relations.is_new(relations.find(payee, debit_row), amount, now_ns)
    relations.put_sum(payee, relations.FROM_NEW, _sum(_from_new(payee, now_ns), amount if is_new else 0))
    if not may_expire:
        relations.note_usual(payee, relations.IN_WORD, amount)


@merged
def note_payer(payer: Any, credit_row: int, amount_minor: int, code: int, timestamp_ns: int) -> None:
    """Update the payer's outgoing sums, counts and recent payees. This reads and changes no other row."""
    if code == ISSUE:
        return
    amount = min(amount_minor, AMOUNT_MAX)
    days = _quarters(payer[OUT + T], timestamp_ns, QUARTER_1D)
    weeks = _quarters(payer[OUT + T], timestamp_ns, QUARTER_7D)
    payer[NEW_PAYEES] = faded(payer[NEW_PAYEES], days)
    payer[AIRTIME_SUM] = faded(payer[AIRTIME_SUM], days)
    payer[LARGEST] = max(faded(payer[LARGEST], weeks >> 2), amount)
    payer[MEAN] = amount if payer[MEAN] == 0 else payer[MEAN] + (amount - payer[MEAN]) // 8
    _add(payer, OUT, amount, timestamp_ns)
    if _meet(payer, PAYEES, credit_row):
        payer[NEW_PAYEES] = _sum(payer[NEW_PAYEES], ONE)
    if code == AIRTIME:
        payer[AIRTIME_SUM] = _sum(payer[AIRTIME_SUM], amount)
    shift = 2 * _hour_slot(timestamp_ns)
    if (payer[HOURS] >> shift) & 3 != 3:
        payer[HOURS] += 1 << shift


@merged
def note_payee(payee: Any, debit_row: int, amount_minor: int, timestamp_ns: int) -> None:
    amount = min(amount_minor, AMOUNT_MAX)
    payee[NEW_PAYERS] = faded(payee[NEW_PAYERS], _quarters(payee[IN + T], timestamp_ns, QUARTER_1D))
    _add(payee, IN, amount, timestamp_ns)
    payee[LAST_IN_AMOUNT] = amount
    if _meet(payee, PAYERS, debit_row):
        payee[NEW_PAYERS] = _sum(payee[NEW_PAYERS], ONE)


@merged
def _now(row: Any, block: int, which: int, now_ns: int, quarter_ns: int) -> float:
    return float(faded(row[block + which], _quarters(row[block + T], now_ns, quarter_ns)))


@njit
def _since_s(then_ns: int, now_ns: int) -> float:
    """Return the seconds since `then_ns`, or NEVER_S if it is 0."""
    return max(0.0, (now_ns - then_ns) / 1e9) if then_ns else NEVER_S


@njit
def _ratio(a: float, b: float) -> float:
    return min(a / (b + 1.0), 1_000.0)


@njit
def _usual(hours: int, slot: int) -> float:
    total = 0
    for near in (slot - 1, slot, slot + 1):
        total += (hours >> (2 * (near % 24))) & 3
    return float(total)


@njit
def extract(columns: Any, payers: Any, payees: Any, amounts: Any, kinds: Any, timestamp_ns: int, out: Any) -> None:
    """Fill `out`, float32 (n, FEATURE_COUNT), with each payment's features. `columns` is indexed by account number."""
    for i in range(len(amounts)):
        payer, payee = payers[i], payees[i]
        extract_one(columns[payer], columns[payee], payer, payee, amounts[i], kinds[i], timestamp_ns, out[i])


@njit
def _available(row: Any) -> float:
    if not row[FLAGS] & NO_OVERDRAW:
        return 1e15
    return max(0.0, float(row[C_POSTED]) - float(row[D_POSTED]) - float(row[D_PENDING]) + float(row[OVERDRAFT]))


@njit
def extract_one(
    payer: Any, payee: Any, payer_number: int, payee_number: int, amount_minor: int, kind: int, now_ns: int, out: Any
) -> None:
    extract_first(payer, payee, payer_number, payee_number, amount_minor, kind, now_ns, out)
    _extract_relations(payer, payee, payer_number, payee_number, amount_minor, kind, now_ns, out)
    _extract_sequence(payer, payee_number, amount_minor, now_ns, out)
    if kind in OUTSIDE_KINDS:
        _describe_outside_payee(payer, amount_minor, kind, now_ns, out)


@njit
def _describe_outside_payee(payer: Any, amount_minor: int, kind: int, now_ns: int, out: Any) -> None:
    """Replace the features of a partner's account with those of a new payee without any history.

    Otherwise one transfer to the customer's own bank would make every bank account a known payee. The payment appears
    as a send or a bill payment, which the models of earlier releases know too. Newer models recognise an outside payee
    by its age, which no account has.
    """
    is_bill, to_new = kind == _PAY_UTILITY, float(_to_new(payer, now_ns))
    out[1] = _PAY_BILL if is_bill else _SEND_MONEY
    out[5] = NEVER_S / 3_600.0
    out[6] = _PAYBILL if is_bill else _CUSTOMER
    out[26] = 1.0
    out[32] = out[41] = NEVER_S
    out[43] = _ratio(float(amount_minor), 0.0)
    out[46] = 1_000.0
    out[49] = _ratio(to_new + amount_minor, _available(payer) + to_new)
    for counted in (28, 29, 30, 31, 36, 38, 39, 40, 42, 45, 47, 58, 59):
        out[counted] = 0.0
    for unknown in (44, 48, 56, 57):
        out[unknown] = -1.0


@njit
def extract_first(
    payer: Any, payee: Any, payer_number: int, payee_number: int, amount_minor: int, kind: int, now_ns: int, out: Any
) -> None:
    amount = float(amount_minor)
    available = _available(payer)
    out_1h = _now(payer, OUT, SUM_1H, now_ns, QUARTER_1H)
    out_1d = _now(payer, OUT, SUM_1D, now_ns, QUARTER_1D)
    in_1d = _now(payer, IN, SUM_1D, now_ns, QUARTER_1D)
    payee_in_1d = _now(payee, IN, SUM_1D, now_ns, QUARTER_1D)
    payee_out_1d = _now(payee, OUT, SUM_1D, now_ns, QUARTER_1D)
    payee_in_count_1d = _now(payee, IN, COUNT_1D, now_ns, QUARTER_1D) / ONE
    payee_in_count_7d = _now(payee, IN, COUNT_7D, now_ns, QUARTER_7D) / ONE
    payee_in_7d = _now(payee, IN, SUM_7D, now_ns, QUARTER_7D)
    payee_new_payers_1d = float(faded(payee[NEW_PAYERS], _quarters(payee[IN + T], now_ns, QUARTER_1D))) / ONE
    out[0] = amount
    out[1] = kind
    set_local_hour(payer, now_ns, _DEFAULT_HOME_MINUTES, out)
    out[3] = _usual(payer[HOURS], _hour_slot(now_ns))
    out[4] = _since_s(payer[CREATED], now_ns) / 3_600.0
    out[5] = _since_s(payee[CREATED], now_ns) / 3_600.0
    out[6] = payee[KIND]
    out[7] = _since_s(payer[PIN_SET], now_ns) / 3_600.0 if payer[PIN_SET] else -1.0
    out[8] = _ratio(amount, available)
    out[9] = _ratio(out_1h + amount, available + out_1h)
    out[10] = _ratio(amount, float(payer[MEAN]))
    out[11] = _ratio(amount, float(payer[LARGEST]))
    out[12] = _since_s(payer[OUT + T], now_ns)
    out[13] = _since_s(payer[IN + T], now_ns)
    out[14] = _now(payer, OUT, COUNT_1H, now_ns, QUARTER_1H) / ONE
    out[15] = out_1h
    out[16] = _now(payer, OUT, COUNT_1D, now_ns, QUARTER_1D) / ONE
    out[17] = out_1d
    out[18] = _now(payer, OUT, COUNT_7D, now_ns, QUARTER_7D) / ONE
    out[19] = _now(payer, OUT, SUM_7D, now_ns, QUARTER_7D)
    out[20] = _now(payer, IN, COUNT_1H, now_ns, QUARTER_1H) / ONE
    out[21] = _now(payer, IN, SUM_1H, now_ns, QUARTER_1H)
    out[22] = _now(payer, IN, COUNT_1D, now_ns, QUARTER_1D) / ONE
    out[23] = in_1d
    out[24] = _ratio(out_1d + amount, in_1d)
    out[25] = _ratio(amount, float(payer[LAST_IN_AMOUNT]))
    out[26] = 0.0 if _is_in_ring(payer, PAYEES, payee_number) else 1.0
    out[27] = float(faded(payer[NEW_PAYEES], _quarters(payer[OUT + T], now_ns, QUARTER_1D))) / ONE
    out[28] = payee_in_count_1d
    out[29] = payee_in_1d
    out[30] = payee_new_payers_1d
    out[31] = _ratio(payee_out_1d, payee_in_1d)
    out[32] = _since_s(payee[IN + T], now_ns)
    out[33] = float(faded(payer[AIRTIME_SUM], _quarters(payer[OUT + T], now_ns, QUARTER_1D)))
    out[34] = 1.0 if amount_minor % 10_000 == 0 else 0.0
    out[35] = payer[KIND]
    knows = _is_in_ring(payee, PAYERS, payer_number) or _is_in_ring(payee, PAYEES, payer_number)
    out[36] = 1.0 if knows or _is_in_ring(payer, PAYERS, payee_number) else 0.0
    out[37] = float(faded(payer[NEW_PAYERS], _quarters(payer[IN + T], now_ns, QUARTER_1D))) / ONE
    out[38] = payee_new_payers_1d / payee_in_count_1d if payee_in_count_1d > 0.01 else 0.0
    out[39] = payee_in_count_7d
    out[40] = _ratio(payee_out_1d, _available(payee) + payee_out_1d)
    out[41] = _since_s(payee[OUT + T], now_ns)
    out[42] = _ratio(amount, payee_in_7d / payee_in_count_7d) if payee_in_count_7d > 0.01 else 0.0
    out[43] = _ratio(amount, float(payee[LAST_IN_AMOUNT]))


@njit
def _to_usual(amount: float, usual_minor: int) -> float:
    return _ratio(amount, float(usual_minor)) if usual_minor else -1.0


@njit
def _extract_relations(
    payer: Any, payee: Any, payer_number: int, payee_number: int, amount_minor: int, kind: int, now_ns: int, out: Any
) -> None:
    amount, available = float(amount_minor), _available(payer)
    relation = 0 if kind == _BUY_AIRTIME else relations.find(payer, payee_number)
    is_new = kind != _BUY_AIRTIME and relations.is_new(relation, min(amount_minor, AMOUNT_MAX), now_ns)
    largest, usual = float(relations.largest_minor(relation)), relations.usual_minor(payer, relations.OUT_WORD)
    to_new, out_7d = float(_to_new(payer, now_ns)), _now(payer, OUT, SUM_7D, now_ns, QUARTER_7D)
    out[44] = relations.age_h(relation, now_ns)
    out[45] = relations.count_of(relation)
    out[46] = _ratio(amount, largest) if relation else 1_000.0
    out[47] = _to_usual(largest, usual) if relation else 0.0
    out[48] = relations.age_h(relations.find(payee, payer_number), now_ns)
    out[49] = _ratio(to_new + (amount if is_new else 0.0), available + to_new)
    out[50] = _to_usual(to_new, usual)
    out[51] = _to_usual(amount, usual)
    out[52] = relations.usual_count(payer, relations.OUT_WORD)
    out[53] = relations.old_count(payer, now_ns)
    out[54] = _ratio(float(_from_new(payer, now_ns)), available)
    out[55] = _to_usual(float(payer[LAST_IN_AMOUNT]), relations.usual_minor(payer, relations.IN_WORD))
    out[56] = _to_usual(amount, relations.usual_minor(payee, relations.IN_WORD))
    out[57] = _to_usual(amount, relations.usual_minor(payee, relations.OUT_WORD))
    out[58] = relations.usual_count(payee, relations.OUT_WORD)
    out[59] = relations.old_count(payee, now_ns)
    out[60] = _to_usual(max(0.0, amount - _now(payer, IN, SUM_1D, now_ns, QUARTER_1D)), usual)
    out[61] = _ratio(out_7d + amount, available + out_7d)
    out[62] = _since_s(payer[PIN_SET], now_ns) / 3_600.0 if payer[PIN_SET] > payer[CREATED] + FIRST_PIN_NS else 1e6
    out[63] = fraud_stops.stops(payer, now_ns)


@njit
def _extract_sequence(payer: Any, payee_number: int, amount_minor: int, now_ns: int, out: Any) -> None:
    """Compare a payment with those just before it, so that a theft in ordinary amounts shows at its second payment."""
    amount, available, swapped_s = float(amount_minor), _available(payer), payer[_TIER] >> _SIM_SHIFT
    usual = relations.usual_minor(payer, relations.OUT_WORD)
    last_out = float(payer[OUT + SUM_1H]) * ONE / max(payer[OUT + COUNT_1H], ONE)
    out[64] = out[65] = out[72] = 0.0
    out[66] = 1.0 / (1.0 + _since_s(swapped_s * 1_000_000_000, now_ns) / 86_400.0) if swapped_s else 0.0
    out[67] = available
    out[68] = _to_usual(available, usual)
    out[69] = _to_usual(last_out, usual)
    out[70] = _ratio(amount, last_out)
    out[71] = _to_usual(_now(payer, OUT, SUM_1D, now_ns, QUARTER_1D), usual)
    for k in range(RING):
        if payer[PAYEES + ((payer[PAYEES_NEXT] + k) & (RING - 1))] & _ring_mask(payer) == payee_number:
            out[72] = k + 1
    out[73] = relations.age_h(relations.find(payer, payee_number), now_ns) + 1
    out[74] = _ratio(float(payer[LAST_IN_AMOUNT]), available)
    out[75] = _to_usual(amount, relations.usual_minor(payer, relations.IN_WORD))
