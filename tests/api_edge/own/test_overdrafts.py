"""A lender sets limits and reads its report."""

from __future__ import annotations

from typing import Any

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.payments.v1 import payments_pb2 as p

from kibubu_client.overdrafts import agree_to_borrow
from node.ledger.columns import AccountKind
from tests.api_edge.running import Api
from tests.service.one_node import PIN, raw
from tests.service.operations.shop import put_key
from tests.service.products.overdraft.lending import terms_for


async def test_only_the_lenders_unrestricted_key_sets_limits_up_to_the_maximum(api: Api) -> None:
    (lender,) = api.town.parties([AccountKind.PAYBILL])
    api.town.document("overdraft", *terms_for(lender.number))

    def key(**terms: Any) -> tuple[str, str]:
        made = put_key(api.town.node, "credit", [lender.account], **terms)
        return made.key_id, made.secret

    async def post(auth: Any, limit: str, count: int = 1) -> Any:
        body = {"currency": "KES", "limits": [{"phone": api.customer.phone, "limit": limit}] * count}
        return await api.http.post("/kibubu/v1/overdrafts/limits", json=body, auth=auth)

    own = key()
    for other in (api.auth, key(daily_max_minor={"KES": 100})):
        assert (await post(other, "5")).status_code == 403
    assert (await api.http.get("/kibubu/v1/overdrafts?currency=KES", auth=api.auth)).status_code == 403
    for limit, count, field in (
        ("70000.01", 1, "limits[0].limit"),
        ("-1", 1, "limits[0].limit"),
        ("5", 2, "limits[1].phone"),
        ("5", 1_001, "limits"),
    ):
        assert (await post(own, limit, count)).json()["field"] == field
    assert [(await post(own, limit)).json()["changed"] for limit in ("0.00", "70000", "70000")] == [1, 1, 0]
    request = {"request_id": raw(1), "msisdn": api.customer.phone, "currency": "KES", "pin": PIN}
    await api.phone.manage_overdraft(pb.ManageOverdraftRequest(action=pb.ACTION_OPT_IN, **request))
    (listed,) = (await api.http.get("/kibubu/v1/overdrafts?currency=KES&page_token=1", auth=own)).json()["overdrafts"]
    assert (listed["phone"], listed["limit"], listed["owed"]) == (api.customer.phone, "70000.00", "0.00")
    for customer_id, field in ((listed["customer_id"], None), (lender.account, "limits[0].customer_id")):
        body = {"currency": "KES", "limits": [{"customer_id": customer_id, "limit": "900"}]}
        assert (await api.http.post("/kibubu/v1/overdrafts/limits", json=body, auth=own)).json().get("field") == field

    api.town.fund([(lender.account, 90_000), (api.customer.account, -api.town.available(api.customer.account))])
    (till,) = api.town.parties([AccountKind.TILL])
    payment = p.Payment(
        payment_id=raw(2), kind=p.PAYMENT_KIND_PAY_TILL, payer_msisdn=api.customer.phone, payee=till.number,
        amount_minor=40_000, currency="KES",
    )  # fmt: skip
    agree_to_borrow(payment, await api.phone.quote(payment))
    assert (await api.phone.pay(p.MakePaymentRequest(payment=payment, pin=PIN))).borrowed_minor == 40_000
    book = "/kibubu/v1/overdrafts/loan-book?currency=KES&from=2020-01-01&to="
    (line,) = (await api.http.get(f"{book}2099-01-01", auth=own)).json()["lines"]
    assert (line["customer_id"], line["fees"], line["closing"]) == (listed["customer_id"], "4.00", "404.00")
    assert (await api.http.get(f"{book}2020-01-01", auth=own)).json()["field"] == "to"
    assert (await api.http.get(f"{book}2099-01-01", auth=api.auth)).status_code == 403
