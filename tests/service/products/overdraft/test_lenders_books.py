"""Write-offs, customer IDs, the loan book and the lender's funds."""

import asyncio

import pytest
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.overdrafts import LOAN_BOOK_AMOUNTS
from node.ledger.columns import AccountFlag, AccountKind
from node.products.overdraft import records
from node.products.overdraft.jobs import LenderFunds
from tests.service.operations.shop import put_key
from tests.service.outputs.audit.bank import AMINA
from tests.service.street import AbortedError


async def test_write_off_clears_the_present_debt_and_the_limit_and_is_reported(world, me):
    await world.pay(me, 130_000)
    proposal_id = await world.propose_write_off(me)
    await world.set_limits((me.phone, 300_000))
    await world.days_pass(1)
    world.town.pass_time(world.bank.leader, 86_400)
    with pytest.raises(AbortedError, match="yesterday's fees"):
        await world.approve(proposal_id)
    await world.collect()
    assert [await world.approve(proposal_id) for _ in range(2)] == ["ok"] * 2
    await world.days_pass(1)
    assert (await world.pay(me, 1_000)).status_name == "insufficient_funds"
    event = world.events()[-1].overdraft
    assert (event.change, event.amount_minor) == (pb.CHANGE_WRITTEN_OFF, 125_520)
    await world.manage(me, pb.ACTION_OPT_OUT)
    (own,) = (await world.bank.call("ListOverdrafts", AMINA, currency="KES")).overdrafts
    assert (own.owed_minor, own.limit_minor, own.written_off_minor) == (0, 0, 125_520)
    world.town.set_flags(me.account, AccountFlag.CLOSED)


async def test_write_off_covers_only_the_debt_that_was_proposed(world, me):
    for party, cause, problem in ((me, 1, "owes nothing"), (me, 0, "cause:"), (world.lender, 1, "customer's wallet")):
        with pytest.raises(AbortedError, match=problem):
            await world.propose_write_off(party, cause)
    await world.pay(me, 20_000)
    proposal_id = await world.propose_write_off(me)
    await world.days_pass(0.001)
    await world.pay(me, 150_000)
    with pytest.raises(AbortedError, match="more was borrowed"):
        await world.approve(proposal_id)


async def test_write_off_that_a_repayment_overtakes_changes_nothing(world, me, monkeypatch):
    await world.pay(me, 60_000)
    proposal_id, admission = await world.propose_write_off(me), world.bank.leader.admission
    world.town.fund([(me.account, 500)])

    async def overtaken(**entry):
        monkeypatch.undo()
        await asyncio.create_task(world.collect())
        return await admission.submit(**entry)

    monkeypatch.setattr(admission, "submit", overtaken)
    assert await world.approve(proposal_id) == "group_failed"
    own = await world.of(me)
    assert (own.owed_minor, own.limit_minor, own.written_off_minor) == (50_000, 200_000, 0)
    assert await world.approve(await world.propose_write_off(me)) == "ok"


@pytest.mark.parametrize("verdicts", [(True, True), (True, False), (False, True)])
async def test_simultaneous_decisions_write_off_all_or_nothing_and_say_which(world, me, verdicts):
    await world.pay(me, 60_000)
    call, fields = world.bank.call, {"proposal_id": await world.propose_write_off(me)}
    fields["digest"] = (await call("GetProposal", AMINA, **fields)).proposal.digest
    answers = await asyncio.gather(*(call("DecideProposal", AMINA, approve=one, **fields) for one in verdicts))
    (outcome,), own = {one.proposal.outcome for one in answers}, await world.of(me)
    expected = (0, 0, 50_500) if outcome == "ok" else (50_500, 200_000, 0)
    assert (own.owed_minor, own.limit_minor, own.written_off_minor) == expected
    assert verdicts[0] or not outcome


async def test_limit_returns_after_a_write_off_only_once_the_lender_has_set_it_to_zero(world, me):
    await world.pay(me, 60_000)
    await world.approve(await world.propose_write_off(me))
    (problem,) = (await world.set_limits((me.phone, 200_000))).problems
    assert ("written off" in problem.rule, (await world.of(me)).limit_minor) == (True, 0)
    for limit_minor in (0, 200_000):
        await world.set_limits((me.phone, limit_minor))
    assert (await world.of(me)).available_minor == 200_000


async def test_customer_id_keeps_a_limit_from_the_next_owner_of_a_number(world, me):
    handle = {"account_number": me.account, "handle": {"key": "msisdn", "value": me.phone}}
    world.town.commands([raft_pb2.Command(remove_handle=handle)])
    (heir,) = world.town.parties([AccountKind.CUSTOMER], phone=me.phone)
    for wallet, phone, fields in (
        (me.account, me.phone, ["msisdn"]), (world.lender.account, "", ["account_number"]),
        (1 << 63, "", ["account_number"]), (me.account, "", []),
    ):  # fmt: skip
        limits = [{"account_number": wallet, "msisdn": phone, "limit_minor": 7}]
        answer = await world.bank.call("SetOverdraftLimits", AMINA, currency="KES", limits=limits)
        assert [one.field for one in answer.problems] == fields
    assert [(await world.of(one)).limit_minor for one in (me, heir)] == [7, 0]


async def test_loan_book_explains_any_period_to_the_lender_of_each_debt(world, me, monkeypatch):
    async def mark():
        await world.days_pass(0.001)
        times.append(world.view.time_ns() - 10**9)

    async def book(first, last, lender=world.lender):
        key = put_key(world.town.node, f"credit{lender.account}", [lender.account])
        fields = {"credential": key, "currency": "KES", "from_time_ns": times[first], "to_time_ns": times[last]}
        pages = [await world.bank.call("GetLoanBook", "api/x", **fields)]
        while after := pages[-1].next_after_account_number:
            pages.append(await world.bank.call("GetLoanBook", "api/x", after_account_number=after, **fields))
        names = [*(f"{name}_minor" for name in LOAN_BOOK_AMOUNTS), "days_overdue"]
        lines = [[getattr(one, name) for name in names] for page in pages for one in page.lines]
        return pages[0].refusal.sentence or lines

    monkeypatch.setattr(records, "ENTRIES_IN_PAGE", 1)
    times, other = [0], await world.borrower()
    await world.pay(other, 15_000)
    await world.pay(me, 20_000)
    world.town.fund([(me.account, 10_100), (other.account, 5_050)])
    await world.collect()
    await world.pay(me, 60_000)
    await mark()
    await world.days_pass(33)
    await mark()
    sides = {"debit_account": (await world.of(me)).debt_account_number}
    await world.bank.debit(amount_minor=600, credit_account=world.view.parties.system(404, "overdrafts"), **sides)
    await world.approve(await world.propose_write_off(me))
    (rival,) = world.town.parties([AccountKind.PAYBILL], shillings=1_000)
    world.put_terms(lender=rival)
    await world.set_limits((me.phone, 9_000))
    await world.manage(me, pb.ACTION_OPT_IN)
    await world.pay(me, 1_000)
    await mark()

    assert await book(0, 1) == [[0, 70_000, 700, 10_100, 0, 0, 60_600, 0], [0, 5_000, 50, 5_050, 0, 0, 0, 0]]
    assert await book(1, 2) == [[60_600, 0, 18_000, 0, 0, 0, 78_600, 3]]
    assert await book(2, 3) == [[78_600, 0, 0, 0, 78_000, -600, 0, 0]]
    assert await book(0, 3, rival) == [[0, 1_000, 10, 0, 0, 0, 1_010, 0]]
    assert "does not have a lender's account" in await book(0, 3, world.bank.biller)
    assert (await world.bank.call("GetLoanBook", "api/x", currency="KES", to_time_ns=1)).HasField("refusal")


async def test_metrics_show_what_the_lender_can_lend(world, me):
    await world.pay(me, 60_000)
    for flags, funds_minor in ((0, 9_950_000), (AccountFlag.FROZEN, 0)):
        world.town.set_flags(world.lender.account, flags)
        assert [one.samples[0].value for one in LenderFunds(world.view).collect()] == [funds_minor, 7_000_000]
    handle = {"account_number": world.lender.account, "handle": {"key": "paybill", "value": world.lender.number}}
    world.town.commands([raft_pb2.Command(remove_handle=handle)])
    assert next(LenderFunds(world.view).collect()).samples[0].value == 0
