"""Stores standing orders, and derives their state. Only the batches of the operations' writer change them."""

from __future__ import annotations

from kibubu.ledger.v1.ledger_pb2 import TaxAmount
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.country_clock import clock_of
from kibubu_client.phones import normalised
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.plan import content_hash
from node.payments.tariffs import Fee
from node.products.savings.public import SAVE
from node.products.standing_orders import orders, rules
from node.products.standing_orders.terms import settings_now
from node.service import sources
from node.service.accounts.status import is_closed
from node.service.operations.paging import ALL_TIME, appended
from node.service.operations.stored import Draft
from node.service.payments.order import OK
from node.service.payments.stages.intake import order_to_quote
from node.service.payments.stages.pricing import priced
from node.service.payments.stages.validation import refusal_before_pin
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, NUMBER_KEY, TEXT, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType, always

ORDER = RecordType("standing-order", TEXT_KEY, versioned_proto(pb.StoredOrder))  # by currency, slot, account, number
LIST = RecordType("standing-order-list", NUMBER_KEY, versioned_proto(pb.OrderList))  # by account
CREATED = RecordType("standing-order-request", BYTES_KEY, TEXT)  # the order that a request created or approved
RUN = RecordType("standing-order-run", TEXT_KEY, versioned_proto(pb.Run))  # by currency; one version for each day
# by currency and day; one version for each finished segment of the day's orders
CURSOR = RecordType("standing-order-cursor", TEXT_KEY, versioned_proto(pb.RunCursor), is_finished=always)

KINDS = (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL, PaymentKind.PAY_BILL, SAVE.kind)
OVER = (pb.ORDER_STATE_CANCELLED, pb.ORDER_STATE_ENDED)
FIRST_NUMBER = 101  # The menu reserves smaller numbers as keys.
ENDED_LISTED_MAX = 10
# These depend on what the payer has spent by the due day, so they do not prevent an order.
_OF_TODAY = (PaymentStatus.DAY_LIMIT_EXCEEDED, PaymentStatus.WEEK_LIMIT_EXCEEDED, PaymentStatus.MONTH_LIMIT_EXCEEDED)


def key_of(stored: pb.StoredOrder) -> str:
    return f"{stored.terms.currency}/{rules.slot_of(stored.terms)}/{stored.account_number:010}/{stored.number}"


class OrderStore:
    """Reads orders from the ledger, or reads and writes them through a batch's `draft`."""

    def __init__(self, view: LedgerView, draft: Draft | None = None) -> None:
        self._view, self.draft = view, draft or Draft(view.store, view.time_ns())

    def today(self, currency: str) -> int:
        return clock_of(currency).day_number(self.draft.now_ns)

    def of_account(self, account: int) -> list[pb.StoredOrder]:
        return [self.draft.read_or_empty(ORDER, key) for key in self.draft.read_or_empty(LIST, account).keys]

    def ever_of(self, account: int) -> list[pb.StandingOrder]:
        """Return every order that the account has had, including those that its list has dropped."""
        keys = {key for listed in appended(self._view.store, LIST, account, ALL_TIME) for key in listed.value.keys}
        orders = sorted((self.draft.read_or_empty(ORDER, key) for key in keys), key=lambda one: one.number)
        return [*map(self.shown, orders)]

    def open_of(self, account: int) -> list[pb.StoredOrder]:
        return [one for one in self.of_account(account) if not self.is_over(one)]

    def by_number(self, account: int, number: int) -> pb.StoredOrder | None:
        return next((one for one in self.of_account(account) if one.number == number), None)

    def created_by(self, request_id: bytes) -> pb.StoredOrder | None:
        key = self.draft.read(CREATED, request_id)
        return None if key is None else self.draft.read(ORDER, key)

    def is_full(self, account: int, currency: str) -> bool:
        """Return whether the customer may not have another order. Unanswered requests do not count."""
        settings = settings_now(self._view, currency)
        approved = sum(one.state != pb.ORDER_STATE_REQUESTED for one in self.open_of(account))
        return settings is None or approved >= settings.orders_max

    def next_day(self, stored: pb.StoredOrder) -> int:
        """Return the next day for which the order can still be paid. After downtime, that day may have passed."""
        return rules.next_due_day(stored.terms, self._from_day(stored))

    def _from_day(self, stored: pb.StoredOrder) -> int:
        today, run = self.today(stored.terms.currency), RUN.read(self._view.store, stored.terms.currency)
        from_day = max(stored.active_from_day, today if run is None else run.day + 1)
        return from_day if stored.state == pb.ORDER_STATE_ACTIVE else today + 1

    def is_over(self, stored: pb.StoredOrder) -> bool:
        has_expired = stored.state == pb.ORDER_STATE_REQUESTED and self.draft.now_ns >= stored.expire_time_ns
        if has_expired or stored.state == pb.ORDER_STATE_CANCELLED:
            return True
        return is_closed(self._view.store, stored.account_number) or not self.next_day(stored)

    def drafted(self, account: int, terms: pb.Terms) -> pb.StoredOrder | PaymentStatus:
        """Return a new order that is not stored yet, or why these terms cannot be paid. The schedule must be valid."""
        if not account:
            return PaymentStatus.PAYER_NOT_FOUND
        settings = settings_now(self._view, terms.currency)
        if settings is None or not settings.orders_max or self._view.parties.kind_of(account) != AccountKind.CUSTOMER:
            return PaymentStatus.TARIFF_MISSING
        if terms.kind not in KINDS:
            return PaymentStatus.KIND_UNKNOWN
        new = pb.StoredOrder(account_number=account, terms=rules.completed_schedule(terms, self.today(terms.currency)))
        if terms.kind == PaymentKind.SEND_MONEY:
            new.terms.payee = normalised(terms.payee, terms.currency)
        status, new.payee_account, fee = self.quote(new)
        new.fee_max_minor = fee.fee_minor
        return status or new

    def quote(self, stored: pb.StoredOrder) -> tuple[PaymentStatus, int, Fee]:
        """Return the refusal that may be shown without the PIN, the payee's account and the fee, as of now."""
        view, now_ns = self._view, self.draft.now_ns
        order = order_to_quote(view, orders.payment_of(view, stored))
        if isinstance(order, PaymentStatus):
            return order, 0, Fee(0, 0)
        price = priced(view, order, now_ns)
        status = refusal_before_pin(view, price, now_ns)
        if stored.payee_account not in (0, order.payee_account):
            status = PaymentStatus.PAYEE_NOT_FOUND
        return OK if status in _OF_TODAY else status, order.payee_account, price.fee

    def state(self, stored: pb.StoredOrder, fee_minor: int) -> pb.OrderState.ValueType:
        """Return the state of an order that is not over, if an instalment costs this fee."""
        is_outdated = fee_minor > stored.fee_max_minor or orders.has_new_credentials(self._view, stored)
        return pb.ORDER_STATE_NEEDS_PIN if stored.state == pb.ORDER_STATE_ACTIVE and is_outdated else stored.state

    def shown(self, stored: pb.StoredOrder) -> pb.StandingOrder:
        fee_minor = (fee := self.quote(stored)[2]).fee_minor
        shown = pb.StandingOrder(
            number=stored.number, terms=stored.terms, payee_name=orders.payee_name(self._view, stored),
            fee_minor=fee_minor, quote_digest=self.shown_digest(stored, fee_minor),
            taxes=[TaxAmount(name=tax.name, amount_minor=tax.amount_minor) for tax in fee.taxes],
        )  # fmt: skip
        if self.is_over(stored):
            shown.state = stored.state if stored.state in OVER else pb.ORDER_STATE_ENDED
        else:
            shown.state, shown.next_day = self.state(stored, fee_minor), self.next_day(stored)
        return shown

    def shown_digest(self, stored: pb.StoredOrder, fee_minor: int) -> int:
        """Return the digest that a PIN approves. For an existing order, it also covers the next due day."""
        return digest_of(stored, fee_minor) ^ (self.next_day(stored) if stored.number else 0)

    def approve(self, stored: pb.StoredOrder, fee_minor: int, credentials: tuple[int, int]) -> None:
        """Activate the order from tomorrow, so that it never pays sooner than the customer could have paid directly.

        An order that was not paused keeps the instalments that are due, as `next_day` has shown.
        """
        if self.state(stored, fee_minor) != pb.ORDER_STATE_ACTIVE:
            stored.active_from_day, stored.approve_time_ns = self._from_day(stored), self.draft.now_ns
            stored.state, stored.fee_max_minor = pb.ORDER_STATE_ACTIVE, fee_minor
            stored.pin_set_ns, stored.sim_swap_s = credentials

    def add(self, new: pb.StoredOrder, request_id: bytes) -> None:
        account = new.account_number
        listed = self.draft.read_or_empty(LIST, account)
        new.order_id, new.number = sources.random_bytes(16), max(listed.last_number + 1, FIRST_NUMBER)
        dropped = [key_of(one) for one in self.of_account(account) if self.is_over(one)][:-ENDED_LISTED_MAX]
        keys = [*(key for key in listed.keys if key not in dropped), key_of(new)]
        self.draft.put(LIST, account, pb.OrderList(keys=keys, last_number=new.number))
        self.remember(new, request_id)
        self.draft.put(ORDER, key_of(new), new)

    def remember(self, stored: pb.StoredOrder, request_id: bytes) -> None:
        self.draft.put(CREATED, request_id, key_of(stored))

    def save(self, stored: pb.StoredOrder) -> None:
        self.draft.put_if_changed(ORDER, key_of(stored), stored)


def digest_of(stored: pb.StoredOrder, fee_minor: int) -> int:
    """Return a short hash of what a confirmation screen shows that the customer did not type."""
    terms, payee = stored.terms, str(stored.payee_account)
    return content_hash(terms.kind, "", payee, fee_minor, terms.currency, str(terms.first_day)) >> 12
