"""Implements GSMA batch transactions: submitting and approving disbursements, and listing each row's result."""

from __future__ import annotations

import asyncio

import msgspec
from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.operations_pb2 import STATE_PENDING, Operation, Order

from api_edge.dialect_interface import Response, json_bytes, json_response, non_empty
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.call import Call, list_response
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.readers import reader
from api_edge.dialects.gsma.resources.transactions import CALLERS_REFERENCE, visible_reference
from api_edge.dialects.gsma.states import GsmaContext, context_of, dates_of, has_failed
from api_edge.fields import time_text
from api_edge.refusals import RefusedError
from api_edge.request import ORDER_BYTES_MAX, raise_refusal

ROWS_MAX = 10_000
BATCH_BYTES_MAX = 8 * 1_024 * 1_024
BATCH_VALUES_MAX = 40 * ROWS_MAX
_REFERENCE = "ref"  # the key of the caller's reference in a row's context
_CHANGES = {"batchStatus": reader({"enum": ["approved", "rejected"]})}


async def create_batch(call: Call) -> Response:
    """Submit disbursements, which are paid once another person has approved them"""
    if len(call.body["transactions"]) > ROWS_MAX:
        raise formats.malformed("transactions", f"must have at most {ROWS_MAX} items", "lengthError")
    echo = {name: value for name, value in call.body.items() if name != "transactions"}
    return await call.accept(GsmaContext(resource="batch", echo=echo), lambda: asyncio.to_thread(_order, call.body))


async def update_batch(call: Call) -> Response:
    """Set the batchStatus to approved or rejected, with another person's key"""
    batch_id = call.parameters["batchId"]
    decision = pb.DecideBatch(batch_id=batch_id, approve=call.changes(_CHANGES)["batchStatus"] == "approved")
    return await call.accept(
        GsmaContext(resource="batch", reference=batch_id, is_patch=True), lambda: Order(decide_batch=decision)
    )


async def get_batch(call: Call) -> Response:
    """Get a batch and its counts"""
    return json_response(200, batch_object(await call.operation("batchId", "batch")))


async def list_completions(call: Call) -> Response:
    """List the paid rows of a batch"""
    response = await _rows(call, are_paid=True)
    return list_response([_completion(row) for row in response.rows], response)


async def list_rejections(call: Call) -> Response:
    """List the rejected rows of a batch"""
    response = await _rows(call, are_paid=False)
    return list_response([_rejection(row) for row in response.rows], response)


def _order(body: Json) -> Order:
    batch = pb.SubmitBatch(
        rows=map(_row, body["transactions"]), start_time_ns=formats.time_ns_of(body.get("scheduledStartDate"))
    )
    if (size_bytes := batch.ByteSize()) > ORDER_BYTES_MAX:
        rule = f"must take at most {ORDER_BYTES_MAX} bytes when stored, and take {size_bytes}: split the batch"
        raise formats.malformed("transactions", rule, "lengthError")
    return Order(submit_batch=batch)


def _row(transaction: Json) -> pb.BatchRow:
    """Convert a transaction into a batch row, or into a rejected row if it is invalid.

    The context holds only what the row's own fields lack, so that thousands of rows fit in one message.
    """
    reference, echo = visible_reference(transaction), non_empty(customData=transaction.get("customData"))
    if transaction.get(CALLERS_REFERENCE, "") != reference:
        echo[_REFERENCE] = transaction.get(CALLERS_REFERENCE, "")
    try:
        if transaction["type"] not in ("disbursement", "transfer"):
            raise formats.refused(common.REASON_NOT_ALLOWED, "type", "must be disbursement or transfer in a batch")
        return pb.BatchRow(
            amount_minor=formats.minor_of(transaction),
            currency=transaction["currency"],
            payer=formats.party_of(transaction["debitParty"], "debitParty"),
            payee=formats.party_of(transaction["creditParty"], "creditParty"),
            reference=reference,
            context=json_bytes(echo) if echo else b"",
        )
    except RefusedError as error:
        echo |= {side: transaction[side] for side in ("debitParty", "creditParty")}
        return pb.BatchRow(refusal=error.refusal, reference=reference, context=json_bytes(echo))


def _row_echo(row: pb.BatchRow) -> Json:
    echo: Json = msgspec.json.decode(row.context or b"{}")
    reference = non_empty(**{CALLERS_REFERENCE: echo.pop(_REFERENCE, row.reference)})
    return {
        "debitParty": formats.identifiers_of(row.payer),
        "creditParty": formats.identifiers_of(row.payee),
        **reference,
        **echo,
    }


async def _rows(call: Call, *, are_paid: bool) -> pb.GetPayoutBatchResponse:
    query = pb.GetPayoutBatchRequest(
        credential=call.request.credential,
        batch_id=call.parameters["batchId"],
        with_paid=are_paid,
        with_rejected=not are_paid,
        window=call.window,
    )
    operation = await call.operation("batchId", "batch")
    if has_failed(operation) and not operation.batch.rows:  # the whole batch was refused
        return pb.GetPayoutBatchResponse()
    return raise_refusal(await call.request.client.payout_batch(query))


def _completion(row: pb.BatchRow) -> Json:
    return {
        **_row_echo(row),
        "transactionReference": row.receipt,
        "completionDate": time_text(row.end_time_ns),
        "link": f"/transactions/{row.receipt}",
    }


def _rejection(row: pb.BatchRow) -> Json:
    error = formats.error_object(row.refusal, row.end_time_ns)
    return {
        **_row_echo(row),
        "rejectionReason": f"{error['errorCode']}: {error['errordescription']}"[: formats.TEXT_CHARACTERS_MAX],
        "rejectionDate": error["errorDateTime"],
    }


def batch_object(operation: Operation) -> Json:
    """Build the GSMA batch object.

    The specification always requires the approval and completion dates, so until those events happen, each repeats the
    date of the previous stage.
    """
    batch = operation.batch
    is_approved = batch.state in (pb.PAYOUT_BATCH_STATE_APPROVED, pb.PAYOUT_BATCH_STATE_COMPLETED)
    is_pending = operation.state == STATE_PENDING
    approval_ns = batch.decide_time_ns or operation.create_time_ns
    return {
        **context_of(operation).echo,
        "batchId": formats.reference_of(operation.operation_id),
        "batchStatus": ("approved" if is_approved else "created") if is_pending else "completed",
        "processingFlag": is_pending and is_approved,
        "parsingSuccessCount": batch.accepted_rows,
        "completedCount": batch.paid_rows,
        "rejectionCount": batch.rejected_rows,
        "approvalDate": time_text(approval_ns),
        "completionDate": time_text(operation.end_time_ns or approval_ns),
        **dates_of(operation),
    }
