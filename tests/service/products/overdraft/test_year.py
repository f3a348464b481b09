"""A simulated year of overdrafts, with new leaders and days of downtime, against a plain day-by-day calculation."""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass
from pathlib import Path

import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.country_clock import HOME
from node.ledger.columns import AccountKind, Column
from node.products.overdraft.jobs import Collector
from node.products.overdraft.records import CONSENT, LIMIT, Consent, Limit
from node.products.overdraft.terms import CONTROL
from node.service.accounts.sub_accounts import SubAccounts, opening
from node.service.payments.stages.intake import order_of
from tests.service.one_node import PIN
from tests.service.products.overdraft.lending import DAY_S, terms_for
from tests.service.town import Town
from tests.turns import on_turn

LIMIT_MINOR, LENDER_MINOR, DEARER_FROM_DAY = 400_000, 10**10, 40
BANDS = [(100, 0, 0), (500, 300, 3), (1_000, 600, 3), (1_500, 2_160, 0), (2_500, 2_400, 0), (10**9, 3_000, 0)]


@dataclass
class Customer:
    """What the manual says, one day at a time. It shares no code with the node."""

    wallet: int = 0
    owed: int = 0
    borrowed: int = 0
    fees: int = 0
    midnights: int = 0
    fees_ever: int = 0
    quoted: int = 0  # the debt after its latest draw
    first_day: int = 0

    def pay(self, amount: int, day: int) -> bool:
        draw = max(amount - self.wallet, 0)
        if draw and (self.owed + draw > LIMIT_MINOR or self.midnights > 30):
            return False
        self.first_day = self.first_day if self.owed else day
        self.wallet, self.owed, self.borrowed = self.wallet + draw - amount, self.owed + draw, self.borrowed + draw
        self.charge(draw // 100)
        self.quoted = self.owed if draw else self.quoted
        return True

    def receive(self, amount: int) -> None:
        repaid = min(amount, self.owed)
        self.wallet, self.owed = self.wallet + amount - repaid, self.owed - repaid
        if not self.owed:
            self.borrowed = self.fees = self.midnights = 0

    def midnight(self) -> None:
        if self.owed:
            fee, free = next((fee, free) for most, fee, free in BANDS if min(self.owed, self.quoted) <= most * 100)
            fee = 3_333 if fee == 3_000 and self.first_day >= DEARER_FROM_DAY else fee
            self.midnights += 1
            self.charge(min(fee, self.borrowed // 2 - self.fees) if self.midnights > free else 0)

    def charge(self, fee: int) -> None:
        self.owed, self.fees, self.fees_ever = self.owed + fee, self.fees + fee, self.fees_ever + fee


@pytest.mark.parametrize(
    ("count", "days"),
    [(25, 100), pytest.param(1_000, 365, marks=[pytest.mark.long, pytest.mark.timeout(900), on_turn(1)])],
)
async def test_every_fee_and_debt_matches_a_plain_calculation(tmp_path: Path, count: int, days: int) -> None:
    town, rng = Town(tmp_path), random.Random(41)
    node, store = town.node, town.node.store
    lender, till = town.parties([AccountKind.PAYBILL, AccountKind.TILL])
    town.fund([(lender.account, LENDER_MINOR)])
    town.document("overdraft", *terms_for(lender.number))
    dearer = ("2022-10-01", str(HOME.date_of(town.now_ns + DEARER_FROM_DAY * DAY_S * 10**9)))
    town.document("overdraft", *terms_for(lender.number, dearer, ("fee_minor = 3_000", "fee_minor = 3_333")))
    node.account("system", f"KES/{CONTROL}", kind=AccountKind.DEBT, flags=0)
    people = {party: Customer() for party in town.parties([AccountKind.CUSTOMER] * count)}
    commands: list[raft_pb2.Command] = []
    for party in people:
        commands.append(opening(store, party.account, AccountKind.DEBT, "Overdraft"))
        commands.append(CONSENT.put(party.account, Consent(lender=lender.account, has_opted_in=True)))
        commands.append(LIMIT.put(party.account, Limit(lender=lender.account, limit_minor=LIMIT_MINOR)))
    town.commands(commands)
    index = SubAccounts(store)
    debts = [index.of(party.account, AccountKind.DEBT) for party in people]
    down_until, active = 0, max(count // 30, 4)

    for day in range(days):
        if day and rng.random() < 0.04:
            down_until = day + rng.randint(1, 6)
        if day >= down_until or day == days - 1:
            if rng.random() < 0.2:  # The leader is lost during its first or second entry, which may be applied.
                leader, node.immediate = town.leader(fraud=None), False
                look = asyncio.ensure_future(Collector(leader.view, leader.admission, leader.pipeline).poll())
                for entry in range(2):
                    while not node.waiting and not look.done():
                        await asyncio.sleep(0)
                    if node.waiting:
                        node.lose_next(but_apply=rng.random() < 0.5) if entry else node.apply_next()
                node.immediate, node.term = True, node.term + 1
                await look
            leader = town.leader(fraud=None)
            collector = Collector(leader.view, leader.admission, leader.pipeline)
            incomes = {party: rng.randint(1, 500_000) for party in rng.sample([*people], active)}
            town.fund([(party.account, minor) for party, minor in incomes.items()])
            await collector.poll()
            for party, minor in incomes.items():
                people[party].receive(minor)
            spent = {party: rng.randint(1, 3_500) * 100 for party in rng.sample([*people], active * 3 // 2)}
            payments = [
                payments_pb2.Payment(
                    kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payer_msisdn=party.phone, payee=till.number,
                    amount_minor=minor, currency="KES", borrow_max_minor=minor, borrow_fee_max_minor=minor,
                )
                for party, minor in spent.items()
            ]  # fmt: skip
            orders = [(order_of(leader.view, next(town.ids), payment), PIN) for payment in payments]
            paid = [not outcome.status for outcome in await leader.pipeline.decide_all(orders)]
            assert paid == [people[party].pay(minor, day) for party, minor in spent.items()], f"day {day}"
            owed = store.columns[debts, Column.CREDITS_POSTED] - store.columns[debts, Column.DEBITS_POSTED]
            assert owed.tolist() == [one.owed for one in people.values()], f"day {day}"
        if day < days - 1:
            town.now_ns += DAY_S * 10**9
            for one in people.values():
                one.midnight()

    assert [town.available(party.account) for party in people] == [one.wallet for one in people.values()]
    earned = sum(one.fees_ever - one.owed for one in people.values())
    assert town.available(lender.account) == LENDER_MINOR + earned
    assert sum(one.fees_ever > 0 for one in people.values()) > count // 2
    node.assert_balanced()
    store.close()
