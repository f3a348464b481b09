"""Lists the payments that a customer can return or ask to have returned, each with a three-digit number.

A ten-character receipt code is hard to type on a keypad, and a customer who paid a wrong number is in a hurry.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.records import asked_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.products.reversals import disputes
from node.products.reversals.orders import WINDOW_S, decide_by_ns, payee_may_be_offered, payer_may_ask
from node.products.reversals.sent_back import sent_back_in
from node.service.accounts.closings import is_closed
from node.service.limits import RECEIVED_SHOWN_MIN, RECENT_WALK_MAX, RETURNABLE_SHOWN_MAX
from node.service.payments.history import id_of, payment_id_of, receipt_text, reference_text
from node.service.payments.holdings import fund_accounts
from node.service.payments.stops import number_of
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment, StoredTransfer

_CODES = (TransferCode.PRINCIPAL, TransferCode.VOUCHER, TransferCode.REVERSAL)
_SAVINGS_WALK_MAX = 16  # enough for a retry to find the reversal that it has just ended
_RECEIVED_CODES = (TransferCode.PRINCIPAL, TransferCode.CONVERTED)
# listed in addition to payments that may have gone to a wrong number
_OTHERS = (PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.REVERSAL)


class PaymentReturns:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._past = view.past
        self._parties = view.parties
        self._time_ns = view.time_ns

    def of_customer(
        self, currency: str, msisdn: str, as_of_ns: int = 0, *, with_received: bool = False
    ) -> list[payments_pb2.Returnable]:
        """List the customer's reversible payments and pending reversals, newest first, then the payments received."""
        account = self._parties.customer(currency, msisdn)
        transfers = list(self._transfers(account)) if account else []
        undecided = (one for one in self._paid(account, transfers) if not self._past.was_left_with_receiver(one))
        own = self._listed(undecided, transfers, as_of_ns, self.described)
        if not with_received:
            return own
        received = self._listed(self._received(account, transfers), transfers, as_of_ns, self._described_as_received)
        if received:  # If two numbers collide, the customer's outgoing payment wins.
            numbers = {number_of(id_of(one)) for one in self._paid(account, transfers)}
            received = [one for one in received if one.number not in numbers]
        own = own[: RETURNABLE_SHOWN_MAX - min(len(received), RECEIVED_SHOWN_MIN)]
        return [*own, *received][:RETURNABLE_SHOWN_MAX]

    def _listed(
        self, candidates: Iterable[StoredPayment], transfers: Sequence[StoredTransfer], as_of_ns: int,
        describe: Callable[[StoredPayment, int], payments_pb2.Returnable],
    ) -> list[payments_pb2.Returnable]:  # fmt: skip
        found: dict[int, payments_pb2.Returnable] = {}
        for stored in candidates:
            left_minor = self._left_minor(stored, transfers)
            if left_minor > 0 and not 0 < as_of_ns < stored.timestamp_ns:
                shown = describe(stored, left_minor)
                found.setdefault(shown.number, shown)  # If two numbers collide, the newer payment wins.
            if len(found) == RETURNABLE_SHOWN_MAX:
                break
        return list(found.values())

    def numbered(self, currency: str, msisdn: str, number: int) -> bytes:
        """Return the ID of the payment with this number, or b"". Reversed payments are included, so a retry finds its
        own.
        """
        account = self._parties.customer(currency, msisdn)
        if not account:
            return b""
        found = chain(self._paid(account, self._transfers(account)), self._received(account, self._transfers(account)))
        return next((_public_id(one) for one in found if number_of(id_of(one)) == number), b"")

    def _paid(self, account: int, transfers: Iterable[StoredTransfer]) -> Iterator[StoredPayment]:
        """Yield pending reversals of savings, then the reversible payments and reversals, newest first."""
        funds = fund_accounts(self._store, account)
        _, *savings = funds
        of_savings = (one for each in savings for one in islice(self._past.transfers(each), _SAVINGS_WALK_MAX))
        for transfer in chain(*map(self._pending_reversals, savings), transfers, of_savings):
            record = transfer.record
            if int(record["debit_account"]) not in funds or int(record["code"]) not in _CODES:
                continue
            stored = self._past.payment(payment_id_of(transfer))
            if stored is not None and (int(stored.record["kind"]) in _OTHERS or payer_may_ask(stored)):
                yield stored

    def _received(self, account: int, transfers: Iterable[StoredTransfer]) -> Iterator[StoredPayment]:
        for transfer in transfers:
            record = transfer.record
            if int(record["credit_account"]) == account and int(record["code"]) in _RECEIVED_CODES:
                stored = self._past.payment_of(transfer)
                if stored is not None and payee_may_be_offered(stored):
                    yield stored

    def _transfers(self, account: int) -> Iterator[StoredTransfer]:
        """Yield the account's last `RECENT_WALK_MAX` transfers, then any older pending reversals.

        A shop can have that many sales in a day, which would otherwise hide a pending reversal.
        """
        oldest = 0
        for transfer in islice(self._past.transfers(account), RECENT_WALK_MAX):
            oldest = reference_of(transfer.position, transfer.offset)
            yield transfer
        yield from (one for one in self._pending_reversals(account) if reference_of(one.position, one.offset) < oldest)

    def _pending_reversals(self, account: int) -> Iterator[StoredTransfer]:
        waiting = self._store.waiting_references((TransferCode.REVERSAL,), debit_account=account)[-RECENT_WALK_MAX:]
        yield from map(self._store.transfer_at, reversed(waiting))

    def _left_minor(self, stored: StoredPayment, transfers: Sequence[StoredTransfer]) -> int:
        """Return how much of the payment can still be returned."""
        record = stored.record
        amount_minor = int(record["amount_minor"])
        if int(record["kind"]) == PaymentKind.REVERSAL or int(record["status"]) == PaymentStatus.VOUCHER_WAITS:
            return amount_minor if self._past.end(stored) == layout.ACTIVE else 0
        if self._time_ns() > stored.timestamp_ns + WINDOW_S * 1_000_000_000 or not self._past.moved(stored):
            return 0
        received, payer = self._past.received(stored), int(self._past.paid_by(stored).record["payer_account"])
        if is_closed(self._store, payer) or is_closed(self._store, received.account):
            return 0
        left_minor = received.amount_minor - self._past.reversals(id_of(stored))[1]
        back = sent_back_in(self._past, stored, transfers) if left_minor > 0 else None
        return left_minor - (back.amount_minor if back is not None else 0)

    def _described_as_received(self, stored: StoredPayment, left_minor: int) -> payments_pb2.Returnable:
        shown = self.described(stored, left_minor)
        shown.other_name, shown.other_number = self._parties.shown(
            int(self._past.paid_by(stored).record["payer_account"])
        )
        shown.is_received = True
        return shown

    def described(self, stored: StoredPayment, left_minor: int) -> payments_pb2.Returnable:
        record = stored.record
        is_voucher = int(record["kind"]) == PaymentKind.SEND_TO_UNREGISTERED
        number = reference_text(stored) if is_voucher else self._parties.shown(int(record["payee_account"]))[1]
        return payments_pb2.Returnable(
            number=number_of(id_of(stored)),
            other_name=number if is_voucher else self._parties.name_of(int(record["payee_account"])),
            amount_minor=left_minor,
            is_asked=int(record["kind"]) == PaymentKind.REVERSAL,
            pay_time_ns=stored.timestamp_ns,
            other_number=number,
            expire_time_ns=decide_by_ns(stored),
            is_disputed=disputes.time_ns(self._store, stored) > 0,
            receipt=receipt_text(self._store, stored),
        )


def _public_id(stored: StoredPayment) -> bytes:
    return asked_id(stored.record).to_bytes(16, "big")
