"""Daraja's request for a standing order, and its callback."""

from __future__ import annotations

import httpx
import pytest
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client import Client
from node.products.standing_orders.api import ANSWER_S
from tests.api_edge.shop import Shop
from tests.service.one_node import PIN, raw
from tests.service.products.standing_orders.customer import KEY, SETTINGS


async def ask(shop: Shop, **changes: str) -> httpx.Response:
    shop.town.document("standing_orders", KEY, SETTINGS)
    body = {
        "StandingOrderName": "Rent", "StartDate": "20400131", "EndDate": "20401231", "Frequency": "6", "Amount": "150",
        "BusinessShortCode": shop.paybill.number, "TransactionType": "Standing Order Customer Pay Bill",
        "PartyA": shop.phone, "AccountReference": "flat-7", "CallBackURL": shop.receiver.url,
    }  # fmt: skip
    return await shop.http.post("/standingorder/v1/createStandingOrderExternal", json=body | changes)


async def test_the_callback_reports_the_customers_approval(shop: Shop) -> None:
    header, again = [(await ask(shop)).json()["ResponseHeader"] for _ in range(2)]
    assert (header["responseCode"], header) == ("200", again)
    phone = {"msisdn": shop.phone, "currency": "KES"}
    async with Client([shop.api.node_address], shop.api.tls("operator"), deadline_s=60) as client:
        (order,) = (await client.standing_orders(pb.ListStandingOrdersRequest(**phone))).orders
        assert (order.terms.every_months, order.terms.day_of_month, order.terms.amount_minor) == (3, 31, 15_000)
        approval = pb.ChangeStandingOrderRequest(
            request_id=raw(1),
            number=101,
            state=pb.ORDER_STATE_ACTIVE,
            pin=PIN,
            quote_digest=order.quote_digest,
            **phone,
        )
        assert (await client.change_standing_order(approval)).status_name == "ok"
    result = await shop.callback()
    data = {one["name"]: one["value"] for one in result["responseBody"]["responseData"]}
    assert (result["responseHeader"]["requestRefID"], data["Status"]) == (header["responseRefID"], "OKAY")
    assert (data["Msisdn"], shop.gained_minor) == (f"254******{shop.phone[-3:]}", 0)


async def test_an_unanswered_request_fails_with_1037(shop: Shop) -> None:
    await ask(shop, BusinessShortCode=shop.till.number, TransactionType="Standing Order Customer Pay Marchant")
    shop.town.pass_time(shop.api.leader, ANSWER_S)
    assert (await shop.callback())["ResponseHeader"]["responseCode"] == "1037"


@pytest.mark.parametrize(
    "changes",
    [
        {"StartDate": "20400230"}, {"StartDate": "20200101"}, {"EndDate": "20400130"}, {"Frequency": "9"},
        {"BusinessShortCode": "999999"}, {"StandingOrderName": "x" * 65},
    ],
)  # fmt: skip
async def test_a_refusal_names_darajas_field(shop: Shop, changes: dict[str, str]) -> None:
    response = await ask(shop, **changes)
    assert (response.is_client_error, next(iter(changes)) in response.json()["errorMessage"]) == (True, True)


async def test_an_unknown_customer_is_reported_in_the_callback(shop: Shop) -> None:
    await ask(shop, PartyA="254799999999")
    assert (await shop.callback())["ResponseHeader"]["responseCode"] == "2040"
