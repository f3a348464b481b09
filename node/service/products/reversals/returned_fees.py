"""Builds the legs that return the payer's fee with a reversal, according to the `reversal_fees` setting."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.plan import Leg, derived_id
from node.payments.reversal_fees import KIND, FeeReturn, parse_reversal_fees
from node.service.payments.history import id_of
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment


def setting(view: LedgerView, original: StoredPayment) -> FeeReturn:
    record = view.past.paid_by(original).record
    document = view.store.document(KIND, view.tariffs.currency_of(int(record["ledger"])))
    settings = parse_reversal_fees(document.body, is_stored=True) if document is not None else {}
    return settings.get(int(record["kind"]), FeeReturn.ON_REQUEST)


def legs(view: LedgerView, order: Order, original: StoredPayment, number: int, reserved_s: int) -> list[Leg]:
    """Return the legs that refund the fee and the excise duty to the payer. `number` is the reversal's number."""
    record = view.past.paid_by(original).record
    excise_minor, ledger = int(record["excise_minor"]), int(record["ledger"])
    fees, excise = view.parties.operators(ledger)
    parts = [
        (fees, int(record["fee_minor"]) - excise_minor, TransferCode.FEE_RETURNED, "fee"),
        (excise, excise_minor, TransferCode.EXCISE_RETURNED, "excise"),
    ]
    return [
        Leg(account, order.payee_account, minor, code, ledger, reserved_s,
            transfer_id=derived_id(id_of(original), f"{purpose}-returned", number))
        for account, minor, code, purpose in parts if minor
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
    if not is_whole or view.past.fees_returned_minor(id_of(original), number):
        return []
    due = legs(view, order, original, number, reserved_s)
    return due if all(view.past.available_minor(leg.debit) >= leg.amount_minor for leg in due) else []
