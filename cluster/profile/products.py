"""Turns a profile's list of enabled products into the ledger's documents, which every entry point obeys."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from kibubu_shared.process.config import ConfigError

Documents = Mapping[str, dict[str, Any]]  # by kind
TARIFF_TABLES = {
    "airtime": ("buy_airtime",),
    "vouchers": ("send_to_unregistered", "redeem_voucher"),
    "remittances": ("remittance",),
    "utilities": ("pay_utility",),
    "other_wallets": ("send_to_wallet",),
    "bank_transfers": ("send_to_bank",),
    "bulk_payments": ("bulk_payout",),
}
# The products that have a document of their own, with the settings that close it to new business.
_CLOSING: Documents = {
    "savings": {"balance_max_minor": 0, "tiers": []},
    "overdraft": {"limit_max_minor": 0},
    "standing_orders": {"orders_max": 0},
}
PRODUCTS = (*TARIFF_TABLES, *_CLOSING)
_REDEEM = "redeem_voucher"


def check_products(products: Collection[str], documents: Documents) -> None:
    """Raise ConfigError if a product is unknown, or if the documents lack its prices or terms."""
    for name in products:
        if name not in PRODUCTS:
            raise ConfigError(f"products: {name[:40]!r} is unknown; there are {', '.join(PRODUCTS)}")
        if name in _CLOSING and name not in documents:
            raise ConfigError(f"products: {name} needs the table [{name}]")
        for table in TARIFF_TABLES.get(name, ()):
            if table not in documents.get("tariff", {}):
                raise ConfigError(f"products: {name} needs the table [tariff.{table}]")


def for_products(
    products: Collection[str], documents: Documents, in_force: Documents | None = None
) -> dict[str, dict[str, Any]]:
    """Return the documents without the disabled products. `in_force` holds the documents that the cluster has now.

    A product that the cluster has offered is only closed to new business, because customers may still have savings,
    debts, standing orders or vouchers.
    """
    result, in_force = dict(documents), in_force or {}
    for name in _CLOSING.keys() - products:
        result.pop(name, None)
        if name in in_force:
            result[name] = _without(in_force[name], ("effective",)) | _CLOSING[name]
    if "tariff" in result:
        unpriced = {table for name, tables in TARIFF_TABLES.items() if name not in products for table in tables}
        tariff, before = _without(result["tariff"], unpriced), in_force.get("tariff", {})
        if _REDEEM in before:
            tariff.setdefault(_REDEEM, before[_REDEEM])
        if isinstance(taxes := tariff.get("taxes"), list):
            tariff["taxes"] = list(_taxes_without(taxes, unpriced))
        result["tariff"] = tariff
    return result


def _taxes_without(taxes: list[Any], unpriced: Collection[str]) -> Iterator[Any]:
    """Yield the taxes without the unpriced kinds of payment, and omit a tax that lists no other kind.

    A tax that lists no kinds is unchanged. So is a malformed tax, which the tariff's validator reports.
    """
    for tax in taxes:
        kinds = tax.get("kinds") if isinstance(tax, dict) else None
        if not (isinstance(kinds, list) and kinds):
            yield tax
        elif priced := [kind for kind in kinds if str(kind) not in unpriced]:
            yield tax | {"kinds": priced}


def _without(table: dict[str, Any], keys: Collection[str]) -> dict[str, Any]:
    return {key: value for key, value in table.items() if key not in keys}
