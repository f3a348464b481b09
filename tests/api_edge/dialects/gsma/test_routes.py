"""Every operation of the specification succeeds against a node, and does what it says."""

from __future__ import annotations

from uuid import uuid4

from api_edge.dialects.gsma.interface import ENDPOINTS
from node.ledger.columns import AccountKind
from tests.api_edge.dialects.gsma.caller import OWN_REFERENCE, Caller, ids, named, patch, payment, registration
from tests.api_edge.running import Api, auth_of
from tests.service.town import UGX


async def test_all_71_operations_succeed(gsma: Caller, api: Api) -> None:
    for journey in (payments, withdrawn_requests, abroad, batches):
        await journey(gsma, api)
    for gsma.separator in "/@":
        (api.customer,) = api.town.parties([AccountKind.CUSTOMER], shillings=10_000)
        for journey in (accounts, mandates, links, codes, bills):
            await journey(gsma, api)
    assert gsma.succeeded == set(ENDPOINTS)
    assert len(gsma.succeeded) == 71


async def payments(gsma: Caller, api: Api) -> None:
    assert await gsma.get("/heartbeat", auth=None) == {"serviceStatus": "available"}
    key, body = str(uuid4()), payment(api.customer, api.shop, type="merchantpay")
    paid = await gsma.paid("/transactions", body, headers={"X-CorrelationID": key})
    link = f"/transactions/{paid['transactionReference']}"
    assert await gsma.get(f"/responses/{key}") == {"link": link}
    assert await gsma.get(link) == await gsma.get(f"/transactions/{paid['transactionReceipt']}")
    assert (await gsma.get(f"/statemententries/{paid['transactionReference']}"))["displayType"] == "merchantpay"
    assert (await gsma.get("/accounts/balance"))["currentBalance"] == "1000150.00"
    refund = payment(api.shop, api.customer, "50", originalTransactionReference=paid["transactionReceipt"])
    await gsma.done("/transactions/type/adjustment", refund)
    rest = await gsma.done(f"{link}/reversals", {"type": "reversal"})
    assert (rest["amount"], rest["creditParty"]) == ("100.00", ids(api.customer))
    assert api.town.balance(api.customer.account) == 1_000_000


async def withdrawn_requests(gsma: Caller, api: Api) -> None:
    for folder, change in (
        ("transactions", patch(transactionStatus="cancelled")),
        ("requeststates", patch(status="failed")),
    ):
        first = await gsma.begin("/transactions/type/merchantpay", payment(api.customer, api.shop))
        assert (await gsma.send("PATCH", f"/{folder}/{first['objectReference']}", change)).status_code == 204
        await gsma.enter_pin(first)
        assert (await gsma.end(first, "failed"))["errorCode"] == "requestDeclined"
    assert api.town.balance(api.customer.account) == 1_000_000


async def abroad(gsma: Caller, api: Api) -> None:
    (cousin,) = api.town.parties([AccountKind.CUSTOMER], UGX)
    api.town.node.put_rate("KES/UGX", "28.50")
    parties = {"debitParty": ids(api.customer), "creditParty": ids(cousin)}
    quotation = await gsma.done("/quotations", {**parties, "requestAmount": "200", "requestCurrency": "KES"})
    (quote,) = (await gsma.get(f"/quotations/{quotation['quotationReference']}"))["quotes"]
    assert (quote["receivingAmount"], quote["receivingCurrency"], quote["fxRate"]) == ("5700", "UGX", "28.5")
    api.town.node.put_rate("KES/UGX", "27")
    terms = {"originCountry": "KE", "quotationReference": quotation["quotationReference"]}
    body = payment(api.customer, cousin, "200", internationalTransferInformation=terms)
    assert (await gsma.paid("/transactions/type/inttransfer", body))["fees"] == quote["fees"]
    assert api.town.balance(cousin.account) == 5_700


async def batches(gsma: Caller, api: Api) -> None:
    (worker,) = api.town.parties([AccountKind.CUSTOMER])
    row = payment(api.shop, worker, type="disbursement", **{OWN_REFERENCE: "June"})
    rows = [row, row | {"creditParty": named("msisdn", api.town.new_phone())}, row | {"type": "withdrawal"}]
    first = await gsma.begin("/batchtransactions", {"transactions": rows, "batchStatus": "approved"})
    path = f"/batchtransactions/{first['objectReference']}"
    assert (await gsma.get(path))["batchStatus"] == "created"
    await gsma.done(path, patch(batchStatus="approved"), auth=auth_of(api.key(holder="baraka")))
    batch = await gsma.end(first)
    assert (batch["batchStatus"], batch["completedCount"], batch["rejectionCount"]) == ("completed", 1, 2)
    (completion,) = await gsma.get(f"{path}/completions")
    assert (completion[OWN_REFERENCE], completion["creditParty"]) == ("June", ids(worker))
    assert (await gsma.get(completion["link"]))["type"] == "disbursement"
    reasons = [one["rejectionReason"].partition(":")[0] for one in await gsma.get(f"{path}/rejections")]
    assert reasons == ["identifierError", "transactionTypeError"]
    assert api.town.balance(worker.account) == 15_000


async def accounts(gsma: Caller, api: Api) -> None:
    phone = f"+{api.town.new_phone()}"
    first = await gsma.begin("/accounts/individual", registration(phone))
    path = f"/accounts/msisdn{gsma.separator}{first['objectReference'][7:]}"
    account = await gsma.get(path)
    assert account["accountIdentifiers"] == named("msisdn", phone)
    await gsma.end(first)
    identity = f"{path}/identities/{account['identity'][0]['identityId']}"
    await gsma.done(identity, patch(kycVerificationStatus="verified", kycVerificationEntity="Counter 2"))
    assert (await gsma.get(path))["identity"][0]["kycVerificationEntity"] == "Counter 2"
    assert (await gsma.get(f"{path}/accountname"))["name"]["lastName"] == "Atieno"
    for status in ("unavailable", "available"):
        await gsma.done(gsma.path(api.shop), patch(accountStatus=status))
        assert (await gsma.get(f"{gsma.path(api.shop)}/status"))["accountStatus"] == status


async def mandates(gsma: Caller, api: Api) -> None:
    terms = {"payee": ids(api.shop), "startDate": "2020-01-01", "amountLimit": "200", "currency": "KES"}
    reference = (await gsma.approved(f"{gsma.path(api.customer)}/debitmandates", terms))["mandateReference"]
    path = f"{gsma.path(api.customer)}/debitmandates/{reference}"
    draw = payment(api.customer, api.shop) | {"debitParty": named("mandateReference", reference)}
    await gsma.done("/transactions/type/merchantpay", draw)
    await gsma.approved(path, patch(frequencyType="lastfriday"))
    await gsma.done(path, patch(mandateStatus="inactive", numberOfPayments="5"))
    changed = {"mandateStatus": "inactive", "numberOfPayments": 5, "frequencyType": "lastfriday"}
    assert (await gsma.get(path)).items() >= (terms | changed).items()
    assert await gsma.failed("/transactions/type/merchantpay", draw) == ("noMandateAuthority", "debitParty")
    assert api.town.balance(api.customer.account) == 985_000


async def links(gsma: Caller, api: Api) -> None:
    account = gsma.path(api.customer)
    terms = {"sourceAccountIdentifiers": named("bankaccountno", "0170"), "mode": "both", "status": "active"}
    await gsma.approved(f"{account}/links", terms)
    for private in ("balance", "transactions", "statemententries"):
        assert (await gsma.send("GET", f"{account}/{private}")).status_code == 401
    assert "currentBalance" not in await gsma.get(account)
    link = await gsma.approved(f"{account}/links", terms | {"customData": named("access", "read")})
    path, party = f"{account}/links/{link['linkReference']}", named("linkref", link["linkReference"])
    push = payment(api.shop, api.customer, "70") | {"creditParty": party}
    await gsma.done("/transactions/type/transfer", push)
    await gsma.done(path, patch(mode="pull"))
    assert (await gsma.get(path))["mode"] == "pull"
    assert await gsma.failed("/transactions/type/transfer", push) == ("linkViolation", "creditParty")
    await gsma.done("/transactions/type/transfer", {"amount": "20", "currency": "KES", "debitParty": party})
    assert (await gsma.get(f"{account}/balance"))["availableBalance"] == "9900.00"
    for statement in ("transactions", "statemententries"):
        amounts = [one["amount"] for one in await gsma.get(f"{account}/{statement}")]
        assert amounts == ["20.00", "70.00", "150.00", "10000.00"]


async def codes(gsma: Caller, api: Api) -> None:
    path = f"{gsma.path(api.customer)}/authorisationcodes"
    terms = {"amount": "150", "currency": "KES", "redemptionTransactionTypes": [{"transactionType": "withdrawal"}]}
    used, spare = [(await gsma.approved(path, terms))["authorisationCode"] for _ in range(2)]
    await gsma.failed("/transactions/type/merchantpay", payment(api.customer, api.shop, oneTimeCode=used))
    await gsma.done("/transactions/type/withdrawal", payment(api.customer, api.agent, oneTimeCode=used))
    assert (await gsma.get(f"{path}/{used}"))["codeState"] == "expired"
    assert [one["authorisationCode"] for one in await gsma.get(f"{path}?codeState=active")] == [spare]
    await gsma.done(f"{path}/{spare}", patch(codeState="cancelled"))
    for code in (used, spare):
        body = payment(api.customer, api.agent, oneTimeCode=code)
        assert await gsma.failed("/transactions/type/withdrawal", body) == ("noMandateAuthority", "oneTimeCode")


async def bills(gsma: Caller, api: Api) -> None:
    account, reference = gsma.path(api.customer), f"W{api.customer.account}"
    await gsma.present_bill(reference)
    company = await gsma.get(f"/billcompanies/{api.paybill.number}")
    assert await gsma.get("/billcompanies") == await gsma.get(f"{account}/billcompanies") == [company]
    paths = {
        f"{account}/bills/{reference}/payments": ("200", "800.00", "partialpaid"),
        f"/bills/{reference}/payments": ("300", "500.00", "partialpaid"),
        f"{account}/bills/payments": ("500", "0.00", "paid"),
    }
    for path, (amount, *rest) in paths.items():
        await gsma.paid(path, {"amountPaid": amount, "currency": "KES", "customerReference": reference})
        (bill,) = await gsma.get(f"{account}/bills")
        assert [bill["amountDue"], bill["billStatus"]] == rest
    for path in paths:
        assert [one["amountPaid"] for one in await gsma.get(path)] == ["500", "300", "200"]
