"""Defines the columns of an account row. Each account is one row of int64, indexed by account number from 1.

Only the kernel and its pure helper functions write to the rows, and only while an entry is applied. The rows are
therefore byte-identical on every node.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag


class Column(IntEnum):
    LEDGER = 0  # the currency's ISO 4217 number; 0 if the row is unused
    TIER = 1  # packs the KYC tier, the last SIM swap and the last day with usage; see usage.py
    FLAGS = 2  # AccountFlag
    OVERDRAFT_LIMIT = 3  # minor units by which debits may exceed credits
    DEBITS_POSTED = 4
    CREDITS_POSTED = 5
    DEBITS_PENDING = 6
    CREDITS_PENDING = 7
    LAST_REFERENCE = 8  # head of the account's linked history; 0 if empty
    CREATED_NS = 9
    PIN_TRIES = 10  # wrong PINs since the last correct one
    PIN_VERIFIER_0 = 11  # HMAC-SHA256 truncated to 16 bytes, in two words; all zero if no PIN is set
    PIN_VERIFIER_1 = 12
    KIND = 13  # AccountKind
    USED_1 = 14  # usage of the tier's limits; see usage.py
    PIN_SET_NS = 15
    FEATURES = 16  # the first fraud feature column (see features.py); the last is 46
    USED_2 = 47


COLUMN_COUNT = 48  # 384 bytes, or six cache lines; a plain transfer is validated from the first alone


class RowMark(IntFlag):
    """Flags in one byte beside each row in memory, which record that its last change is not yet stored or hashed."""

    NOT_STORED = 1
    NOT_HASHED = 2


CHANGED = int(RowMark.NOT_STORED | RowMark.NOT_HASHED)


class AccountFlag(IntFlag):
    DEBITS_MUST_NOT_EXCEED_CREDITS = 1
    FROZEN = 2  # no transfers in or out, except posting or voiding pending ones
    CLOSED = 4  # permanently no transfers
    PIN_LOCKED = 8  # too many wrong PINs, or blocked by the owner: no money goes out until an operator resets the PIN
    PIN_TEMPORARY = 16  # set by an operator; valid only for choosing a new PIN


class AccountKind(IntEnum):
    CUSTOMER = 1
    TILL = 2  # merchant
    PAYBILL = 3  # biller
    AGENT = 4
    ISSUANCE = 5  # the trust account that e-money is issued from
    FEE_REVENUE = 6
    EXCISE_DUTY = 7
    AIRTIME = 8  # the airtime provider
    LIQUIDITY = 9  # for cross-border payments
    SUSPENSE = 10
    OTHER = 11
    # The remaining kinds need the rules version SAFEGUARDS. With an owner, such an account is a sub-account.
    SAVINGS = 12  # held for a partner bank, so it is not e-money
    LOCKED_SAVINGS = 13
    DEBT = 14  # records what a customer owes a lender; the accounts of this kind add up to zero


SUB_ACCOUNT_KINDS = (AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS, AccountKind.DEBT)
OWNER_COLUMN = int(Column.USED_1)
"""Release 0.3.0 reads a sub-account's owner here. Transfers can change the column, so use `commands.owner_in`."""


HANDLE_KEYS = ("msisdn", "till", "paybill", "agent", "walletid", "system")
"""The kinds of handle by which an account can be looked up.

`system` handles name the operator's own accounts in each currency:

- KES/fees, KES/excise, KES/airtime and KES/issuance.
- KES/commissions pays the agents. It is an expense account, so it may be overdrawn.
- KES/vouchers holds money for recipients who have no account.
- KES/liquidity is the counterpart of remittances.
"""
