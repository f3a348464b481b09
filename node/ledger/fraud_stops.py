"""Tracks an account's recent fraud stops and the state of its step-up challenge.

A stop is a payment that the fraud check challenged, held or refused. The state is in the account's row, so that an open
or failed challenge survives a new session and a new leader.

The field (`relations.DOUBT`) has 2 bits for the number of stops, 2 for the `ChallengeState`, and 36 for the time of the
last change in seconds.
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
FAILED_S = 24 * 3_600  # how long a wrong answer blocks the challenge, which is then open again
STOPS_MAX = 3
PROOFS = frozenset({Question.RECENT_DIGITS, Question.ID_DIGITS})
_NS, _MASK = 1_000_000_000, (1 << 40) - 1
_VERDICT, _POST = int(TransferCode.VERDICT), int(TransferFlag.POST)
_D = FraudDecision
_QUIET = bytes((_D.NOT_SCORED, _D.ALLOW, _D.ALLOW_UNSCORED, _D.HOLD_UNSCORED))


class ChallengeState(IntEnum):
    NONE = 0
    PROVEN = 1  # the payer gave information that only the owner knows
    OPEN = 2  # the payer was challenged and has not answered
    FAILED = 3  # the payer answered wrongly
    OVERDUE = 4  # open for longer than REMEMBERED_S; never stored


_NONE, _PROVEN, _OPEN, _FAILED, _OVERDUE = map(int, ChallengeState)


@njit
def changed_ns(row: Any) -> int:
    return ((row[IN_WORD] >> DOUBT & _MASK) >> 4) * _NS if is_packed(row) else 0


@njit
def _remembered(row: Any, now_ns: int) -> int:
    return row[IN_WORD] >> DOUBT & 15 if is_packed(row) and now_ns < changed_ns(row) + REMEMBERED_S * _NS else 0


@njit
def stops(row: Any, now_ns: int) -> int:
    """Return how many recent payments were challenged, held or refused, up to `STOPS_MAX`."""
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
    """Record that the fraud check stopped a payment, and open a challenge if `asks_proof` is set.

    Nothing is recorded after a failed challenge, or at the maximum count without a new challenge. Otherwise the stops
    that this state causes would keep it from ever expiring.
    """
    before, count = standing(row, now_ns), stops(row, now_ns)
    if before != _FAILED and (asks_proof or count < STOPS_MAX):
        _put(row, count + 1, _OPEN if asks_proof or before >= _OPEN else _NONE, now_ns)


@njit
def note_answer(row: Any, is_proof: bool, is_right: bool, now_ns: int) -> None:
    """Record the answer to a challenge. `is_proof` means that only the owner could know the answer.

    After a wrong proof, no answer counts. A question that anybody can answer does not close an open proof. A correct
    proof removes only the stop of its own challenge, because the owner has not vouched for earlier attempts.
    """
    before, count = standing(row, now_ns), stops(row, now_ns)
    if is_proof and before != _FAILED:
        _put(row, max(count - 1, 0) if is_right else count, _PROVEN if is_right else _FAILED, now_ns)
    elif is_right and before == _NONE:
        _put(row, 0, _NONE, now_ns)


@njit
def note_end(row: Any, code: int, flags: int) -> None:
    """Clear the account's stops and challenge if an analyst has released one of its held payments."""
    if code == _VERDICT and flags & _POST:
        _put(row, 0, _NONE, 0)


def flagged_payments(payments: Records, accounts_total: int) -> Iterator[tuple[int, Any]]:
    """Yield (payer, record) for the entry's payments that `note_payment` must process. Most entries have none."""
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
