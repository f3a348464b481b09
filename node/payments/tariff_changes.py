"""Describes in words what a new tariff changes, so that the person who loads it can check it.

Changes that are probably mistakes are flagged, such as a price that disappears or changes tenfold.

Tariffs under which people could profit by sending the same money round in a circle are flagged too. The operator pays
agents a commission on deposits, which are free; customers pay when they take money out. Every route back into an
agent's float must therefore cost at least the commissions that it earns. Otherwise two agents and a customer could farm
commissions.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import pairwise
from typing import NamedTuple

from kibubu_client.country_clock import COUNTRY_CLOCKS, Clock, clock_of
from kibubu_client.currencies import CURRENCIES, Currency
from kibubu_client.operator import current_operator
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms
from node.payments.prices import NO_LIMIT, PPM, Price, Table, Tax
from node.payments.tariffs import KIND_NAMES, Tariff

TIMES_UNUSUAL = 10  # the effect of a misplaced decimal point
_AGENT = int(AccountKind.AGENT)
RING_ACCOUNTS = 10
RING_SENDS_MAX = 10  # the most sends into which one account splits its deposit
_SPENT = (PaymentKind.PAY_UTILITY,)  # Money at a bank or another provider can come back, but a paid bill cannot.
_VOUCHER = (PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.REDEEM_VOUCHER)


@dataclass(slots=True)
class Changes:
    """The descriptions of a document's changes. Those in `unusual` need explicit confirmation."""

    lines: list[str] = field(default_factory=list)
    unusual: list[str] = field(default_factory=list)

    def add(self, line: str, *, unusual: bool = False) -> None:
        self.lines.append(line)
        if unusual:
            self.unusual.append(line)


def jumps(before: int, after: int) -> bool:
    """Return whether an amount changes tenfold or more. A change to or from zero does not count."""
    low, high = sorted((before, after))
    return low > 0 and high >= TIMES_UNUSUAL * low


def compare_clocks(changes: Changes, setting: str, currency: str, before: Clock | None, after: Clock) -> None:
    """Add a line to `changes` if the UTC offset changes, or differs from that of the currency's country.

    A document copied from another country would end its days at a different hour than the ledger does. A wrong offset
    that is already in force is mentioned, but not flagged as unusual.
    """
    country = clock_of(currency) if currency in (*COUNTRY_CLOCKS, current_operator().currency) else after
    if after != country:
        line = (
            f"{setting}: is {after.offset_minutes}, but the country of {currency} has the UTC offset "
            f"{country.offset_minutes}"
        )
        changes.add(line, unusual=after != before)
    elif before is not None and before != after:
        changes.add(f"{setting}: {before.offset_minutes} -> {after.offset_minutes}")


def tariff_changes(before: Tariff | None, after: Tariff) -> Changes:
    """Compare a new tariff with `before`, the one that would otherwise be in force, and return the changes."""
    changes, currency = Changes(), CURRENCIES[after.currency]
    compare_clocks(changes, "utc_offset_minutes", after.currency, before.clock if before else None, after.clock)
    if before is None:
        changes.add(f"the first prices in {after.currency}: {', '.join(KIND_NAMES[kind] for kind in after.tables)}")
    else:
        _compare_settings(changes, before, after)
        _compare_tables(changes, before.tables, after.tables, currency, "")
        _compare_tables(changes, before.commissions, after.commissions, currency, "commission.")
    _compare_taxes(changes, before.taxes if before else (), after.taxes, currency)
    circle = circle_text(after)
    if circle and circle != (circle_text(before) if before is not None else ""):
        changes.add(circle)
    ring = best_ring(after)
    if ring.earned_minor > (best_ring(before).earned_minor if before is not None else 0):
        changes.add(
            f"{RING_ACCOUNTS} established accounts that each pass on a deposit of {ring.amount_minor} minor units by "
            f"{', '.join(KIND_NAMES[kind] for kind in ring.kinds[1:])} earn an agent {ring.earned_minor} a day, which "
            "the operator pays"
        )
    return changes


def circle_text(tariff: Tariff) -> str:
    """Describe how people could profit by sending money round in a circle, or return "" if they cannot."""
    earned_minor, amount_minor, kinds = best_circle(tariff)
    if earned_minor <= 0:
        return ""
    return (
        f"whoever sends {amount_minor} minor units round by {', '.join(KIND_NAMES[kind] for kind in kinds)} earns "
        f"{earned_minor} each time, which the operator pays"
    )


def _compare_settings(changes: Changes, before: Tariff, after: Tariff) -> None:
    if before.excise_percent != after.excise_percent:
        changes.add(f"excise_percent: {before.excise_percent} -> {after.excise_percent}")
    for kind in before.tables.keys() & after.tables.keys():
        old_s, new_s = before.tables[kind].stop_s, after.tables[kind].stop_s
        if old_s != new_s:
            changes.add(f"{KIND_NAMES[kind]}: may be stopped for {old_s} s -> {new_s} s")


class _Charge(NamedTuple):
    text: str
    price: Price | None = None


def _charge_at(table: Table, amount_minor: int, currency: Currency) -> _Charge:
    if not table.minimum_minor <= amount_minor <= table.uppers_minor[-1]:
        return _Charge("no price")
    price = table.price_at(amount_minor)
    if price.rate_ppm:
        share = f", {table.customer_percent} % of it by the payer" if table.payee_fees_minor else ""
        return _Charge(_formula(price, currency) + share, price)
    payer, payee = table.shares(amount_minor)
    share = f" and {currency.plain(payee)} by the payee" if payee else ""
    return _Charge(currency.plain(payer) + share, Price(payer + payee))


def _formula(price: Price, currency: Currency) -> str:
    if not price.rate_ppm:
        return currency.plain(price.of(0))
    text = f"{currency.plain(price.fixed_minor)} + " if price.fixed_minor else ""
    text += f"{Decimal(price.rate_ppm) * 100 / PPM} % rounded {price.rounding.name.lower().replace('_', ' ')}"
    text += f" to {currency.plain(price.round_to_minor)}" if price.round_to_minor > 1 else ""
    text += f", at least {currency.plain(price.minimum_minor)}" if price.minimum_minor else ""
    return text + (f", at most {currency.plain(price.cap_minor)}" if price.cap_minor < NO_LIMIT else "")


def _compare_taxes(changes: Changes, before: Sequence[Tax], after: Sequence[Tax], currency: Currency) -> None:
    for name in dict.fromkeys(tax.name for tax in (*before, *after)):
        old, new = ([tax for tax in side if tax.name == name] for side in (before, after))
        was, now = ("; ".join(_tax_text(tax, currency) for tax in side) or "none" for side in (old, new))
        has_jump = any(
            _jump(one.table.price_at(minor), other.table.price_at(minor), minor)
            for one, other in zip(old, new, strict=False)
            for minor in other.table.uppers_minor
        )
        if was != now:
            changes.add(f"tax {name}: {was} -> {now}", unusual=has_jump or not new)


def _tax_text(tax: Tax, currency: Currency) -> str:
    bands = " / ".join(
        _formula(price, currency) + (f" from {currency.plain(low + 1)}" if low else "")
        for low, price in zip(tax.table.borders_minor, tax.table.prices, strict=False)
    )
    base = f"{'included in' if tax.is_included else 'added to'} the {'amount' if tax.is_on_amount else 'fee'}"
    return f"{bands}, {base} of {', '.join(KIND_NAMES[kind] for kind in tax.kinds)}, paid to {tax.account}"


def _compare_tables(
    changes: Changes,
    before: Mapping[PaymentKind, Table],
    after: Mapping[PaymentKind, Table],
    currency: Currency,
    prefix: str,
) -> None:
    for kind, name in KIND_NAMES.items():
        old, new = before.get(kind), after.get(kind)
        if old is None and new is not None:
            changes.add(f"{prefix}{name}: new")
        elif old is not None and new is None:
            changes.add(f"{prefix}{name}: no price any more", unusual=True)
        elif old is not None and new is not None:
            for low, high, was, now in _pieces(old, new, currency):
                unit = currency.minor_per_unit
                # As published, 101-500 means everything above 100.
                first = low // unit + 1 if old.is_plain and new.is_plain else Decimal(low + 1) / unit
                is_unusual = was.price is not None and (now.price is None or _jump(was.price, now.price, high))
                changes.add(
                    f"{prefix}{name} {first}-{Decimal(high) / unit}: {was.text} -> {now.text}", unusual=is_unusual
                )


def _jump(was: Price, now: Price, amount_minor: int) -> bool:
    """Compare the parts too, because a cap can hide a wrong rate."""
    parts = [(one.of(amount_minor), one.fixed_minor, one.rate_ppm, one.minimum_minor) for one in (was, now)]
    return any(map(jumps, *parts, strict=True))


def _pieces(old: Table, new: Table, currency: Currency) -> Iterator[tuple[int, int, _Charge, _Charge]]:
    """Yield (low, high, old price, new price) for each range of amounts whose price changed.

    A range excludes `low` and includes `high`. Adjacent ranges with the same prices are merged.
    """
    borders = sorted({*old.borders_minor, *new.borders_minor})
    pending: tuple[int, int, _Charge, _Charge] | None = None
    for low, high in pairwise(borders):
        was, now = _charge_at(old, high, currency), _charge_at(new, high, currency)
        if pending is not None and pending[2:] == (was, now):
            pending = (pending[0], high, was, now)
            continue
        if pending is not None and pending[2] != pending[3]:
            yield pending
        pending = (low, high, was, now)
    if pending is not None and pending[2] != pending[3]:
        yield pending


class Circle(NamedTuple):
    earned_minor: int  # the participants' total profit at the operator's expense; 0 or less is harmless
    amount_minor: int
    kinds: tuple[PaymentKind, ...]


def reaches_floats(terms: KindTerms) -> bool:
    """Return whether a payment of this kind can end in an agent's float."""
    return not terms.payee_system and (not terms.payee_kinds or _AGENT in terms.payee_kinds)


def best_circle(tariff: Tariff) -> Circle:
    """Return the most profitable circle of one deposit and one route back to an agent.

    Only the amounts at which a band ends, or a percentage reaches its minimum or cap, are tried.
    """
    amounts = _borders_minor(tariff)
    return max(
        (
            Circle(earned_minor, amount_minor, kinds)
            for kinds in _circles(tariff)
            for amount_minor in amounts
            if (earned_minor := _earned_minor(tariff, kinds, amount_minor)) is not None
        ),
        default=Circle(0, 0, ()),
    )


def best_ring(tariff: Tariff) -> Circle:
    """Return the most profitable ring.

    In a ring, RING_ACCOUNTS accounts each receive a deposit of `amount_minor` and send it to one of them, which
    withdraws the total in one payment.
    """
    rings = [Circle(0, 0, ())]
    for amount_minor in sorted(_borders_minor(tariff)):
        deposit_minor = _earned_minor(tariff, (PaymentKind.CASH_IN,), amount_minor)
        send_minor = _cheapest_sends_minor(tariff, amount_minor)
        if deposit_minor is None or send_minor is None:
            continue
        pooled_minor = RING_ACCOUNTS * deposit_minor - (RING_ACCOUNTS - 1) * send_minor
        for _, *back in _circles(tariff):
            if (out_minor := _earned_minor(tariff, tuple(back), RING_ACCOUNTS * amount_minor)) is not None:
                kinds = (PaymentKind.CASH_IN, PaymentKind.SEND_MONEY, *back)
                rings.append(Circle(pooled_minor + out_minor, amount_minor, kinds))
    return max(rings, key=lambda ring: ring.earned_minor)


def _cheapest_sends_minor(tariff: Tariff, amount_minor: int) -> int | None:
    """Return the lowest total fee for sending the amount in equal parts, or None if no part size has a price."""
    fees = {n: tariff.fee(PaymentKind.SEND_MONEY, -(-amount_minor // n)) for n in range(1, RING_SENDS_MAX + 1)}
    return min((parts * fee.fee_minor for parts, fee in fees.items() if fee is not None), default=None)


def _borders_minor(tariff: Tariff) -> set[int]:
    tables = (*tariff.tables.values(), *tariff.commissions.values())
    bends = {
        (limit_minor - price.fixed_minor) * PPM // price.rate_ppm
        for table in tables
        for price in table.prices
        for limit_minor in (price.minimum_minor, price.cap_minor)
        if price.rate_ppm and price.fixed_minor < limit_minor < NO_LIMIT
    }
    return (
        bends
        | {border for tax in tariff.taxes for border in tax.table.borders_minor}
        | {
            minor
            for table in tables
            for upper in (table.minimum_minor, *table.uppers_minor)
            for minor in (upper, upper + 1)
        }
    )


def _circles(tariff: Tariff) -> list[tuple[PaymentKind, ...]]:
    of_customers = [
        terms for terms in KINDS.values() if _AGENT not in terms.payer_kinds and terms.kind in tariff.tables
    ]
    back = [(terms.kind,) for terms in of_customers if reaches_floats(terms) and terms.kind not in _SPENT]
    return [(PaymentKind.CASH_IN, *kinds) for kinds in (*back, _VOUCHER)]


def _earned_minor(tariff: Tariff, kinds: tuple[PaymentKind, ...], amount_minor: int) -> int | None:
    """Return the commissions minus all fees of these payments, or None if one of them has no price."""
    fees = [tariff.fee(kind, amount_minor) for kind in kinds]
    known = [fee.commission_minor - fee.fee_minor - fee.payee_fee_minor for fee in fees if fee is not None]
    return sum(known) if len(known) == len(kinds) else None
