"""Creates a route for each operation of the GSMA specification. Requests are validated before they reach a handler."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from api_edge.dialect_interface import Response, Route
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.interface import ENDPOINTS, PARAMETERS, GsmaEndpoint
from api_edge.dialects.gsma.readers import named_reader, reader
from api_edge.dialects.gsma.resources import (
    accounts,
    batches,
    bills,
    codes,
    links,
    mandates,
    quotations,
    statements,
    supporting,
    transactions,
)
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
    "POST /quotations": quotations.create_quotation,
    "GET /quotations/*": quotations.get_quotation,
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
    "POST /accounts/*/debitmandates": mandates.create_mandate,
    "GET /accounts/*/debitmandates/*": mandates.get_mandate,
    "PATCH /accounts/*/debitmandates/*": mandates.update_mandate,
    "POST /accounts/*/links": links.create_link,
    "GET /accounts/*/links/*": links.get_link,
    "PATCH /accounts/*/links/*": links.update_link,
    "POST /accounts/*/authorisationcodes": codes.create_code,
    "GET /accounts/*/authorisationcodes": codes.list_codes,
    "GET /accounts/*/authorisationcodes/*": codes.get_code,
    "PATCH /accounts/*/authorisationcodes/*": codes.update_code,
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
