"""Scales default amounts to each currency."""

from kibubu_client.currencies import Currency

_PER_THOUSAND_KES = {
    "KES": 1_000, "UGX": 30_000, "TZS": 20_000, "NGN": 10_000, "ZAR": 140, "USD": 8, "GHS": 100, "RWF": 10_000,
    "ZMW": 200, "MWK": 14_000, "MZN": 500, "LSL": 140, "SZL": 140, "EUR": 7,
}  # fmt: skip


def minor_like(kes_minor: int, currency: Currency) -> int:
    """Scale a default amount from KES to another currency. Only the order of magnitude is right."""
    return kes_minor * _PER_THOUSAND_KES.get(currency.letters, 1_000) * currency.minor_per_unit // 100_000
