"""The stop window: lists and stops the sends that are still in it, and posts each reserved send when it has ended.

Payments that wait before a partner are listed and stopped in the same way.

Under a tariff with `stop_s`, a send reserves its money without a time-out. A stop voids it, or `StopWindowJob` posts
it when the window ends. Both use the same transfer IDs, so the ledger accepts only the first. A stop is accepted until
the send is posted, even after the window has ended.
"""

from __future__ import annotations

import heapq
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from kibubu.payments.v1 import payments_pb2

from node.consensus.contract import Consensus
from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.records import TRANSFER, OutcomeFlag, asked_id
from node.ledger.statuses import PaymentStatus, Status, TransferCode
from node.ledger.tiers import NS
from node.payments.plan import pack_stop_end, stop_end_id
from node.payments.status_categories import gsma_error
from node.service import sources
from node.service.limits import STOPPABLE_SHOWN_MAX
from node.service.payments import waits
from node.service.payments.history import PaymentHistory, id_of, payment_id_of, receipt_text
from node.service.payments.log_follower import LogFollower
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, ServiceError
from node.storage.books.ledger_store import LedgerStore, StoredPayment

_Response = payments_pb2.StopPaymentResponse
_NUMBERS = 900  # There are this many three-digit numbers.
_LEFT_MS_MAX = (1 << 32) - 1
SCANNED_MAX = 100  # The most open reservations, and the most recent transfers, that are read for one payer.
_log = logging.getLogger("kibubu.service")
POLL_S = 0.2
POSTS_IN_ENTRY_MAX = 500  # Each payment has at most eight legs.
_Due = tuple[int, int, int, int, bool]  # Monotonic due time, payment ID, legs, refused attempts, and `has_wait`.
_USED = (int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN))


class PartnerStops:
    """The product that sends payments to partners sets `cancel`, which returns whether the payer gets a refund."""

    def __init__(self, store: LedgerStore) -> None:
        self.cancel: Callable[[StoredPayment], Awaitable[bool]] | None = None


class PaymentStops:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._history = view.history
        self._parties = view.parties
        self._time_ns = view.time_ns
        self._partners = view.cached(PartnerStops)

    async def stop(self, request: payments_pb2.StopPaymentRequest, admission: Admission) -> _Response:
        """Stop the payment that the request names by ID or by short number. Raises a ServiceError."""
        account = self._parties.customer(request.currency, request.payer_msisdn)
        if not account:
            return _response(PaymentStatus.PAYER_NOT_FOUND)
        stored = (
            self._history.named(request.payment_id) if request.payment_id else self._numbered(account, request.number)
        )
        if stored is None:
            return _response(PaymentStatus.ORIGINAL_NOT_FOUND)
        if int(stored.record["payer_account"]) != account:
            return _response(PaymentStatus.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL)
        if not is_stoppable(stored):
            return _response(PaymentStatus.CANNOT_BE_STOPPED)
        response = await (self._cancel(stored) if _waits_for_partner(stored) else self._void(stored, admission))
        response.payment.CopyFrom(self.described(stored))
        row = self._store.columns[account]
        response.payer_available_minor = int(
            row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED] - row[Column.DEBITS_PENDING]
        )
        return response

    async def _cancel(self, stored: StoredPayment) -> _Response:
        was_refunded = self._history.end(stored) == layout.VOIDED
        if self._partners.cancel is None or not await self._partners.cancel(stored):
            return _response(PaymentStatus.CANNOT_BE_STOPPED)  # TOO_LATE_TO_STOP would suggest a reversal.
        end = self._history.ending(stored)
        return _response(PaymentStatus.OK, position=end.position if end is not None else 0, duplicate=was_refunded)

    async def _void(self, stored: StoredPayment, admission: Admission) -> _Response:
        payment_id = id_of(stored)
        tries = self._history.tries(lambda number: stop_end_id(payment_id, number))
        if self._history.end(stored) == layout.ACTIVE:
            packed = pack_stop_end(payment_id, len(stored.legs), stopped=True, number=tries)
            replies = (await admission.submit(transfers=packed)).replies
            if not int(replies["status"][0]):
                duplicate = bool(int(replies["flags"][0]) & OutcomeFlag.DUPLICATE)
                return _response(PaymentStatus.OK, position=int(replies["position"][0]), duplicate=duplicate)
        end = self._history.end(stored)
        if end == layout.ACTIVE:
            raise NotAppliedError("the ledger refused the stop; try again")  # The next attempt gets another ID.
        if end == layout.POSTED:
            return _response(PaymentStatus.TOO_LATE_TO_STOP)
        ended_by = self._store.lookup_transfer(stop_end_id(payment_id, tries))
        return _response(PaymentStatus.OK, position=ended_by.position if ended_by is not None else 0, duplicate=True)

    def of_customer(self, currency: str, msisdn: str) -> list[payments_pb2.Stoppable]:
        account = self._parties.customer(currency, msisdn)
        found = self._waiting(account) if account else []
        return [self.described(one) for one in found if not _waits_for_partner(one) or self.left_ms(one)]

    def left_ms(self, stored: StoredPayment) -> int:
        """Return the time left to stop the payment, or 0 if it cannot be stopped or is about to be posted."""
        if not is_stoppable(stored) or self._history.end(stored) != layout.ACTIVE:
            return 0
        if due_ns := waits.due_ns(self._store, stored):
            return min(max(due_ns - self._time_ns(), 0) // 1_000_000, _LEFT_MS_MAX)
        return _window_left_ns(stored.record, stored.timestamp_ns, self._time_ns()) // 1_000_000

    def described(self, stored: StoredPayment) -> payments_pb2.Stoppable:
        record, payment_id, party = stored.record, id_of(stored), outside_party(self._store, stored)
        return payments_pb2.Stoppable(
            payment_id=asked_id(record).to_bytes(16, "big"),
            receipt=receipt_text(self._store, stored),
            payee_name=party.number if party is not None else self._parties.name_of(int(record["payee_account"])),
            amount_minor=int(record["amount_minor"]),
            fee_minor=int(record["fee_minor"]),
            left_ms=self.left_ms(stored),
            number=number_of(payment_id),
        )

    def _numbered(self, account: int, number: int) -> StoredPayment | None:
        found = (stored for stored in self._waiting(account) if number_of(id_of(stored)) == number)
        return next(found, None) or self._ended_just_now(account, number)

    def _ended_just_now(self, account: int, number: int) -> StoredPayment | None:
        """Find a recently ended send by its short number, for a stop that is a retry or comes too late."""
        for transfer in self._store.statement(account, 0, SCANNED_MAX):
            if int(transfer.record["code"]) in (TransferCode.STOP_END, TransferCode.PROVIDER_END):
                payment_id = payment_id_of(transfer)
                if number_of(payment_id) == number:
                    return self._history.payment(payment_id)
        return None

    def _waiting(self, account: int) -> list[StoredPayment]:
        """Return the payer's stoppable sends, newest first."""
        found: list[StoredPayment] = []
        references = self._store.waiting_references((TransferCode.PRINCIPAL,), debit_account=account, timed=False)
        for reference in references[: -SCANNED_MAX - 1 : -1]:
            transfer = self._store.transfer_at(reference)
            stored = self._history.payment(payment_id_of(transfer))
            if stored is not None and is_stoppable(stored):
                found.append(stored)
            if len(found) == STOPPABLE_SHOWN_MAX:
                break
        return found


def _window_left_ns(record: Any, sent_ns: int, now_ns: int) -> int:
    stop_ns = int(record["stop_s"]) * NS
    return min(max(sent_ns + stop_ns - now_ns, 0), stop_ns)  # The log's clock may be ahead of this node's.


def is_stoppable(stored: StoredPayment) -> bool:
    """Return whether the payment was made with a time to stop it, whatever has happened to it since."""
    if _waits_for_partner(stored):
        return True
    return int(stored.record["stop_s"]) > 0 and len(stored.legs) > 0 and not any(stored.legs["status"].tolist())


def _waits_for_partner(stored: StoredPayment) -> bool:
    return int(stored.record["status"]) == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED and waits.waits_with_payer(stored)


def number_of(payment_id: int) -> int:
    """Return a three-digit number for a send, short enough to be typed within the stop window.

    If two sends of a payer share a number, it means the newer one. That is safe, because a stop only returns money to
    the payer, and the other send can still be stopped.
    """
    return 1_000 - _NUMBERS + payment_id % _NUMBERS


def _response(status: PaymentStatus, *, position: int = 0, duplicate: bool = False) -> _Response:
    error = gsma_error(status)
    return _Response(
        status=status, status_name=status.name.lower(), gsma_category=error.category, gsma_code=error.code,
        position=position, duplicate=duplicate,
    )  # fmt: skip


@dataclass(eq=False)
class StopWindowJob:
    """The leader's job that posts each reserved send when its stop window has ended.

    It works from the replicated state alone, so after a failover a send may be posted late, but never twice or not at
    all. The IDs of a post are derived from the payment's ID (plan.pack_stop_end). If they are taken, the next ones are
    tried for as long as the send is reserved.

    The window runs on the monotonic clock from when this leader saw the send. The log's timestamp only says how much of
    it had passed by then. So a former leader whose clock was an hour ahead does not delay a send by an hour.
    """

    consensus: Consensus
    store: LedgerStore
    admission: Admission
    time_ns: Callable[[], int] = sources.time_ns
    monotonic_ns: Callable[[], int] = sources.monotonic_ns

    def __post_init__(self) -> None:
        self._log = LogFollower(self.store, (TransferCode.PRINCIPAL,), lambda sends: sends["stop_s"] > 0, timed=False)
        self._history = PaymentHistory(self.store)
        self._due: list[_Due] = []  # A heap.

    async def poll(self) -> int:
        """Post the sends that are due, and return how many were posted."""
        if not self.consensus.status().ready:
            self._log.forget()
            self._due.clear()
            return 0
        for sent in await self._log.poll():
            due_ns = _window_left_ns(record := sent.record, sent.timestamp_ns, self.time_ns()) + self.monotonic_ns()
            heapq.heappush(self._due, (due_ns, sent.payment_id, int(record["legs"]), 0, sent.has_wait))
        posted = 0
        while due := self._take_due():
            try:
                posted += await self._post(due)
            except ServiceError as error:
                _log.warning(
                    "could not post sends whose stop window has ended, and will try again: %s", type(error).__name__
                )
                for one in due:
                    heapq.heappush(self._due, one)
                break
        return posted

    def _take_due(self) -> list[_Due]:
        now_ns = self.monotonic_ns()
        due: list[_Due] = []
        while self._due and self._due[0][0] <= now_ns and len(due) < POSTS_IN_ENTRY_MAX:
            due.append(heapq.heappop(self._due))
        return due

    async def _post(self, due: Sequence[_Due]) -> int:
        packed = [self._chain(*one[1:]) for one in due]
        statuses = (await self.admission.submit(transfers=b"".join(packed))).replies["status"].tolist()
        posted = at = 0
        for (when, payment_id, legs, tries, has_wait), chain in zip(due, packed, strict=True):
            leg_statuses = statuses[at : at + len(chain) // TRANSFER.itemsize]
            at += len(leg_statuses)
            posted += not leg_statuses[0]
            # Else it was stopped.
            if any(status in _USED for status in leg_statuses) and self._still_waits(payment_id):
                heapq.heappush(self._due, (when, payment_id, legs, tries + 1, has_wait))
        return posted

    def _chain(self, payment_id: int, legs: int, tries: int, has_wait: bool) -> bytes:
        chain = pack_stop_end(payment_id, legs, stopped=False, number=tries)
        stored = self._history.payment(payment_id) if has_wait else None
        return chain if stored is None else waits.with_reservation(self.store, chain, stored.transfers, tries)

    def _still_waits(self, payment_id: int) -> bool:
        stored = self._history.payment(payment_id)
        return stored is not None and self._history.end(stored) == layout.ACTIVE
