"""What a person wants to be paid."""

from __future__ import annotations

from enum import IntEnum

from msgspec import Struct


class Kind(IntEnum):
    """The numbers of kibubu.payments.v1.PaymentKind."""

    SEND_MONEY = 1
    PAY_TILL = 2
    PAY_BILL = 3
    BUY_AIRTIME = 4
    SEND_TO_UNREGISTERED = 6
    CASH_IN = 7
    CASH_OUT = 8
    AGENT_FLOAT = 9
    MERCHANT_PAYOUT = 10
    REDEEM_VOUCHER = 11
    REVERSAL = 12
    REFUND = 13
    REMITTANCE = 14
    PAY_REQUEST = 15


class Order(Struct, frozen=True, gc=False):
    """`original`: the receipt of what is to go back, or its number in the phone's list,
    or the receipt of the voucher that is to be paid out with its `secret`; then no amount = all of it."""

    kind: Kind
    payee: str
    amount_minor: int
    reference: str = ""
    original: str = ""
    secret: str = ""
    request: int = 0  # the customer's number of a request to pay, which says all the rest
    to_currency: str = ""  # of money that goes abroad
