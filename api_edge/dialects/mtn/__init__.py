"""Implements MTN MoMo's collection, disbursement and remittance APIs, and lists their routes with examples.

The examples work in the sandbox. docs/integrate/mtn.md lists the differences from the original.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from api_edge.dialect_interface import Dialect, Route
from api_edge.dialects.mtn import accounts, payments
from api_edge.dialects.mtn.formats import refuse
from api_edge.own.openapi import Endpoint, openapi_document

ABOUT = (
    "MTN's API user is the key's ID, and MTN's API key is the key's secret. The result is sent with PUT to "
    "X-Callback-Url."
)
ERROR = {"code": "BAD_REQUEST", "message": "amount: is required"}
_UUID = "3f1c7c0e-5b0a-4c56-9d43-0c1f6f6a2b10"
_PHONE = {"partyIdType": "MSISDN", "partyId": "254700000001"}
_PAYMENT = {"amount": "150", "currency": "KES", "externalId": "order-1", "payerMessage": "", "payeeNote": ""}
_OUTCOME = {
    "status": "SUCCESSFUL", "financialTransactionId": "UAV0000000", "referenceId": _UUID, "operationId": "0" * 32,
    "reason": "", "reasonMessage": "",
}  # fmt: skip
_REFERENCE = {"X-Reference-Id": f"The idempotency key: a UUID that you generate, such as {_UUID}."}
_HEADERS = {
    **_REFERENCE,
    "X-Callback-Url": "The URL that receives the result.",
    "X-Target-Environment": "Any name. `sandbox` is refused unless this server is a sandbox.",
}
_SANDBOX_TAG = "Sandbox users"


def _payment(
    resource: str, read_order: payments.ReadOrder, summary: str, members: Mapping[str, object], versions: int = 1
) -> Iterator[Endpoint]:
    product, name = resource.split("/")
    tag, required = product.title(), ("X-Reference-Id", "amount", "currency", *members)
    create, read = partial(payments.create, resource, read_order), partial(payments.read, resource)
    for version in range(1, versions + 1):
        route = Route("POST", f"/{product}/v{version}_0/{name}", f"{product}_{name}_v{version}", create)
        yield Endpoint(
            route, tag, summary, None, {**_PAYMENT, **members}, headers=_HEADERS, status=202, required=required
        )
    route = Route("GET", f"/{product}/v1_0/{name}/{{referenceId}}", f"{product}_{name}_status", read)
    answer = {**_PAYMENT, "payer" if "payer" in members else "payee": _PHONE, **_OUTCOME}
    yield Endpoint(route, tag, "Get the request's status: PENDING, SUCCESSFUL or FAILED", answer)


def _product(product: str) -> Iterator[Endpoint]:
    tag = product.title()
    route = Route("POST", f"/{product}/token/", f"{product}_token", accounts.token, is_public=True)
    token = {"access_token": "", "token_type": "access_token", "expires_in": 3600}
    yield Endpoint(route, tag, "Get an access token, with the key's ID and secret as Basic authentication", token)
    holder = "accountholder/{accountHolderIdType}/{accountHolderId}"
    balance = {"availableBalance": "150.00", "currency": "KES"}
    names = {"name": "Sandbox Pays", "given_name": "Sandbox", "family_name": "Pays"}
    get_balance = "Get the account balance"
    for path, name, handler, summary, answer in (
        ("account/balance", "balance", accounts.balance, get_balance, balance),
        ("account/balance/{currency}", "balance_in", accounts.balance, f"{get_balance} in a currency", balance),
        (f"{holder}/active", "holder_active", accounts.is_active, "Check whether an account is open", {"result": True}),
        (f"{holder}/basicuserinfo", "holder_name", accounts.basic_info, "Get the name of an account's holder", names),
    ):
        route = Route("GET", f"/{product}/v1_0/{path}", f"{product}_{name}", handler)
        yield Endpoint(route, tag, summary, answer)


ENDPOINTS = (
    *_payment("collection/requesttopay", payments.request_to_pay, "Ask a customer to pay", {"payer": _PHONE}),
    *_payment("collection/requesttowithdraw", payments.request_to_withdraw, "Ask to withdraw", {"payer": _PHONE}, 2),
    *_product("collection"),
    *_payment("disbursement/transfer", payments.transfer, "Pay a customer or a business", {"payee": _PHONE}),
    *_payment("disbursement/deposit", payments.transfer, "Pay into an account", {"payee": _PHONE}, 2),
    *_payment("disbursement/refund", payments.refund, "Refund a request to pay", {"referenceIdToRefund": _UUID}, 2),
    *_product("disbursement"),
    *_payment("remittance/transfer", payments.remit, "Pay a customer at home or abroad", {"payee": _PHONE}),
    *_product("remittance"),
    Endpoint(
        Route("POST", accounts.USERS_PATH, "user_create", accounts.create_user), _SANDBOX_TAG, "Create an API user",
        None,
        {"providerCallbackHost": "127.0.0.1"}, headers=_REFERENCE, status=201,
        required=(*_REFERENCE, "providerCallbackHost"),
    ),
    Endpoint(
        Route("GET", f"{accounts.USERS_PATH}/{{referenceId}}", "user_read", accounts.read_user), _SANDBOX_TAG,
        "Get an API user",
        {"providerCallbackHost": "127.0.0.1", "targetEnvironment": "sandbox"},
    ),
    Endpoint(
        Route("POST", f"{accounts.USERS_PATH}/{{referenceId}}/apikey", "user_key", accounts.create_key), _SANDBOX_TAG,
        "Create a new API key for an API user", {"apiKey": ""}, status=201,
    ),
)  # fmt: skip


TITLE = "MTN MoMo"
DIALECT = Dialect(
    name="mtn",
    title=TITLE,
    routes=[endpoint.route for endpoint in ENDPOINTS],
    refuse=refuse,
    openapi=partial(openapi_document, ENDPOINTS, TITLE, ABOUT, ERROR),
    credential=accounts.credential,
    render_callback=payments.callback,
)
