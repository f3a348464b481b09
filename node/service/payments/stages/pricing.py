"""Pricing: sets each payment's fee from the tariff in force, and checks it against the fee that was quoted."""

from __future__ import annotations

from collections.abc import Sequence, Set

from msgspec import Struct

from kibubu_client.currencies import BY_NUMBER
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_IN
from node.payments.kinds import Agent
from node.payments.tariffs import Tariff
from node.service.accounts.customer_records import CUSTOMER
from node.service.payments.order import NOT_PRICED, OK, Order
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView
from node.storage.books.payments_made import Principal

DEPOSITS_WALK_MAX = 200  # Transfers scanned in one account's day.
NEW_CUSTOMER_DAYS = 30
BEARER_IS_CHOSEN = frozenset({PaymentKind.PAY_BILL, PaymentKind.PAY_TILL})  # The merchant chooses who pays the fee.


class Deposit(Struct, frozen=True, gc=False):
    tariff: Tariff
    kind: PaymentKind
    agent: int
    payee: int
    amount_minor: int


def earned_commissions_minor(view: LedgerView, deposits: Sequence[Deposit], now_ns: int) -> list[int]:
    """Return for each deposit what today's applied deposits have earned, which is deducted from its commission.

    The deposits of one call do not count against each other, so their agents must differ.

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
    earned_minor = [0] * len(deposits)
    if not (scans := _scans(view, deposits, now_ns)):
        return earned_minor
    found = view.store.principals_from([*scans.values()], DEPOSITS_WALK_MAX)
    # The newest deposit of a scan usually decides, so only those are looked up together.
    known_unreversed = view.history.never_reversed([earlier[0].payment_id for earlier in found if earlier])
    for at, earlier in zip(scans, found, strict=True):
        one = deposits[at]
        largest_minor = (
            one.amount_minor if earlier is None else _largest_minor(view, one, earlier, known_unreversed, now_ns)
        )
        earned_minor[at] = one.tariff.commission_minor(one.kind, largest_minor) if largest_minor else 0
    return earned_minor


def _scans(view: LedgerView, deposits: Sequence[Deposit], now_ns: int) -> dict[int, tuple[int, int, int]]:
    """Return a scan (agent, account and start of the day), by the index of each deposit that needs one."""
    tariffs, scans = {one.tariff.ledger: one.tariff for one in deposits}, {}  # One is in force for each ledger.
    settings = {ledger: view.customer_settings[BY_NUMBER[ledger].letters]() for ledger in tariffs}
    midnights_ns = {ledger: tariff.clock.midnight_ns(now_ns) for ledger, tariff in tariffs.items()}
    credited_ns = view.store.columns[[one.payee for one in deposits], LAST_IN].tolist()
    for at, one in enumerate(deposits):
        since_ns = midnights_ns[one.tariff.ledger]
        if settings[one.tariff.ledger].pool_deposit_commissions and _is_unproven(view, one.agent, now_ns, one.payee):
            scans[at] = one.agent, one.agent, since_ns
        elif credited_ns[at] >= since_ns:
            scans[at] = one.agent, one.payee, since_ns
    return scans


def _largest_minor(
    view: LedgerView, deposit: Deposit, earlier: Sequence[Principal], known_unreversed: Set[int], now_ns: int
) -> int:
    """Return the largest earlier amount that counts, up to this deposit's. Only a pooled scan finds other payees."""
    largest_minor = 0
    for one in earlier:
        counts = one.amount_minor > largest_minor and (
            one.payee == deposit.payee or _is_unproven(view, deposit.agent, now_ns, one.payee)
        )
        if counts and (
            one.payment_id in known_unreversed or view.history.returned_minor(one.payment_id) < one.amount_minor
        ):
            largest_minor = min(one.amount_minor, deposit.amount_minor)
        if largest_minor == deposit.amount_minor:
            break
    return largest_minor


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
        deposit = Deposit(tariff, order.terms.kind, order.payer_account, order.payee_account, order.amount_minor)
        (earned_minor,) = earned_commissions_minor(view, [deposit], now_ns)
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
