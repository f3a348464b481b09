"""Money from partners: credited once, refused, kept in suspense, or issued as float."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_client.country_clock import HOME
from node.consensus.contract import ProposalOutcome, ProposalStatus
from node.ledger.columns import AccountFlag
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.rails.jobs import crediting
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.records.incoming import incoming_id
from node.products.rails.rules import incoming_review
from node.products.treasury.public import BankReferences
from tests.service.leader import Check
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, BANK, Hub
from tests.service.street import AbortedError

CREDITED, IN_SUSPENSE, REFUSED = pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_IN_SUSPENSE, pb.INCOMING_RESULT_REFUSED
DIFFERS, INVALID, TRY_AGAIN = pb.INCOMING_RESULT_DIFFERS, pb.INCOMING_RESULT_INVALID, pb.INCOMING_RESULT_TRY_AGAIN
OPEN = AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
FLOAT_MINOR = 5_000_000


@pytest.fixture
async def hub(node: OneNode) -> Hub:
    return Hub(node)


async def allocate(hub: Hub, payment: pb.IncomingPayment, name: str = "", who: str = "finance/amina") -> str:
    account = hub.accounts[name] if name else 0
    fields = {"incoming_id": payment.incoming_id, "account_number": account, "reason": "The sender called"}
    return (await hub.call("ProposeAllocation", who, **fields)).proposal_id


async def test_payment_is_credited_once_and_names_its_sender(hub: Hub):
    results = await asyncio.gather(hub.receive(), hub.receive())
    hub.new_leader()
    again = await hub.receive()
    assert {(one.result, one.receipt) for one in (*results, again)} == {(CREDITED, again.receipt)}
    assert (again.is_repeat, results[0].is_repeat) == (True, False)
    assert (hub.available("otieno"), hub.available("hub")) == (FUNDS_MINOR + AMOUNT_MINOR, -AMOUNT_MINOR)
    for options in ({}, {"in_columns": True}):
        (event,) = [one.payment for one in hub.events(**options)]
        assert (
            event.state,
            event.payer_name,
            event.payment.payer,
            event.payee_msisdn,
            event.outcome.institution_name,
        ) == (
            feed_pb2.PAYMENT_STATE_DONE,
            "Ada Obi",
            "0000014579",
            "254712000002",
            "The Hub",
        )
    asked = [
        await hub.call("GetReceivedPayment", "connector/a", partner="hub", reference=one) for one in ("REF-1", "REF-2")
    ]
    assert [one.result.result for one in asked] == [CREDITED, pb.INCOMING_RESULT_UNSPECIFIED]


@pytest.mark.parametrize(
    "change", [{"amount_minor": 1}, {"payee": "0712000003"}, {"digest": b"x"}, {"currency": "UGX"}]
)
async def test_reference_with_other_content_credits_nothing(hub: Hub, change):
    await hub.receive()
    assert ((await hub.receive(**change)).result, hub.available("hub")) == (DIFFERS, -AMOUNT_MINOR)


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"reference": ""}, "reference"),
        ({"reference": "x" * 101}, "reference"),
        ({"amount_minor": 0}, "amount_minor"),
        ({"amount_minor": 2**63 - 1}, "amount_minor"),
        ({"digest": bytes(33)}, "digest"),
        ({"currency": "XXX"}, "partner"),
        ({"partner": "silent"}, "partner"),
        ({"partner": "silent", "is_trust_deposit": True}, "partner"),
        ({"reference": "--", "is_trust_deposit": True}, "reference"),
        ({"batch_reference": "--", "is_trust_deposit": True}, "batch_reference"),
    ],
)
async def test_invalid_payment_writes_nothing(hub: Hub, change, field):
    position = hub.node.store.applied_position
    received = await hub.receive(**change)
    assert (received.result, received.detail.partition(":")[0], hub.node.store.applied_position) == (
        INVALID,
        field,
        position,
    )


async def test_refusal_is_permanent(hub: Hub):
    hub.node.set_flags(hub.accounts["otieno"], OPEN | AccountFlag.FROZEN)
    first = await hub.receive(may_refuse=True)
    hub.node.set_flags(hub.accounts["otieno"], OPEN)
    for received in (first, await hub.receive(may_refuse=True), await hub.receive()):
        assert (received.result, received.status_name) == (REFUSED, "payee_frozen")
    assert hub.available("hub") == 0


async def test_deadline_applies_only_when_the_reference_is_first_seen(hub: Hub):
    deadline = {"may_refuse": True, "expire_time_ns": hub.leader.now_ns + 10**9}
    await hub.receive(**deadline)
    await hub.wait(1)
    late = await hub.receive(reference="LATE", **deadline)
    assert ((await hub.receive(**deadline)).result, late.result, late.status_name) == (
        CREDITED,
        REFUSED,
        "request_expired",
    )
    assert (await hub.receive(reference="LATE", may_refuse=True)).result == REFUSED


@pytest.mark.parametrize("message", [Hub.receive, Hub.amend])
async def test_call_fails_if_the_leadership_moves_so_that_the_connector_asks_the_next_leader(hub: Hub, message):
    hub.node.immediate = False
    calling = asyncio.create_task(message(hub, amount_minor=AMOUNT_MINOR, currency="KES"))
    await hub.node.until_waiting()
    _, callback = hub.node.waiting.pop()
    callback(ProposalOutcome(ProposalStatus.REFUSED_NOT_LEADER))
    with pytest.raises(AbortedError, match="the outcome is unknown"):
        await calling


async def test_payment_that_was_interrupted_is_not_credited_after_its_deadline(hub: Hub):
    hub.node.immediate = False
    receiving = asyncio.create_task(hub.receive(may_refuse=True, expire_time_ns=hub.leader.now_ns + 10**9))
    await hub.node.until_waiting()
    hub.node.lose_next(but_apply=True)
    assert (await receiving).result == TRY_AGAIN
    hub.node.immediate = True
    hub.new_leader()
    await hub.wait(1)
    asked = (await hub.call("GetReceivedPayment", "connector/a", partner="hub", reference="REF-1")).result
    for received in (asked, await hub.receive(may_refuse=True)):
        assert (received.result, received.status_name) == (REFUSED, "request_expired")
    assert hub.available("otieno") == FUNDS_MINOR


@pytest.mark.parametrize("verdict", ["refuse", "hold"])
async def test_customer_on_a_fraud_list_is_not_credited(node: OneNode, verdict):
    hub = Hub(node, fraud=Check())
    hub.restrict("254712000002", verdict)
    refused, kept = await hub.receive(may_refuse=True), await hub.receive(reference="REF-2")
    assert (refused.result, refused.status_name, kept.result) == (REFUSED, "refused_by_fraud_check", IN_SUSPENSE)
    assert (await hub.receive(reference="REF-3", payee="0712000003")).result == CREDITED
    assert hub.available("otieno") == FUNDS_MINOR


async def test_nobody_else_can_make_such_a_payment_or_block_its_id(hub: Hub):
    forged = await hub.leader.pay(1, kind=payments_pb2.PAYMENT_KIND_RECEIVE_FROM_PARTNER)
    assert forged.status_name == "payment_only_in_a_batch"
    await hub.leader.pay(incoming_id("hub", "REF-1"), payee="0712000003")
    assert ((await hub.receive(may_refuse=True)).result, hub.available("otieno")) == (
        CREDITED,
        FUNDS_MINOR + AMOUNT_MINOR,
    )


async def test_prefunded_partner_sends_only_what_it_has_paid_in_or_been_paid(node: OneNode):
    hub = Hub(node, is_prefunded=True)
    refused, waiting = await hub.receive(reference="A", may_refuse=True), await hub.receive()
    assert (refused.status_name, waiting.result) == ("operator_has_not_the_money", TRY_AGAIN)
    await hub.leader.pay(1, **BANK)
    await hub.claims()
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub")
    assert ((await hub.receive()).result, hub.available("hub")) == (CREDITED, 0)


async def test_payment_that_loses_the_last_prefunding_to_another_waits_for_more(node: OneNode):
    hub = Hub(node, is_prefunded=True)
    leg = Leg(hub.accounts["issuance"], hub.accounts["hub"], AMOUNT_MINOR, TransferCode.ISSUE, 404)
    await hub.leader.admission.submit(transfers=pack_chain(77, [leg]))
    both = [{"reference": "A"}, {"reference": "B", "payee": "0712000003"}]
    results = await asyncio.gather(*(hub.receive(**one) for one in both))
    assert {one.result for one in results} == {CREDITED, TRY_AGAIN}
    await hub.leader.admission.submit(transfers=pack_chain(78, [leg]))
    assert [(await hub.receive(**one)).result for one in both] == [CREDITED, CREDITED]


@pytest.mark.parametrize(
    ("partner", "msisdn", "status", "name"),
    [
        ("hub", "+254712000002", "ok", "Otieno"), ("hub", "254712000009", "payee_not_found", ""),
        ("hub", "254711000001", "payee_not_found", ""), ("hub", "254712000003", "payee_frozen", ""),
        ("silent", "254712000002", "payee_not_found", ""), ("hub", "x", "payee_not_found", ""),
    ],
)  # fmt: skip
async def test_partner_learns_only_the_names_of_customers_that_it_may_pay(hub: Hub, partner, msisdn, status, name):
    hub.node.set_flags(hub.accounts["achieng"], OPEN | AccountFlag.FROZEN)
    found = await hub.call("FindCustomer", "connector/a", partner=partner, msisdn=msisdn)
    assert (found.status_name, found.name) == (status, name)


# --- suspense ---------------------------------------------------------------------------------------------------------


async def test_money_without_a_payee_leaves_suspense_once(hub: Hub):
    received = await hub.receive(payee="0712000009")
    assert (received.result, received.status_name) == (IN_SUSPENSE, "payee_not_found")
    hub.node.account("msisdn", "254712000009")
    assert (await hub.receive(payee="0712000009")).result == IN_SUSPENSE
    await hub.receive(payee="nobody", reference="REF-2")
    samples = [one for family in RailsMetrics(hub.parts).collect() for one in family.samples if "suspense" in one.name]
    assert [one.value for one in samples] == [2 * AMOUNT_MINOR]
    payment = next(one for one in await hub.in_suspense() if one.incoming.reference == "REF-1")
    first, second = await allocate(hub, payment, "otieno"), await allocate(hub, payment, "achieng")
    assert hub.available("otieno") == FUNDS_MINOR
    approved = await hub.approve(first)
    assert (approved.outcome, "Ada Obi" in (await hub.call("GetProposal", proposal_id=second)).proposal.now) == (
        "ok",
        True,
    )
    assert (await hub.approve(second)).outcome != "ok"
    assert [hub.available(name) for name in ("otieno", "achieng", "suspense")] == [
        FUNDS_MINOR + AMOUNT_MINOR,
        FUNDS_MINOR,
        AMOUNT_MINOR,
    ]
    with pytest.raises(AbortedError, match="incoming_id"):
        await allocate(hub, payment, "achieng")
    (left,) = await hub.in_suspense()
    await hub.approve(await allocate(hub, left))
    assert (await hub.in_suspense(), hub.available("hub")) == ([], -AMOUNT_MINOR)


async def test_rejected_or_refused_allocation_can_be_proposed_again(hub: Hub):
    await hub.receive(payee="")
    (payment,) = await hub.in_suspense()
    rejected = (await hub.call("GetProposal", proposal_id=await allocate(hub, payment, "otieno"))).proposal
    await hub.call("DecideProposal", "operations/baraka", proposal_id=rejected.proposal_id, digest=rejected.digest)
    hub.node.set_flags(hub.accounts["achieng"], OPEN | AccountFlag.FROZEN)
    assert (await hub.approve(await allocate(hub, payment, "achieng"))).outcome == "credit_account_frozen"
    assert not incoming_review.EVIDENCE.page(hub.node.store)
    assert (await hub.approve(await allocate(hub, payment, "otieno"))).outcome == "ok"


@pytest.mark.parametrize("name", ["fees", "suspense", "issuance"])
async def test_suspense_money_cannot_go_to_the_operator(hub: Hub, name):
    await hub.receive(payee="")
    with pytest.raises(AbortedError, match="account_number"):
        await allocate(hub, (await hub.in_suspense())[0], name)


async def test_days_payments_are_listed_in_pages(hub: Hub, monkeypatch):
    monkeypatch.setattr(incoming_review, "PAGE_MAX", 2)
    day = {"currency": "KES", "partner": "hub", "day": str(HOME.date_of(hub.leader.now_ns))}
    for number, pause_s in enumerate((1, 1, 86_400, 0)):
        await hub.receive(reference=f"R{number}")
        await hub.wait(pause_s)
    first = await hub.call("ListIncomingPayments", **day)
    second = await hub.call("ListIncomingPayments", page_token=first.next_page_token, **day)
    assert [one.incoming.reference for one in (*first.payments, *second.payments)] == ["R0", "R1", "R2"]
    assert second.next_page_token == ""


# --- float ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("AGENT 20001", "agent"), (" agent no. 20001", "agent"), ("20001", "agent"), ("Pay Bill 888880", "paybill"),
        ("TILL 20001", "suspense"), ("Invoice 20001", "suspense"), ("0712000002", "suspense"), ("", "suspense"),
    ],
)  # fmt: skip
async def test_trust_deposit_issues_float_once(hub: Hub, text, name):
    before_minor, issued_minor = hub.available(name), hub.available("issuance")
    for reference in ("FT26360QX71", "FT26360QX71", "ft 26360-qx71"):
        received = await hub.receive(payee=text, reference=reference, is_trust_deposit=True)
        assert received.result in (CREDITED, IN_SUSPENSE)
    assert (hub.available(name), hub.available("issuance")) == (
        before_minor + AMOUNT_MINOR,
        issued_minor - AMOUNT_MINOR,
    )
    assert len(await hub.in_suspense()) == (name == "suspense")


async def test_deposit_for_a_frozen_or_ambiguous_account_goes_to_suspense(hub: Hub):
    hub.node.set_flags(hub.accounts["agent"], OPEN | AccountFlag.FROZEN)
    hub.node.add_handle(hub.accounts["till"], "till", "20002")
    for text in ("AGENT 20001", "20002"):
        assert (await hub.receive(payee=text, reference=text, is_trust_deposit=True)).result == IN_SUSPENSE


@pytest.mark.parametrize(("amount_minor", "result"), [(AMOUNT_MINOR, CREDITED), (1, IN_SUSPENSE)])
async def test_deposit_that_finance_has_issued_is_not_issued_again(hub: Hub, amount_minor, result):
    leg = Leg(hub.accounts["issuance"], hub.accounts["agent"], amount_minor, TransferCode.ISSUE, 404, narrative=b"FT/1")
    await hub.leader.admission.submit(transfers=pack_chain(77, [leg]))
    for _ in range(2):
        assert (await hub.receive(payee="20001", reference="FT1", is_trust_deposit=True)).result == result
    assert hub.available("agent") == FLOAT_MINOR + amount_minor


@pytest.mark.parametrize("is_by_hand_first", [True, False])
async def test_batch_is_issued_as_a_whole_or_by_its_payments_but_never_both(hub: Hub, is_by_hand_first):
    references = BankReferences(hub.node.store, hub.leader.admission, hub.leader.view.time_ns)

    async def by_hand() -> None:
        if await references.claim(404, "B1", 77) is None:
            leg = Leg(hub.accounts["issuance"], hub.accounts["agent"], 3, TransferCode.ISSUE, 404, narrative=b"B1")
            await hub.leader.admission.submit(transfers=pack_chain(77, [leg]))

    async def notified() -> None:
        deposit = {"payee": "20001", "is_trust_deposit": True, "batch_reference": "B1"}
        await asyncio.gather(*(hub.receive(reference=f"P{minor}", amount_minor=minor, **deposit) for minor in (1, 2)))

    for step in (by_hand, notified, notified) if is_by_hand_first else (notified, by_hand, notified):
        await step()
    assert hub.available("agent") == FLOAT_MINOR + 3


# --- faults -----------------------------------------------------------------------------------------------------------


async def _run_with_faults(hub: Hub, seed: int) -> None:
    """Reports each payment from two connectors while entries are lost, leaders change and payees are frozen."""
    rng, node, deposit = random.Random(seed), hub.node, {"payee": "20001", "is_trust_deposit": True}
    payments = [
        {"reference": f"R{number}", "amount_minor": 1 << number, "may_refuse": rng.random() < 0.4} | rng.choice(
            [{}, {"payee": "0712000009"}, deposit, deposit | {"batch_reference": "B1"}]
        )
        for number in range(12)
    ]  # fmt: skip
    seen = {one["reference"]: set() for one in payments}

    async def report(payment: dict) -> None:
        with suppress(AbortedError):
            seen[payment["reference"]].add((await hub.receive(**payment)).result)

    node.immediate = False
    for _ in range(12):
        calls = asyncio.gather(*map(report, rng.choices(payments, k=4)))
        while not calls.done():
            await asyncio.sleep(0.001)
            if node.waiting:
                if rng.random() < 0.2:
                    node.set_flags(
                        hub.accounts[rng.choice(["otieno", "agent"])], OPEN | AccountFlag(rng.choice([0, 2]))
                    )
                node.lose_next(but_apply=rng.random() < 0.5) if rng.random() < 0.3 else node.apply_next()
        hub.new_leader()
    node.immediate = True
    await hub.wait(61)  # An interrupted payment holds up its batch for 60 s of ledger time, which is ticks ahead.
    for payment in payments:
        await report(payment)
    results = [(one, seen[one["reference"]] - {TRY_AGAIN}) for one in payments]
    assert all(len(result) == 1 for _, result in results), [one for one in results if len(one[1]) != 1]
    credited_minor = hub.available("otieno") - FUNDS_MINOR + hub.available("agent") - FLOAT_MINOR
    assert credited_minor == sum(one["amount_minor"] for one, result in results if result == {CREDITED})
    in_suspense = sorted(one["amount_minor"] for one, result in results if result == {IN_SUSPENSE})
    assert sorted(one.incoming.amount_minor for one in await hub.in_suspense()) == in_suspense
    assert hub.available("suspense") == sum(in_suspense)


@pytest.mark.parametrize("seed", range(4))
async def test_each_reference_has_one_result_whatever_fails(hub: Hub, seed):
    await _run_with_faults(hub, seed)


async def test_fault_test_catches_a_repeat_that_is_credited_again(hub: Hub, monkeypatch):
    facts_of = crediting.IncomingPayments._facts_of

    def with_new_reference(self, payment):
        payment.reference += f"-{hub.node.term}"
        return facts_of(self, payment)

    monkeypatch.setattr(crediting.IncomingPayments, "_facts_of", with_new_reference)
    with pytest.raises(AssertionError):
        await _run_with_faults(hub, 0)
