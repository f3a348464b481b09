"""The second person reads whom a batch pays before approving it. The dialects show rows only once they have ended."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import GetPayoutBatchRequest, Window

from api_edge.amounts import amount_text
from api_edge.own.approvals import OFFSET_MAX, PAGE_DEFAULT, PAGE_MAX
from api_edge.own.described import Endpoint
from api_edge.request import Request, raise_refusal
from api_edge.seam import Response, Route, json_response


async def list_rows(request: Request) -> Response:
    query = request.query()
    window = Window(
        offset=query.integer("offset", 0, OFFSET_MAX, 0), limit=query.integer("limit", 1, PAGE_MAX, PAGE_DEFAULT)
    )
    page = await request.client.payout_batch(
        GetPayoutBatchRequest(
            credential=request.credential, batch_id=request.params["id"], with_waiting=True, window=window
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
        for row in page.rows
    ]
    return json_response(200, {"rows": rows, "total": page.available})


ENDPOINTS = (
    Endpoint(
        Route("GET", "/operations/{id}/rows", "listBatchRows", list_rows),
        "Second person",
        "The rows of a batch that are still to be paid",
        answer={
            "rows": [{"payee": "254712000002", "name": "Otieno", "amount": "900.00", "reference": "May"}],
            "total": 1,
        },
        query={"offset": "How many to skip.", "limit": f"1 to {PAGE_MAX}; {PAGE_DEFAULT} without it."},
    ),
)
