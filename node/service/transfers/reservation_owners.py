"""Who may end a reservation: whoever made it. A client of the raw ledger posts and voids what it has reserved itself;
what a payment, a reversal or the fraud check has reserved ends through their own services, which ask who decides, and
whether two persons have to.

Plain transfers cost a look at one word of each. Of a post or void the batch is read that has its reservation; one that
is not there yet may still be on its way, made by this node, and lie before the post in the log. So those are looked at
last, in the same turn of the loop in which the post is submitted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

import numpy as np
import numpy.typing as npt

from node.ledger.history import Int64s
from node.ledger.records import SCORING_DECISION_MASK, TRANSFER, Records, TransferFlag
from node.ledger.statuses import FraudDecision, PaymentStatus, Status, TransferCode
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.reservations import NOBODY

READ_AT_ONCE_MAX = 64  # reservations; more are read on a thread, since each may lie in a batch of its own
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_CODES = frozenset(
    map(int, (TransferCode.VERDICT, TransferCode.VOUCHER_END, TransferCode.REVERSAL_END, TransferCode.PROVIDER_END,
              TransferCode.STOP_END))
)  # fmt: skip
_IS_THE_PLATFORMS = np.isin(np.arange(1 << 16), list(_CODES))  # by code
_CLIENTS_CODES_MIN = 1_000
_BY_REVIEW = (int(PaymentStatus.HELD_FOR_REVIEW), int(PaymentStatus.REVERSAL_IS_RESERVED))
_HOLDS = (int(FraudDecision.HOLD), int(FraudDecision.HOLD_UNSCORED))
_RECORD, _CODE_AT = TRANSFER.itemsize, 88  # the flags are two bytes behind the code
_LOOKED_THROUGH_MAX = 8 * _RECORD  # bytes
Statuses = npt.NDArray[np.int64]  # of each transfer; OK = it may go on


def may_be_refused(packed: bytes) -> bool:
    """Whether any of them posts or voids, or has a code by which the platform does."""
    if len(packed) <= _LOOKED_THROUGH_MAX:
        for at in range(_CODE_AT, len(packed), _RECORD):
            if packed[at + 2] & _ENDS or (packed[at] in _CODES and not packed[at + 1]):
                return True
        return False
    words = np.frombuffer(packed, "<u4")[_CODE_AT // 4 :: _RECORD // 4].copy()  # code, and flags above it
    if np.bitwise_or.reduce(words) & _ENDS << 16:
        return True
    codes = words.astype(np.uint16)
    return int(codes.min()) < _CLIENTS_CODES_MIN and bool(_IS_THE_PLATFORMS[codes].any())


class RawEnds:
    """`on_their_way`: transfers that this node made or scored and that are not applied yet (Admission.on_their_way)."""

    def __init__(self, store: LedgerStore, on_their_way: Callable[[], Iterable[tuple[Records, bool]]]) -> None:
        self._store = store
        self._on_their_way = on_their_way

    async def judge(self, transfers: Records) -> tuple[Statuses, Int64s]:
        """What each is told, and where those stand whose reservation is not in the ledger: `judge_late` must look at
        these once more where they are not submitted in the same turn of the loop."""
        refusals = np.where(_IS_THE_PLATFORMS[transfers["code"]], int(Status.CODE_IS_FOR_THE_PLATFORM_ALONE), 0)
        ends = np.flatnonzero(transfers["flags"] & _ENDS)
        references = self._store.references(_named(transfers[ends]))
        known = references != 0
        if np.count_nonzero(known) > READ_AT_ONCE_MAX:
            reserved_for = await asyncio.to_thread(self._store.reserved_for, references[known])
        else:
            reserved_for = self._store.reserved_for(references[known])
        _refuse(refusals, ends[known], reserved_for)
        late = ends[~known]
        self.judge_late(transfers, late, refusals)
        return refusals, late

    def judge_late(self, transfers: Records, ends: Int64s, refusals: Statuses) -> None:
        """Those at `ends`; `transfers` may have been scored meanwhile, and some of them be held."""
        if not len(ends):
            return
        named = _named(transfers[ends])
        references = self._store.references(named)
        known = references != 0
        _refuse(refusals, ends[known], self._store.reserved_for(references[known]))
        made = {pair for some, of_payments in self._on_their_way() for pair in _reserved_in(some, of_payments)}
        made.update(_reserved_in(transfers, of_payments=False))
        for at, low, high in zip(ends.tolist(), *named.T.tolist(), strict=True):
            if (low, high) in made:
                refusals[at] = Status.ONLY_REVIEW_SERVICE_MAY_END_IT


def _named(ends: Records) -> Int64s:
    """Low and high word of the ids that they name."""
    return np.stack((ends["pending_id_lo"], ends["pending_id_hi"]), axis=1).view(np.int64)


def _reserved_in(transfers: Records, of_payments: bool) -> Iterable[tuple[int, int]]:
    """The ids, as `_named` has them, of what reserves for the platform: legs that wait, raw ones that are held."""
    if of_payments:
        mine = transfers[transfers["flags"] & TransferFlag.PENDING != 0]
    else:
        mine = transfers[np.isin(transfers["scoring"] & SCORING_DECISION_MASK, _HOLDS)]
    return zip(mine["id_lo"].astype(np.int64).tolist(), mine["id_hi"].astype(np.int64).tolist(), strict=True)


def _refuse(refusals: Statuses, at: Int64s, reserved_for: Int64s) -> None:
    by_review = np.isin(reserved_for, _BY_REVIEW)
    refusals[at[by_review]] = Status.ONLY_REVIEW_SERVICE_MAY_END_IT
    refusals[at[~by_review & (reserved_for != NOBODY)]] = Status.ONLY_PAYMENTS_SERVICE_MAY_END_IT
