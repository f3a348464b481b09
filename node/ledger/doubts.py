"""What the fraud check lately did to an account's payments, and how its owner answered. It is in the account's row, so
neither a new session nor a new leader forgets that a question is open or was answered wrongly.

The field (relations.DOUBT): 2 bits count the stops, 2 hold the Standing, 36 the second of the last change.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from typing import Any

import numpy as np

from node.ledger.compiled import njit
from node.ledger.records import Records, TransferFlag
from node.ledger.relations import DOUBT, IN_WORD, is_packed, pack
from node.ledger.statuses import Answer, FraudDecision, Question, TransferCode

REMEMBERED_S = 72 * 3_600
FAILED_S = 24 * 3_600  # after a wrong answer; then the question is open again
STOPS_MAX = 3
PROOFS = frozenset({Question.RECENT_DIGITS, Question.ID_DIGITS})
_NS, _MASK = 1_000_000_000, (1 << 40) - 1
_VERDICT, _POST = int(TransferCode.VERDICT), int(TransferFlag.POST)
_D = FraudDecision
_QUIET = bytes((_D.NOT_SCORED, _D.ALLOW, _D.ALLOW_UNSCORED, _D.HOLD_UNSCORED))


class Standing(IntEnum):
    NONE = 0
    PROVEN = 1  # the payer knew what only the owner knows
    OPEN = 2  # was asked for it, and has not given it
    FAILED = 3  # gave something else
    OVERDUE = 4  # open for longer than REMEMBERED_S; never stored


_NONE, _PROVEN, _OPEN, _FAILED, _OVERDUE = map(int, Standing)


@njit
def changed_ns(row: Any) -> int:
    return ((row[IN_WORD] >> DOUBT & _MASK) >> 4) * _NS if is_packed(row) else 0


@njit
def _remembered(row: Any, now_ns: int) -> int:
    return row[IN_WORD] >> DOUBT & 15 if is_packed(row) and now_ns < changed_ns(row) + REMEMBERED_S * _NS else 0


@njit
def stops(row: Any, now_ns: int) -> int:
    """Payments that were questioned, held or refused, up to STOPS_MAX."""
    return _remembered(row, now_ns) & 3


@njit
def standing(row: Any, now_ns: int) -> int:
    found = _remembered(row, now_ns) >> 2
    if found == _NONE and is_packed(row) and row[IN_WORD] >> (DOUBT + 2) & 3 >= _OPEN:
        return _OVERDUE
    return _OPEN if found == _FAILED and now_ns >= changed_ns(row) + FAILED_S * _NS else found


def standings(columns: Any, accounts: Any, now_ns: int, out: Any) -> None:
    _standings(columns[accounts], now_ns, out)


@njit
def _standings(rows: Any, now_ns: int, out: Any) -> None:
    for i in range(len(rows)):
        out[i] = standing(rows[i], now_ns)


@njit
def _put(row: Any, count: int, new_standing: int, now_ns: int) -> None:
    pack(row)
    field = min(count, STOPS_MAX) | new_standing << 2 | (now_ns + _NS - 1) // _NS << 4
    row[IN_WORD] = row[IN_WORD] & ~(_MASK << DOUBT) | field << DOUBT


@njit
def note_stop(row: Any, asks_proof: bool, now_ns: int) -> None:
    """Stops that follow from the doubt itself must not keep it alive for ever."""
    before, count = standing(row, now_ns), stops(row, now_ns)
    if before != _FAILED and (asks_proof or count < STOPS_MAX):
        _put(row, count + 1, _OPEN if asks_proof or before >= _OPEN else _NONE, now_ns)


@njit
def note_answer(row: Any, is_proof: bool, is_right: bool, now_ns: int) -> None:
    """After a wrong proof no answer counts, and what anybody can answer settles no open proof. A right proof takes
    back only its own question's stop: the owner has not vouched for what somebody else tried before."""
    before, count = standing(row, now_ns), stops(row, now_ns)
    if is_proof and before != _FAILED:
        _put(row, max(count - 1, 0) if is_right else count, _PROVEN if is_right else _FAILED, now_ns)
    elif is_right and before == _NONE:
        _put(row, 0, _NONE, now_ns)


@njit
def note_end(row: Any, code: int, flags: int) -> None:
    """Of a reservation of this account's money: an analyst who releases a payment vouches for its payer."""
    if code == _VERDICT and flags & _POST:
        _put(row, 0, _NONE, 0)


def eventful(payments: Records, accounts_total: int) -> Iterator[tuple[int, Any]]:
    """Payer and record of those payments of an entry that `note_payment` must see; most entries have none."""
    decisions = payments["decision"]
    if decisions.tobytes().translate(None, _QUIET):
        for record in payments[~np.isin(decisions, list(_QUIET))]:
            if 0 < (payer := int(record["payer_account"])) <= accounts_total:
                yield payer, record


def note_payment(row: Any, record: Any, now_ns: int) -> None:
    is_proof, answer = int(record["question"]) in PROOFS, int(record["answer"])
    if answer == Answer.NONE:
        note_stop(row, is_proof, now_ns)
    elif answer in (Answer.RIGHT, Answer.WRONG):
        note_answer(row, is_proof, answer == Answer.RIGHT, now_ns)
