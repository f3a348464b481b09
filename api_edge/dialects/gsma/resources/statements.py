"""Implements reading GSMA transactions and statement entries, singly or as an account's statement."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from kibubu.business.v1.accounts_pb2 import Entry, GetEntryRequest, ListEntriesRequest
from kibubu.business.v1.operations_pb2 import Operation
from kibubu.ledger.v1 import ledger_pb2 as ledger

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.dialects.gsma.call import Call, Counted, list_response
from api_edge.dialects.gsma.formats import identifiers_of, operation_id_of, unknown
from api_edge.dialects.gsma.interface import SCHEMAS, Json
from api_edge.dialects.gsma.readers import named_reader, reader
from api_edge.dialects.gsma.resources.transactions import (
    KINDS_OF_TYPE,
    fees_of,
    find_transaction,
    is_transaction,
    transaction_object,
    type_of,
)
from api_edge.fields import time_text
from api_edge.request import raise_refusal

_STATES = {
    "completed": ledger.LINE_STATE_PAID,
    "pending": ledger.LINE_STATE_RESERVED,
    "failed": ledger.LINE_STATE_CANCELLED,
}
LINE_STATUSES = {state: status for status, state in _STATES.items()}
_read_status = reader({"enum": list(_STATES)})
_OF_AN_ENTRY = SCHEMAS["responseStatementEntries"]["properties"]


async def get_transaction(call: Call) -> Response:
    """Get a transaction by its reference or receipt"""
    return json_response(200, await _transaction(call))


async def get_entry(call: Call) -> Response:
    """Get a statement entry by its reference or receipt"""
    return json_response(200, _as_entry(await _transaction(call)))


async def list_transactions(call: Call) -> Response:
    """List an account's transactions, newest first"""
    return list_response(*await _statement(call, "transactionType"))


async def list_entries(call: Call) -> Response:
    """List an account's statement entries, newest first"""
    transactions, page = await _statement(call, "displayType")
    return list_response([_as_entry(transaction) for transaction in transactions], page)


async def _transaction(call: Call) -> Json:
    if (operation := await find_transaction(call)) is not None:
        return transaction_object(operation)
    reference = call.parameters["transactionReference"]
    if operation_id_of(reference):
        raise unknown("transactionReference")
    response = raise_refusal(
        await call.request.client.entry(GetEntryRequest(credential=call.request.credential, entry_id=reference))
    )
    return _line(response.entry, None)


async def _statement(call: Call, type_field: str) -> tuple[list[Json], Counted]:
    query = ListEntriesRequest(credential=call.request.credential, account=call.party, window=call.window)
    if "transactionStatus" in call.parameters:
        query.state = _STATES[_read_status(call.parameters["transactionStatus"], "transactionStatus")]
    if type_field in call.parameters:
        query.kinds.extend(KINDS_OF_TYPE[named_reader("type")(call.parameters[type_field], type_field)])
    response = raise_refusal(await call.request.client.entries(query))
    return list(map(_line, response.entries, await operations_of(call, response.entries), strict=True)), response


async def operations_of(call: Call, entries: Sequence[Entry]) -> list[Operation | None]:
    """Return each entry's operation, which holds the caller's own references, or None.

    The client batches the lookups.
    """

    async def of_entry(entry: Entry) -> Operation | None:
        operation = await call.find(operation_id=entry.operation_id) if entry.operation_id else None
        return operation if operation is not None and is_transaction(operation) else None

    return await asyncio.gather(*map(of_entry, entries))


def _line(entry: Entry, operation: Operation | None) -> Json:
    """Build a GSMA transaction from a statement entry and its operation, if it has one.

    Type, status and time always come from the entry, because lists are filtered by them.
    """
    shown = {
        "transactionReference": entry.entry_id,
        "debitParty": identifiers_of(entry.payer),
        "creditParty": identifiers_of(entry.payee),
        **non_empty(
            descriptionText=(entry.reference or entry.description)[: SCHEMAS["descriptionText"]["maxLength"]],
            transactionReceipt=entry.receipt,
            fees=fees_of(entry.currency, "account", entry.fee_minor, entry.taxes),
        ),
    }
    return (shown if operation is None else transaction_object(operation)) | {
        "type": type_of(entry.kind, entry.payee),
        "transactionStatus": LINE_STATUSES[entry.state],
        "amount": amount_text(entry.amount_minor, entry.currency),
        "currency": entry.currency,
        "creationDate": time_text(entry.time_ns),
    }


def _as_entry(transaction: Json) -> Json:
    members = {name: value for name, value in transaction.items() if name in _OF_AN_ENTRY}
    return members | {"displayType": transaction["type"]}
