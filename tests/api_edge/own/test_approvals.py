"""A business's second person, by HTTP."""

from __future__ import annotations

import pytest
from kibubu.business.v1.operations_pb2 import PURPOSE_PAY_OUT, Order, Pay, Submission

from node.ledger.columns import AccountKind
from tests.api_edge.running import Api, auth_of

APPROVALS = "/kibubu/v1/approvals"


async def large_pay_out(api: Api) -> None:
    """KES 5,000 by Amina's key."""
    payee = {"kind": "msisdn", "number": api.customer.phone}
    order = Order(pay=Pay(purpose=PURPOSE_PAY_OUT, payee=payee, amount_minor=500_000, currency="KES"))
    submission = Submission(credential=api.credential, dialect="any", idempotency_key="1", order=order)
    await api.app.pipeline.edge.client.submit_operation(submission)


@pytest.mark.parametrize(("verb", "error"), [("approve", None), ("reject", "rejected"), ("cancel", "cancelled")])
async def test_another_person_of_the_same_business_decides(api: Api, verb: str, error: str | None) -> None:
    second = auth_of(api.key(holder="baraka", approval_above_minor=499_999))
    stranger = auth_of(api.key(api.town.parties([AccountKind.TILL]), "rival", holder="chebet"))
    await large_pay_out(api)
    (waiting,) = (await api.http.get(APPROVALS, auth=second)).json()["operations"]
    assert (waiting["amount"], waiting["payee"]["number"], waiting["maker"]) == ("5000.00", api.customer.phone, "amina")
    path = f"/kibubu/v1/operations/{waiting['id']}"
    assert (await api.http.get(APPROVALS, auth=stranger)).json() == {"operations": [], "total": 0}
    assert (await api.http.post(f"{path}/{verb}", auth=stranger)).status_code == 404
    assert (await api.http.post(f"{path}/approve", auth=auth_of(api.key(holder="Amina")))).status_code == 403
    assert (await api.http.post(f"{path}x/{verb}", auth=second)).json()["field"] == "id"
    for _ in range(2):
        assert (await api.http.post(f"{path}/{verb}", auth=api.auth if verb == "cancel" else second)).is_success
    await api.until(lambda: api.town.balance(api.customer.account) == (1_000_000 if error else 1_500_000))
    assert (await api.http.get(path, auth=second)).json().get("error") == error
    assert (await api.http.get(APPROVALS, auth=second)).json()["total"] == 0
