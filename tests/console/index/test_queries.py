import asyncio
import random
from contextlib import closing

import pytest
from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.ledger.v1 import ledger_pb2

from console.errors import RefusedError
from console.index import queries, tables, writer
from console.index.name_search import words_of
from console.index.queries import PaymentFilter, Span
from console.index.tables import position_and_offset
from console.limits import ROWS_SHOWN_MAX
from tests.console.index.watched import Watched, take
from tests.service.every_kind.ways import reverse
from tests.service.one_node import raw
from tests.service.town import KES, UGX

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
FIRST, MANY = 1_000, ROWS_SHOWN_MAX + 2


async def _history(town):
    """After a first send: many of 5 shillings, one that is refused, a reversal, and a text that is sent again."""
    case = await town.play("send")
    for number in range(FIRST, FIRST + MANY + 1):
        town.pass_time(case.leader, 1)
        amount_minor = 500 if number < FIRST + MANY else 10**7
        await case.pay(number, payer_msisdn=case.payer.phone, payee=case.payee.phone, amount_minor=amount_minor)
    town.pass_time(case.leader, 1)
    await reverse(case, case.payee, 2_000, raw(FIRST), 200)
    town.document("text_copy", f"{case.leader.view.history.payment(FIRST).position}.0.payee", b"")
    return case, await town.accounts(), town.events()


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    town = Watched(tmp_path_factory.mktemp("history"))
    with closing(town.node.store):
        yield asyncio.run(_history(town))


@pytest.fixture
def history(played, db):
    case, accounts, events = played
    writer.take_accounts(db, accounts)
    take(db, events)
    return db, case


def with_amount(db, ledger, amount_minor, span):
    wanted = PaymentFilter(span, ledger, amount_min_minor=amount_minor, amount_max_minor=amount_minor)
    return queries.payments(db, wanted, count=ROWS_SHOWN_MAX + 1)


def numbers(rows):
    return [int.from_bytes(row["id"], "big") for row in rows]


def test_an_account_s_payments_come_newest_first_with_one_more_than_is_shown(history):
    db, case = history
    rows = queries.payments_of(db, [case.payer.account, case.payee.account], Span())
    assert numbers(rows) == [2_000, *range(FIRST + MANY, FIRST + MANY - ROWS_SHOWN_MAX, -1)]
    assert (rows[0]["payer_handle"], rows[0]["payee_name"]) == (case.payee.phone, f"Customer {case.payer.account}")
    made = queries.payments_of(db, [case.payee.account], Span(), count=2, only_with_receipt=True)
    assert numbers(made) == [2_000, FIRST + MANY - 1]
    assert numbers(queries.payments_of(db, [case.payer.account], Span(), amount_minor=200)) == [2_000]


def test_an_amount_is_found_in_its_currency_and_span(history):
    db, case = history
    rows = with_amount(db, KES, 500, Span())
    span = Span(rows[2]["time_ns"], rows[0]["time_ns"])
    assert len(rows) == ROWS_SHOWN_MAX + 1
    assert numbers(with_amount(db, KES, 500, span)) == numbers(rows[1:3])
    assert numbers(queries.payments_of(db, [case.payer.account], span)) == numbers(rows[1:3])
    assert (with_amount(db, UGX, 500, Span()), queries.ledgers(db)) == ([], [KES, UGX])


def test_what_was_refused_is_told_to_the_payer_alone(history):
    db, case = history
    assert numbers(queries.not_made_lately(db, case.payer.account)) == [FIRST + MANY]
    assert queries.not_made_lately(db, case.payee.account) == []


@pytest.mark.parametrize("was_asked", [False, True])
def test_a_payment_s_story_has_its_reversal_and_its_copies(history, was_asked):
    db, case = history
    position = case.leader.view.history.payment(FIRST).position
    (row,) = queries.events_of(db, raw(FIRST), position, was_asked=was_asked)
    assert (row["state"], position_and_offset(row["place"])) == (feed.PAYMENT_STATE_DONE, (position, 0))
    assert numbers(queries.payments_about(db, raw(FIRST))) == [2_000]
    assert [(one["party"], one["author"]) for one in queries.copies_of(db, [row["place"]])] == [("payee", "amina")]


@pytest.mark.parametrize(
    ("typed", "found"),
    [
        ("ann", [3, 1]),
        ("anna", [2]),
        ("wanj", [2, 1]),
        ("Wanjiru Ann", [1]),
        ("wa", []),
        ("or not", [4]),
        ("ᦀᦰᦁ", [5]),
        ("", []),
    ],
)
def test_whole_words_come_before_beginnings(db, typed, found):
    names = ("Ann Wanjiru", "Anna Wanjiku", "ANN O'Neil", "Or Not", "ᦀᦰᦁ")
    writer.take_accounts(db, [ledger_pb2.Account(account_number=at, name=one) for at, one in enumerate(names, 1)])
    assert [row["number"] for row in queries.accounts_named(db, words_of(typed))] == found
    for at, before in enumerate(found, 1):
        assert [row["number"] for row in queries.accounts_named(db, words_of(typed), before=before)] == found[at:]


def _passes(row, wanted):
    high = wanted.amount_max_minor or row["amount_minor"]
    return (
        wanted.span.from_ns <= row["time_ns"] < wanted.span.to_ns
        and wanted.ledger in (0, row["ledger"])
        and row["kind"] in (wanted.kinds or [row["kind"]])
        and row["state"] in (wanted.states or [row["state"]])
        and wanted.status in (None, row["status"])
        and (not wanted.accounts or row["payer"] in wanted.accounts or row["payee"] in wanted.accounts)
        and wanted.amount_min_minor <= row["amount_minor"] <= high
        and wanted.reference.lower() in ("", row["reference"].lower())
    )


def test_paging_through_any_filter_returns_each_matching_payment_once(db):
    draw, month = random.Random(5), 2027 * 12
    times_ns = sorted(tables.month_start_ns(month) + draw.randint(-20, 20) for _ in range(200))
    choices = {
        "payer": (1, 2, 3, 4), "payee": (1, 2, 3, 4), "amount_minor": (5, 6, 7, 1 << 40), "ledger": (KES, UGX),
        "kind": (1, 2, 3), "state": (1, 2, 3), "status": (0, 9), "reference": ("", "ab-1", "AB-1", "ab%"),
    }  # fmt: skip
    stored = [
        {"place": place, "time_ns": time_ns} | {name: draw.choice(values) for name, values in choices.items()}
        for place, time_ns in enumerate(times_ns)
    ]
    tables.ensure_partitions(db, [month - 1, month])
    writer.bulk_insert(db, tables.payments, [[row.get(name) for name in tables.payments.c.keys()] for row in stored])  # noqa: SIM118
    for _ in range(60):
        possible = {
            "span": Span(*sorted(draw.sample(times_ns, 2))), "ledger": UGX, "kinds": draw.sample((1, 2, 3), 2),
            "states": draw.sample((1, 2, 3), 2), "status": draw.choice((0, 9)), "accounts": draw.sample((1, 2, 9), 2),
            "amount_min_minor": draw.choice((6, 7)), "amount_max_minor": draw.choice((6, 1 << 70)),
            "reference": draw.choice(("Ab-1", "ab%")),
        }  # fmt: skip
        wanted, found, after = PaymentFilter(**dict(draw.sample(list(possible.items()), draw.randint(0, 4)))), [], ""
        while page := queries.payments(db, wanted, after=after, count=23):
            found, after = found + [row["place"] for row in page], queries.position_of(page[-1])
        assert found == [row["place"] for row in reversed(stored) if _passes(row, wanted)], wanted


@pytest.mark.parametrize("after", ["x", "1", "1-2-3", "-1-2", f"{1 << 63}-1"])
def test_a_malformed_position_is_refused(db, after):
    with pytest.raises(RefusedError):
        queries.payments(db, PaymentFilter(), after=after)


def test_a_name_with_a_nul_character_is_indexed(db):
    writer.take_accounts(db, [ledger_pb2.Account(account_number=1, name="Ann \0")])
    assert [row["name"] for row in queries.accounts_named(db, ["ann"])] == ["Ann \ufffd"]
