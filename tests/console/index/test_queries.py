import asyncio
from contextlib import closing

import pytest
from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.ledger.v1 import ledger_pb2

from console.index import queries, writer
from console.index.file import position_and_offset
from console.index.names import words_of
from console.index.queries import Span
from console.limits import ROWS_SHOWN_MAX
from tests.console.index.watched import Watched, empty_index
from tests.service.every_kind.ways import reverse
from tests.service.one_node import raw
from tests.service.town import KES, UGX

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
FIRST, MANY = 1_000, ROWS_SHOWN_MAX + 2


async def _history(town, db):
    """After a first send: many of 5 shillings, one that is refused, a reversal, and a text that is sent again."""
    case = await town.play("send")
    for number in range(FIRST, FIRST + MANY + 1):
        town.pass_time(case.leader, 1)
        amount_minor = 500 if number < FIRST + MANY else 10**7
        await case.pay(number, payer_msisdn=case.payer.phone, payee=case.payee.phone, amount_minor=amount_minor)
    town.pass_time(case.leader, 1)
    await reverse(case, case.payee, 2_000, raw(FIRST), 200)
    town.document("text_copy", f"{case.leader.view.past.payment(FIRST).position}.0.payee", b"")
    await town.indexed(db)
    return case


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    town = Watched(tmp_path_factory.mktemp("history"))
    with closing(town.node.store), closing(empty_index()) as db:
        yield db, asyncio.run(_history(town, db))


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
    rows = queries.payments_with(db, KES, 500, Span())
    span = Span(rows[2]["time_ns"], rows[0]["time_ns"])
    assert len(rows) == ROWS_SHOWN_MAX + 1
    assert numbers(queries.payments_with(db, KES, 500, span)) == numbers(rows[1:3])
    assert numbers(queries.payments_of(db, [case.payer.account], span)) == numbers(rows[1:3])
    assert (queries.payments_with(db, UGX, 500, Span()), queries.ledgers(db)) == ([], [KES, UGX])


def test_what_was_refused_is_told_to_the_payer_alone(history):
    db, case = history
    assert numbers(queries.not_made_lately(db, case.payer.account)) == [FIRST + MANY]
    assert queries.not_made_lately(db, case.payee.account) == []


@pytest.mark.parametrize("was_asked", [False, True])
def test_a_payment_s_story_has_its_reversal_and_its_copies(history, was_asked):
    db, case = history
    position = case.leader.view.past.payment(FIRST).position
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
def test_whole_words_come_before_beginnings(typed, found):
    names = ("Ann Wanjiru", "Anna Wanjiku", "ANN O'Neil", "Or Not", "ᦀᦰᦁ")
    with closing(empty_index()) as db:
        writer.take_accounts(db, [ledger_pb2.Account(account_number=at, name=one) for at, one in enumerate(names, 1)])
        assert [row[0] for row in queries.accounts_named(db, words_of(typed))] == found
