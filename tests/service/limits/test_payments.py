"""PaymentsService and PayRequestsService, at each limit and one above."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.payments.v1 import payments_pb2_grpc
from msgspec.structs import replace

from node.ledger.records import REFERENCE_BYTES_MAX
from node.service import limits
from node.service.payments.stages.intake import order_of
from node.service.rpc.errors import QueueFullError
from tests.service.books import Books
from tests.service.leader import SENT
from tests.service.limits.borders import at_most, text_of
from tests.service.one_node import PIN, raw

pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler
WANJIKU = {"msisdn": "254712000001", "currency": "KES"}
EXPIRE_S_MAX, REVERSALS_SHOWN_MAX = 7 * 24 * 3_600, 10  # as payments.proto promises


@pytest.fixture
async def stub(books: Books) -> AsyncIterator[Any]:
    async with books.stub(payments_pb2_grpc.PaymentsServiceStub, "amina") as made:
        yield made


@pytest.fixture
async def requests(books: Books) -> AsyncIterator[Any]:
    async with books.stub(payments_pb2_grpc.PayRequestsServiceStub, "amina") as made:
        yield made


def payment(number: int, **changes: Any) -> pb.MakePaymentRequest:
    return pb.MakePaymentRequest(payment=pb.Payment(payment_id=raw(number), **(SENT | changes)), pin=PIN)


def pay_request(**more: Any) -> pb.RequestPaymentRequest:
    more |= {"merchant": "123456", "payer_msisdn": WANJIKU["msisdn"], "amount_minor": 5_000, "currency": "KES"}
    return pb.RequestPaymentRequest(pay_request_id=raw(99), **more)


async def test_payments_in_a_call(stub: Any) -> None:
    most, one, customer = limits.PAYMENTS_IN_CALL_MAX, payment(1, payee="0799999999"), pb.GetLanguageRequest(**WANJIKU)
    made = await at_most(most, lambda n: stub.MakePayments(pb.MakePaymentsRequest(payments=[one] * n)))
    quoted = await at_most(most, lambda n: stub.QuotePayments(pb.QuotePaymentsRequest(payments=[one.payment] * n)))
    spoken = await at_most(most, lambda n: stub.GetLanguages(pb.GetLanguagesRequest(customers=[customer] * n)))
    assert len(made.items) == len(quoted.quotes) == len(spoken.languages) == most


async def test_habits_in_a_call_and_the_window_of_a_rule(stub: Any) -> None:
    most, phone, query = limits.PAYMENTS_IN_CALL_MAX, pb.Phone(**WANJIKU), pb.HabitsQuery(msisdn=WANJIKU["msisdn"])
    await at_most(most, lambda n: stub.GetProfiles(pb.GetProfilesRequest(phones=[phone] * n)))
    await at_most(most, lambda n: stub.IdentifyNumbers(pb.IdentifyNumbersRequest(numbers=[pb.TypedNumber()] * n)))
    await at_most(limits.HABITS_IN_CALL_MAX, lambda n: stub.GetHabits(pb.GetHabitsRequest(queries=[query] * n)))
    rule: dict[str, Any] = {"request_id": raw(999), "business": "123456", "currency": "KES"}
    longest_s = limits.REPEAT_WINDOW_S_MAX
    ruled = await at_most(longest_s, lambda n: stub.SetRepeatRule(pb.SetRepeatRuleRequest(window_s=n, **rule)))
    assert ruled.status_name == "ok"


async def test_payments_that_wait_behind_one_of_the_same_payer(stub: Any) -> None:
    taken = 1 + limits.WAITING_PER_ACCOUNT_MAX
    made = await stub.MakePayments(pb.MakePaymentsRequest(payments=[payment(n) for n in range(1, taken + 2)]))
    assert [item.error_code for item in made.items] == [0] * taken + [grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]]


@pytest.mark.parametrize(("above", "status"), [(0, "ok"), (1, "reference_malformed")])
async def test_bytes_of_a_reference(stub: Any, requests: Any, above: int, status: str) -> None:
    reference = text_of(REFERENCE_BYTES_MAX + above)
    bill = payment(1, kind=pb.PAYMENT_KIND_PAY_BILL, payee="888880", reference=reference)
    assert (await stub.MakePayment(bill)).outcome.status_name == status
    assert (await requests.RequestPayment(pay_request(reference=reference))).status_name == status


async def test_the_life_of_a_request_to_pay(requests: Any) -> None:
    response = await at_most(EXPIRE_S_MAX, lambda n: requests.RequestPayment(pay_request(expire_s=n)))
    assert response.status_name == "ok"


async def test_money_is_judged_with_its_fee_before_the_log(stub: Any) -> None:
    """She has 10,000.00, and the fee is 90.00. The ledger would refuse a cent more too, and name its own rule."""
    refused = (await stub.MakePayment(payment(1, amount_minor=991_001))).outcome
    assert (refused.status_name, refused.transfer_status) == ("insufficient_funds", 0)
    paid = (await stub.MakePayment(payment(2, amount_minor=991_000))).outcome
    assert (paid.status_name, paid.payer_balance_minor) == ("ok", 0)


async def test_lists_on_a_phone(stub: Any, requests: Any) -> None:
    count = max(limits.RECENT_PAYMENTS_MAX, limits.RETURNABLE_SHOWN_MAX, REVERSALS_SHOWN_MAX) + 1
    for number in range(1, count + 1):
        assert (await stub.MakePayment(payment(number))).outcome.status_name == "ok"
    balance = await stub.CheckBalance(pb.CheckBalanceRequest(request_id=raw(99), pin=PIN, recent_max=count, **WANJIKU))
    assert len(balance.recent) == limits.RECENT_PAYMENTS_MAX
    assert len((await stub.ListReturnable(pb.ListReturnableRequest(**WANJIKU))).payments) == limits.RETURNABLE_SHOWN_MAX
    for number in range(1, count + 1):
        back = payment(100 + number, kind=pb.PAYMENT_KIND_REVERSAL, payee="", original_payment_id=raw(number))
        assert (await stub.MakePayment(back)).outcome.status_name == "reversal_is_reserved"
    waiting = await requests.ListWaiting(pb.ListWaitingRequest(msisdn="254712000002", currency="KES"))
    assert len(waiting.reversals) == REVERSALS_SHOWN_MAX


async def test_how_far_a_list_looks_back(books: Books, stub: Any) -> None:
    await stub.MakePayment(payment(1, amount_minor=5_000))  # free, so one transfer
    for later, listed in ((limits.RECENT_WALK_MAX - 1, 1), (1, 0)):
        for _ in range(later):
            books.node.fund(books.people["wanjiku"], 1, books.people["issuance"])
        assert len((await stub.ListReturnable(pb.ListReturnableRequest(**WANJIKU))).payments) == listed


async def test_payments_that_wait_for_their_turn(books: Books) -> None:
    most, order = limits.QUEUED_PAYMENTS_MAX, order_of(books.view, 1, payment(1, amount_minor=0).payment)
    signed = [(replace(order, payment_id=n, signer_account=n), PIN) for n in range(1, most + 2)]
    *taken, last = await books.pipeline.decide_all(signed)
    assert {outcome.status_name for outcome in taken} == {"amount_must_be_positive"}
    assert isinstance(last, QueueFullError)
