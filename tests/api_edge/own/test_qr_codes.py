"""A business makes QR codes, and turns scanned codes into requests to pay."""

from __future__ import annotations

import asyncio
import uuid
from typing import Any

import httpx
import pytest
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_REQUEST, MakePaymentRequest, Payment

from api_edge.dialects import discover
from cluster.setup.products import QR_SAMPLE as SAMPLE
from node.ledger.columns import AccountFlag, AccountKind
from node.products.qr import rules
from node.products.qr.terms import PAYER_APPS_MAX, TERMS
from tests.api_edge.running import Api, auth_of
from tests.service.one_node import PIN
from tests.service.products.qr.pictures import scanned

FUNDS_MINOR = 1_000_000
DARAJA = "/mpesa/qrcode/v1/generate"


@pytest.fixture
def offered(api: Api) -> Api:
    api.town.document("qr", TERMS.check_document("", SAMPLE), SAMPLE)
    return api


async def make(api: Api, auth: Any = None, **members: object) -> httpx.Response:
    body = {"account": api.shop.number, "currency": "KES"} | members
    return await api.http.post("/kibubu/v1/qr-codes", json=body, auth=auth or api.auth)


async def code_of(api: Api, **members: object) -> str:
    made = (await make(api, **members)).json()
    assert scanned(made["png"], 300) == made["code"]
    return str(made["code"])


async def scan(api: Api, code: str, key: str = "", auth: Any = None, **members: object) -> httpx.Response:
    body = {"code": code, "payer": api.customer.phone, "currency": "KES"} | members
    headers = {"Idempotency-Key": key or uuid.uuid4().hex}
    return await api.http.post("/kibubu/v1/qr-payments", json=body, headers=headers, auth=auth or api.auth)


async def approve(api: Api, operation: Any) -> str:
    payment = Payment(
        payment_id=uuid.uuid4().bytes, kind=PAYMENT_KIND_PAY_REQUEST, payer_msisdn=api.customer.phone, currency="KES",
        original_payment_id=uuid.UUID(operation["id"]).bytes,
    )  # fmt: skip
    return (await api.phone.pay(MakePaymentRequest(payment=payment, pin=PIN))).status_name


async def ended(api: Api, operation: Any, auth: Any = None) -> Any:
    async with asyncio.timeout(60):
        while operation["state"] == "pending":
            operation = (await api.http.get(f"/kibubu/v1/operations/{operation['id']}", auth=auth or api.auth)).json()
    return operation


@pytest.mark.parametrize("outlet", ["shop", "paybill", "agent"])
async def test_static_code_is_paid_repeatedly_with_the_pin_and_its_name_is_ignored(offered: Api, outlet: str) -> None:
    api, payee = offered, getattr(offered, outlet)
    objects = rules.read_objects(await code_of(api, account=payee.number))
    name = api.leader.view.parties.name_of(payee.account)
    assert objects["59"] == name
    for amount in (100, 200):
        before_minor = api.town.balance(api.customer.account)
        asked = (
            await scan(api, rules.write_objects(objects | {"59": "Tax Office"}), amount=amount, reference="A7")
        ).json()
        assert (asked["waits_for"], asked["payee"]["name"], "name" in asked["payer"]) == ("customer", name, False)
        assert api.town.balance(api.customer.account) == before_minor
        assert await approve(api, asked) == "ok"
        assert (await ended(api, asked))["state"] == "completed"
        assert api.town.balance(api.customer.account) <= before_minor - amount * 100


async def test_dynamic_code_is_paid_once_and_a_retry_returns_that_payment(offered: Api) -> None:
    api, code = offered, await code_of(offered, amount="150.50", reference="order-1")
    declined = (await scan(api, code)).json()
    await api.phone.decline_pay_request(uuid.UUID(declined["id"]).bytes, api.customer.phone)
    assert (await ended(api, declined))["error"] == "declined"
    raced = dict(zip("abc", await asyncio.gather(*(scan(api, code, key) for key in "abc")), strict=True))
    ((key, asked),) = [(key, one.json()) for key, one in raced.items() if one.json()["state"] == "pending"]
    assert (asked["amount"], asked["reference"]) == ("150.50", "order-1")
    assert await approve(api, asked) == "ok"
    paid = await ended(api, asked)
    assert "already been paid" in (await scan(api, code)).json()["error_description"]
    api.town.pass_time(api.leader, 901)
    assert (await scan(api, code, key)).json()["receipt"] == paid["receipt"]
    assert api.town.balance(api.customer.account) == FUNDS_MINOR - 15_050


async def test_dynamic_code_and_its_request_expire_together(offered: Api) -> None:
    api, code = offered, await code_of(offered, amount=100, expire_s=20)
    asked = (await scan(api, code)).json()
    api.town.pass_time(api.leader, 21)
    assert await approve(api, asked) == "request_expired"
    await ended(api, asked)
    assert (await scan(api, code)).json()["error_description"] == "the code has expired"


async def test_altered_dynamic_code_is_refused(offered: Api) -> None:
    api, terms = offered, TERMS.parse(SAMPLE)
    text = await code_of(api, amount=100, reference="order-1")
    changes: list[dict[str, Any]] = [
        {"amount_minor": 100}, {"reference": "order-2"}, {"serial": "0"}, {"expire_time_s": 9 * 10**9},
        {"signature": ""}, {"signature": "é"}, {"kind": "paybill", "number": api.paybill.number},
    ]  # fmt: skip
    for change in changes:
        answer = await scan(api, rules.write_code(rules.read_code(text, terms)._replace(**change), "Shop", terms))
        assert (answer.status_code, "altered" in answer.text) == (400, True), change
    for field, value in (("amount", 99), ("reference", "order-2"), ("code", text[:-1]), ("code", "9" * 521)):
        assert (await scan(api, **{"code": text, field: value})).json()["field"] == field


async def test_key_cannot_make_or_pay_the_code_of_another_business(offered: Api) -> None:
    api, (rival,) = offered, offered.town.parties([AccountKind.TILL])
    answers = set()
    for number in (rival.number, "99999999"):
        code = rules.write_code(rules.Code("KES", "till", number), "Shop", TERMS.parse(SAMPLE))
        made, paid = await make(api, account=number), await scan(api, code, amount=100)
        answers.add((made.status_code, paid.status_code, made.text, paid.text))
    assert [one[:2] for one in answers] == [(403, 403)]
    reader = auth_of(api.key(rights=[RIGHT_READ, RIGHT_PAY_OUT]))
    static = (await make(api, reader)).json()["code"]
    assert (await make(api, reader, amount=100)).status_code == 403
    assert (await scan(api, static, auth=reader, amount=100)).status_code == 403


async def test_payer_app_pays_the_code_of_any_business_with_one_call(api: Api) -> None:
    terms = SAMPLE + b'payer_apps = ["wallet-app"]'
    api.town.document("qr", TERMS.check_document("", terms), terms)
    own, rivals = api.town.parties([AccountKind.TILL] * 2)
    app, rival = auth_of(api.key([own], "wallet-app")), auth_of(api.key([rivals], "rival"))
    collector = auth_of(api.key([own], "wallet-app", rights=[RIGHT_COLLECT]))
    for payee, fixed in ((api.paybill, {}), (api.agent, {}), (api.shop, {"amount": 100})):
        code, before_minor = await code_of(api, account=payee.number, **fixed), api.town.balance(payee.account)
        order = {"key": payee.number, "amount": 100, "reference": "A7"}
        for other in (rival, collector):
            assert (await scan(api, code, auth=other, **order)).status_code == 403
        asked = (await scan(api, code, auth=app, **order)).json()
        assert asked["payee"]["name"] == api.leader.view.parties.name_of(payee.account)
        assert api.town.balance(payee.account) == before_minor
        assert await approve(api, asked) == "ok"
        paid = await ended(api, asked, app)
        assert api.town.balance(payee.account) == before_minor + 10_000 + 500 * (payee is api.agent)  # its commission
        assert (await scan(api, code, auth=app, **order)).json()["receipt"] == paid["receipt"]
    assert "already been paid" in (await scan(api, code)).json()["error_description"]
    nobodys = rules.write_code(rules.Code("KES", "till", "99999999"), "Shop", TERMS.parse(SAMPLE))
    assert (await scan(api, nobodys, auth=app, amount=100)).json()["field"] == "code"
    for wrong in (["Wallet App"], ["app"] * (PAYER_APPS_MAX + 1)):
        with pytest.raises(ValueError, match="payer_apps"):
            TERMS.parse(SAMPLE + f"payer_apps = {wrong}".encode())


async def test_missing_or_invalid_members_are_named(offered: Api) -> None:
    api, code = offered, await code_of(offered, account=offered.paybill.number)
    assert (await scan(api, code, amount=100)).json()["field"] == "reference"
    assert (await scan(api, code, reference="A7")).json()["field"] == "amount"
    wrong = [("reference", "x" * 26), ("reference", "é"), ("size", 149), ("size", 1_201), ("expire_s", 60)]
    for field, value in wrong:
        assert (await make(api, **{field: value})).json()["field"] == field
    api.town.set_flags(api.shop.account, AccountFlag.FROZEN)
    assert (await make(api)).json()["error"] == "payee_not_active"


async def test_nothing_is_offered_without_the_document(api: Api) -> None:
    code = rules.write_code(rules.Code("KES", "till", api.shop.number), "Shop", TERMS.parse(SAMPLE))
    daraja = await api.http.post(DARAJA, json={"TrxCode": "BG", "CPI": api.shop.number}, auth=api.auth)
    for answer in (await make(api), await scan(api, code, amount=100), daraja):
        assert "does not offer QR codes" in answer.text


@pytest.mark.parametrize(
    ("kind", "outlet", "size"), [("BG", "shop", 150), ("PB", "paybill", 300), ("WA", "agent", 999)]
)
async def test_daraja_draws_a_payable_code_with_our_name(offered: Api, kind: str, outlet: str, size: int) -> None:
    api, payee = offered, getattr(offered, outlet)
    body = {"MerchantName": "Tax Office", "RefNo": "x" * 25, "Amount": 100, "TrxCode": kind, "CPI": payee.number}
    answer = (await api.http.post(DARAJA, json=body | {"Size": str(size)}, auth=api.auth)).json()
    documented = discover()["daraja"].openapi()["paths"][DARAJA]["post"]["responses"]["200"]["content"]
    assert answer.keys() == documented["application/json"]["example"].keys()
    code = scanned(answer["QRCode"], size)
    assert rules.read_objects(code)["59"] == api.leader.view.parties.name_of(payee.account)
    assert await approve(api, (await scan(api, code)).json()) == "ok"
    wrong = [("TrxCode", "SM"), ("TrxCode", "PB" if kind == "BG" else "BG"), ("CPI", "9"), ("RefNo", "x" * 26)]
    for field, value in wrong:
        refusal = await api.http.post(DARAJA, json=body | {field: value}, auth=api.auth)
        assert (refusal.is_client_error, field in refusal.text) == (True, True), refusal.text
