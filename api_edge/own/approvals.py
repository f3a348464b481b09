"""Lets a business list, approve, reject and cancel pending operations from any dialect (maker-checker).

An approver can list a batch's unpaid rows first. The dialects show only paid and rejected rows.
"""

from __future__ import annotations

import uuid
from typing import Any

from kibubu.business.v1 import operations_pb2 as operations
from kibubu.business.v1.accounts_pb2 import BatchRow, GetPayoutBatchRequest, Window
from kibubu.business.v1.common_pb2 import Party

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.fields import time_text
from api_edge.own.openapi import Section
from api_edge.refusals import invalid, reason_name
from api_edge.request import Request, raise_refusal

PAGE_DEFAULT, PAGE_MAX, OFFSET_MAX = 50, 100, 2**31 - 1
_STATES = {number: name.removeprefix("STATE_").lower() for name, number in operations.State.items()}
_WAITS = {number: name.removeprefix("WAIT_").lower() for name, number in operations.Wait.items() if number}

_PAGING = {"offset": "How many to skip.", "limit": f"1 to {PAGE_MAX}; the default is {PAGE_DEFAULT}."}
_EXAMPLE = {
    "id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33",
    "idempotency_key": "invoice-2027-0142",
    "order": "pay",
    "state": "pending",
    "waits_for": "approval",
    "amount": "75000.00",
    "currency": "KES",
    "payer": {"kind": "till", "number": "123456", "name": "Mama Mboga"},
    "payee": {"kind": "msisdn", "number": "254712000002", "name": "Otieno"},
    "maker": "Amina",
    "create_time": "2027-01-31T09:30:00.000Z",
}

_APPROVALS = Section("Approvals")


@_APPROVALS.route("GET /approvals", answer={"operations": [_EXAMPLE], "total": 1}, query=_PAGING)
async def list_approvals(request: Request) -> Response:
    """List the operations that await approval, newest first"""
    window = _window(request)
    wanted = operations.ListOperationsRequest(
        credential=request.credential, only_awaiting_approval=True, offset=window.offset, count=window.limit
    )
    page = raise_refusal(await request.client.list_operations(wanted))
    return json_response(200, {"operations": list(map(described_operation, page.operations)), "total": page.total})


@_APPROVALS.route("GET /operations/{id}", _EXAMPLE)
async def get_operation(request: Request) -> Response:
    """Get an operation and its state"""
    return json_response(200, described_operation(await request.operation(operation_id=_operation_id(request))))


@_APPROVALS.route("POST /operations/{id}/approve", _EXAMPLE)
async def approve_operation(request: Request) -> Response:
    """Approve an operation; the key must belong to another person and have the approve right"""
    return await _decide(request, operations.DECISION_APPROVE)


@_APPROVALS.route("POST /operations/{id}/reject", _EXAMPLE)
async def reject_operation(request: Request) -> Response:
    """Reject an operation as the second approver"""
    return await _decide(request, operations.DECISION_REJECT)


@_APPROVALS.route("POST /operations/{id}/cancel", _EXAMPLE)
async def cancel_operation(request: Request) -> Response:
    """Cancel an operation that still awaits an approver or a customer"""
    return await _decide(request, operations.DECISION_CANCEL)


async def _decide(request: Request, decision: operations.Decision.ValueType) -> Response:
    return json_response(200, described_operation(await request.decide(_operation_id(request), decision)))


def _window(request: Request) -> Window:
    query = request.query()
    offset = query.integer("offset", 0, OFFSET_MAX, 0)
    return Window(offset=offset, limit=query.integer("limit", 1, PAGE_MAX, PAGE_DEFAULT))


def _operation_id(request: Request) -> bytes:
    try:
        return uuid.UUID(request.params["id"]).bytes
    except ValueError:
        raise invalid("id", "must be an operation's ID, which is a UUID") from None


def described_operation(operation: operations.Operation) -> dict[str, Any]:
    """Return an operation as a JSON object, omitting empty members."""
    payment, batch = operation.transaction, operation.batch
    money = payment if payment.currency else operation.spending
    if operation.order.HasField("submit_batch"):  # a batch's `spending` holds only what was finally paid
        money = operations.Spending(amount_minor=batch.total_minor, currency=batch.currency)
    return non_empty(
        id=str(uuid.UUID(bytes=operation.operation_id)),
        dialect=operation.dialect,
        idempotency_key=operation.idempotency_key,
        order=operation.order.WhichOneof("kind"),
        state=_STATES.get(operation.state),
        waits_for=_WAITS.get(operation.wait),
        amount=money.currency and amount_text(money.amount_minor, money.currency),
        currency=money.currency,
        payer=described_party(payment.payer) or described_party(batch.payer),
        payee=described_party(payment.payee),
        reference=payment.reference,
        receipt=payment.receipt,
        tokens=list(payment.tokens),
        rows=batch.accepted_rows,
        rejected_rows=batch.rejected_rows,
        repeated_rows=batch.repeated_rows,
        start_time=batch.start_time_ns and time_text(batch.start_time_ns),
        maker=operation.maker,
        checker=operation.checker,
        canceller=operation.canceller,
        create_time=time_text(operation.create_time_ns),
        expire_time=operation.wait and operation.expire_time_ns and time_text(operation.expire_time_ns),
        error=operation.HasField("refusal") and reason_name(operation.refusal),
        error_description=operation.refusal.sentence,
    )


def described_party(party: Party) -> dict[str, str]:
    described = {"kind": party.kind, "number": party.number, "name": party.name} if party.number else {}
    return described | non_empty(institution=party.institution)


@_APPROVALS.route(
    "GET /operations/{id}/rows",
    answer={
        "rows": [{"payee": "254712000002", "name": "Otieno", "amount": "900.00", "reference": "May"}],
        "total": 1,
        "payer": {"kind": "till", "number": "123456", "name": "Mama Mboga"},
        "start_time": "2027-01-31T06:00:00.000Z",
        "repeats": [{"row": 1, "batch_id": "salaries-05", "its_row": 7}],
    },
    query=_PAGING,
)
async def list_batch_rows(request: Request) -> Response:
    """List the rows of a batch that are still to be paid"""
    window = _window(request)
    wanted = GetPayoutBatchRequest(credential=request.credential, batch_id=request.params["id"], window=window)
    wanted.with_waiting = True
    wanted.with_repeats = not window.offset
    page = raise_refusal(await request.client.payout_batch(wanted))
    batch = non_empty(
        payer=page.rows and described_party(page.rows[0].payer),
        start_time=page.batch.start_time_ns and time_text(page.batch.start_time_ns),
        repeats=[{"row": one.row, "batch_id": one.batch_id, "its_row": one.its_row} for one in page.repeats],
    )
    return json_response(200, {"rows": [_row(one) for one in page.rows], "total": page.available, **batch})


def _row(row: BatchRow) -> dict[str, Any]:
    amount = amount_text(row.amount_minor, row.currency)
    described = {"payee": row.payee.number, "name": row.payee.name, "amount": amount, "reference": row.reference}
    return described | non_empty(repeats_row=row.repeats_row)
