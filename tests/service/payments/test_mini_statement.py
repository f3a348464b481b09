"""The last payments of an account as a phone is shown them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from kibubu_client import id_bytes
from node.ledger.columns import AccountKind
from node.service.payments.mini_statement import recent_payments
from node.service.payments.stages.intake import order_of
from tests.service.books import Books, open_books
from tests.service.leader import holding
from tests.service.one_node import PIN
from tests.service.street import Kind, Street
from tests.service.town import UGX, Party

PAYER = "254712000001"


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


async def asked(books: Books, number: int, recent_max: int, pin: str = PIN) -> payments_pb2.CheckBalanceResponse:
    request = payments_pb2.CheckBalanceRequest(
        request_id=id_bytes(number), msisdn=PAYER, currency="KES", pin=pin, recent_max=recent_max
    )
    async with books.client("edge") as client:
        return await client.check_balance(request)


async def test_each_payment_is_one_line_with_its_fee_newest_first(books: Books) -> None:
    sent = await books.pay(1)
    books.now_ns += 10**9
    paid = await books.pay(2, kind=2, payee="123456", amount_minor=20_000)
    books.now_ns += 10**9
    back = await books.pay(3, payer_msisdn="254712000002", payee=PAYER, amount_minor=1_000)
    assert {outcome.status_name for outcome in (sent, paid, back)} == {"ok"}
    assert sent.fee_minor > sent.excise_minor > 0  # three legs
    answer = await asked(books, 10, 3)
    lines = [(one.amount_minor, one.timestamp_ns) for one in answer.recent]
    assert lines == [
        (1_000, back.timestamp_ns),
        (-20_000 - paid.fee_minor, paid.timestamp_ns),
        (-50_000 - sent.fee_minor, sent.timestamp_ns),
    ]
    assert [one.other_name for one in answer.recent[1:]] == [paid.payee_name, sent.payee_name]
    assert [one.amount_minor for one in (await asked(books, 11, 1)).recent] == [1_000]
    assert len((await asked(books, 12, 1_000)).recent) == 4  # and the opening balance
    assert not (await asked(books, 13, 0)).recent


async def test_a_wrong_pin_is_shown_nothing(books: Books) -> None:
    await books.pay(1)
    answer = await asked(books, 10, 5, pin="0000")
    assert answer.status_name == "pin_wrong"
    assert not answer.recent


async def test_what_is_only_reserved_is_no_payment_yet(books: Books) -> None:
    await books.pay(1)
    before = (await asked(books, 10, 5)).recent
    held = order_of(
        books.view,
        2,
        payments_pb2.Payment(kind=1, payer_msisdn=PAYER, payee="0712000002", amount_minor=9_000, currency="KES"),
    )
    assert not isinstance(held, int)
    assert (await holding(books.view, books.admission).decide(held, PIN)).status_name == "held_for_review"
    assert (await asked(books, 11, 5)).recent == before


def lines(street: Street, party: Party) -> list[tuple[int, str, bool, int]]:
    recent = recent_payments(street.leader.view, party.account, 10, with_reserved=True)
    assert sum(one.amount_minor + one.commission_minor for one in recent) == street.town.available(party.account)
    return [(one.amount_minor, one.other_name, one.waits, one.commission_minor) for one in recent]


async def test_lines_name_people_and_add_up_to_what_can_be_spent(street: Street) -> None:
    me, agent, nobody, opening = street.me, street.agent, street.town.new_phone(), (10_000_000, "", False, 0)
    await street.pay(kind=Kind.BUY_AIRTIME, payee=me.phone, amount_minor=5_000)
    await street.pay(agent, kind=Kind.CASH_IN, payee=me.phone, amount_minor=20_000)
    voucher = await street.pay(kind=Kind.SEND_TO_UNREGISTERED, payee=nobody)
    older = [(20_000, f"Agent {agent.account}", False, 0), (-5_000, me.phone, False, 0), opening]
    assert lines(street, me) == [(-50_000 - voucher.fee_minor, nobody, True, 0), *older]
    out = await street.pay(
        agent, kind=Kind.REDEEM_VOUCHER, original_receipt=voucher.receipt, secret=voucher.voucher_secret
    )
    assert lines(street, me) == [(-50_000 - voucher.fee_minor, nobody, False, 0), *older]
    deposit = (-20_000, f"Customer {me.account}", False, 800)
    assert lines(street, agent) == [(50_000, nobody, False, out.commission_minor), deposit, opening]


async def test_both_sides_of_a_remittance_see_each_other(street: Street) -> None:
    (far,) = street.town.parties([AccountKind.CUSTOMER], UGX)
    abroad: dict[str, Any] = {"kind": Kind.REMITTANCE, "payee": far.phone, "payee_currency": "UGX"}
    await street.pay(quote=street.quote(**abroad).quote, **abroad)
    assert lines(street, street.me)[0][1] == f"Customer {far.account}"
    assert lines(street, far) == [(14_000, f"Customer {street.me.account}", False, 0)]
