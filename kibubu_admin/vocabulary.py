"""The few numbers of the ledger's vocabulary that the cluster commands use.

A client knows the wire, not the node's modules; `tests/kibubu_admin/test_vocabulary.py` checks that the
numbers equal the node's.
"""

from __future__ import annotations

from enum import IntEnum

STATUS_OK = 0
STATUS_WAITS = 125  # for another person
STATUS_NOT_FOUND = 65_535  # LookupTransfers
COMMAND_OK = 0
COMMAND_EXISTS = 1
COMMAND_DONE = (COMMAND_OK, COMMAND_EXISTS)
COMMAND_DOCUMENT_VERSION_DIFFERS = 44
COMMAND_WAITS = 90  # for another person
DEBITS_MUST_NOT_EXCEED_CREDITS = 1
LEDGER_KES = 404
CODE_ISSUE = 1
CODE_PRINCIPAL = 2
CODE_OPERATOR = 1_001  # transfers made by hand with `kibubu transfer`
CODE_BENCH = 1_002
CODE_CHAOS = 1_003
CODE_INTEREST = 1_004

# What options offer. Help shows these without importing a message or a reader of tables.
TIER_MAX = 63
BATCH_ROWS_MAX = 100_000
SANDBOX_BUSINESS = "sandbox"
CONSOLE_ROLES = ("care", "analyst", "finance", "operations", "business")
CONSOLE_KEY_PREFIX = "console-"  # in the id of the API key that stands behind the login of a business's person
RIGHT_NAMES = ("collect", "pay-out", "read", "reverse", "approve")
DELIVERY_STATES = ("pending", "delivered", "failed", "switched_off", "skipped")
REPEAT_MINUTES_MAX = 60  # as payments.proto says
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
}
"""By the word that names each on the command line."""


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
