"""Lists and stops the sends that are still in their stop window, and the payments that wait before a partner.

Under a tariff with `stop_s`, a send reserves its money without a time-out. A stop voids it, or stop_window_job.py posts
it when the window ends. Both use the same transfer IDs, so the ledger accepts only the first. A stop is accepted until
the send is posted, even after the window has ended.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.records import OutcomeFlag, asked_id
from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.gsma import gsma_error
from node.payments.plan import pack_stop_end, stop_end_id
from node.service.limits import STOPPABLE_SHOWN_MAX
from node.service.payments import waits
from node.service.payments.history import id_of, payment_id_of, receipt_text
from node.service.payments.outside import outside_party
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError
from node.storage.books.ledger_store import LedgerStore, StoredPayment

_Response = payments_pb2.StopPaymentResponse
_NUMBERS = 900  # There are this many three-digit numbers.
_LEFT_MS_MAX = (1 << 32) - 1
LOOKED_AT_MAX = 100  # The most open reservations, and the most recent transfers, that are read for one payer.


class PartnerStops:
    """The product that sends payments to partners sets `cancel`, which returns whether the payer gets a refund."""

    def __init__(self, store: LedgerStore) -> None:
        self.cancel: Callable[[StoredPayment], Awaitable[bool]] | None = None


class PaymentStops:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._past = view.past
        self._parties = view.parties
        self._time_ns = view.time_ns
        self._partners = view.cached(PartnerStops)

    async def stop(self, request: payments_pb2.StopPaymentRequest, admission: Admission) -> _Response:
        """Stop the payment that the request names by ID or by short number. Raises a ServiceError."""
        account = self._parties.customer(request.currency, request.payer_msisdn)
        if not account:
            return _response(PaymentStatus.PAYER_NOT_FOUND)
        stored = self._past.named(request.payment_id) if request.payment_id else self._numbered(account, request.number)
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
        was_refunded = self._past.end(stored) == layout.VOIDED
        if self._partners.cancel is None or not await self._partners.cancel(stored):
            return _response(PaymentStatus.CANNOT_BE_STOPPED)  # TOO_LATE_TO_STOP would suggest a reversal.
        end = self._past.ending(stored)
        return _response(PaymentStatus.OK, position=end.position if end is not None else 0, duplicate=was_refunded)

    async def _void(self, stored: StoredPayment, admission: Admission) -> _Response:
        payment_id = id_of(stored)
        tries = self._past.tries(lambda number: stop_end_id(payment_id, number))
        if self._past.end(stored) == layout.ACTIVE:
            packed = pack_stop_end(payment_id, len(stored.legs), stopped=True, number=tries)
            replies = (await admission.submit(transfers=packed)).replies
            if not int(replies["status"][0]):
                duplicate = bool(int(replies["flags"][0]) & OutcomeFlag.DUPLICATE)
                return _response(PaymentStatus.OK, position=int(replies["position"][0]), duplicate=duplicate)
        end = self._past.end(stored)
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
        if not is_stoppable(stored) or self._past.end(stored) != layout.ACTIVE:
            return 0
        if due_ns := waits.due_ns(self._store, stored):
            return min(max(due_ns - self._time_ns(), 0) // 1_000_000, _LEFT_MS_MAX)
        stop_ns = int(stored.record["stop_s"]) * 1_000_000_000
        left_ns = stored.timestamp_ns + stop_ns - self._time_ns()
        return min(max(left_ns, 0), stop_ns) // 1_000_000  # The log's clock may be ahead of this node's.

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
        for transfer in self._store.statement(account, 0, LOOKED_AT_MAX):
            if int(transfer.record["code"]) in (TransferCode.STOP_END, TransferCode.PROVIDER_END):
                payment_id = payment_id_of(transfer)
                if number_of(payment_id) == number:
                    return self._past.payment(payment_id)
        return None

    def _waiting(self, account: int) -> list[StoredPayment]:
        """Return the payer's stoppable sends, newest first."""
        found: list[StoredPayment] = []
        references = self._store.waiting_references((TransferCode.PRINCIPAL,), debit_account=account, timed=False)
        for reference in references[: -LOOKED_AT_MAX - 1 : -1]:
            transfer = self._store.transfer_at(reference)
            stored = self._past.payment(payment_id_of(transfer))
            if stored is not None and is_stoppable(stored):
                found.append(stored)
            if len(found) == STOPPABLE_SHOWN_MAX:
                break
        return found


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
