"""Opening balance + lines = closing balance, for any life of an account, any period and any size of page."""

from __future__ import annotations

import random

import pytest
from kibubu.ledger.v1.ledger_pb2 import StatementLine

from kibubu_client.errors import KibubuError
from kibubu_shared.admin.reports.customer_statement import Totals
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision
from tests.service.every_kind.all_ways import WAYS
from tests.service.every_kind.ways import AGENT, CUSTOMER, PAYBILL, TILL, Case, reverse
from tests.service.one_node import raw
from tests.service.statements.reader import Reader
from tests.service.town import KES, MINOR, UGX, Party, Town

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
PAYEES = {
    "send": CUSTOMER, "pay a till": TILL, "pay a bill": PAYBILL, "take cash": AGENT, "deposit cash": CUSTOMER,
    "pay out of a till": CUSTOMER, "send a voucher": CUSTOMER, "buy airtime": CUSTOMER,
}  # fmt: skip


async def live(town: Town, people: list[Party], draw: random.Random) -> dict[int, dict[Party, int]]:
    """Payments, holds, verdicts and returns at random; returns the balances that the ledger had before each moment."""
    leader, ledger, balances = town.leader(), people[0].ledger, {}
    made: list[tuple[int, Case]] = []
    reserved: list[int] = []
    for _ in range(120):
        town.pass_time(leader, draw.choice([0, 1, 60, 20_000]))
        balances.setdefault(town.now_ns, {one: town.balance(one.account) for one in people})
        number, act = next(town.ids), draw.random()
        if act < 0.2 and reserved:
            await town.end(leader, reserved.pop(), draw.choice([TransferFlag.POST, TransferFlag.VOID]))
        elif act < 0.4 and made:
            original, case = draw.choice(made[-4:])
            part_minor = draw.choice([0, 3 * MINOR[ledger]])
            await reverse(case, draw.choice([case.payer, case.payee]), number, raw(original), part_minor)
        else:
            way, payee = draw.choice(list(PAYEES.items()))
            sides = [draw.choice([one for one in people if one.kind is kind]) for kind in (WAYS[way].payer, payee)]
            case = Case(town, leader, ledger, *sides, phone=town.new_phone(ledger), shillings=draw.randint(6, 2_000))
            town.check.decision = FraudDecision.HOLD if draw.random() < 0.3 else FraudDecision.ALLOW
            await WAYS[way].pay(case, number)
            town.check.decision = FraudDecision.ALLOW
            made.append((number, case))
        if (stored := leader.view.history.payment(number)) is not None and leader.view.history.end(stored):
            reserved.append(number)
    return balances


@pytest.mark.parametrize(("seed", "ledger"), [(1, KES), (2, UGX), (3, KES)])
async def test_the_lines_lead_from_the_opening_balance_to_the_closing_one(town: Town, seed: int, ledger: int) -> None:
    draw, states = random.Random(seed), set()
    people = town.parties([CUSTOMER, CUSTOMER, AGENT, TILL, PAYBILL], ledger, shillings=40_000)
    town.pass_time(town.leader(), 1)
    balances = await live(town, people, draw)
    for party in people * 8:
        from_ns, to_ns = sorted(draw.sample(sorted(balances), 2))
        lines, totals = Reader(town).read(party, from_ns, to_ns)
        opening_minor, closing_minor = balances[from_ns][party], balances[to_ns][party]
        moved_minor = sum(one.in_minor - one.out_minor - one.fee_minor + one.commission_minor for one in lines)
        assert opening_minor + moved_minor == closing_minor
        assert (totals.opening_minor, totals.closing_minor) == (opening_minor, closing_minor)
        assert len({line.receipt for line in lines}) == len(lines)
        in_pages = Reader(town, page_size=draw.randint(1, 4), is_over=lambda: draw.random() < 0.3)
        assert in_pages.read(party, from_ns, to_ns) == (lines, totals)
        states |= {(line.state, bool(line.reservation)) for line in lines}
    assert len(states) == 4  # paid at once, paid later, reserved, cancelled


def test_a_statement_that_lacks_a_line_is_not_handed_out() -> None:
    totals = Totals()
    totals.add_older(StatementLine(out_minor=100, fee_minor=7, balance_minor=893))
    with pytest.raises(KibubuError, match="does not add up at its line 2"):
        totals.add_older(StatementLine(in_minor=999, balance_minor=999))
