"""Declares the compliance product, and the rule that keeps reversals away from accounts with a legal freeze.

An ordinary freeze lets reversals pass, to repay victims.
"""

from __future__ import annotations

from kibubu.compliance.v1 import compliance_pb2_grpc

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.products.compliance.servicer import ComplianceServicer
from node.service.accounts.freezes import has_legal_freeze
from node.service.payments.holdings import Holdings
from node.service.payments.order import OK
from node.service.payments.rules import Context, PaymentRule, StagedPayment
from node.service.payments.view import LedgerView
from node.service.product import Product, Service
from node.service.rpc.roles import ALL_METHODS, COMPLIANCE, CONSOLE


def _check_legal_freeze(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    if not order.terms.moves_money:
        return OK
    if has_legal_freeze(view.store, order.payer_account):
        return PaymentStatus.PAYER_FROZEN
    return PaymentStatus.PAYEE_FROZEN if has_legal_freeze(view.store, order.payee_account) else OK


LEGAL_FREEZE_RULE = PaymentRule(
    "legal freeze", _check_legal_freeze, kinds=frozenset({PaymentKind.REVERSAL, PaymentKind.REFUND})
)


PRODUCT = Product(
    holdings=Holdings(none_because="neither staff nor the customer may learn of a case"),
    payment_rules=[LEGAL_FREEZE_RULE],
    services=[Service(compliance_pb2_grpc.add_ComplianceServiceServicer_to_server, ComplianceServicer)],
    permissions={
        "kibubu.compliance.v1.ComplianceService": {
            ALL_METHODS: {"operator"},
            # The console calls in its own name, so that the ledger's audit log names no compliance officer.
            "ListAccountHolders ListAccountOwners GetOutsidePayment SetLegalFreeze SetPartyBlock": {CONSOLE},
            "ListAccountHolders GetOutsidePayment": {COMPLIANCE},
        }
    },
)
