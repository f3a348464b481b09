"""Defines the statuses of registration, PIN reset and fraud reports, which supplement PaymentStatus.

The numbers are stored and sent to clients, so they must not change. They start above the range of PaymentStatus.
"""

from __future__ import annotations

from enum import IntEnum

from node.ledger.statuses import PaymentStatus


class CustomerStatus(IntEnum):
    # Registration
    REGISTRATION_NOT_OFFERED = 200
    TOO_MANY_REGISTRATIONS = 201  # the daily limit of this agent, this phone, or all self-registrations
    NUMBER_MALFORMED = 202  # not a mobile number of the currency's country
    NUMBER_HAS_ACCOUNT = 203
    NUMBER_HAD_ANOTHER_HOLDER = 204  # a dormant account holds the number until an operator releases it
    NAME_MALFORMED = 205
    ID_KIND_NOT_TAKEN = 206
    ID_NUMBER_MALFORMED = 207
    BIRTH_DATE_MALFORMED = 208
    TOO_YOUNG = 209
    ID_USED_BEFORE = 210  # an open account in this currency already uses the ID
    NAME_NOT_ALLOWED = 211  # it contains the operator's name or, in self-registration, a business's
    # Setting and resetting a PIN
    RESET_NEEDS_CUSTOMER_CARE = 220  # gives no reason, because the caller may be a thief
    ID_TRIES_USED_UP = 221
    ID_NUMBER_WRONG = 222
    RESET_WAITS = 223
    PERMIT_NOT_VALID = 224  # expired, used, issued to another phone, or the account has since changed
    NOTHING_TO_CANCEL = 225
    # Recording an ID
    WAITS_FOR_ANOTHER_PERSON = 240
    # Reporting fraud
    REPORTS_NOT_OFFERED = 250
    NOTHING_TO_REPORT = 251  # no such payment within the reporting window, or it was reported before
    TOO_MANY_REPORTS = 252  # only customer care can take another one


def name_of(status: int) -> str:
    is_own = status >= CustomerStatus.REGISTRATION_NOT_OFFERED
    return (CustomerStatus(status) if is_own else PaymentStatus(status)).name.lower()
