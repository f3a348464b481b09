"""This module contains the queries of the search index.

Payments are returned newest first, with both parties' names.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_WITHDRAW_SAVINGS

from console.database.columns import among, total
from console.errors import RefusedError
from console.index import name_search, tables
from console.index.tables import accounts, issues, place_of
from console.languages import N_
from console.limits import PAGE_ROWS, ROWS_SHOWN_MAX
from kibubu_client.country_clock import date_of_day

_ASKED_NS_MAX = 3_600 * 10**9  # between a step-up challenge and its answer
_INTEGER_MAX = (1 << 63) - 1
_LATELY = 200  # how many of an account's last payments are searched
_POSITION = re.compile(r"([0-9]{1,19})-([0-9]{1,19})")
_p = tables.payments.c
_payer, _payee = accounts.alias("payer_account"), accounts.alias("payee_account")
Row = sa.RowMapping
Rows = list[Row]


@dataclass(frozen=True, slots=True)
class Span:
    from_ns: int = 0
    to_ns: int = _INTEGER_MAX


@dataclass(frozen=True, slots=True)
class PaymentFilter:
    """The conditions that payments must all meet. A field's default sets no condition."""

    span: Span = Span()
    ledger: int = 0
    kinds: Sequence[int] = ()
    states: Sequence[int] = ()
    status: int | None = None
    accounts: Sequence[int] = ()  # the payer or the payee is one of them
    amount_min_minor: int = 0
    amount_max_minor: int = 0
    reference: str = ""  # the whole reference, in upper or lower case
    only_with_receipt: bool = False
    involving: int = 0  # a further account that must be the payer or the payee


def _rows(db: sa.Connection, query: sa.Select[Any]) -> Rows:
    return list(db.execute(query).mappings().all())


# --- accounts ---------------------------------------------------------------------------------------------------------


def ledgers(db: sa.Connection) -> list[int]:
    return list(db.scalars(tables.ledgers.select().order_by(tables.ledgers.c.ledger)))


def accounts_named(
    db: sa.Connection, words: Sequence[str], count: int = ROWS_SHOWN_MAX + 1, *, before: int = 0
) -> Rows:
    """Return the accounts whose names have all these words, newest first.

    If no name has them, match the words as prefixes.
    """
    numbers = name_search.find(db, words, count, before) if words else []
    found = accounts_numbered(db, numbers)
    return [found[number] for number in numbers]


def accounts_numbered(db: sa.Connection, numbers: Sequence[int]) -> dict[int, Row]:
    return {row["number"]: row for row in _rows(db, accounts.select().where(among(db, accounts.c.number, numbers)))}


def accounts_of_kind(db: sa.Connection, ledger: int, kind: int, *, after: int = 0, count: int = PAGE_ROWS + 1) -> Rows:
    wanted = accounts.c.ledger == ledger, accounts.c.kind == int(kind), accounts.c.number > after
    return _rows(db, accounts.select().where(*wanted).order_by(accounts.c.number).limit(count))


# --- payments ---------------------------------------------------------------------------------------------------------


def position_of(row: Row) -> str:
    """Return the `after` with which `payments` continues behind this row."""
    return f"{row['time_ns']}-{row['place']}"


def payments(db: sa.Connection, wanted: PaymentFilter, *, after: str = "", count: int = PAGE_ROWS + 1) -> Rows:
    """Return one page of the payments that pass the filter. Raises RefusedError for a malformed `after`."""
    conditions = _conditions(wanted) + (_behind(after) if after else [])
    if not wanted.accounts:
        return _named(db, _newest(*conditions).limit(count))
    # Each side has its own index, from which the newest rows can be read in order.
    sides = (_newest(side.in_(wanted.accounts), *conditions).limit(count) for side in (_p.payer, _p.payee))
    found = {row["place"]: row for side in sides for row in _named(db, side)}
    return sorted(found.values(), key=lambda row: (row["time_ns"], row["place"]), reverse=True)[:count]


def _conditions(wanted: PaymentFilter) -> list[sa.ColumnElement[bool]]:
    found: list[sa.ColumnElement[bool]] = []
    low, high = (min(minor, _INTEGER_MAX) for minor in (wanted.amount_min_minor, wanted.amount_max_minor))
    if wanted.span.from_ns > 0:
        found.append(_p.time_ns >= min(wanted.span.from_ns, _INTEGER_MAX))
    if wanted.span.to_ns < _INTEGER_MAX:
        found.append(_p.time_ns < max(wanted.span.to_ns, 0))
    if wanted.ledger:
        found.append(_p.ledger == wanted.ledger)
    if wanted.kinds:
        found.append(_p.kind.in_([*map(int, wanted.kinds)]))
    if wanted.states:
        found.append(_p.state.in_([*map(int, wanted.states)]))
        found += [] if feed_pb2.PAYMENT_STATE_DONE in wanted.states else [tables.IS_NOT_DONE]
    if wanted.status is not None:
        found.append(_p.status == int(wanted.status))
        found += [tables.HAS_STATUS] if wanted.status else []
    if low and low == high:
        found.append(_p.amount_minor == low)
    else:
        found += [_p.amount_minor >= low] * bool(low) + [_p.amount_minor <= high] * bool(high)
    if wanted.reference:
        found += [_is_same_text(_p.reference, wanted.reference), tables.HAS_REFERENCE]
    if wanted.involving:  # Adding 0 keeps the database from scanning this account's payments, which may be many.
        found.append((_p.payer + 0 == wanted.involving) | (_p.payee + 0 == wanted.involving))
    if wanted.only_with_receipt:
        found.append(_p.receipt != "")
    return found


def _is_same_text(column: sa.ColumnElement[str], text: str) -> sa.ColumnElement[bool]:
    """Compare without regard to the case of ASCII letters, which are the only ones that both databases convert."""
    return sa.func.upper(column, type_=column.type) == text.encode().upper().decode()


def _behind(position: str) -> list[sa.ColumnElement[bool]]:
    found = _POSITION.fullmatch(position)
    if found is None or max(map(int, found.groups())) > _INTEGER_MAX:
        raise RefusedError(N_("Invalid request. Reload the page and try again."))
    time_ns, place = map(int, found.groups())
    return [_p.time_ns <= time_ns, (_p.time_ns < time_ns) | (_p.place < place)]


def _newest(*conditions: sa.ColumnElement[bool]) -> sa.Select[Any]:
    return tables.payments.select().where(*conditions).order_by(_p.time_ns.desc(), _p.place.desc())


def _named(db: sa.Connection, query: sa.Select[Any], *, as_ordered: bool = False) -> Rows:
    """Add the parties' names. The wallet orders a withdrawal from savings, but is its payee unless `as_ordered`."""
    found = query.subquery()
    if not as_ordered:
        is_inward, other = found.c.kind == PAYMENT_KIND_WITHDRAW_SAVINGS, {"payer": "payee", "payee": "payer"}
        sides = (sa.case((is_inward, found.c[other[one]]), else_=found.c[one]).label(one) for one in other)
        found = sa.select(*sides, *(one for one in found.c if one.name not in other)).subquery()
    named = sa.select(found)
    for side, party in (("payer", _payer), ("payee", _payee)):
        named = named.add_columns(party.c.name.label(f"{side}_name"), party.c.handle.label(f"{side}_handle"))
        named = named.outerjoin_from(found, party, party.c.number == found.c[side])
    return _rows(db, named.order_by(found.c.time_ns.desc(), found.c.place.desc()))


def payments_where(db: sa.Connection, *conditions: sa.ColumnElement[bool]) -> Rows:
    return _named(db, tables.payments.select().where(*conditions))


def payments_of(
    db: sa.Connection, accounts: Sequence[int], span: Span, *, amount_minor: int = 0,
    count: int = ROWS_SHOWN_MAX + 1, only_with_receipt: bool = False,
) -> Rows:  # fmt: skip
    wanted = PaymentFilter(
        span, accounts=accounts, amount_min_minor=amount_minor, amount_max_minor=amount_minor,
        only_with_receipt=only_with_receipt,
    )  # fmt: skip
    return payments(db, wanted, count=count) if accounts else []


def not_made_lately(db: sa.Connection, account: int, count: int = 5) -> Rows:
    """Return the account's recent refused or challenged payments, which no statement shows."""
    lately = _newest(_p.payer == account).limit(_LATELY).subquery()
    is_not_made = lately.c.state.in_([feed_pb2.PAYMENT_STATE_REFUSED, feed_pb2.PAYMENT_STATE_CHALLENGED])
    return _named(db, lately.select().where(is_not_made).order_by(lately.c.place.desc()).limit(count))


def events_of(db: sa.Connection, payment_id: bytes, position: int, *, was_asked: bool) -> Rows:
    """Return the payment's rows, oldest first: its step-up challenge, if there was one, and the payment at that
    position.
    """
    own = tables.payments.select().where(_p.id == payment_id)
    at_position = own.where(_p.place >= place_of(position, 0), _p.place < place_of(position + 1, 0))
    if (rows := _named(db, at_position, as_ordered=True)) and was_asked:
        payer, time_ns = rows[0]["payer"], rows[0]["time_ns"]
        since_challenge = own.where(_p.payer == payer, _p.time_ns.between(time_ns - _ASKED_NS_MAX, time_ns))
        rows = _named(db, since_challenge, as_ordered=True)
    return rows[::-1]


def payments_about(db: sa.Connection, payment_id: bytes) -> Rows:
    """Return a payment's reversals and refunds, or a voucher's redemption."""
    about = tables.payments.select().where(_p.original == payment_id, _p.receipt != "")
    return _named(db, about.limit(ROWS_SHOWN_MAX))


def copies_of(db: sa.Connection, places: Sequence[int]) -> Rows:
    copies = tables.copies
    return _rows(db, copies.select().where(copies.c.original_place.in_(places)).order_by(copies.c.place))


# --- totals -----------------------------------------------------------------------------------------------------------


def _summed(table: sa.Table, by: Sequence[str], *conditions: sa.ColumnElement[bool]) -> sa.Select[*tuple[Any, ...]]:
    """Return the query that adds up a table's columns outside its primary key."""
    groups = [table.c[name] for name in by]
    sums = (total(column).label(column.name) for column in table.c if not column.primary_key)
    return sa.select(*groups, *sums).where(*conditions).group_by(*groups).order_by(*groups)


def activity(
    db: sa.Connection, ledger: int, first: int, last: int, *, by: Sequence[str] = ("period", "state"),
    daily: bool = False,
) -> Rows:  # fmt: skip
    """Return the number and value of payments from one hour to another or, with `daily`, from one day to another."""
    table = tables.daily if daily else tables.hourly
    wanted = table.c.ledger == ledger, table.c.period.between(first, last), table.c.payments != 0
    return _rows(db, _summed(table, by, *wanted))


def postings(
    db: sa.Connection, ledger: int, first_day: int, last_day: int, *, by: Sequence[str] = ("kind", "account", "code")
) -> Rows:
    """Return the debits and credits of a period, by kind of account, system account and transfer code."""
    table = tables.postings
    return _rows(db, _summed(table, by, table.c.ledger == ledger, table.c.day.between(first_day, last_day)))


def commissions(
    db: sa.Connection, ledger: int, first_day: int, last_day: int, *, after: int = 0, count: int = PAGE_ROWS + 1
) -> Rows:
    """Return each agent's commission in a period, less what reversals took back, in order of account number."""
    table = tables.commissions
    wanted = table.c.ledger == ledger, table.c.account > after, table.c.day.between(first_day, last_day)
    sums = _summed(table, ["account"], *wanted).limit(count).subquery()
    named = sa.select(sums, accounts.c.name, accounts.c.handle).outerjoin(accounts, accounts.c.number == sums.c.account)
    return _rows(db, named.order_by(sums.c.account))


def revenue(db: sa.Connection, ledger: int, first_day: int, last_day: int) -> Rows:
    table = tables.revenue
    wanted = table.c.ledger == ledger, table.c.day.between(first_day, last_day)
    return _rows(db, table.select().where(*wanted).order_by(table.c.day, table.c.kind))


def takings(db: sa.Connection, account: int, day: int) -> tuple[int, int, int]:
    """Return the number of payments received on a day, their sum, and the sum refunded."""
    table = tables.takings
    count, in_minor, back_minor = db.execute(_summed(table, [], table.c.account == account, table.c.day == day)).one()
    return count, in_minor, back_minor


# --- issues of e-money ------------------------------------------------------------------------------------------------


def named_issues(ledger: int) -> sa.Select[Any]:
    """Return the query for a ledger's issues, each with the name and handle of its other account."""
    named = sa.select(issues, accounts.c.name, accounts.c.handle).where(issues.c.ledger == ledger)
    return named.outerjoin(accounts, accounts.c.number == issues.c.account)


def issues_lately(db: sa.Connection, ledger: int, *, skip: int = 0, count: int = PAGE_ROWS + 1) -> list[dict[str, Any]]:
    newest = named_issues(ledger).order_by(issues.c.day.desc(), issues.c.place.desc())
    rows = _rows(db, newest.offset(skip).limit(count))
    return [{**row, "date": str(date_of_day(row["day"]))} for row in rows]


def issued_minor(db: sa.Connection, ledger: int, text: str) -> int:
    """Return the interest paid with this narrative. Issues of interest name no single account."""
    wanted = _is_same_text(issues.c.text, text), issues.c.account == 0, issues.c.ledger + 0 == ledger
    return db.execute(sa.select(total(issues.c.amount_minor)).where(*wanted)).scalar_one()
