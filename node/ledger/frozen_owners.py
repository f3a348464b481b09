"""Extends a wallet's freeze to its savings accounts, from the rules version ATOMIC_GROUPS.

The flag stays on the wallet alone, so it also covers a savings account that is opened later. Frozen savings still earn
interest, and a lock still ends. A debt account holds no money, so it is not frozen.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import OWNER_COLUMN, AccountKind
from node.ledger.commands import owner_in
from node.ledger.compiled import merged, njit
from node.ledger.history import History, Int64s
from node.ledger.layout import AMOUNT, CREDIT, DEBIT, FLAGS, FROZEN, LINKED, W_CODE_FLAGS, flags_of
from node.ledger.row_kernels import KIND, place_of
from node.ledger.rows import Rows
from node.ledger.rules import CREDIT_FROZEN, DEBIT_FROZEN
from node.ledger.statuses import TransferCode

_SAVINGS = (int(AccountKind.SAVINGS), int(AccountKind.LOCKED_SAVINGS))
_INTEREST, _TAX = int(TransferCode.INTEREST), int(TransferCode.WITHHOLDING_TAX)
_DEBIT_SIDE, _CREDIT_SIDE = 1, 2


def mark_frozen(rows: Rows, history: History, words: Int64s, statuses: Int64s) -> None:
    """Write the refusal of each transfer that uses a frozen person's savings. The named rows must be in the pool."""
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
