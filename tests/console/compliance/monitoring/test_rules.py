"""The monitoring rules, on invented payments and with thresholds that the tests set themselves."""

import itertools
import random
from datetime import date

import msgspec
import pytest
from kibubu.feed.v1 import feed_pb2 as feed

from console.compliance.monitoring.activity import HELD, RELEASED, Activity, Movement
from console.compliance.monitoring.rules import CASH_ENTRIES_MAX, DAY_S, HOUR_S, Rules
from console.compliance.monitoring.thresholds import ENTRIES_MAX, Thresholds, ThresholdVersion, sample_for
from console.index.tables import place_of, position_and_offset
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentKind as Kind

MIDNIGHT_S = 1_799_960_400  # 15 January 2027 in Nairobi
NEVER = 10**15
SILENT = {name: NEVER for name in Thresholds.__struct_fields__ if name.endswith("total_minor")}
STRUCTURING = {
    "structuring_total_minor": 1, "structuring_percent": 80, "structuring_payments": 3, "structuring_days": 7,
    "structuring_agent_payments": 4,
}  # fmt: skip
PASS_THROUGH = {
    "pass_through_total_minor": 1_000, "pass_through_payments": 2, "pass_through_percent": 80, "pass_through_hours": 6,
}  # fmt: skip
MANY_SENDERS = {"many_senders_total_minor": 1_000, "many_senders_senders": 4, "many_senders_days": 7}
DORMANT = {"dormant_total_minor": 1_000, "dormant_idle_days": 100, "dormant_days": 3}
RING = {
    "commission_ring_deposits": 6, "commission_ring_repeats": 3, "commission_ring_percent": 50,
    "commission_ring_hours": 6,
}  # fmt: skip


class Market:
    def __init__(self, **thresholds):
        self.now_s, self.positions, self.accounts = MIDNIGHT_S + HOUR_S, itertools.count(1), [Activity()]
        self.versions = [ThresholdVersion("KES", date.min, Thresholds(**(SILENT | thresholds)))]
        self.rules = Rules(self.accounts.__getitem__, self.versions)
        self.alerts = self.rules.alerts
        self.partner, self.agent = self.open(0), self.open(AccountKind.AGENT, limit_minor=0)

    def open(self, kind=AccountKind.CUSTOMER, owner=None, ledger=404, limit_minor=1_000):
        number = len(self.accounts)
        owner = (owner or number) if kind else 0
        self.accounts.append(Activity(int(kind), ledger if kind else 0, owner, limit_minor, created_s=self.now_s))
        return number

    def pay(self, payer, payee, amount_minor, kind=Kind.SEND_MONEY, hours=0.1, **more):
        self.now_s += int(hours * HOUR_S)
        place, payee_minor = place_of(next(self.positions), 3), more.pop("payee_minor", amount_minor)
        self.rules.apply(Movement(self.now_s, place, int(kind), payer, payee, amount_minor, payee_minor, **more))
        return place

    def deposit(self, who, amount_minor, **more):
        return self.pay(self.agent, who, amount_minor, Kind.CASH_IN, **more)

    def withdraw(self, who, amount_minor, agent=None, **more):
        return self.pay(who, agent or self.agent, amount_minor, Kind.CASH_OUT, **more)

    def found(self):
        return [(one.rule, one.account) for one in self.alerts]


def test_structuring_is_summed_over_a_persons_accounts_and_reported_once_in_its_period():
    market = Market(**STRUCTURING)
    first = market.open()
    second = market.open(owner=first)
    places = [market.deposit(first, 1_000), market.deposit(second, 800)]
    market.deposit(first, 799)
    market.pay(first, second, 900)
    assert not market.alerts
    places.append(market.deposit(second, 990))
    (alert,) = market.alerts
    assert (alert.rule, alert.account, alert.accounts, alert.places) == ("structuring", first, (second,), tuple(places))
    assert alert.figures == {"payments": 3, "total_minor": 2_790, "limit_minor": 1_000}
    for hours in (1, 7 * 24, 1, 1):
        market.pay(market.partner, first, 900, Kind.RECEIVE_FROM_PARTNER, hours)
    assert market.found() == [("structuring", first)] * 2
    assert len({one.key for one in market.alerts}) == 2


def test_structuring_is_summed_for_an_agent_over_all_customers_and_uses_each_customers_limit():
    market = Market(**STRUCTURING)
    for limit_minor, amount_minor in ((1_000, 900), (100, 90), (100_000, 900), (1_000, 900)):
        market.withdraw(market.open(limit_minor=limit_minor), amount_minor)
    assert not market.alerts
    market.withdraw(market.open(), 900)
    assert market.found() == [("structuring", market.agent)]


@pytest.mark.parametrize(("kind", "is_found"), [(Kind.RECEIVE_FROM_PARTNER, False), (Kind.REDEEM_VOUCHER, True)])
def test_float_that_an_agent_buys_from_a_bank_is_not_a_withdrawal_but_a_voucher_is(kind, is_found):
    market = Market(**STRUCTURING, structuring_limit_minor=1_000)
    for _ in range(4):
        market.pay(market.partner, market.agent, 900, kind)
    assert market.found() == [("structuring", market.agent)] * is_found


@pytest.mark.parametrize(("end", "counts"), [(RELEASED, True), (feed.PAYMENT_STATE_CANCELLED, False)])
def test_a_held_payment_counts_only_when_it_is_released_and_under_its_original_place(end, counts):
    market = Market(**STRUCTURING)
    who = market.open()
    places = [market.pay(who, market.partner, 900, Kind.SEND_TO_BANK, state=HELD) for _ in range(3)]
    assert not market.alerts
    for place in reversed(places):
        market.pay(who, market.partner, 900, Kind.SEND_TO_BANK, state=end, held_position=position_and_offset(place)[0])
    assert [one.places for one in market.alerts] == [tuple(places)] * counts
    assert not market.accounts[who].held


@pytest.mark.parametrize("returned_minor", [900, 300])
def test_returned_money_no_longer_counts(returned_minor):
    market = Market(**MANY_SENDERS)
    who, mistaken = market.open(), market.open()
    market.pay(mistaken, who, 900)
    market.pay(who, mistaken, returned_minor, Kind.REVERSAL)
    for _ in range(4):
        market.pay(market.open(), who, 99)
    assert not market.alerts
    market.pay(market.open(), who, 700)
    assert [one.figures["total_minor"] for one in market.alerts] == [900 - returned_minor + 4 * 99 + 700]


def test_a_delivery_that_the_partner_takes_back_no_longer_counts():
    market = Market(**STRUCTURING)
    who = market.open()
    for more in ({}, {}, {"state": feed.PAYMENT_STATE_CANCELLED, "is_reversed": True}, {}):
        market.pay(who, market.partner, 900, Kind.SEND_TO_BANK, **more)
    assert not market.alerts


@pytest.mark.parametrize(("stay_hours", "out_minor", "is_found"), [(5, 560, True), (7, 700, False), (1, 550, False)])
def test_pass_through_needs_most_of_the_money_to_leave_soon(stay_hours, out_minor, is_found):
    market = Market(**PASS_THROUGH)
    who, places = market.open(), []
    for _ in range(2):
        places.append(market.pay(market.open(AccountKind.PAYBILL), who, 700, Kind.BULK_PAYOUT, hours=24))
        places.append(market.withdraw(who, out_minor, hours=stay_hours))
    assert [(one.rule, one.places) for one in market.alerts] == [("pass_through", tuple(places))] * is_found


def test_many_senders_counts_people_and_not_accounts_and_leaves_shops_alone():
    market = Market(**MANY_SENDERS)
    who, shop, first = market.open(), market.open(AccountKind.TILL), market.open()
    for sender in (first, first, market.open(owner=first), market.open(), market.open()):
        market.pay(sender, who, 500)
        market.pay(market.open(), shop, 500, Kind.PAY_TILL)
    assert not market.alerts
    market.pay(market.open(), who, 500)
    assert [(one.account, one.figures["senders"]) for one in market.alerts] == [(who, 4)]


def test_tiny_payments_cannot_push_large_ones_out_of_a_full_list():
    market = Market(**MANY_SENDERS)
    who, friend = market.open(), market.open()
    large = [market.pay(market.open(), who, 5_000) for _ in range(2)]
    for _ in range(2 * ENTRIES_MAX):
        market.pay(friend, who, 10, hours=0.01)
    market.pay(market.open(), who, 5_000)
    (alert,) = market.alerts
    assert set(large) < set(alert.places)


def test_a_dormant_account_is_reported_if_it_pays_much_soon_after_waking():
    market = Market(**DORMANT)
    sleeper, slow, active, friend = (market.open() for _ in range(4))
    market.pay(active, friend, 1, hours=50 * 24)
    market.deposit(sleeper, 1)  # money that arrives is not the owner's activity
    market.now_s += 50 * DAY_S
    places = [market.pay(sleeper, friend, 600)]
    market.pay(slow, friend, 600)
    market.pay(active, friend, 5_000)
    places.append(market.withdraw(sleeper, 400, hours=48))
    market.pay(slow, friend, 600, hours=48)
    market.pay(sleeper, friend, 5_000)
    assert [(one.account, one.places, one.figures["idle_days"]) for one in market.alerts] == [
        (sleeper, tuple(places), 100)
    ]


@pytest.mark.parametrize(("other_deposits", "stay_hours", "is_found"), [(6, 1, True), (7, 1, False), (0, 7, False)])
def test_a_ring_is_followed_through_a_collector_to_another_agent(other_deposits, stay_hours, is_found):
    market = Market(**RING)
    members, collector, accomplice = [market.open(), market.open()], market.open(), market.open(AccountKind.AGENT)
    for _ in range(other_deposits):
        market.deposit(market.open(), 100)
    places = []
    for _ in range(3):
        for member in members:
            places += [market.deposit(member, 100), market.pay(member, collector, 95)]
        places.append(market.withdraw(collector, 180, accomplice, hours=stay_hours))
    expected = "commission_ring", market.agent, (*members, accomplice), tuple(places)
    assert [(one.rule, one.account, one.accounts, one.places) for one in market.alerts] == [expected] * is_found


def test_a_withdrawal_counts_each_deposit_only_against_the_agent_who_made_it():
    market = Market(**RING)
    who, other = market.open(), market.open(AccountKind.AGENT)
    for turn in range(6):
        if turn < 3:
            market.pay(other, who, 100, Kind.CASH_IN)
        market.deposit(who, 100)
        market.withdraw(who, 200)
    assert [(one.account, one.figures["payments"], one.to_ns // 10**9) for one in market.alerts] == [
        (market.agent, 6, market.now_s)
    ]


def test_large_cash_names_each_payment_of_the_local_day_exactly_once():
    market = Market(large_cash_total_minor=1_000)
    first = market.open()
    second = market.open(owner=first)
    market.deposit(first, 900)
    today = [market.deposit(first, 600, hours=23)]
    market.withdraw(first, 600)
    market.pay(market.open(), first, 5_000)
    today.append(market.deposit(second, 400))
    later = market.deposit(first, 1)
    voucher = market.pay(market.partner, market.agent, 1_000, Kind.REDEEM_VOUCHER)
    assert [(one.kind, one.account, one.places) for one in market.alerts] == [
        ("threshold", first, tuple(today)), ("threshold", first, (later,)), ("threshold", market.agent, (voucher,)),
    ]  # fmt: skip


def test_cash_in_one_direction_does_not_make_the_other_be_reported_again():
    market = Market(large_cash_total_minor=1_000)
    who = market.open()
    places = [move(who, 1_000) for move in (market.deposit, market.withdraw) * 2]
    assert [one.places for one in market.alerts] == [(place,) for place in places]


def test_cash_that_a_restore_has_lost_counts_for_no_rule():
    market = Market(large_cash_total_minor=600, **RING)
    who = market.open()

    def go_round(times):
        return [move(who, 100) for _ in range(times) for move in (market.deposit, market.withdraw)]

    kept, lost = go_round(3), go_round(2)
    for activity in market.accounts:
        activity.forget_from(lost[0])
    kept += go_round(2)
    assert market.alerts == []
    kept += go_round(1)
    assert [(one.rule, one.places) for one in market.alerts] == [
        ("large_cash", tuple(kept[::2])), ("large_cash", tuple(kept[1::2])), ("commission_ring", tuple(kept)),
    ]  # fmt: skip


def test_each_payment_meets_the_thresholds_of_its_own_day_and_currency():
    market = Market(large_cash_total_minor=1_000)
    market.versions.insert(0, ThresholdVersion("KES", date(2027, 1, 16), Thresholds(large_cash_total_minor=100)))
    market.deposit(market.open(), 500, hours=22.9)
    market.deposit(late := market.open(), 500, hours=0.2)
    assert market.found() == [("large_cash", late)]
    abroad, near_minor = market.open(ledger=800, limit_minor=0), sample_for(CURRENCIES["UGX"]).structuring_limit_minor
    for _ in range(Thresholds().structuring_payments):
        market.pay(market.open(), abroad, 1, Kind.REMITTANCE, payee_minor=near_minor)
    assert [(one.rule, one.currency) for one in market.alerts[1:]] == [("structuring", "UGX")]


def test_history_before_the_start_raises_no_alert_but_counts():
    market = Market(**STRUCTURING)
    market.rules = Rules(market.accounts.__getitem__, market.versions, alerts_from_s=market.now_s + DAY_S)
    who = market.open()
    for hours in (1, 1, 1, 24):
        market.pay(who, market.open(), 900, hours=hours)
    assert [one.figures["payments"] for one in market.rules.alerts] == [4]


def test_the_state_stops_growing_however_busy_the_accounts_are():
    market = Market(**STRUCTURING, **PASS_THROUGH, **MANY_SENDERS, **RING)
    draw, people = random.Random(5), [market.open() for _ in range(3)]

    def size_after(rounds):
        for _ in range(rounds):
            one, other = draw.sample(people, 2)
            market.deposit(one, 900, hours=0)
            market.pay(one, other, draw.choice([20, 900]), hours=0)
            market.pay(one, other, 900, hours=0, state=HELD)
            market.withdraw(other, draw.choice([20, 900]), hours=0)
        return len(msgspec.msgpack.encode(market.accounts))

    market.positions = itertools.count(10**6)
    assert 1.05 * size_after(3 * CASH_ENTRIES_MAX + 200) > size_after(1_000)
