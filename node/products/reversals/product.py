"""Declares the reversals product."""

from __future__ import annotations

from node.payments import fee_policies
from node.products.reversals import orders
from node.products.reversals.records import DISPUTE
from node.products.reversals.rules import REVERSAL
from node.products.reversals.terms import REFUND, REVERSAL_BY_OPERATOR, REVERSAL_BY_PAYEE, REVERSAL_BY_PAYER
from node.service.payments.holdings import Holdings
from node.service.product import Notification, PaymentType, Product, Setting
from node.service.rpc.roles import CARE, FINANCE, STAFF

PRODUCT = Product(
    holdings=Holdings(none_because="it keeps only reserved payments"),
    payment_types=[
        PaymentType(
            REVERSAL_BY_PAYEE, ("Reversal", "Reversal"), orders.reverse, [REVERSAL_BY_PAYER, REVERSAL_BY_OPERATOR]
        ),
        PaymentType(REFUND, ("Refund given", "Refund received"), orders.reverse),
    ],
    settings=[Setting(fee_policies.REVERSAL_FEES_KIND, fee_policies.check_reversal_fees_document)],
    notifications=[Notification(DISPUTE.name, lambda view, put: view.store.lookup_payment(int(put.key, 16)), rank=1)],
    approval_policies=[REVERSAL],
    permissions={
        "kibubu.review.v1.ReviewService": {
            "ListReversals": STAFF,
            "ProposeReversal": {CARE},
            "DecideReversal": {CARE, FINANCE},
        }
    },
)
