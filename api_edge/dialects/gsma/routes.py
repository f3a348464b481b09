"""Creates a route for each operation of the GSMA specification, and the OpenAPI document that describes them.

Requests are validated before they reach a handler. The document's examples work in the sandbox.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from api_edge.dialect_interface import Response, Route
from api_edge.dialects.gsma import interface
from api_edge.dialects.gsma.call import COUNT_IS_CUT, Call
from api_edge.dialects.gsma.interface import ENDPOINTS, PARAMETERS, GsmaEndpoint, Json, schema_reference
from api_edge.dialects.gsma.readers import named_reader, reader
from api_edge.dialects.gsma.resources import accounts, batches, bills, consents, statements, supporting, transactions
from api_edge.limits import BODY_BYTES_MAX
from api_edge.own.access import create_token
from api_edge.request import Request

TOKEN_PATH = "/v1/oauth/accesstoken"
Handler = Callable[[Call], Awaitable[Response]]
"""Handles one GSMA operation. The handler's docstring becomes the operation's summary in the OpenAPI document."""

_HANDLERS: dict[str, Handler] = {
    "POST /transactions": transactions.create_transaction,
    "POST /transactions/type/*": transactions.create_transaction,
    "GET /transactions/*": statements.get_transaction,
    "PATCH /transactions/*": transactions.update_transaction,
    "POST /transactions/*/reversals": transactions.create_reversal,
    "POST /batchtransactions": batches.create_batch,
    "GET /batchtransactions/*": batches.get_batch,
    "PATCH /batchtransactions/*": batches.update_batch,
    "GET /batchtransactions/*/rejections": batches.list_rejections,
    "GET /batchtransactions/*/completions": batches.list_completions,
    "POST /quotations": transactions.create_quotation,
    "GET /quotations/*": transactions.get_quotation,
    "POST /accounts/*": accounts.create_account,
    "GET /accounts/*": accounts.get_account,
    "PATCH /accounts/*": accounts.update_account,
    "PATCH /accounts/*/identities/*": accounts.update_identity,
    "GET /accounts/*/status": accounts.get_status,
    "GET /accounts/*/accountname": accounts.get_name,
    "GET /accounts/*/balance": accounts.get_balance,
    "GET /accounts/balance": accounts.get_balance,
    "GET /accounts/*/transactions": statements.list_transactions,
    "GET /accounts/*/statemententries": statements.list_entries,
    "GET /statemententries/*": statements.get_entry,
    "GET /billcompanies": bills.list_companies,
    "GET /billcompanies/*": bills.get_company,
    "GET /accounts/*/billcompanies": bills.list_companies,
    "GET /accounts/*/bills": bills.list_bills,
    "POST /accounts/*/bills/*/payments": bills.create_bill_payment,
    "GET /accounts/*/bills/*/payments": bills.list_bill_payments,
    "POST /accounts/*/bills/payments": bills.create_bill_payment,
    "GET /accounts/*/bills/payments": bills.list_bill_payments,
    "POST /bills/*/payments": bills.create_bill_payment,
    "GET /bills/*/payments": bills.list_bill_payments,
    "POST /accounts/*/debitmandates": consents.create_mandate,
    "GET /accounts/*/debitmandates/*": consents.get_mandate,
    "PATCH /accounts/*/debitmandates/*": consents.update_mandate,
    "POST /accounts/*/links": consents.create_link,
    "GET /accounts/*/links/*": consents.get_link,
    "PATCH /accounts/*/links/*": consents.update_link,
    "POST /accounts/*/authorisationcodes": consents.create_code,
    "GET /accounts/*/authorisationcodes": consents.list_codes,
    "GET /accounts/*/authorisationcodes/*": consents.get_code,
    "PATCH /accounts/*/authorisationcodes/*": consents.update_code,
    "GET /heartbeat": supporting.get_heartbeat,
    "GET /requeststates/*": supporting.get_request_state,
    "PATCH /requeststates/*": supporting.update_request_state,
    "GET /responses/*": supporting.get_response,
}
_PLACES: dict[str, Callable[[Request, str], Any]] = {
    "path": lambda request, name: request.params[name],
    "header": lambda request, name: request.header(name) or None,
    "query": lambda request, name: request.query().values.get(name),
}


def handler_of(endpoint: GsmaEndpoint) -> Handler:
    """Return an endpoint's handler. Both forms of identifying an account in a path use the same handler."""
    path = re.sub(r"(/\{\w+\})+", "/*", endpoint.path)
    return _HANDLERS[f"{endpoint.method} {path}"]


def is_public(endpoint: GsmaEndpoint) -> bool:
    return handler_of(endpoint) is supporting.get_heartbeat


def _route(name: str, endpoint: GsmaEndpoint) -> Route:
    handler = handler_of(endpoint)
    described = [PARAMETERS[parameter] for parameter in endpoint.parameters]
    readers = [(one["name"], _PLACES[one["in"]], reader(one["schema"])) for one in described]

    def read(request: Request) -> Call:
        parameters = {
            field: read_value(value, field)
            for field, take, read_value in readers
            if (value := take(request, field)) is not None
        }
        body = named_reader(endpoint.request)(request.json(), "") if endpoint.request else None
        return Call(request, endpoint, parameters, body)

    async def answer(request: Request) -> Response:
        # Parse a large batch in a thread, so that other requests do not wait for it.
        is_large = len(request.body) > BODY_BYTES_MAX
        return await handler(await asyncio.to_thread(read, request) if is_large else read(request))

    route = Route(endpoint.method, endpoint.path, name, answer, is_public=is_public(endpoint))
    if handler is batches.create_batch:
        return replace(route, body_bytes_max=batches.BATCH_BYTES_MAX, json_values_max=batches.BATCH_VALUES_MAX)
    return route


ROUTES = (
    Route("POST", TOKEN_PATH, "accessTokenPOST", create_token, is_public=True, is_at_root=True),
    *(_route(name, endpoint) for name, endpoint in ENDPOINTS.items()),
)


TITLE = "GSMA Mobile Money API 1.2"
_ANSWERS = {
    200: "The current state",
    202: "Accepted and stored. Poll the request state, or wait for the callback, to get the result",
    204: "Done",
}
_ERRORS = {
    "400": "A field is invalid, or a business rule forbids the request",
    "401": "The credential is invalid, or the key lacks the required right",
    "404": "The object does not exist, or this key may not see it",
    "429": "The key has exceeded its request rate or its daily amount; see Retry-After",
    "503": "The ledger did not respond, so the outcome may be unknown; retry with the same X-CorrelationID",
}
_COUNT = {"required": True, "schema": {"type": "integer"}}
_IS_CUT = {"description": "Counting stopped early, so more records may be available", "schema": {"type": "boolean"}}
_COUNTS = {"X-Records-Available-Count": _COUNT, "X-Records-Returned-Count": _COUNT, COUNT_IS_CUT: _IS_CUT}
_PHONE, _TILL = [{"key": "msisdn", "value": "+254700000001"}], [{"key": "accountid", "value": "600000"}]
_MONEY = {"amount": "150.00", "currency": "KES"}
_PAYMENT = {**_MONEY, "debitParty": _PHONE, "creditParty": _TILL, "requestingOrganisationTransactionReference": "A17"}
_KYC = {
    "subjectName": {"fullName": "Neema Atieno"},
    "dateOfBirth": "1990-12-31",
    "idDocument": [{"idType": "nationalidcard", "idNumber": "23456789"}],
}
_BODIES = {
    "requestTransaction": {"type": "merchantpay", **_PAYMENT},
    "requestTransactionType": _PAYMENT,
    "requestReversal": {"type": "reversal"},
    "requestBatchTransaction": {
        "transactions": [{"type": "disbursement", **_MONEY, "debitParty": _TILL, "creditParty": _PHONE}]
    },
    "requestAccount": {
        "accountIdentifiers": [{"key": "msisdn", "value": "+254700000099"}],
        "identity": [{"accountRelationship": "accountholder", "identityKyc": _KYC}],
    },
    "requestBillPayment": {"amountPaid": "150.00", "currency": "KES"},
    "requestBillPayment2": {"amountPaid": "150.00", "currency": "KES", "customerReference": "A17"},
    "requestDebitMandate": {"payee": _TILL, "amountLimit": "500.00", "currency": "KES", "startDate": "2026-01-01"},
    "requestLink": {
        "sourceAccountIdentifiers": _TILL,
        "mode": "both",
        "status": "active",
        "customData": [{"key": "access", "value": "read"}],
    },
    "requestQuotation": {"debitParty": _TILL, "creditParty": _PHONE, "requestAmount": "150", "requestCurrency": "KES"},
    "requestAuthorisationCode": _MONEY,
}
_VALUES = {
    "transactionTypePath": "merchantpay",
    "accountId": "msisdn@+254700000001",
    "identifierType": "msisdn",
    "identifier": "+254700000001",
    "identityIdPath": "1",
    "serviceProvider": "174379",
    "billReference": "REF-000001",
}


def openapi_document() -> Json:
    paths: Json = {TOKEN_PATH: {"post": _token_operation()}}
    for name, endpoint in ENDPOINTS.items():
        paths.setdefault(endpoint.path, {})[endpoint.method.lower()] = _operation(name, endpoint)
    schemes = {
        "basic": {"type": "http", "scheme": "basic", "description": "The key's ID and secret"},
        "bearer": {"type": "http", "scheme": "bearer"},
        "apiKey": {"type": "apiKey", "in": "header", "name": "X-API-Key", "description": "The key's secret"},
    }
    return {
        "openapi": "3.0.3",
        "info": {"title": TITLE, "version": "1.2.0", "description": interface.SOURCE},
        "paths": paths,
        "security": [{name: []} for name in schemes],
        "components": {
            "schemas": interface.SCHEMAS,
            "parameters": PARAMETERS | {name: PARAMETERS[name] | {"example": one} for name, one in _VALUES.items()},
            "securitySchemes": schemes,
        },
    }


def _content(schema: Json, example: object = None) -> Json:
    return {"content": {"application/json": {"schema": schema} | ({"example": example} if example else {})}}


def _errors() -> Json:
    error = _content(schema_reference("errorObject"))
    return {status: {"description": meaning, **error} for status, meaning in _ERRORS.items()}


def _operation(name: str, endpoint: GsmaEndpoint) -> Json:
    # A decision about a transaction takes effect immediately, so it returns 204, which the specification allows.
    status = 204 if name == "transactionsTransactionReferencePATCH" else endpoint.status
    operation: Json = {
        "operationId": name,
        "tags": [endpoint.tag],
        "summary": handler_of(endpoint).__doc__,
        "parameters": [{"$ref": f"#/components/parameters/{parameter}"} for parameter in endpoint.parameters],
        "responses": {str(status): _answer(endpoint, status), **_errors()},
    }
    if endpoint.request:
        body = _content(schema_reference(endpoint.request), _BODIES.get(endpoint.request))
        operation["requestBody"] = {"required": True, **body}
    if status == 202:
        outcome = _content({"anyOf": [schema_reference(endpoint.callback), schema_reference("requestStateObject")]})
        received = {"description": "Received. After any other status, the callback is retried"}
        put = {"requestBody": outcome, "responses": {"2XX": received}}
        operation["callbacks"] = {"ended": {"{$request.header.X-Callback-URL}": {"put": put}}}
    if is_public(endpoint):
        operation["security"] = []
    return operation


def _answer(endpoint: GsmaEndpoint, status: int) -> Json:
    answer, schema = {"description": _ANSWERS[status]}, endpoint.response
    if schema is None or status == 204:
        return answer
    if "limit" not in endpoint.parameters:
        return answer | _content(schema)
    # The specification gives the lists of bill payments and of codes the schema of one item.
    return {**answer, **_content({"type": "array", "items": schema.get("items", schema)}), "headers": _COUNTS}


def _token_operation() -> Json:
    grant = {"type": "string", "enum": ["client_credentials"]}
    form = {"type": "object", "required": ["grant_type"], "properties": {"grant_type": grant}}
    token = {"access_token": {"type": "string"}, "token_type": {"type": "string"}, "expires_in": {"type": "integer"}}
    answer = {"description": "expires_in is in seconds", **_content({"type": "object", "properties": token})}
    return {
        "operationId": "accessTokenPOST",
        "tags": ["Access"],
        "summary": "Get a Bearer token for the key's ID and secret",
        "security": [{"basic": []}],
        "requestBody": {"required": True, "content": {"application/x-www-form-urlencoded": {"schema": form}}},
        "responses": {"200": answer, **_errors()},
    }
