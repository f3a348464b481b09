"""MTN's payments, their statuses and callbacks."""

from __future__ import annotations

import uuid
from dataclasses import replace
from typing import Any

import httpx

from node.ledger.columns import AccountKind
from tests.api_edge.running import SETTINGS, auth_of
from tests.api_edge.shop import OPENING_MINOR, Shop
from tests.service.town import UGX

COLLECT, REFERENCE = "/collection/v1_0/requesttopay", "3f1c7c0e-5b0a-4c56-9d43-0c1f6f6a2b10"


async def post(shop: Shop, path: str, reference: str = "", phone: str = "", **changes: object) -> httpx.Response:
    party = {"partyIdType": "MSISDN", "partyId": phone or shop.phone}
    body = {"amount": "50", "currency": "KES", "externalId": "order-1", "payer": party, "payee": party}
    headers = {"X-Reference-Id": reference or str(uuid.uuid4()), "X-Callback-Url": shop.receiver.url}
    return await shop.http.post(path, json=body | changes, headers=headers)


async def outcome(shop: Shop, path: str, **changes: Any) -> str:
    assert (await post(shop, path, **changes)).text == ""
    shown = await shop.callback(method="PUT")
    return shown.get("reason", shown["status"])


async def test_a_request_is_paid_once_and_refunded_in_parts(shop: Shop) -> None:
    await post(shop, COLLECT, REFERENCE)
    paid = await shop.callback(method="PUT")
    assert (paid["externalId"], paid["referenceId"], len(paid["financialTransactionId"])) == ("order-1", REFERENCE, 10)
    assert (await shop.http.get(f"{COLLECT}/{REFERENCE}")).json() == paid
    assert (await shop.http.get(f"{COLLECT}/{REFERENCE}", auth=shop.api.auth)).status_code == 404
    assert (await shop.http.get(f"/disbursement/v1_0/transfer/{REFERENCE}")).json()["code"] == "RESOURCE_NOT_FOUND"
    assert (await post(shop, COLLECT, REFERENCE.upper())).status_code == 202
    assert (await post(shop, COLLECT, REFERENCE, payeeNote="other")).json()["code"] == "RESOURCE_ALREADY_EXIST"
    for expected in ("SUCCESSFUL", "NOT_ALLOWED"):
        assert await outcome(shop, "/disbursement/v2_0/refund", amount="30", referenceIdToRefund=REFERENCE) == expected
    assert shop.gained_minor == -2_000


async def test_deposit_withdrawal_and_remittance(shop: Shop) -> None:
    (abroad,) = shop.town.parties([AccountKind.CUSTOMER], UGX)
    assert (await outcome(shop, "/disbursement/v2_0/deposit"), shop.gained_minor) == ("SUCCESSFUL", 5_000)
    assert await outcome(shop, "/collection/v1_0/requesttowithdraw") == "SUCCESSFUL"
    assert shop.town.balance(shop.agent.account) >= OPENING_MINOR + 5_000
    assert await outcome(shop, "/remittance/v1_0/transfer", phone=abroad.phone) == "SUCCESSFUL"
    assert shop.town.balance(abroad.account) == 50 * 28
    assert await outcome(shop, "/remittance/v1_0/transfer", phone="254799999999") == "PAYEE_NOT_FOUND"


async def test_a_currency_without_cents(shop: Shop) -> None:
    till, customer = shop.town.parties([AccountKind.TILL, AccountKind.CUSTOMER], UGX, shillings=900)
    shop.http.auth = auth_of(shop.api.key([till], "kampala"))
    assert await outcome(shop, "/disbursement/v1_0/transfer", phone=customer.phone, currency="UGX") == "SUCCESSFUL"
    balance = await shop.http.get("/disbursement/v1_0/account/balance/UGX")
    assert balance.json() == {"availableBalance": "850", "currency": "UGX"}
    assert (await post(shop, COLLECT, amount="1.5", currency="UGX")).json()["message"].startswith("amount: ")


async def test_nothing_of_the_sandbox_holds_where_the_money_is_real(shop: Shop) -> None:
    _, shop.http = await shop.api.new_edge(replace(SETTINGS, is_sandbox=False))
    shop.http.auth = shop.auth
    assert (await post(shop, COLLECT, currency="EUR")).json()["code"] == "INVALID_CURRENCY"
    assert (await post(shop, "/v1_0/apiuser", providerCallbackHost="127.0.0.1")).status_code == 404
    shop.http.headers["X-Target-Environment"] = "sandbox"
    assert (await post(shop, COLLECT)).json()["code"] == "NOT_ALLOWED_TARGET_ENVIRONMENT"


async def test_a_new_user_takes_nobodys_key_and_copies_only_the_sandboxs(shop: Shop) -> None:
    async def new_key(auth: tuple[str, str], user: str) -> httpx.Response:
        shop.http.auth = auth
        assert (await post(shop, "/v1_0/apiuser", user, providerCallbackHost="127.0.0.1")).status_code == 201
        return await shop.http.post(f"/v1_0/apiuser/{user}/apikey")

    assert (await new_key(shop.api.auth, REFERENCE)).status_code == 403
    for _ in range(2):
        secret = (await new_key(shop.auth, REFERENCE)).json()["apiKey"]
    assert (await new_key((REFERENCE, secret), REFERENCE)).status_code == 403


async def test_an_amount_with_an_exponent_is_repeated_without_it(shop):
    body = f'{{"amount":1.5E3,"currency":"KES","payee":{{"partyIdType":"MSISDN","partyId":"{shop.phone}"}}}}'
    headers = {"X-Reference-Id": REFERENCE, "X-Callback-Url": shop.receiver.url}
    await shop.http.post("/disbursement/v1_0/transfer", content=body, headers=headers)
    assert (await shop.callback(method="PUT"))["amount"] == "1500"
