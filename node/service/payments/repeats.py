"""Detects duplicate payments: the same payer, payee and amount within minutes, under another ID.

Accounts are compared, so the format of a phone number does not matter. Of two concurrent duplicates, the second waits
for the first (scheduling.py): a customer's payments share the account lock, and those of a business share a RepeatKey.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from itertools import islice

import numpy as np
import numpy.typing as npt
from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.features import COUNT_1H, IN, OUT
from node.ledger.history import Int64s
from node.ledger.records import asked_id
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.ledger.usage import LAST_OUT
from node.service.accounts.sub_accounts import OWN_MOVE
from node.service.limits import NAMES_REMEMBERED_MAX, REPEAT_WALK_MAX, REPEAT_WINDOW_S, REPEAT_WINDOW_S_MAX
from node.service.payments.history import PaymentHistory, id_of, receipt_text, whole_reference
from node.service.payments.order import Order
from node.service.payments.repeat_index import RepeatIndex
from node.service.records.codecs import DECIMAL, NUMBER_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

RepeatKey = tuple[int, int, int]  # Payer, payee and amount.
REPEAT_RULE = RecordType("repeat-rule", NUMBER_KEY, DECIMAL)  # An account's duplicate window, in seconds.
REPEATED = PaymentStatus.SAME_PAYMENT_WAS_JUST_MADE
RECORDED_AS = PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT
"""The log stores REPEATED as this status, which nodes of earlier releases can read.

It has the same GSMA code, and is never logged for another reason.
"""
_CUSTOMER, _REFUND = int(AccountKind.CUSTOMER), PaymentKind.REFUND
# These kinds cannot be paid twice, or have their own duplicate check and nobody who could confirm a repeat.
_NOT_CHECKED = frozenset({PaymentKind.REVERSAL, PaymentKind.REDEEM_VOUCHER, PaymentKind.BULK_PAYOUT})


def bill_account(reference: str) -> str:
    """Normalise a bill account for comparison."""
    return "".join(reference.split()).casefold()


class Repeats:
    def __init__(self, store: LedgerStore, history: PaymentHistory) -> None:
        self._store = store
        self._history = history
        self._rules_s: dict[int, int] = {}  # Cached by account until any rule changes.
        self._rules_version = -1

    @cached_property
    def _index(self) -> RepeatIndex:
        return RepeatIndex(self._store)

    def rule_s(self, account: int, account_kind: int) -> int:
        """Return the duplicate window that a business has set, or 0 if it has none."""
        if account_kind == _CUSTOMER:
            return 0
        version = self._store.kind_version(REPEAT_RULE.name)
        if self._rules_version != version or len(self._rules_s) >= NAMES_REMEMBERED_MAX:
            self._rules_s, self._rules_version = {}, version
        if account not in self._rules_s:
            self._rules_s[account] = REPEAT_RULE.read_or_empty(self._store, account)
        return self._rules_s[account]

    def key_of(self, order: Order) -> RepeatKey | None:
        """Return the key that a business's order shares with its duplicates, or None if they may run concurrently."""
        kind = self._store.columns.item(order.payer_account, Column.KIND)
        if kind == _CUSTOMER or not order.terms.moves_money or not self._window_s(order, kind):
            return None
        return order.payer_account, order.payee_account, order.amount_minor

    def _window_s(self, order: Order, payer_kind: int) -> int:
        if order.terms.kind in _NOT_CHECKED:
            return 0
        return max(self.rule_s(order.payer_account, payer_kind), REPEAT_WINDOW_S if order.refuses_repeat else 0)

    def is_refused(self, order: Order, payer_kind: int, now_ns: int) -> bool:
        window_s = self._window_s(order, payer_kind)
        return window_s > 0 and any(self._same(order, now_ns - window_s * NS, order.known_until_ns))

    def is_surely_first(self, keys: Int64s, since_ns: int) -> npt.NDArray[np.bool_]:
        """Return for each row, a RepeatKey, whether there was certainly no such payment since `since_ns`."""
        return self._index.lacks(keys, since_ns)

    def to_quote(self, order: Order, payment: payments_pb2.Payment, now_ns: int) -> payments_pb2.EarlierPayment | None:
        """Return an earlier identical payment for a quote to warn about. The quoted payment itself does not count."""
        if order.terms.kind in _NOT_CHECKED:
            return None
        payer, as_of_ns = order.payer_account, payment.as_of_ns
        window_s = max(self.rule_s(payer, self._store.columns.item(payer, Column.KIND)), REPEAT_WINDOW_S)
        began_ns = min(max(as_of_ns or now_ns, now_ns - REPEAT_WINDOW_S_MAX * NS), now_ns)
        for stored in self._same(order, began_ns - window_s * NS):
            is_own = asked_id(stored.record) == int.from_bytes(payment.payment_id, "big")
            if not is_own and (not as_of_ns or stored.timestamp_ns <= as_of_ns):
                return self._described(stored)
        return None

    def add_earlier(self, outcome: payments_pb2.Outcome, order: Order) -> None:
        """Add the earlier payment to the refusal of its duplicate."""
        for stored in self._same(order, outcome.timestamp_ns - REPEAT_WINDOW_S_MAX * NS):
            if stored.position < outcome.position:
                outcome.earlier.CopyFrom(self._described(stored))
                return

    def _described(self, stored: StoredPayment) -> payments_pb2.EarlierPayment:
        receipt, waits = receipt_text(self._store, stored), self._history.end(stored) == layout.ACTIVE
        return payments_pb2.EarlierPayment(receipt=receipt, pay_time_ns=stored.timestamp_ns, waits=waits)

    def _same(self, order: Order, since_ns: int, known_until_ns: int = 0) -> Iterator[StoredPayment]:
        """Yield the earlier payments that this order duplicates, newest first."""
        first_ns = max(since_ns, known_until_ns + 1)
        # The account's row holds the time of its last outgoing payment, except for refunds and moves of savings.
        if (
            self._store.columns.item(order.payer_account, LAST_OUT) < first_ns
            and order.terms.kind is not _REFUND
            and order.terms.code is not OWN_MOVE
        ):
            return
        newest = self._index.newest(order.payer_account, order.payee_account, order.amount_minor, since_ns)
        if newest == 0:
            return
        for transfer in islice(self._candidates(order, newest), REPEAT_WALK_MAX):
            if transfer.timestamp_ns < first_ns:
                return
            stored = self._history.payment_of(transfer) if _is_between(transfer, order) else None
            if stored is not None and self._is_same(stored, order) and self._counts(stored):
                yield stored

    def _candidates(self, order: Order, newest: int | None) -> Iterator[StoredTransfer]:
        """Return the transfers of the less active party, starting at the index's hit if it matches."""
        sides = (order.payer_account, order.payee_account)
        account = min(sides, key=lambda one: int(self._store.columns[one, [OUT + COUNT_1H, IN + COUNT_1H]].sum()))
        if newest:
            transfer = self._store.transfer_at(newest)
            if _is_between(transfer, order) and not transfer.outcome["status"] and not transfer.outcome["flags"]:
                return self._store.history(account, newest)
        return self._history.transfers(account)

    def _is_same(self, stored: StoredPayment, order: Order) -> bool:
        kind, terms = int(stored.record["kind"]), order.terms
        if int(stored.record["amount_minor"]) != order.amount_minor or kind == PaymentKind.REVERSAL:
            return False
        earlier = whole_reference(self._store, stored)
        reference = order.whole_reference or order.reference.decode(errors="replace")
        if terms.payee_key == "paybill":
            return bill_account(earlier) == bill_account(reference)
        return earlier == reference or not (terms.reference_is_payee or terms.reference_is_payment)

    def _counts(self, stored: StoredPayment) -> bool:
        """Return whether the payment's money is reserved, or was posted and not fully reversed."""
        if not self._history.moved(stored):
            return self._history.end(stored) == layout.ACTIVE
        return self._history.returned_minor(id_of(stored)) < self._history.received(stored).amount_minor


def _is_between(transfer: StoredTransfer, order: Order) -> bool:
    sides = int(transfer.record["debit_account"]), int(transfer.record["credit_account"])
    return (sides[::-1] if order.terms.moves_to_payer else sides) == (order.payer_account, order.payee_account)
