"""Builds the legs that return the payer's fee with a reversal, according to the `reversal_fees` setting."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.plan import Leg, derived_id
from node.payments.reversal_fees import KIND, FeeReturn, parse_reversal_fees
from node.service.payments.history import id_of
from node.service.payments.named_taxes import tax_name
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

_REFUNDS = (
    (TransferCode.FEE, TransferCode.FEE_RETURNED, "fee", "fee_minor"),
    (TransferCode.EXCISE_DUTY, TransferCode.EXCISE_RETURNED, "excise", "excise_minor"),
)


def setting(view: LedgerView, original: StoredPayment) -> FeeReturn:
    record = view.past.paid_by(original).record
    document = view.store.document(KIND, view.tariffs.currency_of(int(record["ledger"])))
    settings = parse_reversal_fees(document.body, is_stored=True) if document is not None else {}
    return settings.get(int(record["kind"]), FeeReturn.ON_REQUEST)


def legs(view: LedgerView, order: Order, original: StoredPayment, number: int, reserved_s: int) -> list[Leg]:
    """Return the legs that refund the payer's fee and taxes from where they went. `number` is the reversal's number."""
    paid = view.past.paid_by(original)
    # The record caps each refund, because release 0.1.0 put the payee's duty into the payer's excise leg.
    return [
        Leg(int(leg["credit_account"]), order.payee_account, minor, returned_as, int(leg["ledger"]),
            reserved_s, transfer_id=derived_id(id_of(original), f"{purpose}-returned{at or ''}", number),
            narrative=tax_name(leg).encode(), reference=int(leg["reference"]))
        for code, returned_as, purpose, total in _REFUNDS
        for at, leg in enumerate(paid.transfers[paid.transfers["code"] == code])
        if (minor := min(int(leg["amount_minor"]), int(paid.record[total])))
    ]  # fmt: skip


def legs_unasked(view: LedgerView, order: Order, original: StoredPayment, number: int, reserved_s: int) -> list[Leg]:
    """Return the fee refund legs that apply automatically, if the setting is `always`.

    Only the reversal that completes the whole amount refunds the fee, or returning one cent would make any payment
    free. The refund is skipped if the operator's accounts cannot cover it, so that it never blocks the reversal itself.
    """
    if order.refusal or order.terms.kind is not PaymentKind.REVERSAL or setting(view, original) is not FeeReturn.ALWAYS:
        return []
    whole_minor = view.past.received(original).amount_minor
    is_whole = view.past.returned_minor(id_of(original)) + order.amount_minor == whole_minor
    if not is_whole or view.past.was_fee_returned(id_of(original), number):
        return []
    due = legs(view, order, original, number, reserved_s)
    needed = {leg.debit: sum(one.amount_minor for one in due if one.debit == leg.debit) for leg in due}
    return due if all(view.past.available_minor(account) >= minor for account, minor in needed.items()) else []
