"""Formats the named taxes within a fee.

A fee always includes its taxes, so they are shown as its parts and never added to it. A tariff that has only
`excise_percent` names no taxes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from kibubu_client.currencies import Currency

if TYPE_CHECKING:
    from kibubu.ledger.v1.ledger_pb2 import TaxAmount

Taxes = tuple[tuple[str, int], ...]  # each tax's name, and its amount in minor units


def taxes_of(amounts: Sequence[TaxAmount]) -> Taxes:
    return tuple((one.name, one.amount_minor) for one in amounts) if amounts else ()


def taxes_text(taxes: Taxes, currency: Currency) -> str:
    """Return a list such as `VAT 0.23, Levy 2.00`."""
    return ", ".join(f"{name} {currency.plain(minor)}" for name, minor in taxes)


def fee_text(fee_minor: int, taxes: Sequence[TaxAmount], currency: Currency) -> str:
    """Return a fee such as `3.50 (includes VAT 0.23, Levy 2.00)`, in English."""
    fee = currency.plain(fee_minor)
    return f"{fee} (includes {taxes_text(taxes_of(taxes), currency)})" if taxes else fee
