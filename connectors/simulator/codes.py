"""The codes with which the providers answer a request that they do not carry out.

The lists come from the providers' material and not from the adapters, so that they show what an adapter lacks. A
recipient's number that ends in 999001 gets its provider's first code, 999002 the second, and so on.
"""

from __future__ import annotations

# ruff: noqa: SIM905
MARK = "999"
CODES = {
    # The provider publishes no list of messages. These are typical ones, first for a recipient and then for a request.
    "africastalking": [
        "Value Outside The Allowed Limits", "Invalid phone number", "Insufficient Credit", "Invalid Requests",
        "Airtime is not enabled for this account", "A duplicate request was received within the last 5 minutes",
    ],
    # From the page "Error Codes" of the Airtime API. The last five are known from the sandbox.
    "reloadly": """
        COUNTRY_NOT_SUPPORTED OPERATOR_UNAVAILABLE_OR_CURRENTLY_INACTIVE COULD_NOT_AUTO_DETECT_OPERATOR
        INVALID_AMOUNT_FOR_OPERATOR TOKEN_EXPIRED INSUFFICIENT_BALANCE MAX_DAILY_TRANSACTION_AMOUNT_REACHED
        MAX_DAILY_TRANSACTION_COUNT_REACHED ACCOUNT_NOT_FOUND INVALID_AMOUNT INVALID_RECIPIENT_PHONE
        INVALID_SENDER_PHONE INVALID_PHONE_NUMBER PHONE_RECENTLY_RECHARGED INACTIVE_ACCOUNT TOPUP_TRANSACTION_FAILED
        TRANSACTION_CANNOT_BE_PROCESSED_AT_THE_MOMENT OPERATOR_NOT_IN_SERVICE INVALID_INPUT_PROVIDED
        INVALID_LOCAL_AMOUNT_FOR_OPERATOR LOCAL_AMOUNTS_NOT_SUPPORTED_BY_OPERATOR OPERATOR_AND_RECIPIENT_PHONE_MISMATCH
        CUSTOM_IDENTIFIER_ALREADY_USED
    """.split(),
    # From vtpass.com/documentation/response-codes, without 000.
    "vtpass": """
        001 010 011 012 013 014 015 016 017 018 019 020 021 022 023 024 025 026 027 028 030 031 032 034 035 040 044 083
        085 087 089 091 099
    """.split(),
}  # fmt: skip


def code_for(provider: str, recipient: str) -> str:
    """Return the code that this number selects, or ""."""
    if recipient[-6:-3] != MARK:
        return ""
    return {f"{at:03d}": code for at, code in enumerate(CODES[provider], 1)}.get(recipient[-3:], "")
