"""Applies PIN verdicts from the log to accounts: it counts wrong PINs and locks the account at the maximum."""

from __future__ import annotations

from typing import Any

from node.ledger.columns import CHANGED, AccountFlag, Column
from node.ledger.compiled import njit
from node.ledger.statuses import PinVerdict

PIN_TRIES_MAX = 3
_TRIES, _FLAGS = int(Column.PIN_TRIES), int(Column.FLAGS)
_LOCKED = int(AccountFlag.PIN_LOCKED)
_NOT_CHECKED, _RIGHT, _WRONG = int(PinVerdict.NOT_CHECKED), int(PinVerdict.RIGHT), int(PinVerdict.WRONG)


@njit
def apply_verdict(columns: Any, account: int, verdict: int) -> int:
    """Apply one PIN verdict and return the account's count of wrong PINs. A correct PIN does not unlock an account."""
    if verdict == _RIGHT and not columns[account, _FLAGS] & _LOCKED:
        columns[account, _TRIES] = 0
    elif verdict == _WRONG:
        columns[account, _TRIES] += 1
        if columns[account, _TRIES] >= PIN_TRIES_MAX:
            columns[account, _FLAGS] |= _LOCKED
    return columns[account, _TRIES]


@njit
def apply_verdicts(columns: Any, accounts_total: int, accounts: Any, verdicts: Any, dirty: Any, tries: Any) -> None:
    """Apply the PIN verdicts of an entry's payments in order. The zeroed `tries` receives the count after each."""
    for i in range(accounts.shape[0]):
        account = accounts[i]
        if account <= 0 or account > accounts_total:
            continue
        tries[i] = apply_verdict(columns, account, verdicts[i])
        if verdicts[i] != _NOT_CHECKED:
            dirty[account] = CHANGED
