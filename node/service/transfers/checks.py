"""Checks raw transfers before they are proposed: who may end a reservation, and which IDs are in the archive.

A raw ledger client may post and void raw reservations. Those of a payment, a reversal or the fraud check end only
through their own services, which check who decides and whether a second approver is needed.

For ordinary transfers, this reads one word of each. For a post or void, it reads the entry that holds the reservation.
A reservation that is not in the ledger yet may be in flight from this node, and precede the post in the log. Those are
checked last, in the same iteration of the event loop that submits the post.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, SCORING_DECISION_MASK, TRANSFER, TRANSFER_WORDS, Records, TransferFlag
from node.ledger.rules import GIVEN_BACK
from node.ledger.statuses import IMPOSED_CODES, FraudDecision, PaymentStatus, Status, TransferCode
from node.service.accounts.freezes import legally_frozen
from node.service.limits import ARCHIVED_ENTRIES_MAX
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.reservations import COURT, NOBODY

READ_AT_ONCE_MAX = 64  # more reservations are read in a thread, because each may be in a different entry
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_CODES = frozenset(
    map(int, (TransferCode.VERDICT, TransferCode.VOUCHER_END, TransferCode.REVERSAL_END, TransferCode.PROVIDER_END,
              TransferCode.STOP_END, *IMPOSED_CODES))
)  # fmt: skip
_IS_THE_PLATFORMS = np.isin(np.arange(1 << 16), list(_CODES))  # by code
_CHECKED = _CODES.union(GIVEN_BACK)
_IS_CHECKED = np.isin(np.arange(1 << 16), list(_CHECKED))
_CLIENTS_CODES_MIN = 1_000
_BY_REVIEW = (int(PaymentStatus.HELD_FOR_REVIEW), int(PaymentStatus.REVERSAL_IS_RESERVED), COURT)
_HOLDS = (int(FraudDecision.HOLD), int(FraudDecision.HOLD_UNSCORED))
_RECORD, _CODE_AT = TRANSFER.itemsize, 88  # the flags are two bytes after the code
_LOOKED_THROUGH_MAX = 8 * _RECORD  # bytes
Statuses = npt.NDArray[np.int64]  # one per transfer; OK means that it may proceed


def may_be_refused(packed: bytes) -> bool:
    """Return whether any transfer is a post or a void, or uses a code that is the platform's or passes a freeze."""
    if len(packed) <= _LOOKED_THROUGH_MAX:
        for at in range(_CODE_AT, len(packed), _RECORD):
            if packed[at + 2] & _ENDS or (packed[at] in _CHECKED and not packed[at + 1]):
                return True
        return False
    # the code in the low half, the flags in the high half
    words = np.frombuffer(packed, "<u4")[_CODE_AT // 4 :: _RECORD // 4].copy()
    if np.bitwise_or.reduce(words) & _ENDS << 16:
        return True
    codes = words.astype(np.uint16)
    return int(codes.min()) < _CLIENTS_CODES_MIN and bool(_IS_CHECKED[codes].any())


def ends_reservations(transfers: Records) -> bool:
    return bool((transfers["flags"] & _ENDS).any() or _IS_THE_PLATFORMS[transfers["code"]].any())


class ReservationOwnerCheck:
    """Refuses raw posts and voids of the platform's reservations, and raw posts during a legal freeze."""

    def __init__(self, store: LedgerStore, admission: Admission) -> None:
        self._store, self._admission = store, admission

    async def judge(self, transfers: Records) -> tuple[Statuses, Int64s]:
        """Return each transfer's refusal status, and the offsets of those whose reservation is not in the ledger.

        The latter must be checked again with `judge_late`, unless they are submitted without awaiting anything.
        """
        refusals = np.where(_IS_THE_PLATFORMS[transfers["code"]], int(Status.CODE_IS_FOR_THE_PLATFORM_ALONE), 0)
        ends = np.flatnonzero(transfers["flags"] & _ENDS)
        references = self._store.references(_named(transfers[ends]))
        known = references != 0
        if np.count_nonzero(known) > READ_AT_ONCE_MAX:
            reserved_for = await asyncio.to_thread(self._store.reserved_for, references[known])
        else:
            reserved_for = self._store.reserved_for(references[known])
        self._refuse(transfers, refusals, ends[known], reserved_for)
        late = ends[~known]
        self.judge_late(transfers, late, refusals)
        return refusals, late

    def judge_late(self, transfers: Records, ends: Int64s, refusals: Statuses) -> None:
        """Update `refusals` for the posts and voids at `ends`, considering reservations that are still in flight.

        `transfers` may have been scored in the meantime, so some of them may now be held.
        """
        if not len(ends):
            return
        named = _named(transfers[ends])
        references = self._store.references(named)
        known = references != 0
        self._refuse(transfers, refusals, ends[known], self._store.reserved_for(references[known]))
        made = {
            pair
            for some, of_payments in self._admission.unapplied_transfers()
            for pair in _reserved_in(some, of_payments)
        }
        made.update(_reserved_in(transfers, of_payments=False))
        for at, low, high in zip(ends.tolist(), *named.T.tolist(), strict=True):
            if (low, high) in made:
                refusals[at] = Status.ONLY_REVIEW_SERVICE_MAY_END_IT

    def _refuse(self, transfers: Records, refusals: Statuses, ends: Int64s, reservations: Int64s) -> None:
        reserved_for, sides, store = reservations[:, 0], reservations[:, 1:], self._store
        if frozen := legally_frozen(store, sides.ravel(), self._admission.unapplied_commands()):
            is_frozen = np.isin(sides, frozen)
            for at in np.flatnonzero(is_frozen.any(axis=1) & (transfers["flags"][ends] & TransferFlag.POST > 0)):
                if not store.pending_end(store.references(_named(transfers[ends[at : at + 1]])).item()):  # or a retry
                    refusals[ends[at]] = (
                        Status.DEBIT_ACCOUNT_FROZEN if is_frozen[at, 0] else Status.CREDIT_ACCOUNT_FROZEN
                    )
        by_review = np.isin(reserved_for, _BY_REVIEW)
        refusals[ends[by_review]] = Status.ONLY_REVIEW_SERVICE_MAY_END_IT
        refusals[ends[~by_review & (reserved_for != NOBODY)]] = Status.ONLY_PAYMENTS_SERVICE_MAY_END_IT


def _named(ends: Records) -> Int64s:
    """Return the low and high words of each transfer's pending ID."""
    return np.stack((ends["pending_id_lo"], ends["pending_id_hi"]), axis=1).view(np.int64)


def _reserved_in(transfers: Records, of_payments: bool) -> Iterable[tuple[int, int]]:
    """Return the IDs of the platform's reservations, as word pairs: pending payment legs, or held raw transfers."""
    if of_payments:
        mine = transfers[transfers["flags"] & TransferFlag.PENDING != 0]
    else:
        mine = transfers[np.isin(transfers["scoring"] & SCORING_DECISION_MASK, _HOLDS)]
    return zip(mine["id_lo"].astype(np.int64).tolist(), mine["id_hi"].astype(np.int64).tolist(), strict=True)


class TransferGroup(NamedTuple):
    """Packed transfers that are submitted together, with the archived entries that they refer to."""

    packed: bytes
    positions: set[int]  # the archived log entries that it refers to


class ArchivedIds:
    """Handles raw transfers whose own ID, or whose pending transfer's ID, is in the archive.

    To apply one, every node must pause its log and read an archive file, and a node that cannot read it must stop. The
    leader therefore checks the files first, in a thread, and proposes such a call in parts, so that other callers are
    served in between.
    """

    def __init__(self, store: LedgerStore, create: Callable[[bytes], Awaitable[Records]]) -> None:
        self._store, self._create = store, create
        self._turn = asyncio.Lock()  # Parts of several callers must not share an entry.

    def parts_of(self, packed: bytes) -> list[TransferGroup]:
        """Split the transfers into parts that refer to few archived entries. Return [] if none refers to the archive.

        Raises InvalidRequestError if one linked chain refers to too many.
        """
        if not self._store.database.archived_position:
            return []
        transfers = np.frombuffer(packed, TRANSFER)
        positions = np.zeros((len(transfers), 2), np.int64)
        positions[:, 0] = self._positions(transfers, "id")
        if (is_end := transfers["flags"] & _ENDS != 0).any():
            positions[is_end, 1] = self._positions(transfers[is_end], "pending_id")
        return list(_cut(transfers, positions.tolist())) if positions.any() else []

    async def create(self, parts: list[TransferGroup]) -> Records:
        """Check and submit the parts one by one, and return all replies. Raises ArchiveError or a ServiceError."""
        replies: list[Records] = []
        try:
            for part in parts:
                async with self._turn:
                    await asyncio.to_thread(self._store.database.check_archived, part.positions)
                    replies.append(await self._create(part.packed))
        except NotAppliedError as error:
            if replies:
                raise UnknownOutcomeError("only some of the transfers were applied; retry with the same IDs") from error
            raise
        return np.concatenate(replies, dtype=replies[0].dtype)

    def _positions(self, transfers: Records, field: str) -> Int64s:
        """Return the archived log position of each ID, or 0 for an ID that is not in the archive."""
        words, references = np.zeros((len(transfers), TRANSFER_WORDS), np.int64), np.zeros(len(transfers), np.int64)
        words[:, 0], words[:, 1] = transfers[f"{field}_lo"], transfers[f"{field}_hi"]
        self._store.database.find_ids(words, references)
        positions = references >> OFFSET_BITS
        return np.where(positions <= self._store.database.archived_position, positions, 0)


def _cut(transfers: Records, positions: list[list[int]]) -> Iterator[TransferGroup]:
    """Split the transfers into parts, without splitting a linked chain."""
    chain_ends = [*(np.flatnonzero(transfers["flags"][:-1] & TransferFlag.LINKED == 0) + 1).tolist(), len(transfers)]
    first, of_part = 0, set[int]()
    for begin, end in zip([0, *chain_ends], chain_ends, strict=False):
        of_chain = {position for pair in positions[begin:end] for position in pair if position}
        if len(of_chain) > ARCHIVED_ENTRIES_MAX:
            raise InvalidRequestError(
                f"transfers: a linked chain may refer to IDs in at most {ARCHIVED_ENTRIES_MAX} archived "
                f"entries, but the chain at index {begin} refers to {len(of_chain)}"
            )
        if len(of_part | of_chain) > ARCHIVED_ENTRIES_MAX:
            yield TransferGroup(transfers[first:begin].tobytes(), of_part)
            first, of_part = begin, set()
        of_part |= of_chain
    yield TransferGroup(transfers[first:].tobytes(), of_part)
