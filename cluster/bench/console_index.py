"""Fills the console's search index with generated payments, and measures its intake and its queries.

The rows are generated with SQL inside the database. They have a few common names and amounts, one paybill that
receives a tenth of all payments, and some kinds, states and currencies that are rare.
"""

from __future__ import annotations

import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import islice, product

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2 as feed

from console.database.engine import is_postgres
from console.feed_rows import PaymentRow, TransferRow
from console.index import name_search, queries, tables, writer
from console.index.follower import PAGES_AT_ONCE_MAX
from console.index.name_search import KEYS
from console.index.queries import PaymentFilter, Span
from console.index.search_index import SearchIndex
from console.index.tables import HOUR_NS, OFFSET_BITS
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import LEDGER_KES, AccountKind

TIMES_HEADING = f"{'first':>8}{'median':>8}{'slowest':>8}  ms"
BUSY = 10  # the demo's till
_DAYS, _DAY_NS, _REPEATS = 100, 24 * HOUR_NS, 9
_FEES, _DUTY, _UGX = 2, 3, 800
_AGENT_EVERY = 200  # one account in so many is an agent
_PAYMENTS_IN_PAGE = 250  # with three transfers each, they fill a page of the feed
_FIRST = (
    "Wanjiku Otieno Achieng Kamau Njeri Mwangi Akinyi Kipchoge Amina Juma Wambui Odhiambo Chebet Mutua Baraka Zawadi"
)
_SYLLABLES = "ka ki ku ma mi mu na nyo wa we ri ro to che mbo nge"
_SAMPLES = sa.Table(
    "samples", sa.MetaData(), sa.Column("id", sa.Integer, primary_key=True), sa.Column("name", sa.LargeBinary),
    sa.Column("tokens", sa.Text),
)  # fmt: skip


def _series(db: sa.Connection, first: int, last: int) -> str:
    """Return a FROM clause in which `n` counts from `first` to `last`."""
    if is_postgres(db):
        return f"(SELECT generate_series({first}::bigint, {last}) AS n) counted"
    return f"(WITH RECURSIVE c(n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM c WHERE n < {last}) SELECT n FROM c)"


def fill(index: SearchIndex, accounts: int, payments: int, say: Say) -> None:
    """Fill an empty index. The cursor is set last, so an index whose time is 0 was interrupted."""
    index.rebuild()
    step_ns, now_ns = _DAYS * _DAY_NS // payments, time.time_ns()
    first_ns = now_ns - payments * step_ns
    with index.writing() as db:
        _fill_accounts(db, accounts)
    say(f"generated {accounts:,} accounts")
    for month in range(tables.month_of(first_ns + step_ns), tables.month_of(now_ns) + 1):
        first, end = (-((first_ns - tables.month_start_ns(one)) // step_ns) for one in (month, month + 1))
        with index.writing() as db:
            numbers = _series(db, max(first, 1), min(end - 1, payments))
            _fill_month(db, month, _payments(db, accounts, f"{first_ns} + n * {step_ns}", numbers))
        say(f"generated {min(end - 1, payments):,} payments")
    with index.writing() as db:
        _fill_totals(db, accounts, HOME.day_number(now_ns))
        if is_postgres(db):
            db.exec_driver_sql("ANALYZE")
        db.execute(tables.cursor.update().values(position=payments + 1, as_of_ns=now_ns))


def _fill_accounts(db: sa.Connection, accounts: int) -> None:
    key, parts = KEYS[db.dialect], product(*[_SYLLABLES.split()] * 3, _FIRST.split())
    names = [f"{first} {start}{middle}{end}" for end, middle, start, first in islice(parts, accounts + 1)]
    _SAMPLES.create(db)
    writer.bulk_insert(
        db, _SAMPLES, [(at, key.encrypt(one), name_search.tokens_of(key, one)) for at, one in enumerate(names)]
    )
    named = f"{_series(db, 1, accounts)} LEFT JOIN samples ON id = n % {len(names)}"
    special = {_FEES: AccountKind.FEE_REVENUE, _DUTY: AccountKind.EXCISE_DUTY, BUSY: AccountKind.TILL}
    kinds = " ".join(f"WHEN n = {number} THEN {kind:d}" for number, kind in special.items())
    db.execute(sa.text(f"INSERT INTO ledgers VALUES ({LEDGER_KES})"))
    db.execute(sa.text(f"""
        INSERT INTO account_details SELECT n, {LEDGER_KES},
            CASE {kinds} WHEN n % {_AGENT_EVERY} = 0 THEN {AccountKind.AGENT:d} ELSE {AccountKind.CUSTOMER:d} END,
            name, CAST(254700000000 + n AS TEXT) FROM {named}
    """))  # fmt: skip
    if is_postgres(db):
        db.exec_driver_sql("DROP INDEX names_by_word")
        db.execute(sa.text(f"INSERT INTO names SELECT n, array_to_tsvector(string_to_array(tokens, ' ')) FROM {named}"))
        db.exec_driver_sql(name_search.POSTGRES_INDEX)
    else:
        db.execute(sa.text(f"INSERT INTO names (rowid, name) SELECT n, tokens FROM {named}"))
    _SAMPLES.drop(db)


def _payments(db: sa.Connection, accounts: int, time_ns: str, numbers: str) -> str:
    """Return the query that generates payments. Multiplying by a large prime scatters the values."""
    payment_id = "int8send(n * 2654435761) || int8send(n)" if is_postgres(db) else "randomblob(16)"
    return f"""
        SELECT n << {OFFSET_BITS}, {time_ns}, n * 2654435761 % {accounts} + 1,
            CASE WHEN n % 10 = 0 THEN {BUSY} ELSE n * 2246822519 % 4294967291 % {accounts} + 1 END,
            CASE WHEN n % 7 = 0 THEN 50000 WHEN n % 100003 = 0 THEN 10000000 + n
                ELSE (n * 3266489917 % 4294967291 % 5000 + 1) * 100 END,
            CASE WHEN n % 5003 = 0 THEN {_UGX} ELSE {LEDGER_KES} END,
            CASE WHEN n % 10 = 0 THEN 3 WHEN n % 20011 = 0 THEN 12 WHEN n % 3 = 0 THEN 1 ELSE 4 + n % 11 % 5 END,
            CASE WHEN n % 31 = 0 THEN 2 WHEN n % 50021 = 0 THEN 3 ELSE 1 END,
            CASE WHEN n % 31 = 0 THEN 1 + n % 13 % 8 WHEN n % 50021 = 0 THEN 22 ELSE 0 END,
            {payment_id}, CASE WHEN n % 31 = 0 THEN '' ELSE 'U' || (100000000 + n) END,
            CASE WHEN n % 10 = 0 THEN 'M' || (n * 2654435761 % 1000003) ELSE '' END, NULL, NULL, NULL, NULL
        FROM {numbers}
    """


def _fill_month(db: sa.Connection, month: int, query: str) -> None:
    """Insert one month. On PostgreSQL, the indexes are built afterwards, when the partition is attached."""
    if is_postgres(db):
        tables.create_partition(db, month)
        db.execute(sa.text(f"INSERT INTO {tables.partition_name(month)} {query}"))
        tables.attach_partition(db, month)
    else:
        db.execute(sa.text(f"INSERT INTO payments {query}"))


def _fill_totals(db: sa.Connection, accounts: int, today: int) -> None:
    agents = max(accounts // _AGENT_EVERY, 1)
    for statement in (
        f"""hourly SELECT ledger, time_ns / {HOUR_NS}, kind, state, status, count(*), sum(amount_minor) FROM payments
            GROUP BY 1, 2, 3, 4, 5""",
        f"""daily SELECT ledger, (period + {HOME.offset_s // 3_600}) / 24, kind, state, status, sum(payments),
            sum(amount_minor) FROM hourly GROUP BY 1, 2, 3, 4, 5""",
        """revenue SELECT ledger, period, kind, payments, amount_minor, payments * 1000, payments * 150, payments * 200
            FROM daily WHERE state = 1""",
        f"""postings SELECT ledger, day, 1 + n % 4, 0, 2 + n / 4, kind, payments, amount_minor, amount_minor
            FROM revenue, {_series(db, 0, 15)}""",
        f"""commissions SELECT {LEDGER_KES}, (n / {_DAYS} + 1) * {_AGENT_EVERY}, {today} - {_DAYS - 1} + n % {_DAYS}, 5,
            4000 FROM {_series(db, 0, agents * _DAYS - 1)}""",
    ):
        db.execute(sa.text(f"INSERT INTO {statement}"))


def _append(columns: feed.BriefPayments | feed.BriefTransfers, row: PaymentRow | TransferRow) -> None:
    for field in columns.DESCRIPTOR.fields:
        getattr(columns, field.name).append(getattr(row, field.name))


def _pages(position: int, accounts: int, payments: int) -> Iterator[bytes]:
    """Yield serialised feed pages of payments between random accounts, each with a fee and excise duty."""
    draw = random.Random(position)
    for at in range(position, position + payments // _PAYMENTS_IN_PAGE):
        page, time_ns = feed.FollowResponse(next_position=at + 1), time.time_ns()
        for offset in range(_PAYMENTS_IN_PAGE):
            payer, amount_minor, is_bill = draw.randint(11, accounts), draw.randint(1, 5_000) * 100, offset % 10 == 0
            payee, kind = (BUSY, 3) if is_bill else (draw.randint(11, accounts), 1)
            payment_id, reference = draw.randbytes(16), f"M{draw.randrange(1_000_000)}" if is_bill else ""
            _append(page.brief_payments, PaymentRow(
                at, offset, time_ns, feed.PAYMENT_STATE_DONE, payment_id, kind, payer, payee, amount_minor, "KES",
                reference, b"", 0, f"U{draw.getrandbits(36):09X}", 0, at,
            ))  # fmt: skip
            for code, (credit, minor) in enumerate(((payee, amount_minor), (_FEES, 1_000), (_DUTY, 150)), 2):
                _append(page.brief_transfers, TransferRow(
                    at, 0, time_ns, kind, payment_id, payer, credit, minor, LEDGER_KES, code, 0, "", 10 * minor,
                    10 * minor,
                ))  # fmt: skip
        yield page.SerializeToString()


def measure_intake(index: SearchIndex, accounts: int, payments: int, server_cpu_s: Callable[[], float]) -> str:
    """Decode pages and write them as the follower does when it is behind, and return a summary line."""

    def write(batch: writer.Batch) -> None:
        with index.writing() as db:
            batch.write(db, time.time_ns())

    sys.setswitchinterval(0.001)  # as in the console
    with index.reading() as db:
        position = db.execute(sa.select(tables.cursor.c.position)).scalar_one()
    encoded = list(_pages(position, accounts, payments))
    began_s, own_s, server_s = time.perf_counter(), time.process_time(), server_cpu_s()
    with ThreadPoolExecutor(1) as pool:
        writing: Future[object] = pool.submit(int)
        for at in range(0, len(encoded), PAGES_AT_ONCE_MAX):
            pages = [feed.FollowResponse.FromString(one) for one in encoded[at : at + PAGES_AT_ONCE_MAX]]
            numbers = writer.accounts_of(pages)
            with index.reading(60) as db:
                batch = writer.prepare(db, pages, numbers)
            writing.result()
            writing = pool.submit(write, batch)
        writing.result()
    took_s, own_s, server_s = time.perf_counter() - began_s, time.process_time() - own_s, server_cpu_s() - server_s
    count = len(encoded) * _PAYMENTS_IN_PAGE
    return (
        f"the index took in {count:,} more payments: {count / took_s:,.0f} a second; CPU for each: "
        f"{1e6 * own_s / count:.0f} us in the console, {1e6 * server_s / count:.0f} us in PostgreSQL"
    )


def _queries(accounts: int, now_ns: int) -> dict[str, Callable[[sa.Connection], Sequence[object]]]:
    """Return the queries to measure. Each call chooses other accounts, amounts and days, which are seldom cached."""
    draw, today, hour = random.Random(), HOME.day_number(now_ns), now_ns // HOUR_NS
    everything = PaymentFilter(ledger=LEDGER_KES)

    def day() -> Span:
        start_ns = HOME.day_start_ns(today - draw.randrange(1, _DAYS - 1))
        return Span(start_ns, start_ns + _DAY_NS)

    def amount(minor: int = 0) -> dict[str, object]:
        return dict.fromkeys(("amount_min_minor", "amount_max_minor"), minor or draw.randint(1, 5_000) * 100)

    def namesakes(db: sa.Connection) -> Sequence[object]:
        found = queries.accounts_named(db, [draw.choice(_FIRST.lower().split())], 201)
        return queries.payments_of(db, [row["number"] for row in found], day(), amount_minor=50_000)

    def family() -> str:
        return "".join(draw.choices(_SYLLABLES.split(), k=3))

    filters: dict[str, Callable[[], dict[str, object]]] = {
        "all": dict,
        "of a day": lambda: {"span": day()},
        "of a rare currency": lambda: {"ledger": _UGX},
        "of a rare kind": lambda: {"kinds": [12]},
        "of a kind that does not occur": lambda: {"kinds": [2]},
        "refused": lambda: {"states": [2]},
        "held": lambda: {"states": [3]},
        "of one kind, reason and day": lambda: {"kinds": [1], "status": draw.randint(1, 8), "span": day()},
        "of a customer": lambda: {"accounts": [draw.randint(11, accounts)]},
        "of the busy paybill": lambda: {"accounts": [BUSY]},
        "of the busy paybill on a day": lambda: {"accounts": [BUSY], "span": day()},
        "of the busy paybill, by amount": lambda: {"accounts": [BUSY], **amount()},
        "of the busy paybill, unused amount": lambda: {"accounts": [BUSY], **amount(7)},
        "by amount": amount,
        "by amount and day": lambda: {"span": day(), **amount()},
        "in a range of amounts": lambda: {"amount_min_minor": 100_000, "amount_max_minor": 101_000},
        "above a rare amount": lambda: {"amount_min_minor": 10_000_000},
        "by bill reference": lambda: {"reference": f"m{draw.randrange(1_000_000)}"},
    }

    def listed(changes: Callable[[], dict[str, object]], db: sa.Connection) -> Sequence[object]:
        return queries.payments(db, replace(everything, **changes()))  # type: ignore[arg-type]

    return {f"payments {name}": partial(listed, changes) for name, changes in filters.items()} | {
        "payments, a page deep in the list": lambda db: queries.payments(db, everything, after=f"{day().to_ns}-0"),
        "payments of 200 namesakes": namesakes,
        "a payment's events": lambda db: queries.events_of(db, b"", draw.randint(1, accounts), was_asked=False),
        "a customer's refusals": lambda db: queries.not_made_lately(db, draw.randint(11, accounts)),
        "accounts by a common name": lambda db: queries.accounts_named(db, ["wanjiku"]),
        "accounts by a prefix": lambda db: queries.accounts_named(db, ["wan"]),
        "accounts by a family name": lambda db: queries.accounts_named(db, [family()]),
        "accounts by two names": lambda db: queries.accounts_named(db, ["wanjiku", family()]),
        "accounts by an unknown name": lambda db: queries.accounts_named(db, ["nobody", "here"]),
        "agents": lambda db: queries.accounts_of_kind(db, LEDGER_KES, AccountKind.AGENT),
        "activity of a week, by hour": lambda db: queries.activity(db, LEDGER_KES, hour - 167, hour),
        "activity of 100 days": lambda db: queries.activity(db, LEDGER_KES, today - _DAYS, today, daily=True),
        "postings of 100 days": lambda db: queries.postings(db, LEDGER_KES, today - _DAYS, today),
        "commission of a month, by agent": lambda db: queries.commissions(db, LEDGER_KES, today - 30, today),
    }


def measure_queries(index: SearchIndex, accounts: int) -> Iterator[str]:
    """Yield a table of the queries' response times."""
    yield f"{'':48}{TIMES_HEADING}"
    for name, query in _queries(accounts, index.as_of_ns).items():
        times = ResponseTimes()
        for _ in times.repeats():
            with index.reading(60) as db:
                rows = query(db)
        yield f"{name:48}{times}  {len(rows)} rows"


class ResponseTimes(list[float]):
    """The milliseconds that each pass of a loop over `repeats` took. The first pass meets cold caches."""

    def repeats(self) -> Iterator[None]:
        for _ in range(1 + _REPEATS):
            began_s = time.perf_counter()
            yield
            self.append(1_000 * (time.perf_counter() - began_s))

    def __str__(self) -> str:
        return f"{self[0]:8.0f}{statistics.median(self[1:]):8.0f}{max(self[1:]):8.0f}"
