"""Keeps reversals away from accounts with a legal freeze. An ordinary freeze lets them pass, to repay victims."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.service.accounts.freezes import has_legal_freeze
from node.service.payments.order import OK
from node.service.payments.rules import Context, PaymentRule, StagedPayment
from node.service.payments.view import LedgerView


def _check(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    if not order.terms.moves_money:
        return OK
    if has_legal_freeze(view.store, order.payer_account):
        return PaymentStatus.PAYER_FROZEN
    return PaymentStatus.PAYEE_FROZEN if has_legal_freeze(view.store, order.payee_account) else OK


RULE = PaymentRule("legal freeze", _check, kinds=frozenset({PaymentKind.REVERSAL, PaymentKind.REFUND}))
