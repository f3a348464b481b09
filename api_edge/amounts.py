"""Converts amounts in requests, such as "150.50" or 150.5, to minor units and back."""

from __future__ import annotations

import re
from decimal import Decimal

from api_edge.limits import AMOUNT_MINOR_MAX
from api_edge.refusals import invalid
from kibubu_client.amounts import whole_minor
from kibubu_client.currencies import currency_of

# Java writes ten million as 1.0E7, so a JSON number may have an exponent. A string may not.
_TEXT = re.compile(r"[0-9]{1,20}(?:\.[0-9]{1,20})?")
_NUMBER = re.compile(_TEXT.pattern + r"(?:E[+-][0-9]{1,2})?")


def amount_minor(value: object, currency: str, field: str) -> int:
    """Parse an amount into minor units, without rounding. Raises RefusedError if the amount is invalid."""
    text = str(value) if type(value) in (str, int, Decimal) else ""
    if usual_minor := currency_of(currency).minor_of(text):  # handles most amounts without the cost of a Decimal
        return usual_minor
    if not (_NUMBER if type(value) is Decimal else _TEXT).fullmatch(text):
        raise invalid(field, "must be an amount such as 150 or 150.50, without sign or separators")
    exponent = currency_of(currency).exponent
    minor = whole_minor(Decimal(text), exponent)
    if minor is None:
        raise invalid(field, f"must have {f'at most {exponent}' if exponent else 'no'} decimals in {currency}")
    if minor > AMOUNT_MINOR_MAX:
        raise invalid(field, f"must be at most {amount_text(AMOUNT_MINOR_MAX, currency)}")
    if not minor:
        raise invalid(field, "must be more than 0")
    return minor


def amount_number(minor: int, currency: str) -> Decimal:
    """Return the amount with all of the currency's decimals. `json_bytes` writes the result as a JSON number."""
    return Decimal(minor).scaleb(-currency_of(currency).exponent)


def amount_text(minor: int, currency: str) -> str:
    """Format an amount as a string such as `1234.50`."""
    return str(amount_number(minor, currency))
