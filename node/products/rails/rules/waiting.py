"""Lists and cancels a payer's unsent outgoing payments."""

from __future__ import annotations

from node.ledger.statuses import TransferCode
from node.products.rails.records import outgoing
from node.products.rails.rules import booking, books, settling
from node.service.payments import waits
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import StoredPayment

REPORTED = "not sent: reported as fraud"


def waiting_payments(view: LedgerView, payer: int) -> list[StoredPayment]:
    """Return the reserved ones that were made with a wait, oldest first, even if it is over."""
    store = view.store
    references = store.waiting_references((TransferCode.PRINCIPAL,), debit_account=payer, timed=False)
    stored = (view.history.payment_of(store.transfer_at(one)) for one in references)
    return [one for one in stored if one is not None and waits.waits_with_payer(one)]


def cancel_in(view: LedgerView, transaction: Transaction, stored: StoredPayment) -> bool:
    """Add a payment's refund to a fraud report's transaction, unless the partner may have received the payment.

    If a connector's claim comes first in the log, the ledger refuses the whole transaction.
    """
    if (payment := outgoing.outgoing_of(view.store, stored)) is None:
        return False
    may_repeat = view.store.generation.position and not payment.wait_s  # a delivered payment that a restore lost
    if may_repeat and any(books.lost_days(view.store, payment.currency, payment.partner_account)):
        return False
    standing = outgoing.standing_of(view.store, payment, transaction)
    if not standing.may_be_sent or settling.is_repeat(view.store, payment):
        return False
    booking.refund_unsent(view, transaction, standing, REPORTED)
    return True
