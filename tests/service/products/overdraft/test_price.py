"""A debt keeps the price that the PIN approved, and the debtor is reminded of it."""

import pytest
from kibubu.overdraft.v1 import overdraft_pb2 as pb

from kibubu_client.country_clock import HOME
from node.ledger import ruleset
from node.ledger.columns import AccountFlag
from node.products.overdraft import orders
from node.products.overdraft.jobs import Reminders
from node.service.payments.pipeline import FAST_PATH_FROM
from tests.service.one_node import PIN
from tests.service.products.overdraft.lending import Lending
from tests.ussd_edge.sms.test_messages import STYLE, WORDS_OF
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

DEARER = (
    ("fee_minor = 600", "fee_minor = 900"), ("due_days = 30", "due_days = 2"),
    ("cost_max_bps = 5_000", "cost_max_bps = 9_000"),
)  # fmt: skip


async def test_fees_do_not_lift_a_debt_into_a_dearer_band_and_a_repayment_lowers_it(world, me):
    assert world.confirmed(me, 109_000).borrow_daily_fee_max_minor == 600
    await world.pay(me, 109_000)
    await world.days_pass(31)
    assert (await world.of(me)).fees_minor == 17_790
    world.town.fund([(me.account, 90_000)])
    await world.days_pass(1)
    assert (await world.of(me)).fees_minor == 17_790 + 300


@pytest.mark.parametrize("is_by_older_release", [False, True])
async def test_new_terms_change_only_later_debts(world, me, monkeypatch, is_by_older_release):
    other = await world.borrower()
    if is_by_older_release:
        monkeypatch.setattr(orders, "TERMS_NARRATIVE", b"%.0r")  # empty
    await world.pay(me, 70_000)
    await world.days_pass(0.001)
    world.put_terms(*DEARER)
    await world.days_pass(0.001)
    await world.pay(other, 70_000)
    for days, expected in ((4, [(1_200, 0), (1_500, 2)]), (60, [(30_000, 34), (54_000, 62)])):
        await world.days_pass(days)
        assert [(own.fees_minor, own.days_overdue) for own in (await world.of(me), await world.of(other))] == expected


async def test_terms_that_are_logged_while_a_draw_is_scored_do_not_price_it(world, me):
    score = world.town.check.score
    world.town.check.score = lambda *args, **kwargs: world.put_terms(*DEARER) or score(*args, **kwargs)
    await world.pay(me, 70_000)
    await world.days_pass(4)
    assert (await world.of(me)).fees_minor == 1_200
    assert (await world.bank.call("GetOverdraftTerms", currency="KES")).due_days == 2


@pytest.mark.parametrize("count", [1, FAST_PATH_FROM])
async def test_quote_binds_the_terms_and_the_daily_fee_on_both_paths(world, count):
    async def statuses(payments):
        answer = await world.bank.call("MakePayments", payments=[{"payment": one, "pin": PIN} for one in payments])
        return {one.outcome.status_name for one in answer.items}

    people = [await world.borrower(0) for _ in range(count)]
    quoted = [world.confirmed(one, 60_000) for one in people]
    world.put_terms(DEARER[1])
    assert await statuses(quoted) == {"price_has_changed"}
    first, second = ([world.confirmed(one, minor) for one in people] for minor in (60_000, 61_000))
    assert (await statuses(first), await statuses(second)) == ({"ok"}, {"price_has_changed"})


async def reminders_at(world, first_day, day, hour):
    before, time_ns = len(world.events()), HOME.day_start_ns(first_day + day) + hour * 3_600 * 10**9
    world.town.pass_time(world.bank.leader, (time_ns - world.view.time_ns()) / 1e9)
    await Reminders(world.view, world.bank.leader.admission).poll()  # It must wait for the fees.
    await world.collect()
    await Reminders(world.view, world.bank.leader.admission).poll()
    return [(one.overdraft.change, one.overdraft.fee_minor) for one in world.events()[before:]]


async def test_each_reminder_is_sent_once_in_the_morning_and_missed_ones_are_not_piled_up(world, me):
    await world.borrower()
    await world.pay(me, 70_000)
    today = HOME.day_number(world.view.time_ns())
    for day, hour, expected in (
        (1, 10, []), (26, 10, []), (27, 8, []), (27, 10, [(pb.CHANGE_DUE, 15_000)]), (28, 10, []),
        (30, 10, [(pb.CHANGE_DUE, 16_800)]), (31, 10, [(pb.CHANGE_OVERDUE, 17_400)]),
        (62, 10, [(pb.CHANGE_OVERDUE, 30_000)]), (63, 10, []),
    ):  # fmt: skip
        assert await reminders_at(world, today, day, hour) == expected, day


async def test_no_reminder_is_written_while_an_older_node_could_omit_it(tmp_path, monkeypatch):
    monkeypatch.setattr(ruleset, "NEWEST", ruleset.SAFEGUARDS)
    world = Lending.begin(tmp_path)
    await world.pay(await world.borrower(), 70_000)
    today = HOME.day_number(world.view.time_ns())
    assert [await reminders_at(world, today, day, 10) for day in (29, 30)] == [[], []]
    world.bank.close()


async def test_frozen_debtor_is_not_asked_to_deposit(world, me):
    await world.pay(me, 70_000)
    today = HOME.day_number(world.view.time_ns())
    await reminders_at(world, today, 26, 10)
    for day, asks in (27, True), (30, False):
        await reminders_at(world, today, day, 10)
        (sms,) = messages_of(world.events()[-1], SmsFormatters(WORDS_OF, STYLE))
        assert ("Deposit money" in sms.text) == asks
        world.bank.node.command(change_flags={"account_number": me.account, "add": AccountFlag.FROZEN})
