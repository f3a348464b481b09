"""What registering and a PIN's reset answer besides the statuses of payments. The numbers are on disk and on the wire,
and begin where PaymentStatus never gets."""

from __future__ import annotations

from enum import IntEnum

from node.ledger.statuses import PaymentStatus


class CustomerStatus(IntEnum):
    # registering (200)
    REGISTRATION_NOT_OFFERED = 200
    TOO_MANY_REGISTRATIONS = 201  # today: by this agent, by this phone, or by all who register alone
    NUMBER_MALFORMED = 202  # no mobile number of the currency's country
    NUMBER_HAS_ACCOUNT = 203
    NUMBER_HAD_ANOTHER_HOLDER = 204  # a dormant account has it, until an operator frees it
    NAME_MALFORMED = 205
    ID_KIND_NOT_TAKEN = 206
    ID_NUMBER_MALFORMED = 207
    BIRTH_DATE_MALFORMED = 208
    TOO_YOUNG = 209
    ID_USED_BEFORE = 210  # an open account in this currency has it
    NAME_NOT_ALLOWED = 211  # it contains the operator's name, or a business's where nobody sees the ID
    # coming by a PIN (220)
    RESET_NEEDS_CUSTOMER_CARE = 220  # it does not say why: a thief may be asking
    ID_TRIES_USED_UP = 221
    ID_NUMBER_WRONG = 222
    RESET_WAITS = 223
    PERMIT_NOT_VALID = 224  # expired, used, of another phone, or the account has changed since
    NOTHING_TO_CANCEL = 225
    # recording an ID (240)
    WAITS_FOR_ANOTHER_PERSON = 240


def name_of(status: int) -> str:
    is_own = status >= CustomerStatus.REGISTRATION_NOT_OFFERED
    return (CustomerStatus(status) if is_own else PaymentStatus(status)).name.lower()
