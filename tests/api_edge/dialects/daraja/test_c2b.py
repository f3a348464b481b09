"""Validation and confirmation of what customers pay."""

from __future__ import annotations

import asyncio
import json

import grpc
import httpx
import pytest
from kibubu.business.v1.keys_pb2 import KeyAccount, SetValidationRequest
from kibubu.business.v1.keys_pb2_grpc import KeysServiceStub
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_BILL, MakePaymentRequest, Payment

from api_edge import sandbox
from api_edge.dialects.daraja.c2b import read_validation
from tests.api_edge.shop import Shop
from tests.service.one_node import PIN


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


async def register(shop: Shop, confirmation: str, validation: str, default: str = "Completed") -> httpx.Response:
    urls = {"ConfirmationURL": shop.receiver.url + confirmation, "ValidationURL": shop.receiver.url + validation}
    return await shop.converse("c2b/v2/registerurl", ShortCode=shop.paybill.number, ResponseType=default, **urls)


async def switch_validation(shop: Shop, *, is_on: bool) -> None:
    account = KeyAccount(kind="paybill", number=shop.paybill.number, currency="KES")
    tls = shop.api.tls("operator")
    credentials = grpc.ssl_channel_credentials(tls.ca.read_bytes(), tls.key.read_bytes(), tls.cert.read_bytes())
    async with grpc.aio.secure_channel(shop.api.node_address, credentials) as channel:
        await KeysServiceStub(channel).SetValidation(SetValidationRequest(account=account, is_on=is_on))


async def test_a_validation_url_is_only_called_while_validation_is_on(shop: Shop) -> None:
    await switch_validation(shop, is_on=False)
    assert (await register(shop, "/both", "/both", "Canceled")).is_success
    await simulate(shop)
    assert (await shop.callback("/both"))["OrgAccountBalance"] == "1000050.00"
    with pytest.raises(grpc.aio.AioRpcError, match="must differ"):
        await switch_validation(shop, is_on=True)
    await register(shop, "/paid", "/check")
    for is_on in (False, True):
        await switch_validation(shop, is_on=is_on)
        shown = await shop.http.get(f"/kibubu/v1/callback-addresses/paybill/{shop.paybill.number}")
        assert shown.json()["is_validation_on"] is is_on
    assert "ValidationURL: must differ" in (await register(shop, "/both", "/both")).text
    await simulate(shop, Amount=60)
    assert [(await shop.callback(path))["TransAmount"] for path in ("/check", "/paid")] == ["60.00", "60.00"]


async def test_an_account_of_release_0_2_0_may_keep_one_url_for_both(shop: Shop) -> None:
    assert (await register(shop, "/both", "/both")).is_success


@pytest.mark.parametrize(("default", "status", "code"), [("Completed", 400, "C2B00012"), ("Cancelled", 500, "0")])
async def test_an_http_error_can_refuse_a_payment_but_not_accept_it(
    shop: Shop, default: str, status: int, code: str
) -> None:
    await register(shop, "/paid", "/check", default)
    shop.receiver.status, shop.receiver.answer = status, json.dumps({"ResultCode": code}).encode()
    payment = Payment(
        payment_id=b"1" * 16, kind=PAYMENT_KIND_PAY_BILL, payer_msisdn=shop.phone, payee=shop.paybill.number,
        amount_minor=5_000, currency="KES", reference="meter-7",
    )  # fmt: skip
    outcome = await shop.api.phone.pay(MakePaymentRequest(payment=payment, pin=PIN))
    assert (await shop.callback("/check"))["BillRefNumber"] == "meter-7"
    assert (outcome.status_name, shop.gained_minor) == ("provider_refused", 0)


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
