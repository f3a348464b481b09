"""What clients rely on and the specification leaves open: access, 202, repeats, identifiers and lists."""

from __future__ import annotations

from uuid import uuid4

from api_edge.dialects.gsma.call import LIMIT_MAX
from node.ledger.columns import AccountKind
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

PAY_OUT, COLLECT = "/transactions/type/disbursement", "/transactions/type/merchantpay"


async def test_both_paths_of_the_simulator_work_until_the_token_ends(api: Api) -> None:
    token = (
        await api.http.post("/v1/oauth/accesstoken", data={"grant_type": "client_credentials"}, auth=api.auth)
    ).json()
    key = {"X-API-Key": api.credential.secret}
    bearer = key | {"Authorization": f"{token['token_type']} {token['access_token']}"}
    for prefix in ("/simulator/v1.2/passthrough/mm", "/2/oauth/simulator/v1.2/mm"):
        assert (await api.http.get(f"{prefix}/accounts/balance", auth=api.auth, headers=key)).status_code == 200
        assert (await api.http.get(f"{prefix}/accounts/balance", headers=bearer)).status_code == 200
    api.town.pass_time(api.leader, token["expires_in"] + 1)
    ended = await api.http.post(BASE + PAY_OUT, headers=bearer, json=payment(api.shop, api.customer))
    assert (ended.status_code, ended.json()["errorCategory"]) == (401, "authorisation")
    assert list(ended.json()) == ["errorCategory", "errorCode", "errordescription", "errorDateTime", "errorParameters"]


async def test_a_repeat_gets_the_first_answer_from_any_edge(gsma: Caller, api: Api) -> None:
    key, body = str(uuid4()), payment(api.shop, api.customer)
    first = await gsma.begin(PAY_OUT, body, headers={"X-CorrelationID": key})
    await gsma.end(first)
    _, api.http = await api.new_edge()
    headers = {"X-CorrelationID": key.upper()}
    assert await gsma.begin(PAY_OUT, dict(reversed(body.items())), headers=headers) == first
    for path, other in ((PAY_OUT, body | {"amount": "151"}), (PAY_OUT, body | {"subType": "x"}), (COLLECT, body)):
        assert await gsma.refusal("POST", path, other, headers=headers) == (400, "duplicateRequest", "X-CorrelationID")
    assert api.town.balance(api.customer.account) == 1_015_000


async def test_the_object_is_there_at_once_with_the_type_of_the_path(gsma: Caller, api: Api) -> None:
    body = payment(api.customer, api.shop)
    first = await gsma.begin(COLLECT, body | {"type": "transfer"})
    state = await gsma.state(first)
    assert state.items() > first.items() > {"notificationMethod": "polling", "pollLimit": 100}.items()
    shown = await gsma.get(f"/transactions/{state['objectReference']}")
    assert shown.items() > (body | {"type": "merchantpay", "transactionStatus": "pending"}).items()


async def test_what_cannot_be_done_fails_by_its_field_and_can_be_read(gsma: Caller, api: Api) -> None:
    body, account = payment(api.shop, api.customer), gsma.path(api.customer)
    dinars, nobody = {"amount": "5", "currency": "TND"}, named("accountid", "999")
    cases = [
        (PAY_OUT, body | dinars, "currencyNotSupported", "currency"),
        (PAY_OUT, body | {"amount": "10.005"}, "formatError", "amount"),
        (PAY_OUT, body | {"amount": "9" * 18}, "formatError", "amount"),
        (PAY_OUT, body | {"creditParty": named("msisdn", "+44012345678")}, "identifierError", "creditParty"),
        (PAY_OUT, body | {"creditParty": ids(api.customer) + named("iban", "GB1")}, "identifierError", "creditParty"),
        (PAY_OUT, body | {"debitParty": ids(api.customer)}, "requestingPartyAuthorisationError", "debitParty"),
        (COLLECT, payment(api.shop, api.shop), "samePartiesError", "creditParty"),
        ("/transactions/type/reversal", body, "mandatoryValueNotSupplied", "originalTransactionReference"),
        ("/transactions/REF-1/reversals", {"type": "reversal"}, "identifierError", "originalTransactionReference"),
        ("/quotations", body | {"requestAmount": "75.30", "requestCurrency": "RWF"}, "formatError", "requestAmount"),
        ("/bills/NONE/payments", {"amountPaid": "5", "currency": "KES"}, "identifierError", "billReference"),
        ("/accounts/individual", registration("+441234"), "formatError", "accountIdentifiers"),
        (
            "/accounts/individual",
            registration("+254711000111", "taxid"),
            "idDocumentNotSupported",
            "identity[0].identityKyc.idDocument",
        ),
        (f"{account}/authorisationcodes", dinars, "currencyNotSupported", "currency"),
        (f"{account}/debitmandates", {"startDate": "2030-01-02", "endDate": "2030-01-01"}, "formatError", "endDate"),
        (
            f"{account}/links",
            {"sourceAccountIdentifiers": nobody, "mode": "pull", "status": "active"},
            "requestingPartyAuthorisationError",
            "sourceAccountIdentifiers",
        ),
    ]
    faults = []
    for path, request, *_ in cases:
        key = str(uuid4())
        faults.append(await gsma.failed(path, request, headers={"X-CorrelationID": key}))
        shown = await gsma.get((await gsma.get(f"/responses/{key}"))["link"])
        assert any(
            status in shown.values() for status in ("failed", "rejected", "unregistered", "cancelled", "inactive")
        )
    assert faults == [case[2:] for case in cases]
    assert api.town.balance(api.shop.account) == 100_000_000


async def test_what_is_refused_at_once_leaves_the_correlation_id_unused(gsma: Caller, api: Api) -> None:
    key = str(uuid4())
    for method, path, body, *refusal in (
        ("POST", PAY_OUT, payment(api.shop, api.customer, currency="KESS"), 400, "formatError", "currency"),
        (
            "POST",
            "/accounts/walletid/123/debitmandates",
            {"startDate": "2030-01-01"},
            404,
            "identifierError",
            "accountId",
        ),
        ("PATCH", gsma.path(api.shop), patch(currentBalance="5"), 400, "formatError", "[0].path"),
        ("PATCH", gsma.path(api.shop), patch(accountStatus="rich"), 400, "formatError", "accountStatus"),
        ("GET", f"/responses/{key}", None, 404, "identifierError", "clientCorrelationId"),
    ):
        assert list(await gsma.refusal(method, path, body, headers={"X-CorrelationID": key})) == refusal
    small = auth_of(api.key(daily_max_minor={"KES": 100}))
    over = await gsma.send("POST", PAY_OUT, payment(api.shop, api.customer), auth=small)
    assert (over.status_code, fault(over.json())[0], "Retry-After" in over.headers) == (429, "rateLimitError", True)


async def test_up_to_three_identifiers_must_name_the_same_account(gsma: Caller, api: Api) -> None:
    three = f"/accounts/accountid@{api.shop.number}$msisdn@+{api.shop.phone}$accountcategory@till"
    assert await gsma.get(f"{three}/balance") == await gsma.get(f"/accounts/msisdn/+{api.shop.phone}/balance")
    assert await gsma.refusal("GET", f"{three}$storeid@{api.shop.number}/status") == (400, "formatError", "accountId")
    for other in (three.replace(api.shop.phone, api.agent.phone), three.replace("till", "agent")):
        assert await gsma.refusal("GET", f"{other}/status") == (404, "identifierError", "accountId")


async def test_another_business_finds_nothing(gsma: Caller, api: Api) -> None:
    paid = await gsma.done(PAY_OUT, payment(api.shop, api.customer))
    rival = auth_of(api.key(api.town.parties([AccountKind.TILL]), "rival"))
    ours, receipt = paid["transactionReference"], paid["transactionReceipt"]
    for path in (f"/transactions/{ours}", f"/requeststates/{ours}", f"/statemententries/{receipt}"):
        assert (await gsma.send("GET", path, auth=rival)).status_code == 404
    for folder in ("/quotations", "/batchtransactions", f"{gsma.path(api.customer)}/links"):
        assert (await gsma.send("GET", f"{folder}/{ours}")).status_code == 404


async def test_lists_are_cut_by_place_time_and_type(gsma: Caller, api: Api) -> None:
    for number in range(5):
        api.town.pass_time(api.leader, 60)
        await gsma.done(PAY_OUT, payment(api.shop, api.customer, f"10{number}", **{OWN_REFERENCE: str(number)}))
    path = f"{gsma.path(api.shop)}/transactions?transactionType=disbursement"
    page = await gsma.send("GET", f"{path}&offset=1&limit=3")
    assert [one[OWN_REFERENCE] for one in page.json()] == ["3", "2", "1"]
    assert page.headers["X-Records-Available-Count"] == "5"
    last, _, first = (one["creationDate"] for one in page.json())
    assert await gsma.get(f"{path}&fromDateTime={first}&toDateTime={last}&limit={LIMIT_MAX}") == page.json()
    for nothing in ("offset=5", "transactionStatus=pending", "toDateTime=0001-01-01T00:00:00+03:00"):
        assert await gsma.get(f"{path}&{nothing}") == []
    assert await gsma.refusal("GET", f"{path}&limit={LIMIT_MAX + 1}") == (400, "formatError", "limit")
    assert await gsma.refusal("GET", f"{path}&offset=-1") == (400, "invalidOffset", "offset")
    *_, funding = await gsma.get(f"{gsma.path(api.shop)}/transactions")
    assert await gsma.get(f"/transactions/{funding['transactionReference']}") == funding
