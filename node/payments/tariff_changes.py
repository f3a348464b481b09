"""Describes in words what a new tariff changes, so that the person who loads it can check it.

Changes that are probably mistakes are flagged, such as a price that disappears or changes tenfold.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from kibubu_client.country_clock import COUNTRY_CLOCKS, Clock
from kibubu_client.currencies import CURRENCIES, Currency
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms
from node.payments.tariffs import KIND_NAMES, Table, Tariff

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
    country = COUNTRY_CLOCKS.get(currency, after)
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
        _compare_tables(changes, before.tables, after.tables, _Reader(currency, "", _fees))
        _compare_tables(changes, before.commissions, after.commissions, _Reader(currency, "commission.", _commission))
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


Amounts = tuple[int, ...]  # one payment's fee for each party that pays one


def _fees(table: Table, at: int) -> Amounts:
    return (table.fees_minor[at], table.payee_fees_minor[at] if table.payee_fees_minor else 0)


def _commission(table: Table, at: int) -> Amounts:
    return (table.fees_minor[at],)


@dataclass(frozen=True, slots=True)
class _Reader:
    currency: Currency
    prefix: str
    amounts: Callable[[Table, int], Amounts]

    def at(self, table: Table, amount_minor: int) -> Amounts | None:
        """Return the fees for an amount, or None if the table has no price for it."""
        if amount_minor < table.minimum_minor:
            return None
        band = next((at for at, upper in enumerate(table.uppers_minor) if amount_minor <= upper), None)
        return self.amounts(table, band) if band is not None else None

    def text(self, amounts: Amounts | None) -> str:
        if amounts is None:
            return "no price"
        payer, payee = self.currency.plain(amounts[0]), self.currency.plain(amounts[-1])
        return f"{payer} and {payee} by the payee" if len(amounts) > 1 and amounts[1] else payer


def _compare_tables(
    changes: Changes, before: Mapping[PaymentKind, Table], after: Mapping[PaymentKind, Table], read: _Reader
) -> None:
    for kind, name in KIND_NAMES.items():
        old, new = before.get(kind), after.get(kind)
        if old is None and new is not None:
            changes.add(f"{read.prefix}{name}: new")
        elif old is not None and new is None:
            changes.add(f"{read.prefix}{name}: no price any more", unusual=True)
        elif old is not None and new is not None:
            for low, high, was, now in _pieces(old, new, read):
                per_unit = read.currency.minor_per_unit
                which = f"{low // per_unit + 1}-{high // per_unit}"  # as published: 101-500 means everything above 100
                is_unusual = (was is not None and now is None) or _jump(was, now)
                changes.add(f"{read.prefix}{name} {which}: {read.text(was)} -> {read.text(now)}", unusual=is_unusual)


def _jump(was: Amounts | None, now: Amounts | None) -> bool:
    return was is not None and now is not None and jumps(sum(was), sum(now))


def _pieces(old: Table, new: Table, read: _Reader) -> Iterator[tuple[int, int, Amounts | None, Amounts | None]]:
    """Yield (low, high, old price, new price) for each range of amounts whose price changed.

    A range excludes `low` and includes `high`. Adjacent ranges with the same prices are merged.
    """
    borders = sorted({border for table in (old, new) for border in (table.minimum_minor - 1, *table.uppers_minor)})
    pending: tuple[int, int, Amounts | None, Amounts | None] | None = None
    for low, high in pairwise(borders):
        was, now = read.at(old, high), read.at(new, high)
        if pending is not None and pending[2:] == (was, now):
            pending = (pending[0], high, was, now)
            continue
        if pending is not None and pending[2] != pending[3]:
            yield pending
        pending = (low, high, was, now)
    if pending is not None and pending[2] != pending[3]:
        yield pending


# Detects tariffs under which people could profit by sending the same money round in a circle.
#
# The operator pays agents a commission on deposits, which are free; customers pay when they take money out. Every route
# back into an agent's float must therefore cost at least the commissions that it earns. Otherwise two agents and a
# customer could farm commissions.


class Circle(NamedTuple):
    earned_minor: int  # the participants' total profit at the operator's expense; 0 or less is harmless
    amount_minor: int
    kinds: tuple[PaymentKind, ...]


def reaches_floats(terms: KindTerms) -> bool:
    """Return whether a payment of this kind can end in an agent's float."""
    return not terms.payee_system and (not terms.payee_kinds or _AGENT in terms.payee_kinds)


def best_circle(tariff: Tariff) -> Circle:
    """Return the most profitable circle of one deposit and one route back to an agent.

    Only the amounts at the borders of tariff bands are tried, because prices change only there.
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
    return {
        minor
        for table in tables
        for upper in (table.minimum_minor, *table.uppers_minor)
        for minor in (upper, upper + 1)
    }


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
