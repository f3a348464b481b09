"""Limits an agent's commission, so that a deposit made in pieces earns no more than one deposit.

Splitting would otherwise pay, because the customer is charged only once, on withdrawal. So all deposits by one agent to
one account in a local day together earn the commission of the largest. The commission of their sum would not work: a
small piece that lifts the sum into the next band would keep its reward after the large piece is reversed.

An agent could instead split a deposit over many SIM cards and collect the money by free sends. If the `customers`
document sets `pool_deposit_commissions`, the accounts that an agent can create at will count as one account. These are
accounts whose ID nobody has seen, and accounts that this agent registered in the last NEW_CUSTOMER_DAYS days.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from kibubu_client.currencies import BY_NUMBER
from node.ledger.statuses import TransferCode
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_IN
from node.payments.tariffs import Fee, Tariff
from node.service.accounts.customer_records import CUSTOMER
from node.service.payments.history import payment_id_of
from node.service.payments.order import Order
from node.service.payments.view import LedgerView

WALK_MAX = 200  # Transfers read from one account's day. Each takes the leader a tenth of a millisecond.
NEW_CUSTOMER_DAYS = 30


def paid_as_one(view: LedgerView, order: Order, fee: Fee, tariff: Tariff, now_ns: int) -> Fee:
    """Return the fee with its commission reduced by what today's earlier deposits have earned."""
    agent, payee, since_ns = order.payer_account, order.payee_account, tariff.clock.midnight_ns(now_ns)
    settings = view.customer_settings[BY_NUMBER[order.ledger].letters]()
    is_pooled = partial(_is_unproven, view, agent, now_ns)
    if settings.pool_deposit_commissions and is_pooled(payee):
        largest_minor = _largest_since(view, order, since_ns, agent, is_pooled)
    elif int(view.store.columns[payee, LAST_IN]) >= since_ns:
        largest_minor = _largest_since(view, order, since_ns, payee, lambda account: account == payee)
    else:
        largest_minor = 0
    earned_minor = tariff.commission_minor(order.terms.kind, largest_minor) if largest_minor else 0
    return fee._replace(commission_minor=max(fee.commission_minor - earned_minor, 0))


def _is_unproven(view: LedgerView, agent: int, now_ns: int, account: int) -> bool:
    """Return whether this agent could have invented the account's holder."""
    customer = CUSTOMER.read(view.store, account)
    if customer is None:  # An operator opened the account.
        return False
    is_new = now_ns < customer.register_time_ns + NEW_CUSTOMER_DAYS * DAY_S * NS
    return not customer.id_was_seen or (is_new and customer.agent_account == agent)


def _largest_since(
    view: LedgerView, order: Order, since_ns: int, walked_account: int, counts: Callable[[int], bool]
) -> int:
    """Return the agent's largest earlier deposit to an account that `counts`, up to the order's own amount.

    A fully reversed deposit is left out. If `walked_account` has more than WALK_MAX transfers, a deposit of the full
    amount is assumed, because pieces could be hidden behind other transfers.
    """
    largest_minor = 0
    for walked, transfer in enumerate(view.past.transfers(walked_account)):
        if transfer.timestamp_ns < since_ns or largest_minor >= order.amount_minor:
            break
        if walked == WALK_MAX:
            return order.amount_minor
        record, minor = transfer.record, int(transfer.record["amount_minor"])
        is_piece = int(record["debit_account"]) == order.payer_account and int(record["code"]) == TransferCode.PRINCIPAL
        is_larger = is_piece and minor > largest_minor and counts(int(record["credit_account"]))
        if is_larger and view.past.returned_minor(payment_id_of(transfer)) < minor:
            largest_minor = minor
    return min(largest_minor, order.amount_minor)
