"""What an agent earns for a deposit. In pieces it must not earn more than in one: else an agent and a customer would
live on splitting, for the money costs its fee once, when it leaves again.

So all that one agent deposits to one account within a local day earns the commission of the largest piece. That of
their sum would not do: a small piece that lifts the sum into the next band keeps its reward when the large one is
given back.
"""

from __future__ import annotations

from node.ledger.statuses import TransferCode
from node.ledger.usage import LAST_IN
from node.payments.tariffs import Fee, Tariff
from node.service.payments.order import Order
from node.service.payments.past import payment_id_of
from node.service.payments.view import LedgerView

WALK_MAX = 200  # of the receiver's transfers of the day: each takes the leader a tenth of a millisecond


def paid_as_one(view: LedgerView, order: Order, fee: Fee, tariff: Tariff, now_ns: int) -> Fee:
    """The fee with the commission that is left for this piece."""
    largest_minor = _largest_since(view, order, tariff.clock.midnight_ns(now_ns))
    earned_minor = tariff.commission_minor(order.terms.kind, largest_minor) if largest_minor else 0
    return fee._replace(commission_minor=max(fee.commission_minor - earned_minor, 0))


def _largest_since(view: LedgerView, order: Order, since_ns: int) -> int:
    """The largest earlier piece that has not gone back whole, up to the order's own amount. Beyond WALK_MAX transfers
    one is assumed, or pieces could be hidden behind others."""
    store, payee, largest_minor = view.store, order.payee_account, 0
    if int(store.columns[payee, LAST_IN]) < since_ns:
        return 0
    for walked, transfer in enumerate(store.history(payee, store.newest_move(payee)[1])):
        if transfer.timestamp_ns < since_ns or largest_minor >= order.amount_minor:
            break
        if walked == WALK_MAX:
            return order.amount_minor
        record, minor = transfer.record, int(transfer.record["amount_minor"])
        is_piece = int(record["debit_account"]) == order.payer_account and int(record["code"]) == TransferCode.PRINCIPAL
        if is_piece and minor > largest_minor and view.past.returned_minor(payment_id_of(transfer)) < minor:
            largest_minor = minor
    return min(largest_minor, order.amount_minor)
