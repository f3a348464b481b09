"""Validates one transfer: its form, its accounts, and the pending transfer that it posts or voids.

Rules are checked in the order of `Status`. Each check returns the first broken rule, or OK, and changes nothing.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import OWNER_COLUMN, AccountKind
from node.ledger.commands import owner_in
from node.ledger.compiled import inlined, merged, njit
from node.ledger.history import History, Int64s
from node.ledger.layout import (
    AMOUNT,
    C_PENDING,
    C_POSTED,
    CLOSED,
    CREDIT,
    D_PENDING,
    D_POSTED,
    DEBIT,
    DECISION_MASK,
    EXPIRED,
    FLAGS,
    FROZEN,
    I64_MAX,
    ID_HI,
    ID_LO,
    KNOWN_FLAGS,
    LEDGER,
    LINKED,
    NO_OVERDRAW,
    NOT_PENDING,
    NOT_ZERO,
    O_STATUS,
    OK,
    OVERDRAFT,
    P_AMOUNT,
    P_CREDIT,
    P_DEBIT,
    P_LEDGER,
    P_STATE,
    PENDING,
    PENDING_HI,
    PENDING_LO,
    POST,
    POSTED,
    REFUSED,
    VOID,
    VOIDED,
    W_CODE_FLAGS,
    W_TIMEOUT_LEDGER,
    flags_of,
)
from node.ledger.records import OFFSET_BITS
from node.ledger.row_kernels import KIND, place_of
from node.ledger.rows import Rows
from node.ledger.ruleset import ATOMIC_GROUPS, RETURNS_AND_NUMBERS
from node.ledger.statuses import IMPOSED_CODES, Status, TransferCode
from node.ledger.usage import TIER, TIER_MASK, check_limits, has_rules, is_counted

RESERVED, FLAGS_UNKNOWN, FLAGS_EXCLUDE = (
    int(Status.RESERVED_MUST_BE_ZERO),
    int(Status.FLAGS_UNKNOWN),
    int(Status.FLAGS_EXCLUDE_EACH_OTHER),
)
AMOUNT_NEGATIVE, AMOUNT_ZERO = int(Status.AMOUNT_MUST_NOT_BE_NEGATIVE), int(Status.AMOUNT_MUST_NOT_BE_ZERO)
CODE_ZERO, LEDGER_ZERO = int(Status.CODE_MUST_NOT_BE_ZERO), int(Status.LEDGER_MUST_NOT_BE_ZERO)
DEBIT_ZERO, CREDIT_ZERO = int(Status.DEBIT_ACCOUNT_MUST_NOT_BE_ZERO), int(Status.CREDIT_ACCOUNT_MUST_NOT_BE_ZERO)
SAME_ACCOUNT, TIMEOUT_ONLY = int(Status.ACCOUNTS_MUST_DIFFER), int(Status.TIMEOUT_ONLY_WITH_PENDING)
PENDING_ID_ONLY, PENDING_ID_ZERO = (
    int(Status.PENDING_ID_ONLY_WITH_POST_OR_VOID),
    int(Status.PENDING_ID_MUST_NOT_BE_ZERO),
)
PENDING_ID_SAME = int(Status.PENDING_ID_MUST_DIFFER_FROM_ID)
P_NOT_FOUND, P_REFUSED, P_NOT = (
    int(Status.PENDING_TRANSFER_NOT_FOUND),
    int(Status.PENDING_TRANSFER_WAS_REFUSED),
    int(Status.TRANSFER_IS_NOT_PENDING),
)
P_OTHER_DEBIT = int(Status.PENDING_TRANSFER_HAS_ANOTHER_DEBIT_ACCOUNT)
P_OTHER_CREDIT = int(Status.PENDING_TRANSFER_HAS_ANOTHER_CREDIT_ACCOUNT)
P_OTHER_LEDGER = int(Status.PENDING_TRANSFER_HAS_ANOTHER_LEDGER)
P_POSTED, P_VOIDED = int(Status.PENDING_TRANSFER_ALREADY_POSTED), int(Status.PENDING_TRANSFER_ALREADY_VOIDED)
P_EXPIRED, P_TOO_MUCH = int(Status.PENDING_TRANSFER_EXPIRED), int(Status.AMOUNT_EXCEEDS_PENDING_AMOUNT)
P_VOID_AMOUNT = int(Status.VOID_AMOUNT_MUST_BE_ZERO_OR_PENDING_AMOUNT)
NO_DEBIT, NO_CREDIT = int(Status.DEBIT_ACCOUNT_NOT_FOUND), int(Status.CREDIT_ACCOUNT_NOT_FOUND)
LEDGERS_DIFFER, LEDGER_DIFFERS = int(Status.ACCOUNTS_HAVE_DIFFERENT_LEDGERS), int(Status.LEDGER_DIFFERS_FROM_ACCOUNTS)
DEBIT_CLOSED, CREDIT_CLOSED = int(Status.DEBIT_ACCOUNT_CLOSED), int(Status.CREDIT_ACCOUNT_CLOSED)
DEBIT_FROZEN, CREDIT_FROZEN = int(Status.DEBIT_ACCOUNT_FROZEN), int(Status.CREDIT_ACCOUNT_FROZEN)
OVER_D_PENDING, OVER_C_PENDING = int(Status.DEBITS_PENDING_OVERFLOW), int(Status.CREDITS_PENDING_OVERFLOW)
OVER_D_POSTED, OVER_C_POSTED = int(Status.DEBITS_POSTED_OVERFLOW), int(Status.CREDITS_POSTED_OVERFLOW)
OVER_D, OVER_C, OVER_EXPIRY = int(Status.DEBITS_OVERFLOW), int(Status.CREDITS_OVERFLOW), int(Status.EXPIRY_OVERFLOW)
NO_FUNDS = int(Status.DEBITS_EXCEED_CREDITS)
FRAUD_REFUSED = int(Status.REFUSED_BY_FRAUD_CHECK)
GIVEN_BACK = (
    int(TransferCode.REVERSAL), int(TransferCode.FEE_RETURNED), int(TransferCode.EXCISE_RETURNED),
    int(TransferCode.COMMISSION),
)  # fmt: skip

_SAVINGS = (int(AccountKind.SAVINGS), int(AccountKind.LOCKED_SAVINGS))
_INTEREST, _TAX = int(TransferCode.INTEREST), int(TransferCode.WITHHOLDING_TAX)
_DEBIT_SIDE, _CREDIT_SIDE = 1, 2


@inlined
def check_form(words: Any, i: int, scored: int) -> int:
    """Check the rules that depend only on the transfer itself, and return the status."""
    packed = words[i, W_CODE_FLAGS]
    code, flags, scoring = packed & 0xFFFF, (packed >> 16) & 0xFFFF, (packed >> 32) & 0xFFFFFFFF
    if (scored == 0 and scoring != 0) or (scored != 0 and scoring & DECISION_MASK == NOT_ZERO):
        return RESERVED
    if flags & ~KNOWN_FLAGS:
        return FLAGS_UNKNOWN
    kinds = flags & (PENDING | POST | VOID)
    if kinds & (kinds - 1):
        return FLAGS_EXCLUDE
    ends = (flags & (POST | VOID)) != 0
    amount, debit, credit = words[i, AMOUNT], words[i, DEBIT], words[i, CREDIT]
    if amount < 0:
        return AMOUNT_NEGATIVE
    if amount == 0 and not ends:
        return AMOUNT_ZERO
    if code == 0 and not ends:
        return CODE_ZERO
    timeout_s, ledger = words[i, W_TIMEOUT_LEDGER] & 0xFFFFFFFF, (words[i, W_TIMEOUT_LEDGER] >> 32) & 0xFFFFFFFF
    if ledger == 0 and not ends:
        return LEDGER_ZERO
    if debit == 0 and not ends:
        return DEBIT_ZERO
    if credit == 0 and not ends:
        return CREDIT_ZERO
    if debit == credit and debit != 0:
        return SAME_ACCOUNT
    if timeout_s != 0 and not flags & PENDING:
        return TIMEOUT_ONLY
    has_pending_id = words[i, PENDING_LO] != 0 or words[i, PENDING_HI] != 0
    if has_pending_id and not ends:
        return PENDING_ID_ONLY
    if ends and not has_pending_id:
        return PENDING_ID_ZERO
    if ends and words[i, PENDING_LO] == words[i, ID_LO] and words[i, PENDING_HI] == words[i, ID_HI]:
        return PENDING_ID_SAME
    return OK


@inlined
def is_imposed(code: int, tiers: Any) -> bool:
    return code in IMPOSED_CODES and has_rules(tiers, ATOMIC_GROUPS)


@inlined
def _passes_frozen(code: int, tiers: Any) -> bool:
    """Return whether a transfer with this code may involve a frozen account.

    Reversals may, because a freeze keeps money from the account's holder, not from the person who lost it.
    """
    return (code in GIVEN_BACK and has_rules(tiers, RETURNS_AND_NUMBERS)) or is_imposed(code, tiers)


@inlined
def check_accounts(
    columns: Any, debit: int, credit: int, words: Any, i: int, timestamp_ns: int, tiers: Any, frozen: int
) -> int:
    """Check a transfer that moves or reserves money, and return the status.

    `debit` and `credit` are pool indexes. `frozen` is the status that a frozen owner of savings causes, or OK.
    """
    amount = words[i, AMOUNT]
    if columns[debit, LEDGER] == 0:
        return NO_DEBIT
    if columns[credit, LEDGER] == 0:
        return NO_CREDIT
    if columns[debit, LEDGER] != columns[credit, LEDGER]:
        return LEDGERS_DIFFER
    if columns[debit, LEDGER] != ((words[i, W_TIMEOUT_LEDGER] >> 32) & 0xFFFFFFFF):
        return LEDGER_DIFFERS
    if columns[debit, FLAGS] & CLOSED:
        return DEBIT_CLOSED
    if columns[credit, FLAGS] & CLOSED:
        return CREDIT_CLOSED
    code = words[i, W_CODE_FLAGS] & 0xFFFF
    if ((columns[debit, FLAGS] | columns[credit, FLAGS]) & FROZEN) | frozen and not _passes_frozen(code, tiers):
        return DEBIT_FROZEN if columns[debit, FLAGS] & FROZEN or frozen == DEBIT_FROZEN else CREDIT_FROZEN
    if (columns[debit, TIER] | columns[credit, TIER]) & TIER_MASK and is_counted(code, tiers):
        status = check_limits(columns, tiers, debit, credit, amount, code, timestamp_ns)
        if status != OK:
            return status
    pending = (flags_of(words, i) & PENDING) != 0
    if pending and amount > I64_MAX - columns[debit, D_PENDING]:
        return OVER_D_PENDING
    if pending and amount > I64_MAX - columns[credit, C_PENDING]:
        return OVER_C_PENDING
    if not pending and amount > I64_MAX - columns[debit, D_POSTED]:
        return OVER_D_POSTED
    if not pending and amount > I64_MAX - columns[credit, C_POSTED]:
        return OVER_C_POSTED
    # Posted plus pending never exceeds the maximum, so posting a pending transfer cannot overflow.
    if amount > I64_MAX - columns[debit, D_POSTED] - columns[debit, D_PENDING]:
        return OVER_D
    if amount > I64_MAX - columns[credit, C_POSTED] - columns[credit, C_PENDING]:
        return OVER_C
    if (words[i, W_TIMEOUT_LEDGER] & 0xFFFFFFFF) * 1_000_000_000 > I64_MAX - timestamp_ns:
        return OVER_EXPIRY
    if columns[debit, FLAGS] & NO_OVERDRAW:
        available = columns[debit, C_POSTED] - columns[debit, D_POSTED] - columns[debit, D_PENDING]
        limit = columns[debit, OVERDRAFT]
        # Written so that neither side can overflow.
        if (available < 0 and amount > limit + available) or (available >= 0 and amount - available > limit):
            return NO_FUNDS
    return OK


@njit
def check_pending(words: Any, i: int, row: Any) -> int:
    """Check a post or void against the pending transfer that it names, and return the status."""
    state = row[P_STATE]
    if state == REFUSED:
        return P_REFUSED
    if state == NOT_PENDING:
        return P_NOT
    debit, credit, amount = words[i, DEBIT], words[i, CREDIT], words[i, AMOUNT]
    ledger = (words[i, W_TIMEOUT_LEDGER] >> 32) & 0xFFFFFFFF
    if debit != 0 and debit != row[P_DEBIT]:
        return P_OTHER_DEBIT
    if credit != 0 and credit != row[P_CREDIT]:
        return P_OTHER_CREDIT
    if ledger != 0 and ledger != row[P_LEDGER] & 0xFFFFFFFF:
        return P_OTHER_LEDGER
    if state == POSTED:
        return P_POSTED
    if state == VOIDED:
        return P_VOIDED
    if state == EXPIRED:
        return P_EXPIRED
    if flags_of(words, i) & VOID:
        return P_VOID_AMOUNT if amount != 0 and amount != row[P_AMOUNT] else OK
    return P_TOO_MUCH if amount > row[P_AMOUNT] else OK


@njit
def check_absent_pending(outcomes: Any, i: int, ref: int, position: int) -> int:
    """Return the status of a post or void whose pending transfer is not in the table.

    `ref` is the reference at which the pending ID was recorded, or 0.
    """
    if ref == 0 or ref >> OFFSET_BITS != position:
        return P_NOT_FOUND
    j = ref & 0xFFFF
    if j > i:  # a later member of the same chain, which does not exist yet
        return P_NOT_FOUND
    return P_NOT if outcomes[j, O_STATUS] & 0xFFFF == OK else P_REFUSED


def mark_frozen(rows: Rows, history: History, words: Int64s, statuses: Int64s) -> None:
    """Write the refusal of each transfer that uses a frozen person's savings. The named rows must be in the pool.

    From the rules version ATOMIC_GROUPS, a wallet's freeze extends to its savings accounts. The flag stays on the
    wallet alone, so it also covers a savings account that is opened later. Frozen savings still earn interest, and a
    lock still ends. A debt account holds no money, so it is not frozen.
    """
    if not mark_sides(rows.pool, rows.places, words, statuses):
        return
    for i in np.flatnonzero(statuses).tolist():
        payer, payee = (
            owner_in(history.profile(words.item(i, word))) if statuses.item(i) & side else 0
            for word, side in ((DEBIT, _DEBIT_SIDE), (CREDIT, _CREDIT_SIDE))
        )
        is_payer, is_payee = (one and payer != payee and rows.row(one)[FLAGS] & FROZEN for one in (payer, payee))
        statuses[i] = DEBIT_FROZEN if is_payer else CREDIT_FROZEN if is_payee else 0


@njit
def mark_sides(columns: Any, places: Any, words: Any, sides: Any) -> bool:
    """Mark the sides whose owner must be looked up, and return whether there is any. A deposit names its wallet."""
    marked = 0
    for i in range(words.shape[0]):
        debit, credit = place_of(places, words[i, DEBIT]), place_of(places, words[i, CREDIT])
        if columns[debit, KIND] in _SAVINGS and not _is_tax_on_interest(words, i):
            sides[i] |= _DEBIT_SIDE
        is_interest = words[i, W_CODE_FLAGS] & 0xFFFF == _INTEREST
        if columns[credit, KIND] in _SAVINGS and not is_interest and columns[credit, OWNER_COLUMN] != words[i, DEBIT]:
            sides[i] |= _CREDIT_SIDE
        marked |= sides[i]
    return marked != 0


@merged
def _is_tax_on_interest(words: Any, i: int) -> bool:
    """Return whether a transfer only takes tax from the interest that its chain has just paid."""
    return (
        i > 0
        and words[i, W_CODE_FLAGS] & 0xFFFF == _TAX
        and words[i - 1, W_CODE_FLAGS] & 0xFFFF == _INTEREST
        and flags_of(words, i - 1) == LINKED
        and words[i - 1, CREDIT] == words[i, DEBIT]
        and words[i - 1, AMOUNT] >= words[i, AMOUNT]
    )
