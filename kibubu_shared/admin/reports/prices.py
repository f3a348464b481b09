"""Formats a tariff's prices for the command and the console."""

from __future__ import annotations

from decimal import Decimal
from typing import TYPE_CHECKING

from kibubu_client.currencies import Currency

if TYPE_CHECKING:
    from kibubu.config.v1.config_pb2 import GetTariffResponse, TariffPrice, TariffTable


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
