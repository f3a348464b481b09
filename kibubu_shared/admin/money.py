"""Parses amounts from the command line, and formats amounts and a tariff's prices for output."""

from __future__ import annotations

from decimal import Decimal
from typing import TYPE_CHECKING

from kibubu_client.amounts import read_minor
from kibubu_client.currencies import Currency, currency_of

if TYPE_CHECKING:
    from kibubu.config.v1.config_pb2 import GetTariffResponse, TariffPrice, TariffTable

AMOUNT_MINOR_MAX = (1 << 63) - 1


class AmountError(ValueError):
    """The text is not a valid amount of money. The message describes the expected form."""


def parse_amount_minor(text: str, currency: Currency, *, may_be_zero: bool = False) -> int:
    amount_minor = read_minor(text, currency)
    if amount_minor is None:
        decimals = f"with at most {currency.exponent} decimals, such as 500 or 49.50"
        form = decimals if currency.exponent else "without decimals, such as 500"
        raise AmountError(f"{text!r} is not an amount: write {currency.letters} {form}")
    if amount_minor == 0 and not may_be_zero:
        raise AmountError("the amount must be more than zero")
    if amount_minor > AMOUNT_MINOR_MAX:
        raise AmountError(f"the amount {text} is more than the ledger can hold")
    return amount_minor


def plain(amount_minor: int, currency: Currency) -> str:
    """Format an amount without currency or separators, such as 1234.50."""
    return currency.decimal(amount_minor)


def money(letters: str, amount_minor: int) -> str:
    """Format an amount for people, such as KES 1,234.50."""
    return currency_of(letters).text(amount_minor)


def has_rate(table: TariffTable) -> bool:
    return any(band.price.rate_ppm for band in table.bands)


def is_flat(tariff: GetTariffResponse, table: TariffTable) -> bool:
    """Return whether each band's fees are its price, for every amount in the band. Otherwise they are the highest."""
    is_taxed = not table.is_commission and any(table.kind in tax.kinds or not tax.kinds for tax in tariff.taxes)
    return not is_taxed and not has_rate(table)


def price_text(price: TariffPrice, currency: Currency) -> str:
    """Return a price such as `0.10 + 0.75%, min 0.38, max 7.50`."""
    parts = [currency.plain(price.fixed_minor)] if price.fixed_minor or not price.rate_ppm else []
    if price.rate_ppm:
        parts.append(f"{Decimal(price.rate_ppm) / 10_000:f}%")
    minimum = f", min {currency.plain(price.minimum_minor)}" if price.minimum_minor else ""
    cap = f", max {currency.plain(price.cap_minor)}" if price.HasField("cap_minor") else ""
    return " + ".join(parts) + minimum + cap


def tax_rates(table: TariffTable, currency: Currency) -> list[str]:
    """Return the price in each band of a tax, after the least amount that the band applies to."""
    starts_minor = (table.minimum_minor, *(band.upto_minor + 1 for band in table.bands))
    return [
        (f">= {currency.plain(start_minor)}: " if start_minor > 1 else "") + price_text(band.price, currency)
        for start_minor, band in zip(starts_minor, table.bands, strict=False)
    ]
