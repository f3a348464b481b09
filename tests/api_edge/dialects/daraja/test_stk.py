"""STK push, its query and its callback; tokens and errors."""

from __future__ import annotations

from dataclasses import replace

import httpx

from api_edge.dialects.daraja.formats import operation_id_in
from kibubu_client.country_clock import HOME
from node.service.operations import stored
from tests.api_edge.running import SETTINGS, auth_of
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
    checkouts = {accepted["CheckoutRequestID"]}
    for sales in range(2, 7):  # with one Timestamp, as from a program that computes it when it starts
        checkout = (await shop.push()).json()["CheckoutRequestID"]
        assert (await shop.push_result())["CheckoutRequestID"] == checkout
        checkouts.add(checkout)
        assert (len(checkouts), shop.gained_minor) == (sales, -5_000 * sales)


async def test_an_equal_push_is_a_retry_only_while_the_first_is_open(shop: Shop) -> None:
    phone = shop.customers["no_answer"].phone
    accepted = (await shop.push(PhoneNumber=phone)).json()
    assert (await shop.push(Amount="50.00", PhoneNumber=f"0{phone[3:]}")).json() == accepted
    shop.town.pass_time(shop.api.leader, 60)
    await shop.push_result()
    assert (await shop.push(PhoneNumber=phone)).json()["CheckoutRequestID"] != accepted["CheckoutRequestID"]


async def test_a_new_key_is_refused_an_equal_push_while_the_first_is_open(shop: Shop) -> None:
    shop.http.auth = auth_of(shop.api.key([shop.paybill], "sandbox", repeats="REPEATS_REFUSE"))
    first, second = [await shop.push(PhoneNumber=shop.customers["no_answer"].phone) for _ in range(2)]
    assert (second.status_code, first.json()["CheckoutRequestID"] in second.text) == (409, True)


async def test_the_time_to_answer_is_a_setting_that_retries_survive(shop: Shop) -> None:
    usual, phone = shop.http, shop.customers["no_answer"].phone
    _, shop.http = await shop.api.new_edge(replace(SETTINGS, push_expire_s=180))
    shop.http.auth = shop.auth
    accepted = (await shop.push(PhoneNumber=phone, OriginatorConversationID="order-1")).json()
    shop.http = usual
    assert (await shop.push(PhoneNumber=phone, OriginatorConversationID="order-1")).json() == accepted
    operation = stored.read(shop.town.node.store, operation_id_in(accepted["CheckoutRequestID"]))
    assert operation is not None
    assert operation.expire_time_ns - operation.create_time_ns == 180 * 10**9


async def test_answers_have_the_json_types_that_typed_clients_declare(shop: Shop) -> None:
    def numbers(answer: dict[str, object]) -> dict[str, type]:
        return {name: type(value) for name, value in answer.items() if not isinstance(value, str | dict)}

    token = (await shop.http.get("/oauth/v1/generate?grant_type=client_credentials")).json()
    assert token["expires_in"] == "3600"
    accepted = (await shop.push(TransactionType="customerPayBillOnline ")).json()
    assert numbers(await shop.push_result()) == {"ResultCode": int}
    paid_out = (await shop.converse(CommandID=" SALARYPAYMENT")).json()
    assert numbers((await shop.callback())["Result"]) == {"ResultType": int, "ResultCode": int}
    for answer in (accepted, paid_out, (await query(shop, accepted)).json(), (await shop.push(Amount=0)).json()):
        assert numbers(answer) == {}
    assert (await shop.push(TransactionType="PayBill")).status_code == 400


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
