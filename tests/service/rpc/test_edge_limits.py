"""A stolen edge certificate locks few accounts and reads few names; a busy edge meets no limit."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.message_factory import GetMessageClass
from kibubu.consents.v1 import consents_pb2
from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ReportFraudRequest
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.screens.v1 import screens_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from kibubu_client import Client, NotAppliedError, id_bytes, new_id
from node.ledger.columns import Column
from node.ledger.statuses import PaymentStatus
from node.service.rpc import edge_limits
from node.service.rpc.edge_limits import EdgeLimiter, EdgeLimits
from tests.service.books import Books, open_books
from tests.service.one_node import PIN
from ussd_edge.app import probe_ledger

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
PHONES = ("254712000001", "254712000002", "254712000003")
WRONG, LOCKED = "pin_wrong", "pin_wrong_and_now_locked"


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


async def balance(client: Client, msisdn: str, pin: str) -> str:
    request = payments_pb2.CheckBalanceRequest(request_id=id_bytes(new_id()), msisdn=msisdn, currency="KES", pin=pin)
    return (await client.check_balance(request)).status_name


async def ask_on(client: Client) -> None:
    while True:
        await client.returnable(PHONES[0], "KES")


async def test_wrong_pins_of_a_thief_lock_a_few_accounts_and_not_all(books: Books) -> None:
    now = [0.0]
    books.edges._limits, books.edges._monotonic = EdgeLimits(locked=1), lambda: now[0]
    async with books.client("edge") as thief, books.client() as operator:
        for phone in PHONES[:2]:
            assert [await balance(thief, phone, "0000") for _ in range(3)] == [WRONG, WRONG, LOCKED]
        for _ in range(3):
            with pytest.raises(NotAppliedError, match="this certificate locked too many accounts with wrong PINs"):
                await balance(thief, PHONES[2], "0000")
        third = books.view.parties.customer("KES", PHONES[2])
        assert books.node.store.columns[third, Column.PIN_TRIES] == 0
        assert await balance(operator, PHONES[2], PIN) == "ok"
        now[0] = EdgeLimits().window_s
        assert await balance(thief, PHONES[2], PIN) == "ok"


async def test_a_thief_who_does_not_wait_for_the_answer_is_counted(books: Books) -> None:
    books.edges._limits = EdgeLimits(wrong_pins=0)
    async with books.client("edge") as thief:
        books.node.immediate = False
        hasty = asyncio.create_task(balance(thief, PHONES[0], "0000"))
        while not books.node.waiting:
            await asyncio.sleep(0)
        hasty.cancel()
        await asyncio.wait([hasty])
        books.node.apply_next()
        books.node.immediate = True
        with pytest.raises(NotAppliedError, match="this certificate sent too many wrong PINs"):
            await ask_on(thief)


async def test_who_asks_about_many_phones_is_refused(books: Books) -> None:
    books.edges._limits = EdgeLimits(phones=2)
    async with books.client("edge") as thief:
        for phone in PHONES:
            await thief.returnable(phone, "KES")
        with pytest.raises(NotAppliedError, match="this certificate looked up too many phone numbers"):
            await thief.returnable(PHONES[0], "KES")


@pytest.mark.parametrize("call", ["profile", "habits", "identify", "dispute_reversal", "forget_biller"])
async def test_each_phone_that_a_menu_asks_about_counts_once(call: str, books: Books) -> None:
    async def ask(phone: str) -> None:
        arguments: dict[str, tuple[Any, ...]] = {
            "dispute_reversal": (payments_pb2.DisputeReversalRequest(msisdn=phone, currency="KES", number=417),),
            "forget_biller": (payments_pb2.ForgetBillerRequest(msisdn=phone, currency="KES", paybill="888880"),),
        }
        await getattr(thief, call)(*arguments.get(call, (phone, "KES")))

    books.edges._limits = EdgeLimits(phones=2)
    async with books.client("edge") as thief:
        await asyncio.gather(*map(ask, PHONES[:2] * 2))  # reads share a call
        await ask(PHONES[2])
        with pytest.raises(NotAppliedError, match="this certificate looked up too many phone numbers"):
            await ask(PHONES[0])


async def test_one_phone_in_many_spellings_is_proved_once(books: Books) -> None:
    async with books.client("edge") as edge:
        for phone in ("254712000001", "0712000001", "+254 712 000 001"):
            assert await balance(edge, phone, PIN) == "ok"
    assert [window.proved.count for window in books.edges._windows.values()] == [1]


class Context:
    """Of a call that is refused, or not."""

    def __init__(self) -> None:
        self.code: Any = None

    def set_trailing_metadata(self, marks: object) -> None:
        assert marks == (("kibubu-not-applied", "1"),)

    async def abort(self, code: grpc.StatusCode, why: str) -> None:
        self.code = code
        raise ConnectionAbortedError(why)


def paid(count: int, first: int, every: int, status: PaymentStatus) -> tuple[Any, Any]:
    """Payments of as many phones, of which one in `every` ends so."""
    payments = [payments_pb2.Payment(payer_msisdn=str(254_700_000_000 + first + n)) for n in range(count)]
    ends = [payments_pb2.Outcome(status=status if n % every == 0 else 0) for n in range(count)]
    return (
        payments_pb2.MakePaymentsRequest(payments=[payments_pb2.MakePaymentRequest(payment=one) for one in payments]),
        payments_pb2.MakePaymentsResponse(items=[payments_pb2.MakePaymentsResponse.Item(outcome=one) for one in ends]),
    )


async def test_a_busy_edge_meets_no_limit() -> None:
    """Twenty thousand phones: one PIN in ten is wrong, one in two hundred locks its account."""
    watch = EdgeLimiter(monotonic=lambda: 0.0)
    for call in range(40):
        for every, status in ((10, PaymentStatus.PIN_WRONG), (200, PaymentStatus.PIN_WRONG_AND_NOW_LOCKED)):
            request, response = paid(500, call * 500, every, status)

            async def answer(_: Any, __: Any, told: Any = response) -> Any:
                return told

            assert await watch.answer(b"edge", answer, request, Context()) is response


async def test_many_pins_at_once_wait_for_right_ones() -> None:
    watch, gate = EdgeLimiter(EdgeLimits(tries_at_once=500)), asyncio.Event()
    request, response = paid(400, 0, 1_000, PaymentStatus.PIN_WRONG)

    async def later(_: Any, __: Any) -> Any:
        await gate.wait()
        return response

    first = asyncio.create_task(watch.answer(b"edge", later, request, Context()))
    await asyncio.sleep(0)
    context = Context()
    with pytest.raises(ConnectionAbortedError):
        await watch.answer(b"edge", later, request, context)
    assert context.code is grpc.StatusCode.RESOURCE_EXHAUSTED  # which callers send again
    gate.set()
    await first
    await asyncio.gather(*(watch.answer(b"edge", later, request, Context()) for _ in range(2)))


def test_every_question_of_an_edge_is_counted_or_harmless() -> None:
    files = (payments_pb2, customers_pb2, consents_pb2, overdraft_pb2, savings_pb2, screens_pb2)
    services = [one for file in files for one in file.DESCRIPTOR.services_by_name.values()]
    services.append(rails_pb2.DESCRIPTOR.services_by_name["DestinationsService"])
    services.append(standing_orders_pb2.DESCRIPTOR.services_by_name["StandingOrdersService"])
    asked = {GetMessageClass(method.input_type) for service in services for method in service.methods}
    harmless = {
        payments_pb2.GetLanguageRequest, payments_pb2.GetLanguagesRequest, payments_pb2.GetPayRequestRequest,
        payments_pb2.LookupPaymentRequest, payments_pb2.ListProductsRequest, rails_pb2.ListInstitutionsRequest,
        customers_pb2.SetPinRequest,  # it needs a permit, whose proof was counted
        # No edge may call these.
        standing_orders_pb2.GetAccountOrdersRequest, standing_orders_pb2.ListRunsRequest,
        standing_orders_pb2.StopStandingOrderRequest,
        overdraft_pb2.GetOverdraftRequest, overdraft_pb2.ListOverdraftsRequest, overdraft_pb2.SetOverdraftLimitsRequest,
        overdraft_pb2.GetLoanBookRequest, overdraft_pb2.ProposeWriteOffRequest,
        customers_pb2.GetRegistrationRequest, customers_pb2.RecordIdRequest, customers_pb2.LookupIdNumberRequest,
    }  # fmt: skip
    harmless = {*harmless, savings_pb2.GetSavingsTermsRequest, savings_pb2.GetSavingsRequest}  # public, and for staff
    harmless.add(overdraft_pb2.GetOverdraftTermsRequest)  # public
    asked.add(ReportFraudRequest)  # The service's other methods are for staff.
    assert asked == {*edge_limits._PHONES_OF, *edge_limits._TRIED, *harmless}


def block(number: int, victim: str, caller: str = "254733000009") -> payments_pb2.BlockAccountRequest:
    return payments_pb2.BlockAccountRequest(
        request_id=id_bytes(2**100 + number), msisdn=victim, currency="KES", pin="1357", from_msisdn=caller
    )


async def test_a_wrong_pin_that_a_gateway_sends_again_counts_once(books: Books) -> None:
    books.edges._limits = EdgeLimits(wrong_pins=1)
    async with books.client("edge") as edge:
        for _ in range(10):
            assert (await edge.block_account(block(1, PHONES[0]))).status_name == WRONG
        assert await balance(edge, PHONES[1], PIN) == "ok"


async def test_one_customer_who_mistypes_all_day_does_not_stop_the_edge(books: Books) -> None:
    books.edges._limits = EdgeLimits(wrong_pins=edge_limits.WRONG_PINS_PER_PHONE_MAX)
    async with books.client("edge") as edge:
        for _ in range(5):
            assert [await balance(edge, PHONES[0], pin) for pin in ("0000", "0001", PIN)] == [WRONG, WRONG, "ok"]
        assert await balance(edge, PHONES[1], PIN) == "ok"


async def test_a_phone_that_guesses_at_many_accounts_is_refused_instead_of_the_edge() -> None:
    watch, compared = EdgeLimiter(EdgeLimits(wrong_pins=edge_limits.GUESSES_PER_PHONE_MAX + 1)), []

    async def wrong(request: Any, _: Any) -> Any:
        compared.append(request.from_msisdn)
        return payments_pb2.OwnAccountResponse(status=PaymentStatus.PIN_WRONG)

    for number in range(1, 200):
        spelling = ("254733000009", "0733000009")[number % 2]
        answer = await watch.answer(b"edge", wrong, block(number, f"254712{number:06}", spelling), Context())
    assert (answer.status_name, len(compared)) == ("pin_locked", edge_limits.GUESSES_PER_PHONE_MAX)
    await watch.answer(b"edge", wrong, block(200, PHONES[0], PHONES[1]), Context())
    assert compared[-1] == PHONES[1]


async def test_the_health_check_says_that_the_edge_is_refused(books: Books) -> None:
    books.edges._limits = EdgeLimits(wrong_pins=0)
    async with books.client("edge") as edge:
        await balance(edge, PHONES[0], "0000")
        assert "the nodes refuse this edge" in await probe_ledger(edge)
