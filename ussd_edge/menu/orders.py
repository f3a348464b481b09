"""This module defines a payment order as the customer entered it."""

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
    PAY_UTILITY = 17
    SEND_TO_WALLET = 18
    SEND_TO_BANK = 19
    SETTLE_TO_BANK = 20
    SAVE = 22
    WITHDRAW_SAVINGS = 23
    LOCK_SAVINGS = 24


# These kinds leave through a partner, which supplies the recipient's name.
OUTGOING = frozenset({Kind.PAY_UTILITY, Kind.SEND_TO_WALLET, Kind.SEND_TO_BANK, Kind.SETTLE_TO_BANK})
IN_CASH = frozenset({Kind.CASH_OUT, Kind.CASH_IN})
OF_SAVINGS = frozenset({Kind.SAVE, Kind.WITHDRAW_SAVINGS, Kind.LOCK_SAVINGS})


class Order(Struct, frozen=True, gc=False):
    """A payment that the customer wants to make.

    `original` is the receipt or list number of the payment to reverse or refund, or the receipt of the voucher to
    redeem with `secret`. With `original`, an amount of 0 means the whole amount.
    """

    kind: Kind
    payee: str
    amount_minor: int
    reference: str = ""
    original: str = ""
    secret: str = ""
    request: int = 0  # the number of a payment request, which determines all other fields
    to_currency: str = ""  # the destination currency of a remittance
    institution: str = ""  # the ID of a biller, a bank or another provider

    @property
    def needs_quote(self) -> bool:
        """Whether the PIN pays only on the terms of the signed quote that the screen showed."""
        return bool(self.to_currency) or self.kind in OUTGOING
