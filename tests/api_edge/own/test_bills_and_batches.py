"""Presenting a bill, and reading a batch before approving it."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import ListBillsRequest
from kibubu.business.v1.operations_pb2 import Submission

from tests.api_edge.running import Api
from tests.service.operations.instruments import order
from tests.service.operations.shop import named


async def test_a_bill_is_presented_and_withdrawn(api: Api) -> None:
    body = {"customer": api.customer.phone, "reference": "INV-1", "amount": "12.50", "currency": "KES"}
    client = api.client("api")
    for withdrawn, amount_minor in ((False, 1_250), (True, 0)):
        assert (await api.http.post("/kibubu/v1/bills", json=body | {"withdrawn": withdrawn}, auth=api.auth)).is_success
        (bill,) = (await client.bills(ListBillsRequest(credential=api.credential))).bills
        assert bill.amount_minor == amount_minor
    for field, bad in (("due_date", "soon"), ("customer", "0799999999"), ("minimum", "13")):
        assert (await api.http.post("/kibubu/v1/bills", json=body | {field: bad}, auth=api.auth)).json()[
            "field"
        ] == field


async def test_the_rows_of_a_waiting_batch_name_their_payees(api: Api) -> None:
    batch = order(submit_batch={"rows": [{"payee": named(api.customer), "amount_minor": 90_000, "currency": "KES"}]})
    await api.client("api").submit_operation(Submission(credential=api.credential, idempotency_key="1", order=batch))
    (waiting,) = (await api.http.get("/kibubu/v1/approvals", auth=api.auth)).json()["operations"]
    (row,) = (await api.http.get(f"/kibubu/v1/operations/{waiting['id']}/rows", auth=api.auth)).json()["rows"]
    assert (row["name"], row["amount"]) == (f"Customer {api.customer.account}", "900.00")
