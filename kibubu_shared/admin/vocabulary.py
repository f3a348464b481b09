"""Repeats the few ledger constants that the commands need, so that they do not have to import the node.

`tests/kibubu_shared/admin/test_vocabulary.py` checks that the values equal the node's.
"""

from __future__ import annotations

from enum import IntEnum

STATUS_OK = 0
STATUS_WAITS = 125  # Pending a second approver.
STATUS_NOT_FOUND = 65_535  # Returned by LookupTransfers.
COMMAND_OK = 0
COMMAND_EXISTS = 1
COMMAND_DONE = (COMMAND_OK, COMMAND_EXISTS)
COMMAND_WAITS = 90  # Pending a second approver.
DEBITS_MUST_NOT_EXCEED_CREDITS = 1
LEDGER_KES = 404
SANDBOX_FUNDS = "sandbox"  # KES/sandbox is the system account from which the sandbox gets its test money
SAVINGS_BANK, WITHHOLDING_TAX = "savings-bank", "withholding-tax"  # The system accounts of savings.
OVERDRAFTS = "overdrafts"  # The system account that is the other side of all debts.
CODE_ISSUE = 1
CODE_PRINCIPAL = 2
CODE_OPERATOR = 1_001  # transfers made by hand with `kibubu transfer`
CODE_BENCH = 1_002
CODE_CHAOS = 1_003
CODE_INTEREST = 1_004
TAX_MARK = int.from_bytes(b"tax name")  # the `reference` of a transfer whose narrative names a tax

# The choices and limits of options. They are defined here so that --help imports no protobuf or table reader.
TIER_MAX = 63
BATCH_ROWS_MAX = 100_000
SANDBOX_BUSINESS = "sandbox"
CONSOLE_ROLES = ("care", "analyst", "finance", "operations", "business", "auditor", "compliance")
INVITATION_DAYS = 7  # How long a console invitation is valid by default.
CONSOLE_KEY_PREFIX = "console-"  # Starts the ID of the API key behind a business user's console login.
RIGHT_NAMES = ("collect", "pay-out", "read", "reverse", "approve")
DELIVERY_STATES = ("pending", "delivered", "failed", "switched_off", "skipped")
REPEAT_MINUTES_MAX = 60  # The limit stated in payments.proto.
PAYMENT_KINDS = {
    "send": "PAYMENT_KIND_SEND_MONEY",
    "till": "PAYMENT_KIND_PAY_TILL",
    "bill": "PAYMENT_KIND_PAY_BILL",
    "airtime": "PAYMENT_KIND_BUY_AIRTIME",
    "voucher": "PAYMENT_KIND_SEND_TO_UNREGISTERED",
    "redeem": "PAYMENT_KIND_REDEEM_VOUCHER",
    "cash-in": "PAYMENT_KIND_CASH_IN",
    "cash-out": "PAYMENT_KIND_CASH_OUT",
    "float": "PAYMENT_KIND_AGENT_FLOAT",
    "payout": "PAYMENT_KIND_MERCHANT_PAYOUT",
    "reverse": "PAYMENT_KIND_REVERSAL",
    "refund": "PAYMENT_KIND_REFUND",
    "remit": "PAYMENT_KIND_REMITTANCE",
    "request": "PAYMENT_KIND_PAY_REQUEST",
    "save": "PAYMENT_KIND_SAVE",
    "unsave": "PAYMENT_KIND_WITHDRAW_SAVINGS",
    "lock": "PAYMENT_KIND_LOCK_SAVINGS",
    "utility": "PAYMENT_KIND_PAY_UTILITY",
    "wallet": "PAYMENT_KIND_SEND_TO_WALLET",
    "bank": "PAYMENT_KIND_SEND_TO_BANK",
    "settle": "PAYMENT_KIND_SETTLE_TO_BANK",
}
"""Maps each kind's name on the command line to its protobuf name."""


class AccountKind(IntEnum):
    CUSTOMER = 1
    TILL = 2
    PAYBILL = 3
    AGENT = 4
    ISSUANCE = 5
    FEE_REVENUE = 6
    EXCISE_DUTY = 7
    AIRTIME = 8
    LIQUIDITY = 9
    SUSPENSE = 10
    OTHER = 11
    SAVINGS = 12
    LOCKED_SAVINGS = 13
    DEBT = 14
