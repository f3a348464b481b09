"""Implements exchange rates, and signed quotes that guarantee a rate for a limited time. It uses only integers.

A rate is what the recipient gets for one unit. It is a decimal number in a document of kind `rates`, with a key such as
KES/UGX. A converted amount is rounded down to the recipient's minor unit, so the operator keeps the fraction. A quote
contains all of its terms and is signed with the operator's key, so it does not need to be stored.
"""

from __future__ import annotations

import hmac
import re
import struct
from dataclasses import dataclass
from typing import Any

from kibubu_client.currencies import CURRENCIES

DIGITS_MAX = 12  # on each side of the decimal point
VALID_S_MIN, VALID_S_MAX = 10, 24 * 3_600
AGE_S_MIN, AGE_S_MAX = 60, 366 * 24 * 3_600
PERCENT_UNUSUAL = 10
_DECIMAL = re.compile(rf"([0-9]{{1,{DIGITS_MAX}}})(?:\.([0-9]{{1,{DIGITS_MAX}}}))?", re.ASCII)
_QUOTE = struct.Struct("<BHHQQqqqIq")
_VERSION, _SEAL_BYTES = 1, 16


class RateError(ValueError):
    """A rate document is invalid. The message names the field."""


@dataclass(frozen=True, slots=True)
class Rate:
    """An exchange rate: one unit of the payer's currency buys numerator / denominator units of the recipient's."""

    numerator: int
    denominator: int
    valid_s: int  # how long a quote is valid
    age_s_max: int = 0  # no quotes are given once the rate is this old; 0 means no limit

    def is_too_old(self, age_ns: int) -> bool:
        return 0 < self.age_s_max * 1_000_000_000 < age_ns

    def is_far_from(self, other: Rate) -> bool:
        """Return whether this rate differs from `other` by more than `PERCENT_UNUSUAL` per cent of `other`."""
        own, theirs = self.numerator * other.denominator, other.numerator * self.denominator
        return 100 * abs(own - theirs) > PERCENT_UNUSUAL * theirs

    def turned_round(self) -> Rate:
        """Return the inverse rate. Use it only for comparisons, because it has no exact decimal form."""
        return Rate(self.denominator, self.numerator, self.valid_s)

    @property
    def text(self) -> str:
        """Return the rate as decimal text without trailing zeros, such as 28.45."""
        places = len(str(self.denominator)) - 1
        whole, fraction = divmod(self.numerator, self.denominator)
        return f"{whole}.{fraction:0{places}}".rstrip("0").rstrip(".") if places else str(whole)


@dataclass(frozen=True, slots=True)
class Quote:
    from_ledger: int
    to_ledger: int
    payer_account: int
    payee_account: int
    amount_minor: int
    payee_amount_minor: int
    fee_minor: int
    rate_version: int
    expires_ns: int

    def sealed(self, key: bytes) -> bytes:
        packed = _QUOTE.pack(
            _VERSION, self.from_ledger, self.to_ledger, self.payer_account, self.payee_account, self.amount_minor,
            self.payee_amount_minor, self.fee_minor, self.rate_version, self.expires_ns,
        )  # fmt: skip
        return packed + _seal(key, packed)


def verified_quote(key: bytes, sealed: bytes) -> Quote | None:
    """Verify and decode a signed quote. Return None if its signature is invalid or its format version differs."""
    packed, seal = sealed[: _QUOTE.size], sealed[_QUOTE.size :]
    if len(packed) != _QUOTE.size or not hmac.compare_digest(seal, _seal(key, packed)):
        return None
    version, *fields = _QUOTE.unpack(packed)
    return _quote(fields) if version == _VERSION else None


def _quote(fields: list[int]) -> Quote:
    from_ledger, to_ledger, payer, payee, amount, payee_amount, fee, rate_version, expires_ns = fields
    return Quote(from_ledger, to_ledger, payer, payee, amount, payee_amount, fee, rate_version, expires_ns)


def _seal(key: bytes, packed: bytes) -> bytes:
    return hmac.digest(key, b"quote" + packed, "sha256")[:_SEAL_BYTES]


def converted_minor(amount_minor: int, rate: Rate, from_exponent: int, to_exponent: int) -> int:
    """Convert an amount to the recipient's minor units, rounding down in the operator's favour."""
    scaled = amount_minor * rate.numerator * int(10**to_exponent)
    return scaled // (rate.denominator * int(10**from_exponent))


def parse_rate(raw: dict[str, Any]) -> Rate:
    """Parse the table of a rate document. Raise RateError if it is invalid."""
    unknown = sorted(set(raw) - {"rate", "valid_s", "age_s_max"})
    if unknown:
        raise RateError(f"{unknown[0]}: unknown; there are rate, valid_s and age_s_max")
    text, valid_s, age_s_max = raw.get("rate"), raw.get("valid_s", 300), raw.get("age_s_max", 0)
    match = _DECIMAL.fullmatch(text) if isinstance(text, str) else None
    if match is None:
        raise RateError(f'rate: must be a decimal number in quotes such as "28.45", is {text!r}')
    if type(valid_s) is not int or not VALID_S_MIN <= valid_s <= VALID_S_MAX:
        raise RateError(f"valid_s: must be a whole number from {VALID_S_MIN} to {VALID_S_MAX}, is {valid_s!r}")
    if "age_s_max" in raw and (type(age_s_max) is not int or not AGE_S_MIN <= age_s_max <= AGE_S_MAX):
        raise RateError(f"age_s_max: must be a whole number from {AGE_S_MIN} to {AGE_S_MAX}, is {age_s_max!r}")
    fraction = match[2] or ""
    numerator = int(match[1] + fraction)
    if not numerator:
        raise RateError("rate: must be more than zero")
    return Rate(numerator, int(10 ** len(fraction)), valid_s, age_s_max)


def check_pair(key: str) -> str:
    """Validate and return a rate's key, such as `KES/UGX`. Raise RateError if it is invalid."""
    parts = key.split("/")
    if len(parts) != 2 or parts[0] == parts[1] or not set(parts) <= set(CURRENCIES):
        raise RateError(f"key: must be two of the ISO 4217 currency codes, such as KES/UGX, is {key[:40]!r}")
    return key
