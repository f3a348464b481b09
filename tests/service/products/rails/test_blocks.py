"""No money reaches a blocked outside party or leaves a frozen account, and a blocked party's money is held."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.compliance.v1 import compliance_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountFlag
from node.ledger.statuses import PaymentKind
from node.products.compliance.servicer import ComplianceServicer
from node.service.payments.screening import MARKS_MAX, marks_to_block, name_marks, number_marks
from tests.service.one_node import OneNode, raw
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, BANK, BILL, PLAN, WALLET, Hub
from tests.service.products.rails.test_incoming import allocate
from tests.service.street import AbortedError, Context

RESERVED, PHONE = "provider_has_not_answered", "254733000007"
AIRTIME = {"kind": PaymentKind.BUY_AIRTIME, "payee": "0733000007"}


@pytest.fixture
async def hub(node: OneNode) -> Hub:
    hub = Hub(node)
    hub.load(PLAN.replace("2021", "2022") + '[airtime]\n254 = "hub"')
    return hub


async def block(parts, marks=(), block_id="1") -> None:
    request = compliance_pb2.SetPartyBlockRequest(block_id=block_id, marks=marks)
    await ComplianceServicer(parts).SetPartyBlock(request, Context("operator/amina"))


async def test_a_block_is_lifted_even_if_the_caller_who_set_it_has_given_up(hub: Hub) -> None:
    servicer, caller = ComplianceServicer(hub.parts), Context("operator/amina")
    requests = [compliance_pb2.SetPartyBlockRequest(block_id="1", marks=one) for one in (number_marks("14579"), ())]
    await hub.node.after_one_given_up(*(servicer.SetPartyBlock(one, caller) for one in requests))
    assert (await hub.leader.pay(1, **BANK)).status_name == RESERVED


async def assert_refunded_unsent(hub: Hub) -> None:
    await hub.wait(1)
    shown = await hub.shown(1)
    assert (shown.state, shown.send_time_ns, hub.available("wanjiku")) == (pb.STATE_FAILED, 0, FUNDS_MINOR)


@pytest.mark.parametrize("account", ["wanjiku", "hub"])
@pytest.mark.parametrize("is_applied", [True, False])
async def test_a_freeze_stops_a_queued_payment_even_on_its_way_into_the_log(hub: Hub, account, is_applied):
    assert (await hub.leader.pay(1, **BANK)).status_name == RESERVED
    hub.node.immediate = False
    change = {"account_number": hub.accounts[account], "add": AccountFlag.FROZEN}
    command = raft_pb2.Command(request_id=b"f" * 16, change_flags=change)
    freezing = asyncio.create_task(hub.parts.admission.submit(commands=[command]))
    await hub.node.until_waiting()
    if is_applied:
        hub.node.apply_next()
    claiming = asyncio.create_task(hub.claims())
    await hub.node.until_waiting(1 if is_applied else 2)
    while hub.node.waiting:
        hub.node.apply_next()
    hub.node.immediate = True
    await freezing
    assert await claiming == []
    await assert_refunded_unsent(hub)


@pytest.mark.parametrize(
    ("payment", "number"), [(BANK, "14579"), (BILL, "12345678901"), (WALLET, f"+{PHONE}"), (AIRTIME, PHONE)]
)
async def test_a_blocked_number_gets_neither_queued_nor_new_payments_until_every_block_is_lifted(hub, payment, number):
    assert (await hub.leader.pay(1, **payment)).status_name == RESERVED
    for block_id in "12":
        await block(hub.parts, number_marks(number), block_id)
    await block(hub.parts)
    hub.new_leader()
    assert await hub.claims() == []
    await assert_refunded_unsent(hub)
    assert (await hub.leader.pay(2, **payment, amount_minor=20_000)).status_name == "payee_frozen"
    await block(hub.parts, block_id="2")
    assert (await hub.leader.pay(3, **payment, amount_minor=30_000)).status_name == RESERVED
    assert len(await hub.claims()) == 1


@pytest.mark.parametrize("first", [WALLET, BILL | {"payee": "0733000007"}])
async def test_a_phone_number_is_blocked_in_each_form_that_a_biller_may_take(hub: Hub, first):
    assert (await hub.leader.pay(1, **first)).status_name == RESERVED
    request = compliance_pb2.GetOutsidePaymentRequest(payment_id=raw(1))
    party = await ComplianceServicer(hub.parts).GetOutsidePayment(request, Context("operator/amina"))
    await block(hub.parts, party.number_marks)
    for number, payment in enumerate((WALLET, BILL | {"payee": "0733-000 007"}, BILL | {"payee": PHONE}), 2):
        assert (await hub.leader.pay(number, **payment, amount_minor=20_000)).status_name == "payee_frozen"


@pytest.mark.parametrize(
    ("iban", "other", "is_same"),
    [
        ("DE89 3704 0044 0532 0130 00", "532013000", True), ("GB29NWBK60161331926819", "60-16-13 31926819", True),
        ("SN08SN0100152000048500003035", "000485000030", True), ("GB29NWBK60161331926819", "926819", False),
        ("GB29NWBK60161331926819", "GB11BARC20201531926819", False), ("FR76" + "123456789A" * 3, "14579", False),
    ],
)  # fmt: skip
def test_an_iban_and_its_short_form_block_each_other(iban, other, is_same):
    for blocked, paid in ((iban, other), (other, iban)):
        assert len(marks := marks_to_block(blocked, "KES")) <= MARKS_MAX
        assert bool(marks & number_marks(paid)) == is_same


async def test_a_blocked_name_is_not_paid_at_another_institution(hub: Hub):
    quote, _ = await hub.quote(WALLET)
    assert (await hub.leader.pay(1, **WALLET, quote=quote.quote)).status_name == RESERVED
    await block(hub.parts, name_marks("OBI, Adá"))
    assert await hub.claims() == []
    assert (await hub.leader.pay(2, **WALLET, quote=quote.quote)).status_name == "payee_frozen"
    assert (await hub.quote(BANK))[0].status_name == "payee_frozen"
    assert (await hub.quote(BILL, name="Ada Obi Eze"))[0].status_name == "ok"


async def test_a_blocked_phone_gets_no_voucher_and_redeems_none(hub: Hub):
    voucher = WALLET | {"kind": PaymentKind.SEND_TO_UNREGISTERED}
    secret = (await hub.leader.pay(1, **voucher)).voucher_secret
    await block(hub.parts, number_marks(PHONE))
    assert (await hub.leader.pay(2, **voucher)).status_name == "payee_frozen"
    at_agent = {"kind": PaymentKind.REDEEM_VOUCHER, "payer_msisdn": "", "payer": "20001", "payee": PHONE}
    redeemed = await hub.leader.pay(3, **at_agent, original_payment_id=raw(1), secret=secret)
    assert redeemed.status_name == "payer_frozen"


@pytest.mark.parametrize(
    "how",
    [{}, {"may_refuse": True}, {"is_trust_deposit": True, "payee": "agent 20001"},
     {"payer_name": "Other Name", "payer_account": "0733 000007"}],
)  # fmt: skip
async def test_money_from_a_blocked_party_stays_in_suspense_until_the_block_is_lifted(hub: Hub, how):
    await block(hub.parts, marks := name_marks("Ada Obi") | number_marks(PHONE))
    assert (await hub.receive(**how)).result == pb.INCOMING_RESULT_IN_SUSPENSE
    (payment,) = await hub.in_suspense()
    for target in ("otieno", ""):
        with pytest.raises(AbortedError, match="cannot leave"):
            await allocate(hub, payment, target)
    await block(hub.parts)
    assert (await hub.receive(**how)).result == pb.INCOMING_RESULT_IN_SUSPENSE
    proposal = await allocate(hub, payment, "otieno")
    await block(hub.parts, marks)
    with pytest.raises(AbortedError, match="cannot leave"):
        await hub.approve(proposal)
    assert (hub.available("suspense"), hub.available("otieno")) == (AMOUNT_MINOR, FUNDS_MINOR)
    await block(hub.parts)
    await hub.approve(proposal)
    assert (hub.available("suspense"), hub.available("otieno")) == (0, FUNDS_MINOR + AMOUNT_MINOR)


async def test_money_that_was_recorded_before_the_block_is_not_credited_after_it(hub: Hub):
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.FROZEN)
    assert (await hub.receive()).result == pb.INCOMING_RESULT_TRY_AGAIN
    await block(hub.parts, name_marks("Ada Obi"))
    assert (await hub.receive(reference="2", may_refuse=True)).result == pb.INCOMING_RESULT_REFUSED
    hub.node.set_flags(hub.accounts["hub"], AccountFlag(0))
    assert (await hub.receive()).result == pb.INCOMING_RESULT_IN_SUSPENSE


async def test_a_malformed_block_is_refused_and_a_placeholder_marks_nobody(hub: Hub):
    for field, marks, block_id in (
        ("block_id", [], ""),
        ("marks", ["Ada"], "1"),
        ("marks", ["0" * 32] * (MARKS_MAX + 1), "1"),
    ):
        with pytest.raises(AbortedError, match=field):
            await block(hub.parts, marks, block_id)
    assert not number_marks("NOTPROVIDED") | number_marks("000") | number_marks("", "KES") | name_marks(" - ")
