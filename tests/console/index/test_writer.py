"""The index against the ledger's own accounts, for every kind of payment and whatever becomes of it."""

import asyncio
import random
from collections import Counter
from contextlib import closing
from itertools import pairwise

import numpy as np
import pytest
from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.ledger.v1 import ledger_pb2
from msgspec.structs import replace

from console.feed_rows import payments_in, transfers_in
from console.index import queries, tables, writer
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.entry import encode_entry
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind as Kind
from node.ledger.statuses import TransferCode
from node.outputs.feed import vectorised_events
from node.payments.plan import Leg, pack_chain
from node.products.treasury.terms import INTEREST_CODE as INTEREST
from tests.console.index.watched import DAY_S, Watched, rows, take, take_pages
from tests.service.every_kind.test_every_kind import ROWS
from tests.service.every_kind.ways import CUSTOMER
from tests.service.leader import tariffs_with_stop
from tests.service.town import KES, UGX

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
_ALSO = {
    "send": ("released", "refused", "expired", "raced", "again", "part", "ugx"),
    "pay a bill": ("released", "expired", "back"), "deposit cash": ("back", "part"), "take cash": ("again", "ugx"),
    "send abroad": ("released", "refused", "ugx"), "send a voucher": ("back",), "ask back": ("spent",),
    "the same with the fee": ("spent",),
}  # fmt: skip
_TABLES = dict.fromkeys(("payments", "revenue", "takings", "balances", "issues", "commissions", "postings"), "")
_TABLES |= dict.fromkeys(("uses", "deductions", "openings"), "")
_TABLES |= dict.fromkeys(("hourly", "daily"), " WHERE payments != 0")


async def _history(town):
    for at, row in enumerate(ROWS):
        to = row.to if row.to in ("agent", "till", "paybill") else "customer"
        for circumstance in ("paid", *_ALSO.get(row.way, ())):
            await town.play(row.way, to, circumstance, UGX if circumstance == "ugx" else KES)
        if at % 5 == 0:
            town.pass_time(town.leader(), 0.7 * DAY_S)
    for end in (TransferFlag.POST, TransferFlag.VOID):  # a send that may be stopped, over midnight
        leader, number = town.leader(tariffs=tariffs_with_stop(15)), next(town.ids)
        payer, payee = town.parties([CUSTOMER, CUSTOMER], shillings=1_000)
        sent = await leader.pay(number, payer_msisdn=payer.phone, payee=payee.phone)
        assert sent.status_name == "may_still_be_stopped"
        town.pass_time(leader, DAY_S)
        assert await town.end(leader, number, end)
    await town.play("send a voucher")
    town.pass_time(town.leader(), 40 * DAY_S)
    return await town.accounts(), town.events()


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    town = Watched(tmp_path_factory.mktemp("history"))
    with closing(town.node.store):
        yield town, *asyncio.run(_history(town))


@pytest.fixture
def history(played, db):
    writer.take_accounts(db, played[1])
    take(db, played[2])
    return *played, db


def contents(db):
    return {name: sorted(rows(db, f"SELECT * FROM {name}{where}"), key=repr) for name, where in _TABLES.items()}


def indexed(db, accounts, pages):
    """Return what the index would contain after these pages."""
    with db.begin_nested() as savepoint:
        writer.take_accounts(db, accounts)
        for page in pages:
            take(db, page)
        found = contents(db)
        savepoint.rollback()
    return found


@pytest.fixture(scope="module")
def town(tmp_path_factory):
    town = Watched(tmp_path_factory.mktemp("town"))
    with closing(town.node.store):
        yield town


@pytest.fixture
def index(db):
    return db


@pytest.mark.parametrize("ledger", [KES, UGX])
@pytest.mark.parametrize(
    ("account", "summed"),
    [("fees", "fee_minor"), ("excise", "duty_minor"), ("commissions", "-commission_minor"), ("issuance", "")],
)
def test_each_day_has_what_the_ledger_s_own_account_gained(history, ledger, account, summed):
    town, _, _, db = history
    number = town.system(account, ledger)
    table, summed = ("revenue", summed) if summed else ("issues", "-amount_minor")
    balances = [0, *(int(balances[number]) for balances in town.closing.values())]
    gained = {day: after - before for day, (before, after) in zip(town.closing, pairwise(balances), strict=True)}
    found = rows(db, f"SELECT day, sum({summed}) FROM {table} WHERE ledger = {ledger} GROUP BY day")
    assert {day: minor for day, minor in found if minor} == {day: minor for day, minor in gained.items() if minor} != {}


def test_each_holder_has_the_ledger_s_balance_at_the_end_of_each_day(history):
    town, accounts, _, db = history
    savings = [one for one in accounts if one.kind in writer.SAVINGS and one.owner_account]
    holders, known = [one.account_number for one in accounts if one.kind in writer.HOLDERS or one in savings], {}
    assert savings
    for day, balances in town.closing.items():
        known |= dict(rows(db, f"SELECT account, balance_minor FROM balances WHERE day = {day}"))
        right = {number: int(balances[number]) for number in holders if number < len(balances) and balances[number]}
        assert {number: minor for number, minor in known.items() if minor} == right


def test_nothing_stays_held_and_no_row_of_revenue_is_empty(history):
    db = history[3]
    states = {feed.PaymentState.Name(state) for (state,) in rows(db, "SELECT state FROM payments")}
    assert states == {
        f"PAYMENT_STATE_{one}" for one in ("DONE", "REFUSED", "RELEASED", "CANCELLED", "EXPIRED", "DECIDED")
    }
    assert not rows(db, "SELECT * FROM revenue WHERE payments = 0 AND fee_minor = 0 AND commission_minor = 0")


@pytest.mark.parametrize("size_max", [2, 40])
def test_any_split_into_pages_gives_the_same_index(played, db, size_max):
    _, accounts, events = played
    draw, at, pages = random.Random(1), 0, []
    while at < len(events):
        pages.append(events[at : (at := at + draw.randint(1, size_max))])
    assert indexed(db, accounts, pages) == indexed(db, accounts, [events])


@pytest.mark.parametrize("ledger", [KES, UGX])
def test_postings_add_up_to_each_kind_s_balance_at_the_end_of_each_day(history, ledger):
    town, accounts, _, db = history
    for day, balances in town.closing.items():
        right = Counter()
        for one in accounts:
            if one.ledger == ledger and one.account_number < len(balances):
                is_system = any(handle.key == "system" for handle in one.handles)
                right[one.kind, one.account_number * is_system] += int(balances[one.account_number])
        found = queries.postings(db, ledger, 0, day, by=("kind", "account"))
        assert (
            Counter({(one["kind"], one["account"]): one["credits_minor"] - one["debits_minor"] for one in found})
            == right
        )


def test_activity_counts_every_payment_once_in_its_last_state(history):
    db, by = history[3], ("period", "kind", "state", "status")
    for daily, period in ((False, "time_ns / 3600000000000"), (True, "(time_ns / 1000000000 + 10800) / 86400")):
        counted = (
            f"SELECT {period}, kind, state, status, count(*), sum(amount_minor) FROM payments WHERE ledger = {KES}"
        )
        found = queries.activity(db, KES, 0, 10**6, by=by, daily=daily)
        assert [tuple(row.values()) for row in found] == rows(db, f"{counted} GROUP BY 1, 2, 3, 4 ORDER BY 1, 2, 3, 4")


def test_the_agents_commissions_add_up_to_the_commission_paid(history):
    _, accounts, _, db = history
    found = queries.commissions(db, KES, 0, 10**6)
    assert {accounts[row["account"] - 1].kind for row in found} == {AccountKind.AGENT}
    paid_minor = sum(row["commission_minor"] for row in queries.revenue(db, KES, 0, 10**6))
    assert sum(row["commission_minor"] for row in found) == paid_minor > 0
    assert queries.commissions(db, KES, 0, 10**6, after=found[0]["account"], count=1) == found[1:2]


def test_expired_months_are_removed_and_their_totals_stay(history):
    db = history[3]
    before, times = contents(db), [time_ns for (time_ns,) in rows(db, "SELECT time_ns FROM payments")]
    month = tables.month_of(max(times))
    moved = [(-1 - early, tables.month_start_ns(month) - early, *before["payments"][0][2:]) for early in (0, 1)]
    tables.ensure_partitions(db, [month - 1])
    writer.bulk_insert(db, tables.payments, moved)
    assert tables.remove_months_before(db, month)
    kept = [row for row in before["payments"] + moved if row[1] >= tables.month_start_ns(month)]
    assert contents(db) == before | {"payments": sorted(kept, key=repr)}


SENT = {Kind.SEND_MONEY: (1, 1_200, 23, 0)}


@pytest.mark.parametrize(
    ("cell", "right"),
    [
        (("send",), SENT),
        (("send", "customer", "again"), SENT),
        (("send", "customer", "released"), SENT),
        (("send", "customer", "refused"), {}),
        (("send", "customer", "expired"), {}),
        (("send", "customer", "part"), SENT | {Kind.REVERSAL: (1, 500, 0, 0)}),
        (("the same with the fee",), SENT | {Kind.REVERSAL: (1, 1_200, -23, 0)}),
        (("ask back", "customer", "spent"), SENT | {Kind.REVERSAL: (1, 700, 0, 0)}),
        (("pay a bill", "paybill"), {Kind.PAY_BILL: (1, 1_200, 15, 0)}),
        (("take cash", "agent"), {Kind.CASH_OUT: (1, 1_200, 29, 12)}),
        (("deposit cash", "customer", "back"), {Kind.CASH_IN: (1, 1_200, 0, 10), Kind.REVERSAL: (1, 1_200, 0, -10)}),
        (("cash for a voucher", "agent"),
         {Kind.SEND_TO_UNREGISTERED: (1, 1_200, 23, 0), Kind.REDEEM_VOUCHER: (1, 1_200, 0, 12)}),
        (("send abroad",), {Kind.REMITTANCE: (1, 1_200, 23, 0)}),
    ],
    ids=lambda one: ", ".join(one) if isinstance(one, tuple) else "",
)  # fmt: skip
async def test_each_kind_has_its_count_amount_fee_and_commission(town, index, cell, right):
    position = town.node.store.applied_position + 1
    await town.play(*cell)
    await town.indexed(index, position)
    asked = """SELECT kind, sum(payments), sum(amount_minor) / 100.0, sum(fee_minor + duty_minor) / 100.0,
        sum(commission_minor) / 100.0 FROM revenue GROUP BY kind"""
    assert {kind: tuple(sums) for kind, *sums in rows(index, asked)} == right


@pytest.mark.parametrize(
    ("cell", "right"),
    [
        (("pay a till", "till", "again"), (1, 120_000, 0)),
        (("pay a till", "till", "part"), (1, 120_000, 50_000)),
        (("pay a bill", "paybill", "released"), (1, 120_000, 0)),
        (("pay a bill", "paybill", "refused"), (0, 0, 0)),
        (("send abroad", "till"), (1, 33_600, 0)),
        (("send",), (0, 0, 0)),
    ],
)
async def test_takings_are_what_has_reached_a_business_and_gone_back(town, index, cell, right):
    position = town.node.store.applied_position + 1
    case = await town.play(*cell)
    assert queries.takings(await town.indexed(index, position), case.payee.account, town.day) == right


async def test_a_sweep_by_hand_is_no_loss_and_a_transfer_counts_once_and_interest_by_the_day(town, index):
    position = town.node.store.applied_position + 1
    case, issuance = await town.play("send"), town.system("issuance")
    legs = [
        Leg(town.system("fees"), issuance, 700, TransferCode.ISSUE, KES),
        Leg(issuance, case.payer.account, 3, INTEREST, KES),
        Leg(issuance, case.payee.account, 4, INTEREST, KES),
    ]
    too_much = pack_chain(town.new_id(), [Leg(case.payer.account, issuance, 10**9, TransferCode.ISSUE, KES)])
    for transfers in (chain := pack_chain(town.new_id(), legs), chain, too_much):
        town.node.write(encode_entry(town.now_ns, transfers=transfers))
    await town.indexed(index, position)
    assert [row["fee_minor"] + row["duty_minor"] for row in queries.revenue(index, KES, town.day, town.day)] == [2_300]
    assert [row["amount_minor"] for row in queries.issues_lately(index, KES)] == [7, -700, 2_000_000, 2_000_000]
    assert queries.issued_minor(index, KES, "") == 7


def test_an_account_is_found_by_its_new_name_alone(index):
    for name in ("Achieng Odhiambo", "Achieng Odhiambo", "Achieng Ng'ang'a"):
        writer.take_accounts(index, [ledger_pb2.Account(account_number=1, name=name)])
    assert [len(queries.accounts_named(index, [word])) for word in ("achieng", "odhiambo", "nganga")] == [1, 0, 1]


async def test_events_from_whole_columns_say_what_those_of_single_records_say(played, db, monkeypatch):
    town, accounts, _ = played
    pages = town.pages()
    monkeypatch.setattr(
        vectorised_events, "are_ordinary_transfers", lambda outcomes: np.zeros(len(outcomes), dtype=bool)
    )
    whole = town.pages(brief=False)
    assert len({kind for page in pages for kind in page.brief_payments.kind}) >= 8
    kinds, all_kinds = ({one.WhichOneof("what") for page in some for one in page.events} for some in (pages, whole))
    assert all_kinds - kinds <= {"payment", "transfer", "overdraft", "pay_request"}
    assert transfers_in(pages) == transfers_in(whole)
    for brief, one in zip(payments_in(pages), payments_in(whole), strict=True):
        is_converted = one.payee_currency not in ("", one.currency)
        assert brief == one or (not is_converted and brief == replace(one, payee_amount_minor=0, payee_currency=""))
    expected = indexed(db, accounts, [page.events for page in whole])
    writer.take_accounts(db, accounts)
    take_pages(db, pages)
    assert contents(db) == expected


@pytest.mark.parametrize("beyond", [-1, 0, 1])
def test_every_row_is_written_once_however_the_statements_divide_them(db, beyond):
    numbers = range(writer.ROWS_IN_STATEMENT + beyond)
    writer.bulk_insert(db, tables.uses, [(1, number, 1) for number in numbers])
    writer.bulk_merge(db, tables.uses, {(1, number): [2] for number in numbers})
    assert sorted(rows(db, "SELECT account, payments FROM uses")) == [(number, 3) for number in numbers]
