"""STK push, its query and its callback; tokens and errors."""

from __future__ import annotations

import httpx

from kibubu_process.country_clock import HOME
from tests.api_edge.shop import Shop


async def query(shop: Shop, accepted: dict[str, str]) -> httpx.Response:
    return await shop.http.post("/mpesa/stkpushquery/v1/query", json=accepted)


async def test_a_push_is_paid_once_and_the_next_sale_is_another(shop: Shop) -> None:
    accepted = (await shop.push()).json()
    result = await shop.push_result()
    amount, receipt, balance, date, phone = result["CallbackMetadata"]["Item"]
    assert (result["ResultCode"], result["AccountReference"]) == (0, "order-1")
    assert (amount["Value"], len(receipt["Value"]), phone["Value"]) == (50, 10, int(shop.phone))
    assert str(date["Value"]) == f"{HOME.local(shop.town.now_ns):%Y%m%d%H%M%S}"
    assert (balance, result["CheckoutRequestID"]) == ({"Name": "Balance"}, accepted["CheckoutRequestID"])
    assert (await query(shop, accepted)).json()["ResultCode"] == "0"
    assert (await shop.push(Amount="50.00", PhoneNumber=f"0{shop.phone[3:]}")).json() == accepted
    assert shop.gained_minor == -5_000
    assert (await shop.push(Timestamp="20270131093001")).json() != accepted


async def test_a_push_that_nobody_answers(shop: Shop) -> None:
    accepted = (await shop.push(PhoneNumber=shop.customers["no_answer"].phone)).json()
    assert (await query(shop, accepted)).json()["ResultCode"] == "4999"
    shop.town.pass_time(shop.api.leader, 60)
    result = await shop.push_result()
    assert (result["ResultCode"], "CallbackMetadata" in result) == (1037, False)


async def test_a_query_knows_only_the_businesss_own_pushes(shop: Shop) -> None:
    paid_out, pushed = (await shop.converse()).json(), (await shop.push()).json()
    assert (await query(shop, {"CheckoutRequestID": paid_out["ConversationID"]})).status_code == 400
    shop.http.auth = shop.api.auth
    assert (await query(shop, pushed)).status_code == 404


async def test_each_refusal_names_darajas_field(shop: Shop) -> None:
    wrong = {"Amount": "1.005", "PhoneNumber": 7, "AccountReference": "x" * 141, "CallBackURL": "x", "Timestamp": None}
    for field, value in wrong.items():
        answer = await shop.push(**{field: value})
        assert (answer.status_code, answer.json()["errorCode"]) == (400, "400.002.02")
        assert answer.json()["errorMessage"].startswith(f"Bad Request - Invalid {field}: ")
    assert (await shop.push(PartyB=shop.api.shop.number)).status_code == 403
    for grant_type, code in (("client_credentials", "400.008.01"), ("password", "400.008.02")):
        answer = await shop.http.get(f"/oauth/v1/generate?grant_type={grant_type}", auth=(shop.auth[0], "wrong"))
        assert answer.json()["errorCode"] == code
