"""What an agent earns for a deposit. In pieces it must not earn more than in one: else an agent and a customer would
live on splitting, for the money costs its fee once, when it leaves again.

So all that one agent deposits to one account within a local day earns the commission of the largest piece. That of
their sum would not do: a small piece that lifts the sum into the next band keeps its reward when the large one is
given back.

An agent could split a deposit over many SIM cards instead, and collect the money again by free sends. So where the
`customers` document sets `pool_deposit_commissions`, the accounts that an agent can create at will count as one
account: those whose ID nobody has seen, and those that this agent has registered in the last NEW_CUSTOMER_DAYS days.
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

WALK_MAX = 200  # of one account's transfers of the day: each takes the leader a tenth of a millisecond
NEW_CUSTOMER_DAYS = 30


def paid_as_one(view: LedgerView, order: Order, fee: Fee, tariff: Tariff, now_ns: int) -> Fee:
    """The fee with the commission that is left for this piece."""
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
    """Returns whether this agent could have made the account's holder up."""
    customer = CUSTOMER.read(view.store, account)
    if customer is None:  # an operator has opened it
        return False
    is_new = now_ns < customer.register_time_ns + NEW_CUSTOMER_DAYS * DAY_S * NS
    return not customer.id_was_seen or (is_new and customer.agent_account == agent)


def _largest_since(
    view: LedgerView, order: Order, since_ns: int, walked_account: int, counts: Callable[[int], bool]
) -> int:
    """Returns the agent's largest earlier deposit to an account that `counts`, up to the order's own amount.

    A deposit that has gone back whole is left out. Beyond WALK_MAX transfers of `walked_account` one is assumed, or
    pieces could be hidden behind other transfers.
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
