"""What a phone may give back or ask back, each by a number of three digits: the ten letters and digits of a receipt are
hard to type with a keypad, and who sent to a wrong number is in a hurry."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.records import asked_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.service.limits import RECENT_WALK_MAX, RETURNABLE_SHOWN_MAX
from node.service.payments import disputes
from node.service.payments.kinds.reversals import WINDOW_S, decide_by_ns, payer_may_ask
from node.service.payments.past import id_of, payment_id_of, receipt_text, reference_text
from node.service.payments.stops import number_of
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment, StoredTransfer

_CODES = (TransferCode.PRINCIPAL, TransferCode.VOUCHER, TransferCode.REVERSAL)
_OTHERS = (PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.REVERSAL)  # beside what was paid to a wrong number


class PaymentReturns:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._past = view.past
        self._parties = view.parties
        self._time_ns = view.time_ns

    def of_customer(self, currency: str, msisdn: str, as_of_ns: int = 0) -> list[payments_pb2.Returnable]:
        """Newest first."""
        found: dict[int, payments_pb2.Returnable] = {}
        for stored in self._candidates(self._parties.customer(currency, msisdn)):
            left_minor = self._left_minor(stored)
            if left_minor > 0 and not 0 < as_of_ns < stored.timestamp_ns:
                shown = self.described(stored, left_minor)
                found.setdefault(shown.number, shown)  # of two with the same number the newer one is meant
            if len(found) == RETURNABLE_SHOWN_MAX:
                break
        return list(found.values())

    def numbered(self, currency: str, msisdn: str, number: int) -> bytes:
        """The id of the payment, "" = there is none. Also of one that has been returned: a retry must find it."""
        found = self._candidates(self._parties.customer(currency, msisdn))
        return next((_public_id(one) for one in found if number_of(id_of(one)) == number), b"")

    def _candidates(self, account: int) -> Iterator[StoredPayment]:
        """What this account has paid, and what of it others have had reserved, newest first."""
        for transfer in self._transfers(account) if account else ():
            record = transfer.record
            if int(record["debit_account"]) != account or int(record["code"]) not in _CODES:
                continue
            stored = self._past.payment(payment_id_of(transfer))
            if stored is not None and (int(stored.record["kind"]) in _OTHERS or payer_may_ask(stored)):
                yield stored

    def _transfers(self, account: int) -> Iterator[StoredTransfer]:
        """The last RECENT_WALK_MAX, then older reversals that still wait: a shop has that many sales in a day."""
        oldest = 0
        for transfer in islice(self._past.transfers(account), RECENT_WALK_MAX):
            oldest = reference_of(transfer.position, transfer.offset)
            yield transfer
        waiting = self._store.waiting_references((TransferCode.REVERSAL,), debit_account=account)[-RECENT_WALK_MAX:]
        yield from (self._store.transfer_at(reference) for reference in reversed(waiting) if reference < oldest)

    def _left_minor(self, stored: StoredPayment) -> int:
        """What can still go back of it."""
        record = stored.record
        amount_minor = int(record["amount_minor"])
        if int(record["kind"]) == PaymentKind.REVERSAL or int(record["status"]) == PaymentStatus.VOUCHER_WAITS:
            return amount_minor if self._past.end(stored) == layout.ACTIVE else 0
        if self._time_ns() > stored.timestamp_ns + WINDOW_S * 1_000_000_000 or not self._past.moved(stored):
            return 0
        return amount_minor - self._past.reversals(id_of(stored))[1]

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
