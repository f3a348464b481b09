"""Businesses pay banks, billers and other providers through the APIs."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import patch

import pytest
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import WAIT_APPROVAL, WAIT_PARTNER
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_UTILITY, MakePaymentRequest, Payment
from kibubu.rails.v1 import rails_pb2 as pb

from cluster.profile.reading import TARIFF_TABLES
from node.ledger.columns import AccountKind
from node.payments.tariffs import KIND_NAMES
from tests.api_edge.callbacks.receiver import receiving
from tests.api_edge.dialects.gsma.caller import Caller, ids, named
from tests.api_edge.running import Api, auth_of
from tests.api_edge.shop import open_shop
from tests.service.one_node import PIN
from tests.service.products.rails.partner import TOKENS, Partner
from tests.service.town import UGX

BANK = named("bankaccountno", "0000014579") + named("sortcode", "000016")
METER = named("serviceprovider", "power") + named("consumerno", "12345678901")
OTHER, ABROAD = named("msisdn", "+254733999007"), named("msisdn", "+256772999007")
UNROUTED = named("msisdn", "+254700999007")
FUNDS_MINOR = 100_000_000


@pytest.fixture
async def partner(api: Api) -> AsyncIterator[Partner]:
    partner = Partner(api.town.node, api.business.parts)
    async with partner.answering():
        yield partner


@pytest.fixture
def gsma(api: Api) -> Caller:
    return Caller(api)


def to(api: Api, payee: list[Any], **more: Any) -> dict[str, Any]:
    return {"amount": "500.00", "currency": "KES", "debitParty": ids(api.shop), "creditParty": payee, **more}


def spent_minor(api: Api) -> int:
    return FUNDS_MINOR - api.town.available(api.shop.account)


async def with_partner(gsma: Caller, kind: str, body: dict[str, Any], **options: Any) -> Any:
    """Begins a transaction, and returns its request state once the money is reserved."""
    first = await gsma.begin(kind if "/" in kind else f"/transactions/type/{kind}", body, **options)
    async with asyncio.timeout(60):
        while (operation := await gsma.stored(first)).wait != WAIT_PARTNER:
            assert not operation.HasField("refusal"), operation.refusal
            await asyncio.sleep(0.01)
    return first


@pytest.mark.parametrize(
    ("kind", "payee", "rail", "account", "fee_minor"),
    [
        ("disbursement", BANK, "bank", "0000014579", 1_300),
        ("transfer", named("iban", "0000014579") + named("bankname", "first"), "bank", "0000014579", 1_300),
        ("disbursement", OTHER, "wallet", "254733999007", 1_300),
        ("transfer", UNROUTED + named("serviceprovider", "other"), "wallet", "254700999007", 1_300),
        ("billpay", METER, "bill", "12345678901", 0),
        ("inttransfer", ABROAD, "wallet", "256772999007", 700),
    ],
)  # fmt: skip
async def test_a_transaction_is_pending_until_the_partner_delivers(
    api: Api, gsma: Caller, partner: Partner, kind: str, payee: list[Any], rail: str, account: str, fee_minor: int
) -> None:
    first = await with_partner(gsma, kind, to(api, payee))
    assert "institution" in (await gsma.state(first))["pendingReason"]
    await partner.report()
    done = await gsma.end(first)
    (claim,) = partner.sent
    assert (getattr(claim, rail).account, getattr(claim, rail).name) == (account, "Ada Obi")
    assert done["recipientKyc"] == {"subjectName": {"fullName": "Ada Obi"}}
    assert [one["value"] for one in done.get("metadata", ())] == ([*TOKENS, "79.9 kWh"] if rail == "bill" else [])
    assert spent_minor(api) == 50_000 + fee_minor


async def test_a_bill_payment_returns_its_tokens(api: Api, gsma: Caller, partner: Partner) -> None:
    path = "/accounts/serviceprovider@power$consumerno@12345678901/bills/payments"
    first = await with_partner(gsma, path, {"amountPaid": "500.00", "currency": "KES"})
    await partner.report()
    assert (await gsma.end(first))["metadata"][0] == {"key": "token1", "value": TOKENS[0]}


async def test_a_failed_delivery_returns_the_money_and_the_daily_limit(
    api: Api, gsma: Caller, partner: Partner
) -> None:
    auth = auth_of(api.key(daily_max_minor={"KES": 50_000}))
    first = await with_partner(gsma, "disbursement", to(api, BANK), auth=auth)
    assert (await gsma.refusal("POST", "/transactions/type/transfer", to(api, BANK), auth=auth))[0] == 429
    await partner.report(pb.OUTCOME_FAILED)
    assert "returned" in (await gsma.end(first, "failed"))["errordescription"]
    assert spent_minor(api) == 0
    await with_partner(gsma, "disbursement", to(api, BANK), auth=auth)


async def test_a_later_reversal_sends_the_callback_again(api: Api, gsma: Caller, partner: Partner) -> None:
    async with receiving() as receiver:
        first = await with_partner(gsma, "disbursement", to(api, BANK), headers={"X-Callback-URL": receiver.url})
        await partner.report()
        delivered = await receiver.next()
        await partner.report(pb.OUTCOME_REVERSED)
        reversal = await receiver.next()
    assert json.loads(delivered.body)["transactionStatus"] == "completed"
    assert "reversed" in json.loads(reversal.body)["errordescription"]
    assert delivered.headers["webhook-id"] != reversal.headers["webhook-id"]
    assert ((await gsma.state(first))["status"], spent_minor(api)) == ("failed", 0)


async def test_a_quotation_fixes_what_arrives_for_one_payment(api: Api, gsma: Caller, partner: Partner) -> None:
    asked = {"requestAmount": "500.00", "requestCurrency": "KES", "debitParty": ids(api.shop), "creditParty": ABROAD}
    quotation = await gsma.done("/quotations", asked)
    assert (quotation["quotes"][0]["receivingAmount"], quotation["quotes"][0]["receivingCurrency"]) == ("14000", "UGX")
    partner.rate = 20
    api.town.pass_time(api.leader, 180)
    terms = {
        "internationalTransferInformation": {
            "quotationReference": quotation["quotationReference"],
            "originCountry": "KE",
        }
    }
    path = "/transactions/type/inttransfer"
    assert (await gsma.failed(path, to(api, ABROAD, **terms) | {"amount": "600.00"}))[1].endswith("quotationReference")
    first = await with_partner(gsma, "inttransfer", to(api, ABROAD, **terms))
    assert [one.wallet.receive_minor for one in await partner.claim()] == [14_000]
    assert (await gsma.failed(path, to(api, ABROAD, **terms)))[0] == "quoteHasExpired"
    # The payment holds the same signed quote, but is no quotation.
    terms["internationalTransferInformation"]["quotationReference"] = first["serverCorrelationId"]
    assert (await gsma.failed(path, to(api, ABROAD, **terms)))[0] == "identifierError"


async def test_refused_orders_move_nothing(api: Api, gsma: Caller, partner: Partner) -> None:
    unknown_meter = named("serviceprovider", "power") + named("consumerno", "12345404")
    for kind, body, fault in (
        ("billpay", to(api, unknown_meter), ("identifierError", "creditParty")),
        ("transfer", to(api, BANK[:1] + named("sortcode", "9")), ("identifierError", "creditParty")),
        ("transfer", to(api, named("bankaccountno", "0000014578") + BANK[1:]), ("identifierError", "creditParty")),
        ("disbursement", to(api, ABROAD), ("identifierError", "creditParty")),
        ("transfer", to(api, ABROAD + named("serviceprovider", "uganda")), ("currencyNotSupported", "creditParty")),
        ("merchantpay", to(api, BANK), ("transactionTypeError", "creditParty")),
        ("transfer", to(api, BANK, debitParty=ids(api.agent)), ("transactionTypeError", "debitParty")),
        ("transfer", to(api, BANK, debitParty=ids(api.customer)), ("requestingPartyAuthorisationError", "debitParty")),
        ("transfer", to(api, OTHER, debitParty=ids(api.customer)), ("identifierError", "creditParty")),
    ):
        assert await gsma.failed(f"/transactions/type/{kind}", body) == fault, body
    collector = auth_of(api.key(rights=[RIGHT_COLLECT, RIGHT_READ]))
    assert (await gsma.refusal("POST", "/transactions/type/transfer", to(api, BANK), auth=collector))[0] == 401
    assert (await partner.claim(), spent_minor(api)) == ([], 0)


async def test_disabled_products_are_refused(api: Api, gsma: Caller, partner: Partner) -> None:
    (abroad,) = api.town.parties([AccountKind.CUSTOMER], UGX)
    disabled = {name for product in TARIFF_TABLES.values() for name in product}
    tables = next(one.tables for one in api.town.tariffs.dated if one.currency == "KES")
    with patch.dict(
        tables, {kind: one for kind, one in tables.items() if KIND_NAMES[kind] not in disabled}, clear=True
    ):
        for name, payee in (("transfer", BANK), ("transfer", OTHER), ("billpay", METER), ("inttransfer", ids(abroad))):
            assert (await gsma.failed(f"/transactions/type/{name}", to(api, payee)))[0] == "transactionTypeError", payee
    assert (await partner.claim(), spent_minor(api)) == ([], 0)


async def test_a_customer_of_ours_is_paid_here_although_the_number_has_a_route(
    api: Api, gsma: Caller, partner: Partner
) -> None:
    api.town.node.account("msisdn", "254733999007", name="Ported")
    await gsma.done("/transactions/type/disbursement", to(api, OTHER))
    assert await partner.claim() == []


async def test_the_name_of_an_account_elsewhere(api: Api, gsma: Caller, partner: Partner) -> None:
    path = "/accounts/bankaccountno@0000014579$sortcode@000016/accountname"
    assert await gsma.get(path) == {"name": {"fullName": "Ada Obi"}}
    assert (await gsma.refusal("GET", "/accounts/serviceprovider@power$consumerno@12404/accountname"))[0] == 404
    assert (await gsma.refusal("GET", path, auth=auth_of(api.key(rights=[RIGHT_READ]))))[0] == 401


async def test_a_settlement_needs_a_registered_account_and_follows_the_approval_rule(
    api: Api, partner: Partner
) -> None:
    auth, checker = auth_of(api.key(approval_above_minor=10_000)), auth_of(api.key(holder="baraka"))

    async def settle(key: str, account: str = api.agent.number) -> Any:
        body = {"account": account, "amount": "500.00", "currency": "KES"}
        return (
            await api.http.post("/kibubu/v1/settlements", json=body, auth=auth, headers={"Idempotency-Key": key})
        ).json()

    async def approved(operation: Any) -> Any:
        path = f"/kibubu/v1/operations/{operation['id']}"
        await api.http.post(f"{path}/approve", auth=checker)
        async with asyncio.timeout(60):
            while (now := (await api.http.get(path, auth=auth)).json())[
                "state"
            ] == "pending" and "waits_for" not in now:
                await asyncio.sleep(0.01)
        return now

    assert (await settle("a"))["error_description"] == "has no registered bank account"
    (stranger,) = api.town.parties([AccountKind.TILL], shillings=1_000)
    for account in (api.agent.account, stranger.account):
        partner.register(account)
    assert (await settle("b", stranger.number))["error"] == "forbidden"
    first, second = await settle("c"), await settle("d")
    assert (first["waits_for"], first["payee"]["number"]) == ("approval", "0000014579")
    assert (await settle("c"))["id"] == first["id"]
    assert (await approved(first))["waits_for"] == "partner"
    partner.register(api.agent.account, "0000014586")  # The approver saw the other account.
    assert (await approved(second))["state"] == "failed"
    assert [(one.bank.account, one.bank.name) for one in await partner.claim()] == [("0000014579", "Mama Mboga Ltd")]


async def test_a_large_transfer_waits_for_approval_before_the_partner_is_asked(
    api: Api, gsma: Caller, partner: Partner
) -> None:
    first = await gsma.begin(
        "/transactions/type/transfer", to(api, BANK), auth=auth_of(api.key(approval_above_minor=1))
    )
    assert ((await gsma.stored(first)).wait, spent_minor(api)) == (WAIT_APPROVAL, 0)


async def test_the_python_client_quotes_pays_and_lists_tokens(api: Api, partner: Partner) -> None:
    phone = api.customer.phone
    (biller,) = (await api.phone.institutions("KES")).billers
    payment = Payment(
        payment_id=b"p" * 16, kind=PAYMENT_KIND_PAY_UTILITY, payer_msisdn=phone, institution=biller.institution,
        payee="12345678901", amount_minor=50_000, currency="KES",
    )  # fmt: skip
    payment.quote = (await api.phone.quote_outgoing(payment)).quote
    outcome = await api.phone.pay(MakePaymentRequest(payment=payment, pin=PIN))
    assert (outcome.status_name, outcome.payee_name) == ("provider_has_not_answered", "Ada Obi")
    await partner.report()
    assert [one.tokens for one in await api.phone.tokens(phone, "KES")] == [TOKENS]


async def test_daraja_pays_a_number_at_another_provider(api: Api, partner: Partner) -> None:
    async with open_shop(api) as shop:
        await shop.converse(PartyB="254733999007")
        async with asyncio.timeout(60):
            while not await partner.claim():
                await asyncio.sleep(0.01)
        await partner.report()
        result = await shop.result()
        assert (result["ResultCode"], result["B2CRecipientIsRegisteredCustomer"]) == (0, "N")
        await partner.report(pb.OUTCOME_REVERSED)
        assert (await shop.result())["ResultCode"] == 17


async def test_incoming_money_names_its_sender_in_the_callback_and_the_statement(
    api: Api, gsma: Caller, partner: Partner
) -> None:
    api.town.node.add_handle(api.shop.account, "msisdn", phone := "254711999009")
    async with receiving() as receiver:
        urls = {"ShortCode": api.shop.number, "ResponseType": "Completed", "ConfirmationURL": receiver.url}
        urls["ValidationURL"] = f"{receiver.url}/validate"
        assert (await api.http.post("/mpesa/c2b/v1/registerurl", json=urls, auth=api.auth)).is_success
        await partner.pay_in(phone)
        while (received := await receiver.next()).path != "/":
            pass
    confirmed = json.loads(received.body)
    assert (confirmed["FirstName"], confirmed["BillRefNumber"]) == ("Ada", "")
    await partner.pay_in(f"TILL {api.shop.number}", reference="BANK-7", is_trust_deposit=True)
    await with_partner(gsma, "transfer", to(api, BANK))
    sent, deposit, incoming, *_ = await gsma.get(f"{gsma.path(api.shop)}/transactions")
    assert (sent["transactionStatus"], deposit["amount"]) == ("pending", "500.00")
    assert deposit["descriptionText"] == "Money paid in"
    assert incoming["debitParty"][0]["key"] == "identityalias"
