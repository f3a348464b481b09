"""Builds the GSMA dialect's OpenAPI document, with examples that work in the sandbox."""

from __future__ import annotations

from api_edge.dialects.gsma.call import COUNT_IS_CUT
from api_edge.dialects.gsma.interface import (
    ENDPOINTS,
    PARAMETERS,
    SCHEMAS,
    SOURCE,
    GsmaEndpoint,
    Json,
    schema_reference,
)
from api_edge.dialects.gsma.routes import TOKEN_PATH, handler_of, is_public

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
_COUNTS = {
    f"X-Records-{which}-Count": {"required": True, "schema": {"type": "integer"}} for which in ("Available", "Returned")
} | {
    COUNT_IS_CUT: {
        "description": "Counting stopped early, so more records may be available",
        "schema": {"type": "boolean"},
    }
}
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


def document() -> Json:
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
        "info": {"title": TITLE, "version": "1.2.0", "description": SOURCE},
        "paths": paths,
        "security": [{name: []} for name in schemes],
        "components": {
            "schemas": SCHEMAS,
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
        put = {
            "requestBody": outcome,
            "responses": {"2XX": {"description": "Received. After any other status, the callback is retried"}},
        }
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
