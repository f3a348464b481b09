"""Defines the statuses and codes of transfers, commands and payments.

Each status names one rule. They are listed in order of precedence, and the first broken rule is reported. The numbers
are stored on disk and sent on the wire, so they never change; add a new status at the end of its section.
"""

from __future__ import annotations

from enum import IntEnum


class Status(IntEnum):
    OK = 0
    # the chain (10)
    LINKED_CHAIN_FAILED = 10  # another member of the chain broke a rule
    LINKED_CHAIN_LEFT_OPEN = 11  # the batch ended inside a chain
    # the id (20)
    ID_MUST_NOT_BE_ZERO = 20
    ID_MUST_NOT_BE_ALL_ONES = 21
    ID_USED_FOR_ANOTHER_TRANSFER = 22
    ID_USED_OUTSIDE_THIS_CHAIN = 23  # a member's ID was used before, but not in this same chain
    # the record (30)
    RESERVED_MUST_BE_ZERO = 30
    FLAGS_UNKNOWN = 31
    FLAGS_EXCLUDE_EACH_OTHER = 32
    AMOUNT_MUST_NOT_BE_NEGATIVE = 33
    AMOUNT_MUST_NOT_BE_ZERO = 34
    CODE_MUST_NOT_BE_ZERO = 35
    LEDGER_MUST_NOT_BE_ZERO = 36
    DEBIT_ACCOUNT_MUST_NOT_BE_ZERO = 37
    CREDIT_ACCOUNT_MUST_NOT_BE_ZERO = 38
    ACCOUNTS_MUST_DIFFER = 39
    TIMEOUT_ONLY_WITH_PENDING = 40
    PENDING_ID_ONLY_WITH_POST_OR_VOID = 41
    PENDING_ID_MUST_NOT_BE_ZERO = 42
    PENDING_ID_MUST_DIFFER_FROM_ID = 43
    # the pending transfer (60)
    PENDING_TRANSFER_NOT_FOUND = 60
    PENDING_TRANSFER_WAS_REFUSED = 61
    TRANSFER_IS_NOT_PENDING = 62
    PENDING_TRANSFER_HAS_ANOTHER_DEBIT_ACCOUNT = 63
    PENDING_TRANSFER_HAS_ANOTHER_CREDIT_ACCOUNT = 64
    PENDING_TRANSFER_HAS_ANOTHER_LEDGER = 65
    PENDING_TRANSFER_ALREADY_POSTED = 66
    PENDING_TRANSFER_ALREADY_VOIDED = 67
    PENDING_TRANSFER_EXPIRED = 68
    AMOUNT_EXCEEDS_PENDING_AMOUNT = 69
    VOID_AMOUNT_MUST_BE_ZERO_OR_PENDING_AMOUNT = 70
    # the accounts (80)
    DEBIT_ACCOUNT_NOT_FOUND = 80
    CREDIT_ACCOUNT_NOT_FOUND = 81
    ACCOUNTS_HAVE_DIFFERENT_LEDGERS = 82
    LEDGER_DIFFERS_FROM_ACCOUNTS = 83
    DEBIT_ACCOUNT_CLOSED = 84
    CREDIT_ACCOUNT_CLOSED = 85
    DEBIT_ACCOUNT_FROZEN = 86
    CREDIT_ACCOUNT_FROZEN = 87
    # the KYC tiers (88), for transfers whose code is in COUNTED_CODES
    DEBIT_ACCOUNT_DORMANT = 88  # unused for longer than its tier allows
    DEBIT_ACCOUNT_UNDER_PAYMENT_MINIMUM = 89
    DEBIT_ACCOUNT_OVER_PAYMENT_LIMIT = 90
    DEBIT_ACCOUNT_OVER_DAY_LIMIT = 91  # the day is in its tier's local time
    DEBIT_ACCOUNT_OVER_WEEK_LIMIT = 92
    DEBIT_ACCOUNT_OVER_MONTH_LIMIT = 93
    CREDIT_ACCOUNT_OVER_BALANCE_LIMIT = 94
    # the sums (100)
    DEBITS_PENDING_OVERFLOW = 100
    CREDITS_PENDING_OVERFLOW = 101
    DEBITS_POSTED_OVERFLOW = 102
    CREDITS_POSTED_OVERFLOW = 103
    DEBITS_OVERFLOW = 104  # posted + pending
    CREDITS_OVERFLOW = 105
    EXPIRY_OVERFLOW = 106
    DEBITS_EXCEED_CREDITS = 107  # available balance + overdraft limit is less than the amount
    # the fraud check (120)
    REFUSED_BY_FRAUD_CHECK = 120
    HELD_FOR_REVIEW = 121  # only in replies: the funds are reserved until an analyst decides or the hold expires
    # authorisation (122): these appear only in replies, and nothing is recorded under the ID
    ONLY_REVIEW_SERVICE_MAY_END_IT = 122  # a post or void of a held transfer, or of a reversal that awaits a decision
    ONLY_PAYMENTS_SERVICE_MAY_END_IT = 123  # a post or void of a payment's reservation
    CODE_IS_FOR_THE_PLATFORM_ALONE = 124  # a code with which the platform ends reservations
    WAITS_FOR_ANOTHER_PERSON = 125  # maker-checker: the chain is applied once another person approves it
    REFUSED_BY_ANOTHER_PERSON = 126


class CommandStatus(IntEnum):
    """The outcome of a command other than a transfer, such as a change to an account, handle, flag or PIN."""

    OK = 0
    EXISTS = 1  # a retry of a request that has already succeeded
    REQUEST_ID_MUST_NOT_BE_ZERO = 10
    REQUEST_ID_USED_FOR_ANOTHER_REQUEST = 11
    COMMAND_UNKNOWN = 12
    GROUP_FAILED = 13  # another member of its atomic group was refused
    LEDGER_UNKNOWN = 20
    KIND_UNKNOWN = 21
    FLAGS_UNKNOWN = 22
    OVERDRAFT_LIMIT_MUST_NOT_BE_NEGATIVE = 23
    HANDLE_KEY_UNKNOWN = 24
    HANDLE_VALUE_MALFORMED = 25
    HANDLE_USED_BY_ANOTHER_ACCOUNT = 26
    HANDLES_TOO_MANY = 27
    NAME_TOO_LONG = 28
    ACCOUNT_NOT_FOUND = 29
    ACCOUNT_CLOSED = 30
    ACCOUNT_HAS_BALANCE = 31  # only an account with a zero balance and no reservations can be closed
    ACCOUNTS_TOO_MANY = 32
    PIN_VERIFIER_MALFORMED = 33
    KIND_TAKES_NO_TIER = 34  # an account for savings or debt cannot have a KYC tier
    DOCUMENT_KIND_MALFORMED = 40
    DOCUMENT_KEY_MALFORMED = 41
    DOCUMENT_TOO_LARGE = 42
    DOCUMENT_AUTHOR_MALFORMED = 43  # empty, or too long
    DOCUMENT_VERSION_DIFFERS = 44  # the current version is not the one that was to be replaced
    DOCUMENT_BREAKS_ITS_RULES = 45  # applies to the kinds that the ledger itself parses
    TIER_UNKNOWN = 46
    TIER_HAS_ANOTHER_CURRENCY = 47
    SIM_SWAP_TIME_MALFORMED = 48  # before 1970, or in the future
    HANDLE_IS_NOT_OF_THIS_ACCOUNT = 49
    LANGUAGE_MALFORMED = 80
    # only in replies
    WAITS_FOR_ANOTHER_PERSON = 90  # maker-checker: the command is applied once another person approves it
    REFUSED_BY_ANOTHER_PERSON = 91


class PaymentStatus(IntEnum):
    """The status of a payment. In a stored record, OK means that the outcomes of its transfers decide."""

    OK = 0
    PAYMENT_ID_MUST_NOT_BE_ZERO = 1
    PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT = 2
    KIND_UNKNOWN = 3
    AMOUNT_MUST_BE_POSITIVE = 4
    AMOUNT_OUTSIDE_TARIFF = 5  # below the minimum or above the maximum of the tariff
    REFERENCE_MALFORMED = 6
    PAYER_NOT_FOUND = 7
    PAYEE_NOT_FOUND = 8
    PAYER_IS_PAYEE = 9
    CURRENCY_DIFFERS = 10
    PAYER_CLOSED = 11
    PAYER_FROZEN = 12
    PAYEE_CLOSED = 13
    PAYEE_FROZEN = 14
    PIN_NOT_SET = 15
    PIN_MALFORMED = 16
    PIN_LOCKED = 17
    PIN_WRONG = 18
    PIN_WRONG_AND_NOW_LOCKED = 19
    INSUFFICIENT_FUNDS = 20
    REFUSED_BY_FRAUD_CHECK = 21
    HELD_FOR_REVIEW = 22  # the money is reserved; an analyst posts or voids it
    REFUSED_BY_LEDGER = 23  # a leg broke another rule: see its transfer status
    TARIFF_MISSING = 24  # the operator has no tariff for this kind, currency and day
    # tiers and account states (25)
    AMOUNT_UNDER_TIER_MINIMUM = 25
    AMOUNT_OVER_TIER_MAXIMUM = 26
    DAY_LIMIT_EXCEEDED = 27
    WEEK_LIMIT_EXCEEDED = 28
    MONTH_LIMIT_EXCEEDED = 29
    PAYEE_BALANCE_LIMIT_EXCEEDED = 30
    PAYER_DORMANT = 31  # unused for longer than its tier allows; a new PIN reactivates it
    PIN_IS_TEMPORARY = 32  # an operator set the PIN, and the customer must change it first
    NEW_PIN_TOO_EASY = 33  # not four digits, or too easy to guess
    NEW_PIN_IS_THE_OLD_ONE = 34
    # agents and merchants (50)
    PAYER_IS_NO_AGENT = 50
    PAYER_IS_NO_MERCHANT = 51
    AGENT_HAS_NOT_ENOUGH_FLOAT = 52
    OPERATOR_ACCOUNT_MISSING = 53  # a system account that this kind needs; see columns.HANDLE_KEYS
    # reversals and refunds (54)
    ORIGINAL_NOT_FOUND = 54
    ORIGINAL_IS_NOT_REVERSIBLE = 55  # its kind cannot be reversed, or its money has not moved
    PAYER_IS_NO_PARTY_OF_THE_ORIGINAL = 56
    REVERSAL_WINDOW_IS_OVER = 57
    REVERSALS_EXCEED_ORIGINAL = 58  # this and earlier reversals add up to more than the original
    RECEIVER_HAS_NOT_THE_MONEY = 59
    ANOTHER_REVERSAL_CAME_BETWEEN = 60  # try again with a new ID
    # the recipient's funds are reserved until the recipient or an operator approves, or it expires
    REVERSAL_IS_RESERVED = 61
    # vouchers (62)
    PAYEE_IS_REGISTERED = 62
    VOUCHER_WAITS = 63  # the money is reserved until the voucher is redeemed or returned
    VOUCHER_NOT_FOUND = 64
    VOUCHER_SECRET_WRONG = 65
    VOUCHER_LOCKED = 66  # too many wrong secrets
    VOUCHER_ALREADY_REDEEMED = 67
    VOUCHER_EXPIRED = 68
    # requests to pay (69)
    REQUEST_NOT_FOUND = 69
    REQUEST_EXPIRED = 70
    REQUEST_WAS_DECLINED = 71
    REQUEST_ALREADY_PAID = 72
    PAYMENT_DIFFERS_FROM_REQUEST = 73
    # providers (74)
    PROVIDER_HAS_NOT_ANSWERED = 74  # the money is reserved; posted or voided when the provider answers
    PROVIDER_REFUSED = 75
    # remittances (76)
    QUOTE_MALFORMED = 76  # the quote was not issued by this operator for this payment
    QUOTE_HAS_EXPIRED = 77
    RATE_MISSING = 78  # the operator has no rate or no liquidity for that currency
    AMOUNT_TOO_SMALL_TO_CONVERT = 79
    LANGUAGE_MALFORMED = 80
    PAYMENT_ONLY_IN_A_BATCH = 81  # this kind needs a bulk batch with maker-checker approval
    # step-up challenges of the fraud check (90)
    PAYMENT_CHALLENGED = 90  # nothing was moved or reserved; the payer must answer a challenge first
    QUESTION_NOT_ASKED = 91  # no payment with this ID is waiting for an answer
    QUESTION_HAS_EXPIRED = 92  # the answer came too late; the payment can be made again with a new ID
    # sends that the payer can cancel (100)
    MAY_STILL_BE_STOPPED = 100  # the money is reserved, and moves when the tariff's cancellation period ends
    TOO_LATE_TO_STOP = 101  # the money has already moved
    CANNOT_BE_STOPPED = 102  # the kind or tariff has no cancellation period, or the payment was refused or held
    ORIGINAL_MAY_STILL_BE_STOPPED = 103  # the original has not moved any money yet, so it cannot be reversed
    # who may be paid, and at what price (104)
    PAYEE_IS_NO_CUSTOMER = 104  # an agent's float can be paid only by a cash-out or by another agent
    OPERATOR_HAS_NOT_THE_MONEY = 105  # a system account that pays one of the legs has insufficient funds
    PRICE_HAS_CHANGED = 106  # the fee is higher than the quoted one; request a new quote
    SAME_PAYMENT_WAS_JUST_MADE = 107  # same payer, payee and amount within minutes; set `again` and use a new ID
    PAYEE_IS_ABROAD = 108  # only domestic agents redeem vouchers; send a remittance instead
    # customer protection (109)
    COOLING_OFF_LIMIT_EXCEEDED = 109  # the allowance after a SIM swap, a new number or a PIN reset
    OWN_LIMIT_EXCEEDED = 110  # the limit that the customer has chosen
    ID_CHECK_NEEDED = 111  # the agent must first check the customer's identity document
    ID_CHECK_NOT_ASKED = 112  # no withdrawal at this agent needs a check
    ID_NUMBER_DIFFERS = 113
    ID_CHECK_LOCKED = 114  # too many wrong ID numbers


class PaymentKind(IntEnum):
    SEND_MONEY = 1
    PAY_TILL = 2
    PAY_BILL = 3
    BUY_AIRTIME = 4
    CHECK_BALANCE = 5  # no money moves; it only counts PIN attempts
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
    BULK_PAYOUT = 16
    PAY_UTILITY = 17  # this and the following kinds go through an outside partner
    SEND_TO_WALLET = 18
    SEND_TO_BANK = 19
    SETTLE_TO_BANK = 20
    RECEIVE_FROM_PARTNER = 21
    # The numbers up to 29 belong to products, which declare their kinds themselves (node/payments/kinds.py).


class TransferCode(IntEnum):
    """The transfer codes that the platform uses. Clients of the raw ledger may use any code above 1,000."""

    ISSUE = 1  # e-money issued against the trust account
    PRINCIPAL = 2
    FEE = 3
    EXCISE_DUTY = 4
    COMMISSION = 5
    AIRTIME = 6
    VERDICT = 7  # an analyst posts or voids a held transfer; the narrative names the analyst
    PAYEE_FEE = 8  # the payee's share of the fee, deducted from the amount
    REVERSAL = 9  # reverses the payment whose ID is in the narrative, in hex
    FEE_RETURNED = 10
    EXCISE_RETURNED = 11
    VOUCHER = 12  # reserved in a system account for a recipient who has no account
    VOUCHER_END = 13  # posts or voids a voucher's reservation
    REVERSAL_END = 14  # posts or voids a reversal's reservation; the narrative names who decided
    PROVIDER_END = 15  # posts or voids a purchase's reservation, according to the provider's response
    CONVERTED = 16  # the leg of a remittance in the destination currency
    PARTNER_DISCOUNT = 17  # a prepaid partner's discount, booked as revenue or taken back after a reversal
    SAVINGS = 39  # from a wallet to its savings, or between its savings accounts
    # Codes 40 to 46 are automatic. They are no activity of the account's owner, and change no fraud feature.
    INTEREST = 40
    WITHHOLDING_TAX = 41
    SAVINGS_RELEASED = 42  # locked savings whose term or waiting time has ended
    OVERDRAFT_DRAW = 43  # from the lender to the wallet
    OVERDRAFT_REPAYMENT = 44  # from the wallet to the lender
    DEBT = 45  # records a draw or a repayment in the debt account
    DEBT_FEE = 46  # records a fee there
    OVERDRAFT_WRITE_OFF = 47  # clears a debt that was not repaid
    COURT_HOLD = 48  # reserves an amount for a court order, or ends that reservation
    STOP_END = 50  # posts a send whose cancellation period has ended, or voids a cancelled one
    FRAUD_HOLD = 51  # reserves money that a customer has reported as stolen, or ends that reservation
    PROTECTION_WAIT = 52  # reserves unusual money at its recipient for a time, or ends that reservation
    REIMBURSEMENT = 53  # from the operator to a victim of fraud


_T = TransferCode
IMPOSED_CODES = tuple(map(int, (_T.COURT_HOLD, _T.FRAUD_HOLD, _T.PROTECTION_WAIT, _T.REIMBURSEMENT)))
"""The codes that only the platform uses, that pass a freeze, and that are no activity of the account's owner."""
COUNTED_CODES = frozenset({TransferCode.PRINCIPAL, TransferCode.AIRTIME, TransferCode.VOUCHER, TransferCode.CONVERTED})
"""The codes that count against the payer's limits and the payee's maximum balance (see usage.py).

Fees, duties, commissions and reversals do not count. All of these codes must be below 62.
"""


class PinVerdict(IntEnum):
    NOT_CHECKED = 0
    RIGHT = 1
    WRONG = 2


class FraudDecision(IntEnum):
    NOT_SCORED = 0
    ALLOW = 1
    HOLD = 2
    REFUSE = 3
    ALLOW_UNSCORED = 4  # the sidecar did not respond; a small amount was allowed by the rules alone
    HOLD_UNSCORED = 5  # the sidecar did not respond; held by policy
    CHALLENGE = 6  # the payer must answer a step-up challenge
    ALLOW_ANSWERED = 7  # the challenge was answered correctly
    HOLD_ANSWERED = 8  # the challenge was not passed, or the payer asked for a review
    REFUSE_ANSWERED = 9


class Question(IntEnum):
    """The step-up challenge that a payer is asked. The numbers are stored in records and sent on the wire."""

    NONE = 0
    STRANGER = 1  # yes or no: did a stranger, or somebody claiming to be customer care, ask you to send this?
    MONEY_BACK = 2  # yes or no: did somebody claim to have sent you money by mistake, and ask for it back?
    RECEIVER_DIGITS = 3  # the last three digits of the payee's number
    RECENT_DIGITS = 4  # the last three digits of a number that was paid before
    ID_DIGITS = 5  # the last three digits of the identity document that the account was opened with


class Answer(IntEnum):
    """The result of a step-up challenge. The text that the payer typed is not stored."""

    NONE = 0  # not asked, or not answered
    RIGHT = 1
    WRONG = 2
    YES = 3  # somebody asked the payer to send the money, which is a fraud report
    WAIT = 4  # the payer asked for a review
