"""Lets an approver list a batch's unpaid rows before approving it. The dialects show only paid and rejected rows."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import GetPayoutBatchRequest, Window

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import time_text
from api_edge.own.approvals import OFFSET_MAX, PAGE_DEFAULT, PAGE_MAX, described_party
from api_edge.own.openapi import Endpoint
from api_edge.request import Request, raise_refusal


async def list_rows(request: Request) -> Response:
    query = request.query()
    window = Window(
        offset=query.integer("offset", 0, OFFSET_MAX, 0), limit=query.integer("limit", 1, PAGE_MAX, PAGE_DEFAULT)
    )
    page = await request.client.payout_batch(
        GetPayoutBatchRequest(
            credential=request.credential,
            batch_id=request.params["id"],
            with_waiting=True,
            window=window,
            with_repeats=not window.offset,
        )
    )
    raise_refusal(page)
    rows = [
        {
            "payee": row.payee.number,
            "name": row.payee.name,
            "amount": amount_text(row.amount_minor, row.currency),
            "reference": row.reference,
        }
        | ({"repeats_row": row.repeats_row} if row.repeats_row else {})
        for row in page.rows
    ]
    batch = {
        "payer": page.rows and described_party(page.rows[0].payer),
        "start_time": page.batch.start_time_ns and time_text(page.batch.start_time_ns),
        "repeats": [{"row": one.row, "batch_id": one.batch_id, "its_row": one.its_row} for one in page.repeats],
    }
    known = {name: value for name, value in batch.items() if value}
    return json_response(200, {"rows": rows, "total": page.available, **known})


ENDPOINTS = (
    Endpoint(
        Route("GET", "/operations/{id}/rows", "listBatchRows", list_rows),
        "Approvals",
        "List the rows of a batch that are still to be paid",
        answer={
            "rows": [{"payee": "254712000002", "name": "Otieno", "amount": "900.00", "reference": "May"}],
            "total": 1,
            "payer": {"kind": "till", "number": "123456", "name": "Mama Mboga"},
            "start_time": "2027-01-31T06:00:00.000Z",
            "repeats": [{"row": 1, "batch_id": "salaries-05", "its_row": 7}],
        },
        query={"offset": "How many to skip.", "limit": f"1 to {PAGE_MAX}; the default is {PAGE_DEFAULT}."},
    ),
)
