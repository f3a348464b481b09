"""Lists and cancels a payer's outgoing payments that were made with a wait."""

from __future__ import annotations

from msgspec.structs import replace

from node.ledger.statuses import TransferCode
from node.service.payments.view import LedgerView
from node.service.products.rails import booking, settling, states
from node.service.products.rails.states import PROGRESS, OutgoingState, Standing
from node.service.records.transaction import Transaction

REPORTED = "not sent: reported as fraud"


def waiting_payments(view: LedgerView, payer: int) -> list[Standing]:
    """Return those that no connector has taken, oldest first, even if their wait is over."""
    store = view.store
    references = store.waiting_references((TransferCode.PRINCIPAL,), debit_account=payer, timed=False)
    stored = (view.past.payment_of(store.transfer_at(one)) for one in references)
    payments = (states.outgoing_of(view, one) for one in stored if one is not None)
    standings = (states.standing_of(store, one) for one in payments if one is not None and one.wait_s)
    return [one for one in standings if one.may_be_sent]


def cancel_in(view: LedgerView, transaction: Transaction, standing: Standing) -> bool:
    """Add a payment's refund to a fraud report's transaction, unless the partner may have received the payment.

    If a connector's claim comes first in the log, the ledger refuses the whole transaction.
    """
    payment = standing.payment
    standing = states.standing_with(view.store, payment, transaction.read(PROGRESS, payment.key))
    if not standing.may_be_sent or settling.is_repeat(view.store, payment):
        return False
    failed = replace(standing.progress, state=OutgoingState.FAILED, detail=REPORTED)
    transaction.put(PROGRESS, payment.key, failed)
    transaction.transfers += booking.pack_end(view, payment, failed)
    return True
