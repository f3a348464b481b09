"""The cases of single kinds of object that the journey through all operations does not meet."""

from __future__ import annotations

import asyncio
import socket
from uuid import uuid4

from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.dialects.gsma.resources.batches import ORDER_BYTES_MAX, ROWS_MAX
from api_edge.dialects.gsma.states import link_of
from node.ledger.columns import AccountKind
from node.payments.tariffs import DatedTariffs, tariff_of
from node.service.limits import WINDOW_COUNTED_MAX
from tests.api_edge.dialects.gsma.caller import (
    BASE,
    OWN_REFERENCE,
    Caller,
    fault,
    ids,
    named,
    patch,
    payment,
    registration,
)
from tests.api_edge.running import Api, auth_of
from tests.service.taxed import TAXED, open_tax_accounts
from tests.service.town import UGX


async def test_each_type_moves_money_between_its_parties(gsma: Caller, api: Api) -> None:
    (friend,), (cousin,) = api.town.parties([AccountKind.CUSTOMER]), api.town.parties([AccountKind.CUSTOMER], UGX)
    for name, payer, payee, arrives_minor in (
        ("billpay", api.customer, api.paybill, 15_000),
        ("billpay", api.shop, api.paybill, 15_000),
        ("deposit", api.agent, api.customer, 15_000),
        ("transfer", api.customer, friend, 15_000),
        ("adjustment", api.shop, friend, 15_000),
        ("inttransfer", api.shop, cousin, 4_200),
    ):
        before_minor, finish = api.town.balance(payee.account), gsma.paid if payer is api.customer else gsma.done
        shown = await finish(f"/transactions/type/{name}", payment(payer, payee, descriptionText="two\nlines"))
        assert (shown["type"], api.town.balance(payee.account) - before_minor) == (name, arrives_minor)
    assert len(await gsma.get(f"{gsma.path(api.paybill)}/transactions?transactionType=billpay")) == 2
    cash = await gsma.paid("/transactions/type/withdrawal", payment(api.customer, api.agent))
    assert cash["fees"] == [{"feeType": "debitParty", "feeAmount": "29.00", "feeCurrency": "KES"}]


async def test_a_fee_lists_the_taxes_within_it(gsma: Caller, api: Api) -> None:
    open_tax_accounts(api.town.node)
    api.leader.view.tariffs = DatedTariffs.of([tariff_of(TAXED.encode(), "taxed")])
    (fee,) = (await gsma.paid("/transactions/type/merchantpay", payment(api.customer, api.shop)))["fees"]
    taxes = {tax["name"]: tax["amount"] for tax in fee["taxes"]}
    assert (fee["feeAmount"], taxes) == ("3.95", {"Duty": "0.07", "VAT": "0.13", "Retenue à la source": "3.00"})
    (entry,) = await gsma.get(f"{gsma.path(api.shop)}/transactions?limit=1")
    assert entry["fees"] == [fee]


async def test_a_second_person_approves_by_patch(gsma: Caller, api: Api) -> None:
    checker = auth_of(api.key(holder="baraka", approval_above_minor=10_000))
    first = await gsma.begin("/transactions/type/disbursement", payment(api.shop, api.customer))
    assert "second approver" in (await gsma.state(first))["pendingReason"]
    path, approval = f"/transactions/{first['objectReference']}", patch(transactionStatus="approved")
    assert (await gsma.send("PATCH", path, approval)).status_code == 401
    assert (await gsma.send("PATCH", path, approval, auth=checker)).status_code == 204
    await gsma.end(first)
    too_late = await gsma.refusal("PATCH", path, patch(transactionStatus="cancelled"))
    assert too_late == (400, "incorrectState", "transactionReference")


async def test_a_bill_takes_what_is_due_and_a_repeat_after_that(gsma: Caller, api: Api) -> None:
    await gsma.present_bill("W1")
    path, whole = f"{gsma.path(api.paybill)}/bills/W1/payments", {"amountPaid": "1000", "currency": "KES"}
    for change, code in (
        ({"amountPaid": "99.99"}, "underPaymentNotAllowed"),
        ({"amountPaid": "999.99", "paymentType": "fullpayment"}, "underPaymentNotAllowed"),
        ({"amountPaid": "1000.01"}, "overPaymentNotAllowed"),
    ):
        assert await gsma.failed(path, whole | change) == (code, "amountPaid")
    dropped = await gsma.begin(path, whole)
    await gsma.send("PATCH", f"/transactions/{dropped['objectReference']}", patch(billPaymentStatus="cancelled"))
    await gsma.end(dropped, "failed")
    headers = {"X-CorrelationID": str(uuid4())}
    assert await gsma.paid(path, whole, headers=headers) == await gsma.done(path, whole, headers=headers)


async def test_a_business_pays_a_company_that_has_presented_no_bill(gsma: Caller, api: Api) -> None:
    (power,) = api.town.parties([AccountKind.PAYBILL])
    meter = f"serviceprovider@{power.number}$consumerno@M7"
    for account in (meter, f"accountid@{api.paybill.number}${meter}"):
        paid = await gsma.done(f"/accounts/{account}/bills/payments", {"amountPaid": "100", "currency": "KES"})
        assert paid["customerReference"] == "M7"
    assert api.town.balance(power.account) == 20_000
    assert api.town.balance(api.shop.account) == api.town.balance(api.paybill.account) == 99_990_000


async def test_the_largest_batch_is_taken_and_can_be_rejected(gsma: Caller, api: Api) -> None:
    row = payment(api.shop, api.customer, "10", type="disbursement")
    rows = [row | {OWN_REFERENCE: str(uuid4())} for _ in range(ROWS_MAX)]
    refusal = await gsma.refusal("POST", "/batchtransactions", {"transactions": [*rows, row]})
    assert refusal == (400, "lengthError", "transactions")
    first = await gsma.begin("/batchtransactions", {"transactions": rows})
    path = f"/batchtransactions/{first['objectReference']}"
    await gsma.done(path, patch(batchStatus="rejected"), auth=auth_of(api.key(holder="baraka")))
    await gsma.end(first, "failed")
    assert (await gsma.get(path))["rejectionCount"] == ROWS_MAX
    (last,) = await gsma.get(f"{path}/rejections?offset={ROWS_MAX - 1}")
    assert (last[OWN_REFERENCE], last["creditParty"]) == (rows[-1][OWN_REFERENCE], ids(api.customer))


async def test_a_batch_too_large_for_one_message_fails_as_a_whole(gsma: Caller, api: Api) -> None:
    row = payment(api.shop, api.customer, type="transfer", customData=named("k" * 256, "v" * 256) * 2)
    first = await gsma.begin("/batchtransactions", {"transactions": [row] * (ORDER_BYTES_MAX // 1_024)})
    assert fault(await gsma.end(first, "failed")) == ("lengthError", "transactions")
    assert await gsma.get(f"/batchtransactions/{first['objectReference']}/completions") == []


async def test_an_operation_keeps_no_code_and_nothing_that_resets_a_pin(gsma: Caller, api: Api) -> None:
    customer = registration("+254711006789")
    body = payment(api.customer, api.shop, oneTimeCode="918273645500", senderKyc=customer["identity"][0]["identityKyc"])
    for path, request in (("/accounts/individual", customer), ("/transactions/type/merchantpay", body)):
        stored = (await gsma.stored(await gsma.begin(path, request))).SerializeToString()
        assert b"Atieno" in stored
        assert not [secret for secret in (b"918273645500", b"23456789", b"1990-12-31") if secret in stored]


async def test_the_heartbeat_says_when_no_node_answers(gsma: Caller, api: Api) -> None:
    with socket.socket() as unanswered:
        unanswered.bind(("127.0.0.1", 0))
        api.node_address = f"127.0.0.1:{unanswered.getsockname()[1]}"
        _, api.http = await api.new_edge(deadline_s=0.05)
        assert await gsma.get("/heartbeat") == {"serviceStatus": "unavailable"}
        assert await gsma.refusal("GET", "/accounts/balance") == (503, "genericError", "")


async def test_a_key_that_only_collects_manages_its_own_mandate(gsma: Caller, api: Api) -> None:
    api.auth = auth_of(api.key(rights=[RIGHT_COLLECT]))
    path = f"{gsma.path(api.customer)}/debitmandates"
    mandate = await gsma.approved(path, {"startDate": "2020-01-01"})
    await gsma.done(f"{path}/{mandate['mandateReference']}", patch(mandateStatus="inactive"))
    assert (await gsma.send("GET", "/accounts/balance")).status_code == 401


def test_a_context_of_version_1_is_read_also_with_members_of_a_later_one() -> None:
    for later in (b"", b',"more"'):
        context = b'[1,"link",{},"msisdn@+254712000001","17",true%b]' % later
        assert link_of(Operation(dialect="gsma", context=context)) == "/accounts/msisdn@+254712000001/links/17"


async def test_a_code_fails_where_it_would_promise_what_is_not_kept(gsma: Caller, api: Api) -> None:
    for member, value in (("holdFundsIndicator", True), ("redemptionChannels", [{"channelType": "atm"}])):
        state = await gsma.state(await gsma.begin(f"{gsma.path(api.customer)}/authorisationcodes", {member: value}))
        assert (state["status"], fault(state["error"])[-1]) == ("failed", member)


async def test_a_count_that_stops_early_says_so(gsma: Caller, api: Api) -> None:
    path = f"{gsma.path(api.shop)}/statemententries?limit=1"
    for more, header in ((WINDOW_COUNTED_MAX, None), (1, "true")):
        api.town.fund([(api.shop.account, 100)] * more)
        assert (await gsma.send("GET", path)).headers.get("X-Records-Count-Incomplete") == header


async def test_a_payment_does_not_wait_for_registrations(gsma, api, monkeypatch):
    is_paid, has_begun = asyncio.Event(), asyncio.Event()
    kind = api.business.operations.kinds["register_customer"]
    prepare = kind.prepare

    async def after_the_payment(key, operation):
        has_begun.set()
        await is_paid.wait()
        await prepare(key, operation)

    def post(path, body):
        return asyncio.create_task(api.http.post(BASE + path, json=body, auth=api.auth))

    monkeypatch.setattr(kind, "prepare", after_the_payment)
    registering = [post("/accounts/individual", registration(f"+25471155000{number}")) for number in range(4)]
    paid = await post("/transactions", payment(api.shop, api.customer, "150.00", type="disbursement"))
    await has_begun.wait()
    is_paid.set()
    assert [one.status_code for one in (paid, *await asyncio.gather(*registering))] == [202] * 5
