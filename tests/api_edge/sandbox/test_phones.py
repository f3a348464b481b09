"""Each phone answers in its way, however often it is asked."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.business.v1.accounts_pb2 import AskConsent
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_PENDING, Lookup, Order, Submission
from kibubu.consents.v1 import consents_pb2

from api_edge import sandbox
from node.service.limits import CONSENTS_OPEN_MAX
from tests.api_edge.shop import OPENING_MINOR, Shop

TRIES = 12  # more than a PIN has, and more than may be open at once


@pytest.mark.parametrize(
    ("behaviour", "code"), [("pays", 0), ("wrong_pin", 2001), ("cancels", 1032), ("too_little_money", 1)]
)
async def test_many_requests_at_once(shop: Shop, behaviour: str, code: int) -> None:
    phone = shop.customers[behaviour].phone
    await asyncio.gather(*(shop.push(PhoneNumber=phone, Timestamp=number) for number in range(TRIES)))
    assert [(await shop.push_result())["ResultCode"] for _ in range(TRIES)] == [code] * TRIES
    assert shop.town.balance(shop.paybill.account) - OPENING_MINOR == (0 if code else TRIES * 5_000)


@pytest.mark.parametrize("behaviour", ["pays", "wrong_pin", "cancels"])
async def test_mandates_links_and_codes(shop: Shop, behaviour: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert sandbox.CONSENTS_KEPT_MAX < CONSENTS_OPEN_MAX
    monkeypatch.setattr(sandbox, "CONSENTS_KEPT_MAX", 2)
    client, account = shop.api.client("api"), Party(kind="msisdn", number=shop.customers[behaviour].phone)
    for name, kind in consents_pb2.ConsentKind.items()[1:]:
        terms = consents_pb2.Terms(amount_max_minor=5_000, may_pull=True)
        order = Order(ask_consent=AskConsent(kind=kind, account=account, currency="KES", terms=terms))
        keyed = {"credential": shop.credential, "dialect": "test", "idempotency_key": name}
        answer = await shop.sandbox.submit(client, Submission(order=order, **keyed))
        assert answer.operation.state == STATE_PENDING
        while answer.operation.state == STATE_PENDING:
            answer = await client.get_operation(Lookup(**keyed))
        assert (answer.operation.state == STATE_COMPLETED) == (behaviour == "pays")
    assert len(await shop.api.phone.phone_consents(account.number, "KES")) == (2 if behaviour == "pays" else 0)
