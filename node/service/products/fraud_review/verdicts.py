"""Decides held payments: an analyst's opinion goes into the ledger first, and once as many different analysts agree as
the amount demands, the money moves or stays. Everything is asked again safely: opinions replace a known version only,
and the verdict's transfers have ids that follow from the payment's.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from node.ledger.columns import AccountKind, Column
from node.ledger.records import OFFSET_BITS, TRANSFER, Records
from node.ledger.statuses import CommandStatus, Status
from node.payments.kinds import terms_of
from node.payments.plan import pack_chain_verdict, pack_verdict
from node.service.fraud.thresholds import Thresholds
from node.service.products.fraud_review.opinions import KIND as OPINIONS
from node.service.products.fraud_review.opinions import (
    RELEASE,
    Opinion,
    TooManyOpinionsError,
    agreeing,
    command_for,
    key_of,
    opinions_in,
)
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.storage.books.held_chains import HeldChain
from node.storage.books.ledger_store import LedgerStore, StoredPayment

_ID_IS_USED = (int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN))
RACES_MAX = 5  # others who spoke between reading and writing; then the caller asks again


@dataclass(frozen=True, slots=True)
class Decided:
    missing: int  # analysts who must still agree; 0 = `reply` says what became of the verdict
    reply: Records | None


class Verdicts:
    def __init__(self, store: LedgerStore, admission: Admission, thresholds: Callable[[], Thresholds]) -> None:
        self._store = store
        self._admission = admission
        self._thresholds = thresholds

    async def decide(
        self, stored: StoredPayment | HeldChain, payment_id: int, opinion: Opinion, *, waits: bool
    ) -> Decided:
        """`waits`: nothing has ended the payment yet. One that has ended gets no further opinion; its first verdict is
        told. Raises InvalidRequestError and what admission raises."""
        if waits and opinion.verdict == RELEASE and self._is_for_the_counter(stored):
            raise InvalidRequestError("verdict: must be refuse: nobody handed anything over while this payment waited")
        if waits:
            needed = self._thresholds().analysts_needed(_amount_minor(stored))
            opinions = await self._record(payment_id, opinion)
            missing = needed - agreeing(opinions, opinion.verdict)
            if missing > 0:
                return Decided(missing, None)
        analyst, release = opinion.analyst.encode(), opinion.verdict == RELEASE
        transfers = verdict_of(stored, payment_id, analyst, release=release)
        return Decided(0, (await self.end(transfers))[0])

    async def end(self, transfers: bytes) -> Records:
        """Replies to posts or voids whose ids follow from what they end, so that the first decision is the only one.

        Who has used such an id for a transfer by hand must not keep others from deciding: as long as the money waits,
        they then get ids that nobody knows. A reservation ends once in any case."""
        replies = (await self._admission.submit(transfers=transfers)).replies
        ends = np.frombuffer(bytearray(transfers), TRANSFER)
        if not np.isin(replies["status"], _ID_IS_USED).any() or not _waits(self._store, ends):
            return replies
        ids = np.frombuffer(secrets.token_bytes(16 * len(ends)), "<u8")
        ends["id_lo"], ends["id_hi"] = ids[::2], ids[1::2]
        return (await self._admission.submit(transfers=ends.tobytes())).replies

    def _is_for_the_counter(self, stored: StoredPayment | HeldChain) -> bool:
        """Cash, goods or airtime: nodes of an earlier version held such payments, too, and the customer has left
        since. Who asks for a payment is a shop or a biller, which the kind does not say."""
        if isinstance(stored, HeldChain):
            return False
        record = stored.record
        is_bill = self._store.columns[int(record["payee_account"]), Column.KIND] == AccountKind.PAYBILL
        return terms_of(int(record["kind"]), int(record["signer"])).hands_over_at_once and not is_bill

    async def _record(self, payment_id: int, opinion: Opinion) -> list[Opinion]:
        for _ in range(RACES_MAX):
            before = self._store.document(OPINIONS, key_of(payment_id))
            try:
                command = command_for(payment_id, before, opinion)
            except TooManyOpinionsError as error:
                raise InvalidRequestError(f"analyst: {error}") from error
            if command is None:
                return opinions_in(before)
            applied = await self._admission.submit(commands=[command])
            status = applied.commands[0].status
            if status in (CommandStatus.OK, CommandStatus.EXISTS):
                return opinions_in(self._store.document(OPINIONS, key_of(payment_id)))
            if status != CommandStatus.DOCUMENT_VERSION_DIFFERS:
                raise InvalidRequestError(f"comment: {CommandStatus(status).name.lower()}")
        raise NotAppliedError("others decide about this payment at the same moment; ask again")


def _waits(store: LedgerStore, ends: Records) -> bool:
    reserved = store.lookup_transfer(int(ends["pending_id_hi"][0]) << 64 | int(ends["pending_id_lo"][0]))
    return reserved is not None and not store.pending_end(reserved.position << OFFSET_BITS | reserved.offset)


def verdict_of(stored: StoredPayment | HeldChain, payment_id: int, analyst: bytes, *, release: bool) -> bytes:
    """The packed transfers that end it."""
    if isinstance(stored, HeldChain):
        return pack_chain_verdict(stored.ids, analyst, release=release)
    leg = stored.transfers[0]
    first_id = int(leg["id_hi"]) << 64 | int(leg["id_lo"])
    return pack_verdict(payment_id, len(stored.legs), analyst, release=release, first_id=first_id)


def _amount_minor(stored: StoredPayment | HeldChain) -> int:
    return stored.total_minor if isinstance(stored, HeldChain) else int(stored.record["amount_minor"])
