"""Requests that must move no money and leave no signed callback, however they are written."""

from __future__ import annotations

import uuid
from typing import Any

import pytest
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_COLLECT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import WAIT_CUSTOMER
from kibubu.raft.v1.raft_pb2 import AccountHandle, AddHandle, Command

from api_edge.fields import time_text
from node.ledger.columns import AccountKind
from node.service.operations.stored import OPERATION
from tests.api_edge.dialects.gsma.caller import BASE, Caller, ids, named, patch, payment
from tests.api_edge.running import auth_of
from tests.api_edge.shop import Shop
from tests.service.town import UGX

MERCHANT_PAY = "/transactions/type/merchantpay"
TERMS = {"currency": "KES", "amountLimit": "500", "startDate": "2026-11-01", "requestDate": "2026-11-01T00:00:00Z"}


async def test_the_shops_own_wallet_id_is_asked_for_the_pin(gsma: Caller) -> None:
    api, handle = gsma.api, AccountHandle(key="walletid", value="77")
    api.town.commands([Command(add_handle=AddHandle(account_number=api.paybill.account, handle=handle))])
    body = payment(api.paybill, api.shop, debitParty=named("walletid", "77"))
    for path, sent in (
        (MERCHANT_PAY, body),
        ("/transactions/type/transfer", body),
        ("/accounts/walletid/77/debitmandates", TERMS),
    ):
        assert (await gsma.stored(await gsma.begin(path, sent))).wait == WAIT_CUSTOMER
    await gsma.done("/transactions/type/disbursement", body | {"creditParty": named("msisdn", api.customer.phone)})


@pytest.mark.parametrize("name", ["accountid", "organisationid", "serviceprovider"])
async def test_only_a_key_with_the_setting_collects_from_its_own_short_code(gsma: Caller, name: str) -> None:
    api, new_key = gsma.api, auth_of(gsma.api.key(collects_from_own_accounts=False))
    body = payment(api.paybill, api.shop, debitParty=named(name, api.paybill.number))
    assert await gsma.failed(MERCHANT_PAY, body, auth=new_key) == ("transactionTypeError", "debitParty")
    assert api.town.balance(api.paybill.account) == 100_000_000
    await gsma.done(MERCHANT_PAY, body)
    await gsma.done("/transactions/type/transfer", body | {"amount": "160"}, auth=new_key)
    (supplier,) = api.town.parties([AccountKind.TILL])
    await gsma.done(MERCHANT_PAY, payment(api.paybill, supplier), auth=new_key)


async def test_a_bill_payment_does_not_debit_the_billers_own_short_code(gsma: Caller) -> None:
    api, new_key = gsma.api, auth_of(gsma.api.key(collects_from_own_accounts=False))
    await gsma.present_bill("W1", Party(kind="till", number=api.shop.number))
    body = {"amountPaid": "1000", "currency": "KES", "customerReference": "W1"}
    for path in ("/bills/W1/payments", f"{gsma.path(api.paybill)}/bills/payments"):
        assert (await gsma.failed(path, body, auth=new_key))[0] == "transactionTypeError"
    assert api.town.balance(api.shop.account) == 100_000_000


async def test_an_mtn_request_to_pay_cannot_name_the_shops_own_short_code(shop: Shop) -> None:
    body = {"amount": "50", "currency": "KES", "payer": {"partyIdType": "PARTY_CODE", "partyId": shop.till.number}}
    for path in ("requesttopay", "requesttowithdraw"):
        answer = await shop.http.post(
            f"/collection/v1_0/{path}", json=body, headers={"X-Reference-Id": str(uuid.uuid4())}
        )
        assert (answer.status_code, "payer.partyIdType" in answer.text) == (400, True)


async def test_a_key_without_the_right_stores_no_failed_operation(gsma: Caller) -> None:
    api, iban = gsma.api, named("iban", "x")
    reader, collector = (auth_of(api.key(rights=[right])) for right in (RIGHT_READ, RIGHT_COLLECT))
    out = payment(api.shop, api.customer, creditParty=iban)
    quotation = {"requestAmount": "1", "requestCurrency": "KES", "debitParty": iban, "creditParty": iban}
    requests: list[tuple[Any, str, Any]] = [
        (reader, "/transactions/type/disbursement", out),
        (reader, MERCHANT_PAY, payment(api.customer, api.shop, debitParty=named("mandatereference", "1"))),
        (reader, "/quotations", quotation),
        (reader, f"{gsma.path(api.customer)}/debitmandates", TERMS | {"payee": iban}),
        (collector, "/transactions/type/disbursement", out),
        (collector, "/transactions/UAV0000000/reversals", {"type": "reversal", "amount": "1", "currency": "TND"}),
    ]
    for key, path, body in requests:
        assert (await gsma.refusal("POST", path, body, auth=key))[0] == 401, path
    assert api.town.node.store.documents(OPERATION.name) == []


async def test_a_key_that_only_collects_gets_a_quotation_for_a_customers_transfer_abroad(gsma: Caller) -> None:
    api = gsma.api
    (cousin,) = api.town.parties([AccountKind.CUSTOMER], UGX)
    api.town.node.put_rate("KES/UGX", "28.50")
    body = {"debitParty": ids(api.customer), "creditParty": ids(cousin), "type": "inttransfer"}
    body |= {"requestAmount": "200", "requestCurrency": "KES"}
    quotation = await gsma.done("/quotations", body, auth=auth_of(api.key(rights=[RIGHT_COLLECT, RIGHT_READ])))
    assert quotation["quotes"][0]["receivingAmount"] == "5700"


async def test_an_empty_reference_is_not_taken_for_an_absent_one(gsma: Caller) -> None:
    api = gsma.api
    refund = payment(api.shop, api.customer, originalTransactionReference="")
    assert await gsma.failed("/transactions/type/adjustment", refund) == ("formatError", "originalTransactionReference")
    assert api.town.balance(api.shop.account) == 100_000_000


async def test_a_refund_is_only_paid_from_the_account_that_it_names(gsma: Caller) -> None:
    api, path = gsma.api, "/transactions/type/adjustment"
    sale = await gsma.paid(MERCHANT_PAY, payment(api.customer, api.shop))
    original = {"originalTransactionReference": sale["transactionReference"]}
    assert (await gsma.failed(path, payment(api.paybill, api.customer) | original))[1] == "debitParty"
    await gsma.done(path, payment(api.shop, api.customer) | original)


async def test_a_mandate_and_a_link_are_listed_and_cancelled_for_good(gsma: Caller) -> None:
    api, path = gsma.api, gsma.path(gsma.api.customer)
    mandate = (await gsma.approved(f"{path}/debitmandates", TERMS))["mandateReference"]
    terms = {"sourceAccountIdentifiers": named("accountid", api.shop.number), "mode": "both", "status": "active"}
    link = (await gsma.approved(f"{path}/links", terms))["linkReference"]
    rival, reader = (
        auth_of(api.key(api.town.parties([AccountKind.TILL]), "rival")),
        auth_of(api.key(rights=[RIGHT_READ])),
    )

    async def listed(query: str, auth: Any = reader) -> list[str]:
        return [one["id"] for one in (await api.http.get(f"/kibubu/v1/consents?{query}", auth=auth)).json()["consents"]]

    assert [await listed(""), await listed("kind=link"), await listed("", rival)] == [[mandate, link], [link], []]
    for auth, status in ((rival, 404), (reader, 403), (api.auth, 200), (api.auth, 200)):
        assert (await api.http.post(f"/kibubu/v1/consents/{mandate}/cancel", auth=auth)).status_code == status
    await gsma.done(f"{path}/links/{link}", patch(status="cancelled"))
    assert [await listed("state=active"), await listed("state=cancelled")] == [[], [mandate, link]]
    assert (await gsma.failed(f"{path}/debitmandates/{mandate}", patch(mandateStatus="active")))[0] == "incorrectState"
    draw = payment(api.customer, api.shop, debitParty=named("mandatereference", mandate))
    assert (await gsma.failed(MERCHANT_PAY, draw))[0] == "noMandateAuthority"


async def test_the_approver_of_a_batch_sees_rows_that_an_earlier_batch_paid(gsma: Caller) -> None:
    api, second = gsma.api, auth_of(gsma.api.key(holder="baraka", rights=[RIGHT_APPROVE]))
    ids, repeats = [], []
    for _ in range(2):
        await gsma.begin(
            "/batchtransactions", {"transactions": [payment(api.paybill, api.customer, type="disbursement")]}
        )
        (waiting,) = (await api.http.get("/kibubu/v1/approvals", auth=second)).json()["operations"]
        path = f"/kibubu/v1/operations/{waiting['id']}"
        ids.append(waiting["id"].replace("-", ""))
        repeats.append((await api.http.get(f"{path}/rows", auth=second)).json().get("repeats"))
        assert (await api.http.post(f"{path}/approve", auth=second)).status_code == 200
    assert repeats == [None, [{"row": 1, "batch_id": f"api:{ids[0]}", "its_row": 1}]]


async def test_the_approver_of_a_batch_sees_payer_start_and_repeats_and_stays_on_record(gsma: Caller) -> None:
    api, second = gsma.api, auth_of(gsma.api.key(holder="baraka", rights=[RIGHT_APPROVE]))
    start, row = (
        time_text(api.town.now_ns + 10 * 86_400 * 10**9),
        payment(api.paybill, api.customer, type="disbursement"),
    )
    await gsma.begin("/batchtransactions", {"transactions": [row, row], "scheduledStartDate": start})
    (waiting,) = (await api.http.get("/kibubu/v1/approvals", auth=second)).json()["operations"]
    path = f"/kibubu/v1/operations/{waiting['id']}"
    rows = (await api.http.get(f"{path}/rows", auth=second)).json()
    for shown in (waiting, rows):
        assert (shown["payer"]["number"], shown["start_time"]) == (api.paybill.number, start)
    assert (waiting["repeated_rows"], [one.get("repeats_row") for one in rows["rows"]]) == (1, [None, 1])
    await api.http.post(f"{path}/approve", auth=second)
    ended = (await api.http.post(f"{path}/cancel", auth=api.auth)).json()
    assert [ended[name] for name in ("error", "checker", "canceller", "amount")] == [
        "cancelled",
        "baraka",
        "amina",
        "300.00",
    ]


async def test_only_a_sandbox_knows_the_phone_of_gsmas_examples(shop: Shop) -> None:
    path = f"{BASE}/accounts/msisdn/+44012345678/accountname"
    assert (await shop.http.get(path)).json()["name"]["fullName"]
    assert (await shop.api.http.get(path, auth=shop.auth)).status_code == 404
    body = payment(shop.paybill, shop.till, creditParty=named("msisdn", "+44012345678"))
    await shop.http.post(f"{BASE}/transactions/type/disbursement", json=body)
    await shop.api.until(lambda: shop.gained_minor == 15_000)
