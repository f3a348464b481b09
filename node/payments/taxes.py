"""Parses a tariff's list of taxes, and calculates the taxes of one party to a payment.

Each tax that is due becomes a leg to the tax's account. The leg carries the tax's name, so receipts, statements and
refunds never need the tariff that was in force.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from kibubu_client.currencies import Currency
from node.ledger.statuses import PaymentKind
from node.payments.prices import PPM, Table, check_keys, parse_table, percent_table

TAX_LEGS_MAX = 5  # A reservation has at most eight legs (plan.VERDICT_LEG).
NAME_BYTES_MAX = 20
TAX_MARK = int.from_bytes(b"tax name")  # the `reference` of a transfer whose narrative names a tax
_PRICE_KEYS = ("percent", "bands", "rounding", "round_to")
_KEYS = ("name", "account", "on", "included", "kinds", *_PRICE_KEYS)
_TO_MERCHANTS = (PaymentKind.PAY_TILL, PaymentKind.PAY_BILL)


class Tax(NamedTuple):
    name: str
    account: str  # a system account, without its currency
    is_on_amount: bool
    is_included: bool
    kinds: tuple[PaymentKind, ...]
    table: Table


class TaxDue(NamedTuple):
    name: str
    account: str
    amount_minor: int


def taxed(
    taxes: Sequence[Tax], amount_minor: int, share_minor: int, *, is_payee: bool
) -> tuple[int, tuple[TaxDue, ...]]:
    """Return everything that a party with this share of the published fee is charged, and the taxes within that."""
    due, total_minor, net_minor = [], share_minor, share_minor
    for tax in taxes:
        if tax.is_on_amount and tax.is_included != is_payee:
            continue
        minor = tax.table.price_at(amount_minor).of(amount_minor if tax.is_on_amount else share_minor)
        if tax.is_included and not tax.is_on_amount:
            minor = min(minor, net_minor)  # Rounded taxes could otherwise exceed a tiny fee.
            net_minor -= minor
        else:
            total_minor += minor
        if minor:
            due.append(TaxDue(tax.name, tax.account, minor))
    return total_minor, tuple(due)


def taxes_of_kind(taxes: Sequence[Tax], kind: PaymentKind, fees: Table, *, has_commission: bool) -> tuple[Tax, ...]:
    """Return the taxes of one kind of payment. The rates of those within the fee then refer to the net fee."""
    own, where = [tax for tax in taxes if kind in tax.kinds], f"taxes: {kind.name.lower()}"
    if len({tax.name for tax in own}) < len(own):
        raise ValueError(f"{where} has two taxes with the same name")
    is_shared = fees.customer_percent not in (0, 100)
    legs_max = TAX_LEGS_MAX + 1 - max(is_shared + has_commission + (kind is PaymentKind.REMITTANCE), 1)
    if sum(1 + (is_shared and not tax.is_on_amount) for tax in own) > legs_max:
        raise ValueError(f"{where} can have at most {legs_max} taxes; a tax on a shared fee counts twice")
    within = {at: tax.table.prices[0] for at, tax in enumerate(own) if tax.is_included and not tax.is_on_amount}
    whole_ppm = PPM + sum(price.rate_ppm for price in within.values())
    for at, price in within.items():
        own[at] = own[at]._replace(table=replace(own[at].table, prices=(price._replace(whole_ppm=whole_ppm),)))
    return tuple(own)


def parse_taxes(raw: Any, currency: Currency, priced: Mapping[str, PaymentKind], *, is_stored: bool) -> tuple[Tax, ...]:
    """Raise ValueError, naming the field and the rule, if the list is invalid. `priced` are the tariff's kinds."""
    if not isinstance(raw, list) or not all(isinstance(one, dict) for one in raw):
        raise ValueError("taxes: must be one [[taxes]] table for each tax")
    taxable = {name: kind for name, kind in priced.items() if kind is not PaymentKind.REDEEM_VOUCHER}
    return tuple(_tax(one, f"taxes[{at}]", currency, taxable, is_stored=is_stored) for at, one in enumerate(raw))


def _tax(
    raw: dict[str, Any], where: str, currency: Currency, taxable: Mapping[str, PaymentKind], *, is_stored: bool
) -> Tax:
    check_keys(raw, _KEYS, where)
    name, account, base, is_included = map(raw.get, _KEYS[:4])
    if not isinstance(name, str) or not name.isprintable() or not 0 < len(name.strip().encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"{where}.name: must be a printable text of 1 to {NAME_BYTES_MAX} bytes, is {name!r}")
    if not isinstance(account, str) or not re.fullmatch("excise|tax-[a-z0-9-]{1,20}", account):
        raise ValueError(f'{where}.account: must be "excise", or "tax-" and 1 to 20 of a-z, 0-9 and -, is {account!r}')
    if base not in ("fee", "amount"):
        raise ValueError(f'{where}.on: must be "fee" or "amount", is {base!r}')
    if not isinstance(is_included, bool):
        raise ValueError(f"{where}.included: must be true, or false for a tax that is added, is {is_included!r}")
    names: Any = raw.get("kinds", [*taxable] if base == "fee" else [])
    if not is_stored and not (isinstance(names, list) and names and all(str(one) in taxable for one in names)):
        raise ValueError(f"{where}.kinds: must list some of {', '.join(taxable)}, is {names!r}")
    kinds = tuple(kind for one, kind in taxable.items() if one in names)
    if base == "amount" and is_included and not set(kinds).issubset(_TO_MERCHANTS):
        raise ValueError(
            f"{where}.included: a tax can be withheld from the amount only for pay_till and pay_bill, because other "
            "payees must receive the whole amount"
        )
    if ("percent" in raw) == ("bands" in raw) or (base == "fee" and "bands" in raw):
        raise ValueError(f"{where}.percent: a tax on the fee needs percent, and one on the amount percent or bands")
    parse = parse_table if "bands" in raw else percent_table
    table = parse({key: raw[key] for key in _PRICE_KEYS if key in raw}, where, currency)
    return Tax(name.strip(), account, base == "amount", is_included, kinds, table)
