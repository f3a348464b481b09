"""Declares the vouchers product."""

from __future__ import annotations

from node.products.vouchers import orders
from node.products.vouchers.terms import VOUCHER, VOUCHER_TO_ACCOUNT, VOUCHER_TO_CASH
from node.service.payments.holdings import Holdings
from node.service.product import PaymentType, Product

PRODUCT = Product(
    holdings=Holdings(none_because="it keeps only reserved payments"),
    payment_types=[
        PaymentType(VOUCHER, ("Voucher sent", "Voucher received"), orders.issue),
        PaymentType(VOUCHER_TO_CASH, ("Voucher redeemed", "Voucher redeemed"), orders.redeem, [VOUCHER_TO_ACCOUNT]),
    ],
)
