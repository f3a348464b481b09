"""Pricing: sets each payment's fee from the tariff in force, and checks it against the fee that was quoted."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu_client.currencies import BY_NUMBER
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_IN
from node.payments.kinds import Agent
from node.payments.tariffs import Tariff
from node.service.accounts.customer_records import CUSTOMER
from node.service.payments.history import payment_id_of
from node.service.payments.order import NOT_PRICED, OK, Order
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView

DEPOSITS_WALK_MAX = 200  # Transfers scanned in one account's day.
NEW_CUSTOMER_DAYS = 30
BEARER_IS_CHOSEN = frozenset({PaymentKind.PAY_BILL, PaymentKind.PAY_TILL})  # The merchant chooses who pays the fee.


def earned_commission_minor(
    view: LedgerView, tariff: Tariff, kind: PaymentKind, agent: int, payee: int, amount_minor: int, now_ns: int
) -> int:
    """Return what today's earlier deposits have earned, which is deducted from a deposit's commission.

    A deposit made in pieces must earn no more than one deposit. Splitting would otherwise pay, because the customer is
    charged only once, on withdrawal. So all deposits by one agent to one account in a local day together earn the
    commission of the largest. The commission of their sum would not work: a small piece that lifts the sum into the
    next band would keep its reward after the large piece is reversed.

    An agent could instead split a deposit over many SIM cards and collect the money by free sends. If the `customers`
    document sets `pool_deposit_commissions`, the accounts that an agent can create at will count as one account. These
    are accounts whose ID nobody has seen, and accounts that this agent registered in the last NEW_CUSTOMER_DAYS days.

    A fully reversed deposit is left out. After DEPOSITS_WALK_MAX transfers, a deposit of the full amount is assumed,
    because pieces could be hidden behind other transfers.
    """
    settings = view.customer_settings[BY_NUMBER[tariff.ledger].letters]()
    is_pooled = settings.pool_deposit_commissions and _is_unproven(view, agent, now_ns, payee)
    since_ns, largest_minor = tariff.clock.midnight_ns(now_ns), 0
    if not is_pooled and view.store.columns.item(payee, LAST_IN) < since_ns:
        return 0
    deposits = view.store.principals_from(agent, agent if is_pooled else payee, since_ns, DEPOSITS_WALK_MAX)
    if deposits is None:
        return tariff.commission_minor(kind, amount_minor)
    for transfer in map(view.store.transfer_at, deposits):
        minor, to = int(transfer.record["amount_minor"]), int(transfer.record["credit_account"])
        counts = minor > largest_minor and (to == payee or (is_pooled and _is_unproven(view, agent, now_ns, to)))
        if counts and view.history.returned_minor(payment_id_of(transfer)) < minor:
            largest_minor = min(minor, amount_minor)
        if largest_minor == amount_minor:
            break
    return tariff.commission_minor(kind, largest_minor) if largest_minor else 0


def _is_unproven(view: LedgerView, agent: int, now_ns: int, account: int) -> bool:
    """Return whether this agent could have invented the account's holder."""
    customer = CUSTOMER.read(view.store, account)
    if customer is None:  # An operator opened the account.
        return False
    is_new = now_ns < customer.register_time_ns + NEW_CUSTOMER_DAYS * DAY_S * NS
    return not customer.id_was_seen or (is_new and customer.agent_account == agent)


def price_all(view: LedgerView, payments: Sequence[StagedPayment], now_ns: int) -> None:
    tariffs = {ledger: view.tariffs.in_force(ledger, now_ns) for ledger in {one.order.ledger for one in payments}}
    for one in payments:
        if one.order.terms.is_priced:
            one.price_refusal = _price(view, one, tariffs[one.order.ledger], now_ns)


def priced(view: LedgerView, order: Order, now_ns: int) -> StagedPayment:
    payment = StagedPayment(order)
    price_all(view, [payment], now_ns)
    return payment


def _price(view: LedgerView, payment: StagedPayment, tariff: Tariff | None, now_ns: int) -> PaymentStatus:
    order = payment.order
    kind, promise = order.terms.priced_as or order.terms.kind, order.promise
    if tariff is None or kind not in tariff.tables:
        return PaymentStatus.TARIFF_MISSING
    payment.tariff_version = tariff.version
    if not order.posting.first_id:  # A payment that answers a request or an API order has no mistyped payee to stop.
        payment.stop_s = tariff.tables[kind].stop_s
    bearer = view.parties.bearer(order.payee_account) if kind in BEARER_IS_CHOSEN else ""
    if (fee := tariff.fee(kind, order.amount_minor, bearer)) is None:
        return PaymentStatus.AMOUNT_OUTSIDE_TARIFF
    if fee.commission_minor and order.terms.agent is Agent.PAYER:
        deposit = order.payer_account, order.payee_account, order.amount_minor
        earned_minor = earned_commission_minor(view, tariff, order.terms.kind, *deposit, now_ns)
        fee = fee._replace(commission_minor=max(fee.commission_minor - earned_minor, 0))
    payment.fee = fee
    if fee.commission_minor and not view.parties.system(order.ledger, "commissions"):
        return PaymentStatus.OPERATOR_ACCOUNT_MISSING
    for tax in fee.taxes + fee.payee_taxes:
        if not view.parties.tax_account(order.ledger, tax.account):
            return PaymentStatus.OPERATOR_ACCOUNT_MISSING
    if promise.quote is not None and promise.quote.fee_minor not in (NOT_PRICED, fee.fee_minor):
        return PaymentStatus.QUOTE_HAS_EXPIRED
    if promise.fee_max_minor is not None and fee.fee_minor > promise.fee_max_minor:
        return PaymentStatus.PRICE_HAS_CHANGED
    return OK
