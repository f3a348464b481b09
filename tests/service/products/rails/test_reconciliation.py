"""Statements are matched with the books, differences are settled once, and a restore sends nothing twice."""

from contextlib import closing
from datetime import timedelta

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2 as r

from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.partner_days import entry_pages
from kibubu_shared.admin.reconciliation import matching
from kibubu_shared.admin.reconciliation.statement import Line
from node.ledger import ruleset
from node.ledger.columns import AccountFlag
from node.outputs.feed.events import FeedReader
from node.products.rails.rules import books
from node.service.payments.screening import name_marks
from node.service.supervision import Jobs
from tests.service.one_node import OneNode, raw
from tests.service.products.rails.finance import DAY_S, Finance
from tests.service.products.rails.hub import BANK, PLAN
from tests.service.products.rails.test_blocks import block
from tests.service.street import AbortedError

PRICE, FUNDS = 5_000, 1_000_000


@pytest.fixture
async def hub(tmp_path):
    yield (hub := Finance(tmp_path))
    hub.close()


def line(hub, number, minor=PRICE, *, has_id=True):
    return Line(2, hub.today, False, f"{number:032x}" * has_id, f"P-{number}", minor, "")


def credit(hub, party="0712000002"):
    return Line(2, hub.today, True, "", "REF-1", PRICE, party)


async def pay(hub, number, *outcomes):
    hub.leader.now_ns += 200 * 10**9
    await hub.buy(number, **BANK)
    sends = [one for one in await hub.claims() if one.action == pb.ACTION_SEND]
    if outcomes:
        await hub.report(number, *outcomes, partner="hub", provider_reference=f"P-{number}")
    return sends


def listed(differences):
    return {one.mismatch.reference: (r.DifferenceKind.Name(one.kind)[16:], one.open_minor) for one in differences}


@pytest.mark.parametrize("has_id", [True, False])
async def test_each_kind_of_difference_is_listed_and_settled_in_bulk(hub, has_id):
    for number, outcome in enumerate([pb.OUTCOME_SETTLED] * 4 + [pb.OUTCOME_FAILED, pb.OUTCOME_ACCEPTED], 1):
        await pay(hub, number, outcome)
    await hub.report(5, pb.OUTCOME_SETTLED, partner="hub")
    amounts = [(1, PRICE), (3, 4_000), (4, PRICE), (4, PRICE), (5, PRICE), (6, PRICE)]
    lines = [line(hub, *one, has_id=has_id) for one in amounts]
    found = await hub.reconcile(lines)
    assert listed(found) == {
        "P-2": ("ONLY_OURS", -PRICE), "P-3": ("AMOUNTS_DIFFER", -1_000), "P-4": ("AMOUNTS_DIFFER", PRICE),
        "P-5": ("ONLY_THEIRS", PRICE), "P-6": ("ONLY_THEIRS", PRICE),
    }  # fmt: skip
    await hub.settle(found)
    assert hub.available("hub") == sum(minor for _, minor in amounts)
    assert await hub.differences() == await hub.reconcile(lines) == await hub.in_review() == []


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
async def test_payment_that_is_booked_after_midnight_is_no_difference(hub, order):
    await pay(hub, 1, pb.OUTCOME_ACCEPTED)
    statements = [([line(hub, 1, has_id=False)], hub.today, hub.today)]
    await hub.wait(DAY_S)
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub")
    statements.append(([], hub.today, hub.today))
    assert [len(await hub.reconcile(*statements[at])) for at in order] == [order[0], 0]


async def test_corrected_statement_replaces_the_earlier_one(hub):
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    assert len(await hub.reconcile([line(hub, 9)])) == 2
    assert await hub.reconcile([line(hub, 1)]) == []


async def test_past_day_never_changes_and_a_reversal_belongs_to_its_own_day(hub, monkeypatch):
    async def entries(day):
        period = r.Period(partner="hub", currency="KES", first_day=str(day), last_day=str(day))
        return await hub.as_staff(lambda caller: [one for page in entry_pages(caller, period) for one in page.entries])

    await pay(hub, 1)
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub")
    await hub.receive(amount_minor=700)
    before = await entries(first := hub.today)
    assert [(one.is_incoming, one.amount_minor) for one in before] == [(True, 700), (False, PRICE)]
    await hub.wait(DAY_S)
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub", provider_reference="late")
    monkeypatch.setattr(books, "READ_MAX", 1)
    assert await entries(first) == before
    assert [one.amount_minor for one in await entries(hub.today)] == [-PRICE]


async def test_news_before_the_approval_stops_it(hub):
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    proposal = await hub.propose_settlement(await hub.reconcile([], hub.today, hub.today))
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    with pytest.raises(AbortedError, match="has changed"):
        await hub.approve(proposal)
    assert (hub.available("wanjiku"), await hub.differences()) == (FUNDS, [])


async def test_news_after_the_approval_moves_no_money_again(hub):
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    await hub.receive(amount_minor=700)
    await hub.settle(await hub.reconcile([], hub.today, hub.today))
    before = hub.available("wanjiku")
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    await hub.call("AmendPayments", "connector/a", amendments=[{"partner": "hub", "reference": "REF-1"}])
    assert [*map(hub.available, ("wanjiku", "otieno", "hub"))] == [before, FUNDS, 0]


async def test_refund_goes_only_to_the_payer_and_only_once(hub):
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    found = await hub.reconcile([line(hub, 1, PRICE - 100)])
    with pytest.raises(AbortedError, match="belongs to"):
        await hub.propose_settlement(found, account_number=hub.accounts["otieno"])
    await hub.wait(1)
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    with pytest.raises(AbortedError, match="newer statement"):
        await hub.propose_settlement(found)


async def test_shared_reference_names_no_customer_and_a_blocked_sender_credits_nobody(hub):
    await hub.receive(amount_minor=700, identifiers={"sender": "A"})
    assert (await hub.reconcile([credit(hub, "0712000001")]))[0].customer_account == 0
    found = await hub.reconcile([credit(hub)])
    assert found[0].customer_account == hub.accounts["otieno"]
    await hub.receive(amount_minor=800, payee="0712000001", identifiers={"sender": "B"})
    assert (await hub.differences())[0].customer_account == 0
    await block(hub.parts, name_marks("Ada Obi"))
    with pytest.raises(AbortedError, match="at present"):
        await hub.propose_settlement(found, account_number=hub.accounts["otieno"])


async def test_trust_deposit_on_a_statement_is_not_credited_as_a_payment(hub):
    await hub.receive(amount_minor=PRICE, is_trust_deposit=True)
    with pytest.raises(AbortedError, match="trust deposit"):
        await hub.propose_settlement(found := await hub.reconcile([credit(hub)]))
    hub.load(PLAN.replace("2021", "2022").replace("receives = true", ""))
    with pytest.raises(AbortedError, match="receives = true"):
        await hub.propose_settlement(found)


async def test_retried_proposal_is_the_same_one_until_it_is_rejected(hub):
    proposal = await hub.propose_settlement(found := await hub.reconcile([credit(hub)]))
    await hub.wait(1)
    assert await hub.propose_settlement(found) == proposal
    digest = (await hub.call("GetProposal", proposal_id=proposal)).proposal.digest
    await hub.call("DecideProposal", "operations/baraka", proposal_id=proposal, digest=digest)
    with pytest.raises(AbortedError, match="was rejected"):
        await hub.propose_settlement(found)


async def test_largest_proposal_is_applied(hub):
    await hub.settle(await hub.reconcile([Line(2, hub.today, True, "", f"R{at}", 100, "") for at in range(100)]))
    assert hub.available("suspense") == 100 * 100


async def test_customer_pays_a_part_and_the_operator_the_rest(hub):
    found, account = await hub.reconcile([line(hub, 9, FUNDS + 1)]), hub.accounts["otieno"]
    for fields, error in [
        ({}, "account_number: must name a customer"), ({"account_number": account}, "has only KES 10,000.00"),
        ({"account_number": hub.accounts["issuance"]}, "account_number"), ({"amount_minor": -1}, "amount_minor"),
        ({"by": "unspecified"}, "by: must be"),
    ]:  # fmt: skip
        with pytest.raises(AbortedError, match=error):
            await hub.propose_settlement(found, **fields)
    await hub.settle(found, account_number=account, amount_minor=FUNDS)
    hub.node.set_flags(hub.accounts["achieng"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    with pytest.raises(AbortedError, match="frozen"):
        await hub.propose_settlement(found, account_number=hub.accounts["achieng"])
    await hub.settle(found, "operator")
    assert (hub.available("otieno"), hub.available("hub"), await hub.differences()) == (0, FUNDS + 1, [])


async def test_bad_statement_changes_nothing(hub, monkeypatch):
    monkeypatch.setattr(matching, "USUAL_DIFFERENCES_MAX", 1)
    position, tomorrow = hub.node.store.applied_position, hub.today + timedelta(1)
    for arguments, error in [
        (([],), "has no payments"), (([line(hub, 1)], tomorrow, tomorrow), "line 2: "),
        (([line(hub, 1)], hub.today, tomorrow), "after today"), (([line(hub, 1), line(hub, 2)],), "2 payments differ"),
        (([], hub.today - timedelta(366), hub.today), "1 to 366 days"),
    ]:  # fmt: skip
        with pytest.raises((AbortedError, InvalidRequestError), match=error):
            await hub.reconcile(*arguments)
    assert hub.node.store.applied_position == position


async def test_nothing_is_sent_after_a_restore_until_every_lost_day_has_a_statement(hub):
    await hub.reconcile([], first := hub.today, first)
    backup = hub.backup()
    await hub.wait(DAY_S)
    hub.restore(backup)
    hub.resume()
    assert await pay(hub, 1) == []
    await hub.reconcile([], hub.today, hub.today)
    await hub.wait(1_000)
    assert await hub.claims() == []
    hub.restore(hub.backup())
    await hub.reconcile([], hub.today, hub.today)
    assert (await hub.call("ListReconciledDays")).partners[0].lost_days == [str(first)]
    await hub.reconcile([], first, first)
    assert await pay(hub, 2) == []
    hub.resume()
    assert await hub.claim("hub") == [(2, pb.ACTION_SEND)]


@pytest.mark.parametrize("by", [None, "customer", "operator"])
async def test_payment_that_is_repeated_after_a_restore_is_charged_once_and_not_sent(hub, by):
    backup = hub.backup()
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    balances = {name: hub.available(name) for name in ("wanjiku", "fees", "hub")}
    hub.restore(backup)
    found = await hub.reconcile([line(hub, 1)])
    if by:
        await hub.settle(found, by, account_number=hub.accounts["wanjiku"] * (by == "customer"))
    hub.resume()
    assert await pay(hub, 1) == []
    await hub.run_jobs()
    assert {name: hub.available(name) for name in balances} == balances
    assert ((await hub.shown(1)).state, await hub.differences()) == (pb.STATE_SETTLED, [])


async def test_repeat_is_charged_in_the_entry_that_stops_it(hub):
    hub.restore(hub.backup())
    await hub.reconcile([line(hub, 1)])
    hub.resume()
    assert await pay(hub, 1) == []
    assert (hub.available("hub"), (await hub.shown(1)).state) == (PRICE, pb.STATE_SETTLED)


async def test_repeat_of_a_lost_payment_cannot_be_cancelled(hub):
    hub.restore(hub.backup())
    await pay(hub, 1)
    for reason in ("lost period", "may have received it"):
        with pytest.raises(AbortedError, match=reason):
            await hub.call("CancelOutgoingPayment", payment_id=raw(1), reason="The payer called")
        await hub.reconcile([line(hub, 1)])
    await hub.run_jobs()
    assert ((await hub.shown(1)).state, await hub.differences()) == (pb.STATE_SETTLED, [])


async def test_repeat_that_precedes_the_statement_can_be_settled(hub):
    hub.restore(hub.backup())
    await pay(hub, 1)
    found = await hub.reconcile([line(hub, 1)])
    await hub.settle(found)
    hub.resume()
    assert (await hub.claims(), hub.available("hub"), await hub.differences()) == ([], PRICE, [])
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    assert hub.available("wanjiku") == FUNDS


async def test_repeat_goes_to_review_if_its_settlement_cannot_be_undone(hub):
    hub.restore(hub.backup())
    await hub.settle(await hub.reconcile([line(hub, 1)]), account_number=hub.accounts["otieno"])
    hub.node.set_flags(hub.accounts["otieno"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    hub.resume()
    assert (await pay(hub, 1), await hub.in_review()) == ([], [1])


@pytest.mark.parametrize(("after_s", "is_paused"), [(60, True), (DAY_S, False)])
async def test_backup_of_an_older_release_pauses_unless_that_release_ran_on(tmp_path, monkeypatch, after_s, is_paused):
    monkeypatch.setattr(OneNode.put_rules, "__defaults__", (ruleset.SAFEGUARDS,))
    with closing(Finance(tmp_path)) as hub:
        hub.restore(hub.backup())
        assert (job := hub.leader.view.cached(Jobs)["partner-payments"]).is_paused()
        await hub.wait(after_s)
        await hub.buy(1, **BANK)
        assert job.is_paused() == is_paused
        hub.node.put_rules(ruleset.NEWEST)
        assert job.is_paused() == is_paused
        hub.resume()
        assert bool(await hub.claims()) != is_paused


async def test_repeat_of_a_lost_payment_that_the_partner_has_not_finished_goes_to_review(hub):
    hub.restore(hub.backup())
    assert await hub.reconcile([line(hub, 1, 0)]) == []
    hub.resume()
    assert (await pay(hub, 1), await hub.in_review()) == ([], [1])


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize(("resolution", "kept_minor"), [("CLOSE", PRICE - 100), ("RECOVER", PRICE - 200)])
async def test_staff_decide_on_a_take_back_that_the_statement_may_include(hub, is_early, resolution, kept_minor):
    part = {"partner": "hub", "reference": "REF-1", "amendment_id": "R1", "amount_minor": 100, "currency": "KES"}
    if is_early:
        await hub.call("AmendPayments", "connector/a", amendments=[part])
    await hub.settle(await hub.reconcile([credit(hub), Line(3, hub.today, True, "", "REF-1", -100, "")]))
    await hub.call("AmendPayments", "connector/a", amendments=[part])
    assert hub.available("otieno") == FUNDS + PRICE - 100
    (one,) = (await hub.call("ListIncomingPayments", currency="KES", only_review=True)).payments
    assert "statement" in one.received.detail
    fields = {"incoming_id": one.incoming_id, "resolution": f"INCOMING_RESOLUTION_{resolution}", "reason": "Line 3"}
    await hub.approve((await hub.call("ProposeIncomingResolution", **fields)).proposal_id)
    await hub.call("AmendPayments", "connector/a", amendments=[part])
    assert hub.available("otieno") == FUNDS + kept_minor


@pytest.mark.parametrize(("party", "payee"), [("0712000002", "otieno"), ("", "suspense")])
async def test_lost_credit_is_booked_once_even_if_the_partner_repeats_it(hub, party, payee):
    backup, before = hub.backup(), hub.available(payee)
    await hub.receive(amount_minor=PRICE)
    hub.restore(backup)
    await hub.settle(await hub.reconcile([credit(hub, party)]))
    assert (hub.available(payee), await hub.differences()) == (before + PRICE, [])
    assert (await hub.receive(amount_minor=PRICE, digest=b"x", identifiers={"sender": "BANK"})).is_repeat
    assert hub.available("hub") == -PRICE


async def test_a_settlement_after_a_refund_does_not_report_the_refund_again(hub):
    await pay(hub, 1, pb.OUTCOME_SETTLED)
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    await hub.wait(60)
    await hub.settle(await hub.reconcile([line(hub, 1)]), by="customer")
    reader = FeedReader(hub.node.store, hub.leader.view)
    page = reader.read(1, 0, hub.node.store.applied_position, payments=True, transfers=False, notices=True)
    assert [one.payment.outcome.duplicate for one in page.events if one.payment.is_reversed] == [False, True]
