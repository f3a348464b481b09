"""Races of a request: it is stored only with its list, and is reported as unpaid only if no money moves."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from kibubu.business.v1.operations_pb2 import DECISION_CANCEL
from kibubu.payments.v1 import payments_pb2 as pb

from node.ledger import ruleset
from node.products.pay_requests.records import EXPIRE_S_DEFAULT, OPEN, PayRequests
from node.service.payments.calls import unpacked
from node.service.payments.stages.risk import RiskCheck
from node.service.rpc.errors import QueueFullError
from tests.service.one_node import PIN, raw
from tests.service.operations.conftest import shop as shop
from tests.service.operations.shop import AbortedError, Context, SlowPayee, ending, pay

AMOUNT_MINOR = 5_000


class Due:
    """A request from a phone, or one from the API that is approved on the staged or the fast path."""

    def __init__(self, shop, operation, payer=None):
        self.shop, self.operation, self.id = shop, operation, operation.operation_id if operation else raw(800)
        self._fields = {"payer_msisdn": (payer or shop.customer).phone, "currency": "KES"}

    async def ask(self):
        request = pb.RequestPaymentRequest(
            pay_request_id=self.id, merchant=self.shop.till.number, amount_minor=AMOUNT_MINOR, **self._fields
        )
        return await self.shop.requests.RequestPayment(request, Context("operator"))

    async def get(self):
        return await self.shop.requests.GetPayRequest(pb.GetPayRequestRequest(pay_request_id=self.id), Context("edge"))

    async def decline(self):
        request = pb.DeclinePayRequestRequest(pay_request_id=self.id, **self._fields)
        return await self.shop.requests.DeclinePayRequest(request, Context("edge"))

    async def approve(self, number=900, pin=PIN):
        payment = pb.Payment(
            payment_id=raw(number), kind=pb.PAYMENT_KIND_PAY_REQUEST, original_payment_id=self.id, **self._fields
        )
        request = pb.MakePaymentRequest(payment=payment, pin=pin)
        return unpacked((await self.shop.leader.pipeline.answer_all([(request, payment)]))[0])

    @asynccontextmanager
    async def being_scored(self):
        is_reached, may_go_on = asyncio.Event(), asyncio.Event()

        async def slowly(*arguments, score=RiskCheck.score):
            is_reached.set()
            await may_go_on.wait()
            return await score(*arguments)

        with patch.object(RiskCheck, "score", slowly):
            approval = asyncio.create_task(self.approve())
            await is_reached.wait()
        yield approval
        may_go_on.set()

    async def check(self, approval, *, is_paid):
        assert (await approval).status_name == ("ok" if is_paid else "request_was_declined")
        assert self.shop.gained(self.shop.till) == AMOUNT_MINOR * is_paid
        assert (await self.get()).state == (pb.PAY_REQUEST_STATE_PAID if is_paid else pb.PAY_REQUEST_STATE_DECLINED)
        if self.operation:
            assert ending(await self.shop.later(self.operation)) == ("completed" if is_paid else "declined")


@pytest.fixture(params=["phone", "staged", "fast"])
async def due(shop, request):
    shop.leader.pipeline.fast_path_from = 1 if request.param == "fast" else 99
    if request.param != "phone":
        return Due(shop, await shop.run(pay(shop.customer, shop.till, AMOUNT_MINOR)))
    await (due := Due(shop, None)).ask()
    return due


async def started(work):
    """Return the work's task once it has ended or has to wait."""
    task = asyncio.create_task(work)
    for _ in range(50):
        await asyncio.sleep(0)
    return task


def commit(node):
    node.immediate = True
    while node.waiting:
        node.apply_next()


async def test_decline_stops_an_approval_that_is_being_scored(due):
    async with due.being_scored() as approval:
        assert (await due.decline()).status_name == "ok"
    await due.check(approval, is_paid=False)


async def test_decline_stops_an_approval_that_the_payee_is_validating(shop, due):
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.till)
    approval = await started(due.approve())
    await payee.until_asked(1)
    assert (await due.decline()).status_name == "ok"
    payee.may_answer.set()
    await due.check(approval, is_paid=False)


async def test_proposed_decline_stops_an_approval_even_if_its_caller_has_left(shop, due):
    shop.node.immediate = False
    (await started(due.decline())).cancel()
    approval = await started(due.approve())
    commit(shop.node)
    await due.check(approval, is_paid=False)


async def test_decline_after_a_proposed_approval_returns_already_paid(shop, due):
    shop.node.immediate = False
    approval, decline = await started(due.approve()), await started(due.decline())
    commit(shop.node)
    assert (await decline).status_name == "request_already_paid"
    await due.check(approval, is_paid=True)


async def test_request_is_not_reported_as_expired_while_a_timely_approval_is_in_flight(shop, due):
    async with due.being_scored() as approval:
        shop.town.pass_time(shop.leader, EXPIRE_S_DEFAULT)
        await shop.business.operations.writer.settle()
        calls = [await started(call()) for call in (due.get, due.decline, due.get if due.operation else due.ask)]
    assert {one.state for one in await asyncio.gather(*calls)} == {pb.PAY_REQUEST_STATE_PAID}
    await due.check(approval, is_paid=True)


@pytest.mark.parametrize("due", ["staged", "fast"], indirect=True)
async def test_neither_cancellation_nor_wrong_pin_ends_a_request_that_is_being_paid(shop, due):
    async with due.being_scored() as approval:
        assert ending(await shop.decide(due.operation, DECISION_CANCEL, shop.credential)) == "wrong_state"
        assert isinstance(await due.approve(901, "2469"), QueueFullError)
    await due.check(approval, is_paid=True)


async def test_read_of_an_expired_request_does_not_wait_for_a_stuck_approval(shop, due, monkeypatch):
    monkeypatch.setattr("node.service.payments.pipeline.READ_WAIT_S", 0)
    async with due.being_scored() as approval:
        shop.town.pass_time(shop.leader, EXPIRE_S_DEFAULT)
        with pytest.raises(AbortedError, match="no outcome yet"):
            await due.get()
    await due.check(approval, is_paid=True)


def listed_ids(shop, customer):
    return [one.pay_request_id for one in PayRequests(shop.leader.view).open_of(customer.account)]


async def ask_while_the_list_changes(shop):
    other = OPEN.command(shop.customer.account, pb.OpenPayRequests(pay_request_ids=[raw(1)])).put_document
    shop.node.before_next_entry(lambda: shop.node.command(put_document=other))
    with pytest.raises(AbortedError, match="retry with the same ID"):
        await (due := Due(shop, None)).ask()
    return due


async def test_request_is_not_stored_if_its_list_is_refused(shop):
    due = await ask_while_the_list_changes(shop)
    assert (await due.get()).status_name == "request_not_found"
    assert (await due.ask()).status_name == "ok"
    assert PayRequests(shop.leader.view).numbered(shop.customer.account, (await due.get()).request.number) == due.id


async def test_retry_lists_a_request_that_was_stored_alone_during_an_upgrade(shop):
    shop.node.put_rules(ruleset.SAFEGUARDS)
    due = await ask_while_the_list_changes(shop)
    shop.node.put_rules()
    assert (await due.ask()).status_name == "ok"
    assert listed_ids(shop, shop.customer) == [due.id]


async def test_one_id_for_two_customers_shows_neither_the_request_of_the_other(shop):
    earlier = Due(shop, None)
    earlier.id = raw(799)
    await earlier.ask()
    shop.node.immediate = False
    first, second = [await started(Due(shop, None, payer).ask()) for payer in (shop.customer, shop.friend)]
    commit(shop.node)
    await asyncio.gather(first, second, return_exceptions=True)
    assert (listed_ids(shop, shop.customer), listed_ids(shop, shop.friend)) == ([raw(799), raw(800)], [])
    assert (await Due(shop, None, shop.friend).ask()).status_name == "payment_id_used_for_another_payment"
