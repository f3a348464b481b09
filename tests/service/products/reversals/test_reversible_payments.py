"""What a phone may give back or ask back by a short number, and what the other one then reads."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client import Client, id_bytes
from node.products.reversals.orders import WINDOW_S
from tests.service.books import Books, open_books
from tests.service.one_node import PIN

WANJIKU, OTIENO = "254712000001", "254712000002"
_NS = 1_000_000_000


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


async def give_back(client: Client, number: int, who: str, original: int) -> payments_pb2.Outcome:
    payment = payments_pb2.Payment(
        payment_id=id_bytes(number), kind=payments_pb2.PAYMENT_KIND_REVERSAL, payer_msisdn=who, currency="KES",
        original_number=original,
    )  # fmt: skip
    return await client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=PIN))


async def listed(client: Client, msisdn: str) -> list[tuple[str, int, bool]]:
    found = await client.returnable(msisdn, "KES")
    assert all(100 <= one.number <= 999 for one in found)
    return [(one.other_name, one.amount_minor, one.is_asked) for one in found]


async def test_a_wrong_number_is_asked_back_and_given_back_by_three_digits(books: Books) -> None:
    await books.pay(1, amount_minor=70_000)
    await books.pay(2, payee="0712000003", amount_minor=30_000)
    async with books.client("edge") as client:
        assert await listed(client, WANJIKU) == [("Achieng", 30_000, False), ("Otieno", 70_000, False)]
        assert await listed(client, OTIENO) == await listed(client, "0799999999") == []
        wanted = (await client.returnable(WANJIKU, "KES"))[1].number
        back = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_REVERSAL, payer_msisdn=WANJIKU, currency="KES", original_number=wanted
        )
        quote = await client.quote(back)
        assert (quote.asked_name, quote.payee_name, quote.amount_minor) == ("Otieno", "Wanjiku", 70_000)
        assert (await give_back(client, 3, WANJIKU, wanted)).status_name == "reversal_is_reserved"
        assert (await give_back(client, 3, WANJIKU, wanted)).duplicate  # though it is listed no more
        assert await listed(client, WANJIKU) == [("Achieng", 30_000, False)]
        (asked,) = await client.returnable(OTIENO, "KES")
        assert (asked.other_name, asked.amount_minor, asked.is_asked) == ("Wanjiku", 70_000, True)
        assert (await give_back(client, 4, OTIENO, asked.number)).status_name == "ok"
        assert await listed(client, OTIENO) == []
        assert (await give_back(client, 5, OTIENO, 100 if asked.number != 100 else 101)).status_name == (
            "original_not_found"
        )


async def test_an_agent_asks_for_a_deposit_by_three_digits(books: Books) -> None:
    books.node.agents()
    deposit: Any = {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer": "20001", "payer_msisdn": ""}
    assert (await books.pay(1, **deposit)).status_name == "ok"
    async with books.client("edge") as client:
        agent = "254711000001"
        assert await listed(client, agent) == [("Otieno", 50_000, False)]
        (wanted,) = await client.returnable(agent, "KES")
        assert (await give_back(client, 2, agent, wanted.number)).status_name == "reversal_is_reserved"
        (asked,) = await client.returnable(OTIENO, "KES")
        assert (asked.other_name, asked.amount_minor, asked.is_asked) == ("Agent One", 50_000, True)
        assert (await give_back(client, 3, OTIENO, asked.number)).status_name == "ok"


async def test_what_is_too_old_is_not_listed_and_a_voucher_is(books: Books) -> None:
    books.node.agents()
    await books.pay(1)
    voucher: Any = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED, "payee": "0712000077"}
    assert (await books.pay(2, **voucher)).status_name == "voucher_waits"
    async with books.client("edge") as client:
        assert await listed(client, WANJIKU) == [("254712000077", 50_000, False), ("Otieno", 50_000, False)]
        books.now_ns += (WINDOW_S + 1) * _NS
        (left,) = await client.returnable(WANJIKU, "KES")
        assert left.other_name == "254712000077"
        assert (await give_back(client, 3, WANJIKU, left.number)).status_name == "ok"
        assert await listed(client, WANJIKU) == []


async def test_the_feed_tells_notices_to_who_wants_them(books: Books) -> None:
    till = payments_pb2.RequestPaymentRequest(
        pay_request_id=id_bytes(1), merchant="123456", payer_msisdn=WANJIKU, amount_minor=30_000, currency="KES"
    )
    async with books.client() as client:
        assert [(await client.request_payment(till)).status_name for _ in range(2)] == ["ok", "ok"]
        change = payments_pb2.ChangePinRequest(
            request_id=id_bytes(1_002), msisdn=OTIENO, currency="KES", pin=PIN, new_pin="8642"
        )
        assert [(await client.change_pin(change)).status_name for _ in range(2)] == ["ok", "ok"]
        block = payments_pb2.BlockAccountRequest(request_id=id_bytes(1_003), msisdn=WANJIKU, currency="KES", pin=PIN)
        assert (await client.block_account(block)).status_name == "ok"
        books.node.command(
            set_pin_verifier={"account_number": books.people["wanjiku"], "pin_verifier": b"v" * 16, "temporary": True}
        )
        everything = [event async for event in client.feed(only_stored=True, notices=True)]
        assert not [event async for event in client.feed(only_stored=True, transfers=False)]
    asked, *changes = [event for event in everything if not event.HasField("transfer")]
    assert (asked.pay_request.request.number, asked.pay_request.request.payer_msisdn) == (1, WANJIKU)
    assert [(event.account.msisdn, event.account.change) for event in changes] == [
        (OTIENO, feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED),
        (WANJIKU, feed_pb2.ACCOUNT_CHANGE_BLOCKED),
        (WANJIKU, feed_pb2.ACCOUNT_CHANGE_PIN_RESET),
    ]
    assert len({(event.position, event.offset) for event in everything}) == len(everything)
