"""A victim gets back what was lost, and never more."""

import asyncio
import re
from contextlib import suppress
from itertools import permutations

import pytest
from click.testing import CliRunner
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.rails.v1 import rails_pb2

from cluster.commands.fraud import report
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import PaymentKind
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.records import outgoing
from node.products.rails.rules import booking
from node.products.rails.servicer.payments import ConnectorServicer
from tests.cluster.scripted import ScriptedCaller, answer_commands
from tests.service.products.fraud_reports.hotline import DAY_S, TAKEOVER
from tests.service.products.rails.exchange import purchase_in_review
from tests.service.street import AbortedError, Context


async def theft(bank):
    """Of KES 100, the mule keeps 30, passes 30 on, and takes 40 out."""
    receipts = await bank.send(bank.me, bank.mule, 10_000), await bank.send(bank.mule, bank.friend, 3_000)
    bank.town.fund([(bank.mule.account, -4_000)])
    await bank.report()
    return receipts


async def test_an_upheld_report_is_labelled_returned_and_reimbursed(bank):
    _, onward = await theft(bank)
    with pytest.raises(AbortedError, match="upheld"):
        await bank.propose_payout()
    case = await bank.judge()
    assert (case.returnable_minor, case.reimbursable_minor, await bank.labels()) == (6_000, 4_000, [True])
    for amount_minor in -1, 4_001:
        with pytest.raises(AbortedError, match="amount_minor"):
            await bank.propose_payout(reimburses=True, amount_minor=amount_minor)
    bank.wait(4 * DAY_S)
    request_id = bank.new_id()
    for _ in range(2):
        await bank.pay_out(request_id=request_id)
    await bank.pay_out(reimburses=True)
    assert [bank.gained_minor(one) for one in (bank.me, bank.friend)] == [0, 0]
    assert bank.notices(bank.me)[1:] == [(pb.REPORT_OCCASION_RETURNED, 6_000), (pb.REPORT_OCCASION_REIMBURSED, 4_000)]
    assert bank.notices(bank.friend)[-1] == (pb.REPORT_OCCASION_TAKEN_BACK, 3_000)
    assert (await bank.propose(onward)).status_name == "reversals_exceed_original"
    with pytest.raises(AbortedError, match="already been paid"):
        await bank.judge("REJECTED")


@pytest.mark.parametrize("at_once", [False, True])
async def test_no_order_of_repayments_gives_more_than_the_loss(bank, at_once):
    async def attempt(step):
        with suppress(AbortedError):
            if step == "refund":
                await bank.reverse(bank.mule, receipt, 5_500)
            elif step == "reversal":
                await bank.propose(receipt, amount_minor=2_500)
                await bank.decide(receipt)
            else:
                await bank.second(proposals[step])

    for steps in permutations(["refund", "reversal", "return", "reimbursement"]):
        bank.new_people()
        receipt, _ = await theft(bank)
        await bank.judge()
        bank.town.fund([(bank.mule.account, 50_000)])
        proposals = {"return": await bank.propose_payout(), "reimbursement": await bank.propose_payout(reimburses=True)}
        for together in [steps] if at_once else zip(steps):
            await asyncio.gather(*map(attempt, together))
        assert (await bank.case()).lost_minor == -bank.gained_minor(bank.me), steps
        for reimburses in False, True:
            with suppress(AbortedError):
                await bank.pay_out(reimburses=reimburses)
        assert bank.gained_minor(bank.me) == 0, steps


async def test_money_that_was_sent_back_is_not_lost(bank):
    await bank.send(bank.me, bank.friend, 10_000)
    await bank.send(bank.friend, bank.me, 7_000)
    assert (await bank.report()).held_minor == 3_000


async def test_an_approval_checks_the_fund_legal_freezes_and_the_decision_again(bank):
    await theft(bank)
    await bank.judge()
    returning, reimbursing = await bank.propose_payout(), await bank.propose_payout(reimburses=True)
    bank.town.fund([(bank.fund, 3_999 - 10**8)])
    await bank.call("SetLegalFreeze", "operator/amina", account_number=bank.mule.account, is_frozen=True)
    for proposal_id, reason in (reimbursing, "fund it first"), (returning, "frozen"):
        with pytest.raises(AbortedError, match=reason):
            await bank.second(proposal_id)
    await bank.judge("REJECTED")
    with pytest.raises(AbortedError, match="upheld"):
        await bank.second(returning)
    assert (bank.held(bank.mule, bank.friend), await bank.labels()) == ([0, 0], [False])


@pytest.mark.parametrize("handle", ["fraud-holds", "fraud-reimbursements"])
async def test_the_accounts_that_reports_need_cannot_be_closed(bank, handle):
    await bank.report(kind=TAKEOVER)
    bank.town.fund([(bank.fund, -bank.town.balance(bank.fund))])
    account = bank.leader.view.parties.system(bank.me.ledger, handle)
    closing = {"request_id": bank.new_id(), "account_number": account, "change_flags": {"add": AccountFlag.CLOSED}}
    with pytest.raises(AbortedError, match="fraud reports need"):
        await bank.call("UpdateAccounts", "operator/amina", updates=[closing])


@pytest.mark.parametrize("is_overtaken", [False, True])
async def test_a_partners_later_refund_repays_the_fund(bank, is_overtaken):
    parts = bank.business.parts
    payment_id = await purchase_in_review(bank, parts)

    async def partner_reports(outcome):
        reports = [{"payment_id": payment_id, "partner": "alpha", "outcome": outcome}]
        await ConnectorServicer(parts).ReportOutcomes(rails_pb2.ReportOutcomesRequest(reports=reports), Context())
        await parts.shared(OutgoingEngine).poll()

    await partner_reports(rails_pb2.OUTCOME_SETTLED)
    await bank.report()
    await bank.judge()
    standing = outgoing.standing_of(bank.store, outgoing.find_outgoing(parts.view, int.from_bytes(payment_id)))
    stale = booking.pack_booking(parts.view, standing)
    for minor in 10_000, 20_000:
        await bank.pay_out(reimburses=True, amount_minor=minor)
    if is_overtaken:
        await parts.admission.submit(transfers=stale)
    assert (await bank.case()).lost_minor == -bank.gained_minor(bank.me) == 20_000
    await partner_reports(rails_pb2.OUTCOME_REVERSED)
    assert (bank.gained_minor(bank.me), bank.town.available(bank.fund), (await bank.case()).lost_minor) == (0, 10**8, 0)


async def test_a_reimbursed_part_of_a_remittance_is_not_reversed_again(bank):
    (abroad,) = bank.town.parties([AccountKind.CUSTOMER], 800)
    fields = {"kind": PaymentKind.REMITTANCE, "payee": abroad.phone, "payee_currency": "UGX", "amount_minor": 100_000}
    paid = await bank.pay(quote=bank.quote(**fields).quote, **fields)
    await bank.report()
    await bank.judge()
    await bank.pay_out(reimburses=True, amount_minor=33_333)
    await bank.propose(paid.receipt)
    await bank.decide(paid.receipt)
    assert bank.gained_minor(bank.me) == -paid.fee_minor


@pytest.mark.parametrize("verdicts", [(False, True), (True, False), (True, True)])
async def test_only_the_first_of_two_simultaneous_checkers_counts(bank, verdicts):
    await theft(bank)
    await bank.judge()
    proposal_id = await bank.propose_payout(reimburses=True, amount_minor=1_000)
    await asyncio.gather(*(bank.second(proposal_id, f"finance/p{at}", approve=one) for at, one in enumerate(verdicts)))
    assert (await bank.case()).reimbursed_minor == 10_000 + bank.gained_minor(bank.me) == 1_000 * verdicts[0]


async def test_the_command_line_takes_a_case_from_the_report_to_the_reimbursement(bank, monkeypatch):
    loop, caller = asyncio.get_running_loop(), ScriptedCaller()

    def leader(_, request):
        fields = {field.name: value for field, value in request.ListFields()}
        call = bank.call(type(request).__name__.removesuffix("Request"), "operator/amina", **fields)
        return asyncio.run_coroutine_threadsafe(call, loop).result()

    async def run(line):
        return (await asyncio.to_thread(CliRunner().invoke, report, line, catch_exceptions=False)).output

    caller.leader = leader
    answer_commands(monkeypatch, caller)
    receipt = await bank.send(bank.me, bank.mule, 10_000)
    bank.town.fund([(bank.mule.account, -4_000)])
    opening = f"open '#{bank.me.account}' --kind scam --receipt {receipt.lower()}"
    assert "KES 100.00 disputed, KES 60.00 held" in await run(opening)
    assert "nothing_to_report" in await run(opening)
    assert "(scam, open)" in await run("list")
    assert "(scam, rejected)" in await run("reject 1")
    for line in f"uphold 1 --spare '#{bank.mule.account}'", "uphold 1":
        await run(line)
        assert bank.held(bank.mule) == [0]
    await run(f"uphold 1 --spare '#{bank.other.account}'")
    for line in "return 1", "reimburse 1 --amount 15":
        await bank.second(re.search(r"proposal (\S+)", await run(line))[1])
    assert "KES 60.00 returned, KES 15.00 reimbursed, KES 25.00 not recovered" in await run("show 1")
