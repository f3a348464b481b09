"""Validation and confirmation of what customers pay."""

from __future__ import annotations

import asyncio
import json

import httpx
import pytest

from api_edge.dialects.daraja.c2b import read_validation
from api_edge.sandbox import sandbox
from tests.api_edge.shop import Shop


async def simulate(shop: Shop, **changes: object) -> httpx.Response:
    body = {"ShortCode": shop.paybill.number, "Amount": 50, "Msisdn": shop.phone, "BillRefNumber": "meter-7"}
    return await shop.http.post("/mpesa/c2b/v2/simulate", json=body | changes)


async def test_only_what_the_business_accepts_is_paid_and_confirmed(shop: Shop) -> None:
    urls = {"ConfirmationURL": f"{shop.receiver.url}/paid", "ValidationURL": shop.receiver.url}
    await shop.converse("c2b/v2/registerurl", ShortCode=shop.paybill.number, ResponseType="Completed", **urls)
    for amount, code in ((60, "C2B00013"), (50, "0")):
        shop.receiver.answer = json.dumps({"ResultCode": code, "ThirdPartyTransID": 77}).encode()
        await simulate(shop, Amount=amount)
        validation = await shop.callback()
        assert (validation["TransAmount"], validation["OrgAccountBalance"]) == (f"{amount}.00", "")
    paid = await shop.callback("/paid")
    assert (paid["BillRefNumber"], paid["MSISDN"], paid["ThirdPartyTransID"]) == ("meter-7", shop.phone, "77")
    assert (paid["OrgAccountBalance"], shop.gained_minor) == ("1000050.00", -5_000)
    assert {type(value) for value in paid.values()} == {str}
    await shop.converse("transactionstatus/v1/query", TransactionID=paid["TransID"])
    assert (await shop.result())["Amount"] == "50.00"


async def test_only_a_sandboxs_own_phones_are_simulated(shop: Shop) -> None:
    assert "Msisdn: must be a phone of the sandbox" in (await simulate(shop, Msisdn=shop.api.customer.phone)).text
    assert "Amount: " in (await simulate(shop, Amount=250_001)).text
    assert (await shop.api.http.post("/mpesa/c2b/v2/simulate", auth=shop.auth)).status_code == 404


async def test_simulations_are_bounded(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sandbox.Phone, "pay", lambda *_: asyncio.Future())
    answers = await asyncio.gather(*(simulate(shop) for _ in range(sandbox.SIMULATIONS_AT_ONCE_MAX + 1)))
    assert [answer.status_code for answer in answers if answer.is_error] == [429]


@pytest.mark.parametrize("body", [b"", b"OK", b"[]", b"{}", b'{"ResultCode": false}', b'{"ResultCode": ""}', b"\xff"])
def test_an_answer_without_a_code_is_no_verdict(body: bytes) -> None:
    assert read_validation(body) is None
