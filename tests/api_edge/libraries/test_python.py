"""mpesakit and momo-openapi from PyPI. They are imported late, so that collecting tests does not wait for them."""

from __future__ import annotations

import socket
from asyncio import to_thread
from typing import Any

import pytest

from tests.api_edge.shop import Shop

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def only_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve = socket.getaddrinfo

    def guarded(host: str, *rest: Any, **named: Any) -> Any:
        assert host == "127.0.0.1", "a library must not contact its default host"
        return resolve(host, *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", guarded)
    monkeypatch.setenv("no_proxy", "*")


async def test_mpesakit(shop: Shop) -> None:
    from mpesakit import MpesaClient
    from mpesakit.b2c import B2CCommandIDType
    from mpesakit.business_paybill import BusinessPayBillResultCallback

    client, code, phone, url = (
        MpesaClient(*shop.auth, use_session=True),
        shop.paybill.number,
        shop.phone,
        shop.receiver.url,
    )
    client.http_client.base_url = await shop.api.listen(shop.app)
    with client.http_client:
        push = await to_thread(
            client.stk_push, code, "CustomerPayBillOnline", 50, phone, code, phone, url, "order-1", "flour", "any"
        )
        paid = client.process_stk_callback(await shop.callback())
        assert (paid.is_successful, paid.amount, paid.phone_number) == (True, 50, phone)
        assert (await to_thread(client.stk_query, code, push.CheckoutRequestID, "any")).ResultCode == "0"
        receipt, initiator = paid.mpesa_receipt_number, ("shop", "any")
        for call, *arguments in (
            (client.b2c.send_payment, "pay-1", *initiator, B2CCommandIDType.SalaryPayment, 70, code, phone, "May"),
            (client.b2b.buygoods, *initiator, 30, code, shop.api.shop.number, "invoice-7", phone, "May"),
            (client.balance.query, *initiator, "AccountBalance", code, 4, "May"),
            (client.transactions.query_status, *initiator, receipt, code, 4),
        ):
            accepted, result = await to_thread(call, *arguments, url, url), await shop.result()
            assert (result["ResultCode"], accepted.is_successful()) == (0, True)
        await to_thread(client.b2b.paybill, *initiator, 30, code, shop.api.paybill.number, "7", phone, "May", url, url)
        assert BusinessPayBillResultCallback.model_validate(await shop.callback()).is_successful()
        await to_thread(client.reversal.reverse, *initiator, receipt, 50, code, url, url, "returned")
        assert ((await shop.result())["ResultCode"], shop.gained_minor) == (0, 7_000)
        assert (await to_thread(client.c2b.register_url, code, "Completed", url, url)).is_successful()


async def test_momo_openapi(shop: Shop) -> None:
    import requests
    from momo_openapi import Collection, Disbursement, MomoConfig, Remittance

    config = MomoConfig("any", *shop.auth, "sandbox", await shop.api.listen(shop.app), shop.receiver.url, "KES")
    for product, call, balance in (
        (Collection, "request_to_pay", "1000050.00"),
        (Disbursement, "transfer", "1000000.00"),
        (Remittance, "transfer", "999950.00"),
    ):
        with requests.Session() as session:
            client = product(config, session=session)
            reference = await to_thread(getattr(client, call), 50, shop.phone, "order-1")
            assert await shop.callback(method="PUT") == await to_thread(client.get_transaction_status, reference)
            assert (await to_thread(client.get_balance))["availableBalance"] == balance
