"""Parses a tariff's tables of price bands and its list of taxes, and calculates prices and taxes.

Fees, commissions and taxes all use such tables.

Each tax that is due becomes a leg to the tax's account. The leg carries the tax's name, so receipts, statements and
refunds never need the tariff that was in force.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from enum import IntEnum
from typing import Any, NamedTuple

from kibubu_client.currencies import Currency
from node.ledger.statuses import PaymentKind

PPM = 1_000_000
NO_LIMIT = (1 << 63) - 1
PRICE_MINOR_MAX = 10**17  # An amount, its fee and all their taxes then fit in 63 bits.
ROUND_TO_MINOR_MAX = 100_000
STOP_S_MAX = 120
BEARERS = ("customer", "business", "shared")
_STOPPABLE = "send_money"  # other payees hand over goods or cash at once
_ROUNDING_KEYS = ("round_to", "rounding")
_TABLE_KEYS = ("bands", "bearer", "customer_percent", *_ROUNDING_KEYS, "stop_s")
_BAND_KEYS = ("from", "to", "fixed", "percent", "minimum", "cap")

CUSTOMER_PERCENTS = {"customer": 100, "business": 0}

TAX_LEGS_MAX = 5  # A reservation has at most eight legs (plan.VERDICT_LEG).
NAME_BYTES_MAX = 20
TAX_MARK = int.from_bytes(b"tax name")  # the `reference` of a transfer whose narrative names a tax
_PRICE_KEYS = ("percent", "bands", "rounding", "round_to")
_TAX_KEYS = ("name", "account", "on", "included", "kinds", *_PRICE_KEYS)
_TO_MERCHANTS = (PaymentKind.PAY_TILL, PaymentKind.PAY_BILL)


class Rounding(IntEnum):
    """Each value is the number of half steps that are added before rounding down."""

    DOWN = 0
    HALF_UP = 1
    UP = 2


class Price(NamedTuple):
    """A fixed part plus a rounded share, between a minimum and a cap. `fast_path._price` reads the fields in order."""

    fixed_minor: int = 0
    rate_ppm: int = 0
    minimum_minor: int = 0
    cap_minor: int = NO_LIMIT
    round_to_minor: int = 1
    rounding: Rounding = Rounding.HALF_UP
    whole_ppm: int = PPM  # what the base stands for; more than 100 % if it includes taxes

    def of(self, base_minor: int) -> int:
        fixed_minor, rate_ppm, minimum_minor, cap_minor, step_minor, rounding, whole_ppm = self
        divisor = whole_ppm * step_minor
        steps = (base_minor * rate_ppm + min(divisor * rounding // 2, divisor - 1)) // divisor
        return min(max(fixed_minor + steps * step_minor, minimum_minor), cap_minor)


@dataclass(frozen=True, slots=True)
class Table:
    """Bands of amounts and their prices. Nodes compare the `repr`, so it has only the fields of release 0.3.0."""

    minimum_minor: int
    uppers_minor: tuple[int, ...]
    fees_minor: tuple[int, ...]  # the payer's share of each band's highest price
    payee_fees_minor: tuple[int, ...]  # empty if the payer bears the whole fee
    stop_s: int  # how long the money stays reserved so that the payer can cancel
    prices: tuple[Price, ...] = field(repr=False)  # for both parties together
    customer_percent: int | None = field(repr=False)  # None if each band has its own shares
    is_plain: bool = field(repr=False)  # It has only fixed fees for whole units, which release 0.3.0 can read.

    def nearest_minor(self, amount_minor: int) -> int:
        """Return the nearest amount that has a price, for an amount that is outside the table's range."""
        return self.minimum_minor if amount_minor < self.minimum_minor else self.uppers_minor[-1]

    @property
    def borders_minor(self) -> tuple[int, ...]:
        """The amounts after which another price applies."""
        return self.minimum_minor - 1, *self.uppers_minor

    def price_at(self, amount_minor: int) -> Price:
        """Return an amount's price. It is zero below the first band, and the last band has no upper limit."""
        if amount_minor < self.minimum_minor:
            return Price()
        return self.prices[bisect_left(self.uppers_minor, amount_minor, hi=len(self.uppers_minor) - 1)]

    def shares(self, amount_minor: int, bearer: str = "") -> tuple[int, int]:
        """Return the payer's and the payee's share of the price of an amount within the table's range."""
        at = bisect_left(self.uppers_minor, amount_minor)
        if self.is_plain or self.customer_percent is None:
            shares = self.fees_minor[at], self.payee_fees_minor[at] if self.payee_fees_minor else 0
        else:
            shares = _split(self.prices[at].of(amount_minor), self.customer_percent)
        return _split(sum(shares), CUSTOMER_PERCENTS[bearer]) if bearer in CUSTOMER_PERCENTS else shares


def _split(total_minor: int, customer_percent: int) -> tuple[int, int]:
    """Return the customer's share of a fee, which is rounded up, and the business's."""
    customer_minor = -(-total_minor * customer_percent // 100)
    return customer_minor, total_minor - customer_minor


def check_keys(raw: dict[str, Any], known: Collection[str], where: str) -> None:
    if unknown := sorted(raw.keys() - known):
        raise ValueError(f"{where}.{unknown[0]}: unknown; there are {', '.join(known)}")


def parse_table(raw: Any, where: str, currency: Currency, bearers: Sequence[str] = BEARERS) -> Table:
    """Raise ValueError, naming the field and the rule, if the table is invalid."""
    raw = raw if isinstance(raw, dict) else {}
    check_keys(raw, _TABLE_KEYS, where)
    bands, bearer = raw.get("bands"), raw.get("bearer", bearers[0])
    if not bands or not isinstance(bands, list):
        raise ValueError(f"{where}.bands: missing")
    if bearer not in bearers:
        raise ValueError(f"{where}.bearer: must be one of {', '.join(bearers)}, is {bearer!r}")
    percent, free = _customer_percent(raw, bearer, where), _rounded(raw, where, currency)
    ranges, prices, shares = list[tuple[int, int]](), list[Price](), list[Sequence[int]]()
    for number, band in enumerate(bands):
        name = f"{where}.bands[{number}]"
        if isinstance(band, dict):
            if percent is None:
                raise ValueError(f"{where}.customer_percent: is needed to share the price of bands[{number}]")
            check_keys(band, _BAND_KEYS, name)
            low, high, fees, price = band.get("from"), band.get("to"), [], _price(band, free, name, currency)
        else:
            fees = _fixed_fees(band, name, currency, has_shares=percent is None)
            low, high, price = band[0], band[1], free._replace(fixed_minor=sum(fees))
        ranges.append(_range(low, high, ranges[-1][1] if ranges else 0, name, currency))
        if fees and prices and price.fixed_minor < prices[-1].fixed_minor:
            raise ValueError(f"{name}: the total fee must not be less than in the previous band")
        prices.append(price)
        shares.append(fees if percent is None else _split(price.of(ranges[-1][1]), percent))
    is_whole = all(isinstance(band, list) and type(band[0]) is type(band[1]) is int for band in bands)
    return Table(
        minimum_minor=ranges[0][0],
        uppers_minor=tuple(high for _, high in ranges),
        fees_minor=tuple(customer for customer, _ in shares),
        payee_fees_minor=tuple(business for _, business in shares) if bearer != "customer" else (),
        stop_s=_stop_s(raw, where),
        prices=tuple(prices),
        customer_percent=percent,
        is_plain=is_whole and raw.keys().isdisjoint(_ROUNDING_KEYS),
    )


def _percent_table(raw: dict[str, Any], where: str, currency: Currency) -> Table:
    """Return a table that applies one `percent` to every amount."""
    price = _price(raw, _rounded(raw, where, currency), where, currency)
    return Table(1, (NO_LIMIT,), (price.of(NO_LIMIT),), (), 0, (price,), 100, is_plain=False)


def _range(low: Any, high: Any, before_minor: int, where: str, currency: Currency) -> tuple[int, int]:
    """Return a band's limits. A published band "101 to 500" covers everything above 100.00, up to 500.00."""
    unit = currency.minor_per_unit
    high_minor = high * unit if type(high) is int else _minor(high, f"{where}.to", currency)
    low_minor = before_minor + 1
    if low is not None:
        low_minor = low * unit if type(low) is int else _minor(low, f"{where}.from", currency)
    if not 0 < low_minor <= high_minor:
        limits = f"{currency.plain(low_minor)} to {currency.plain(high_minor)}"
        raise ValueError(f"{where}: must go up from 1 minor unit or more, is {limits}")
    next_minor = before_minor + (1 if before_minor % unit else unit)
    if before_minor and low_minor not in (before_minor + 1, next_minor):
        raise ValueError(f"{where}: must begin at {Decimal(next_minor) / unit}, where the band before ends, is {low}")
    return low_minor, high_minor


def _fixed_fees(band: Any, where: str, currency: Currency, *, has_shares: bool) -> list[int]:
    if not isinstance(band, list) or len(band) != 3 + has_shares:
        shape = "[from, to, customer's fee, business's fee]" if has_shares else "[from, to, fee]"
        raise ValueError(f"{where}: must be {shape}, or a table with {', '.join(_BAND_KEYS)}; is {band!r}")
    try:
        fees = [currency.minor(fee) for fee in band[2:]]
    except ValueError as error:
        raise ValueError(f"{where}: the fee {error}") from error
    if min(fees) < 0:
        raise ValueError(f"{where}: the fee must not be negative, is {currency.plain(min(fees))}")
    return fees


def _price(raw: dict[str, Any], free: Price, where: str, currency: Currency) -> Price:
    percent = raw.get("percent", 0)
    is_number = type(percent) in (int, str) and re.fullmatch(r"[0-9]{1,3}(\.[0-9]{1,4})?", str(percent))
    if not is_number or Decimal(percent) > 100:
        raise ValueError(
            f'{where}.percent: must be from 0 to 100, as a whole number or a text such as "0.75" with at most four '
            f"decimals, is {percent!r}"
        )
    minor = {
        key: _minor(raw[key], f"{where}.{key}", currency) for key in ("to", "fixed", "minimum", "cap") if key in raw
    }
    price = free._replace(
        fixed_minor=minor.get("fixed", 0), rate_ppm=int(Decimal(percent) * PPM / 100),
        minimum_minor=minor.get("minimum", 0), cap_minor=minor.get("cap", NO_LIMIT),
    )  # fmt: skip
    if price.cap_minor < max(price.minimum_minor, price.fixed_minor, 1):
        raise ValueError(f"{where}.cap: must be above zero, and not below the minimum or the fixed part")
    return price


def _rounded(raw: dict[str, Any], where: str, currency: Currency) -> Price:
    """Return a price of zero with the table's rounding."""
    names, name = [one.name.lower() for one in Rounding], raw.get("rounding", "half_up")
    if name not in names:
        raise ValueError(f"{where}.rounding: must be one of {', '.join(names)}, is {name!r}")
    step_minor = _minor(raw["round_to"], f"{where}.round_to", currency) if "round_to" in raw else 1
    if not 0 < step_minor <= ROUND_TO_MINOR_MAX:
        raise ValueError(f"{where}.round_to: must be above zero and at most {currency.plain(ROUND_TO_MINOR_MAX)}")
    return Price(round_to_minor=step_minor, rounding=Rounding[name.upper()])


def _minor(amount: object, where: str, currency: Currency) -> int:
    try:
        minor = currency.minor(amount)
    except ValueError as error:
        raise ValueError(f"{where}: {error}") from error
    if not 0 <= minor <= PRICE_MINOR_MAX:
        raise ValueError(f"{where}: must be from 0 to {currency.plain(PRICE_MINOR_MAX)}, is {amount!r}")
    return minor


def _customer_percent(raw: dict[str, Any], bearer: str, where: str) -> int | None:
    percent = raw.get("customer_percent")
    if percent is None:
        return CUSTOMER_PERCENTS.get(bearer)
    if bearer != "shared":
        raise ValueError(f"{where}.customer_percent: only where the bearer is shared, is {bearer}")
    if type(percent) is not int or not 0 <= percent <= 100:
        raise ValueError(f"{where}.customer_percent: must be a whole number from 0 to 100, is {percent!r}")
    return percent


def _stop_s(raw: dict[str, Any], where: str) -> int:
    stop_s = raw.get("stop_s", 0)
    if type(stop_s) is not int or not 0 <= stop_s <= STOP_S_MAX:
        raise ValueError(f"{where}.stop_s: must be a whole number of seconds from 0 to {STOP_S_MAX}, is {stop_s!r}")
    if stop_s and where != _STOPPABLE:
        raise ValueError(
            f"{where}.stop_s: is allowed only for {_STOPPABLE}, because other payees hand over goods or cash at once"
        )
    return stop_s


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
    check_keys(raw, _TAX_KEYS, where)
    name, account, base, is_included = map(raw.get, _TAX_KEYS[:4])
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
    parse = parse_table if "bands" in raw else _percent_table
    table = parse({key: raw[key] for key in _PRICE_KEYS if key in raw}, where, currency)
    return Tax(name.strip(), account, base == "amount", is_included, kinds, table)
