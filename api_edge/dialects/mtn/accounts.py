"""Handles MTN's access tokens, the sandbox's API users, and queries for a balance or an account holder.

In the sandbox, MTN's subscription key is an API key's secret, and an API user is a copy of that key.
"""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import ACCOUNT_STATUS_OPEN, GetAccountRequest, GetAccountResponse
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Credential, Party
from kibubu.business.v1.operations_pb2 import Notice, Operation, Order

from api_edge.amounts import amount_text
from api_edge.callers import secret_credential, standard_credential
from api_edge.dialect_interface import Response, json_bytes, json_response
from api_edge.dialects.mtn.formats import own_account, party_in, reference_id
from api_edge.dialects.mtn.payments import MtnContext, context_of, find
from api_edge.fields import Fields
from api_edge.request import Request, raise_refusal

USERS_PATH = "/v1_0/apiuser"
_RESOURCE = "apiuser"


async def balance(request: Request) -> Response:
    own = own_account(request, request.params.get("currency", ""))
    account = await request.account(Party(kind=own.kind, number=own.number), own.currency, needs_balance=True)
    available = amount_text(account.balance.available_minor, own.currency)
    return json_response(200, {"availableBalance": available, "currency": own.currency})


async def is_active(request: Request) -> Response:
    answer = await _holder(request)
    if answer.refusal.reason != REASON_NOT_FOUND:
        raise_refusal(answer)
    return json_response(200, {"result": answer.account.status == ACCOUNT_STATUS_OPEN})


async def basic_info(request: Request) -> Response:
    name = raise_refusal(await _holder(request)).account.name
    given_name, _, family_name = name.partition(" ")
    return json_response(200, {"name": name, "given_name": given_name, "family_name": family_name})


async def _holder(request: Request) -> GetAccountResponse:
    party = party_in(Fields(request.params), "accountHolderId")
    return await request.client.business_account(GetAccountRequest(credential=request.credential, account=party))


def credential(request: Request) -> Credential | None:
    subscription_key = request.header("Ocp-Apim-Subscription-Key") if USERS_PATH in request.path else ""
    return secret_credential(subscription_key) or standard_credential(request)


async def token(request: Request) -> Response:
    answer = await request.token()
    body = {"access_token": answer.token, "token_type": "access_token", "expires_in": answer.token_lifetime_s}
    return json_response(200, body)


async def create_user(request: Request) -> Response:
    request.require_sandbox()
    user = {"providerCallbackHost": request.fields().text("providerCallbackHost"), "targetEnvironment": "sandbox"}
    context = json_bytes(MtnContext(_RESOURCE, user))
    await request.submit(Order(notice=Notice()), reference_id(request), context=context, content=context)
    return Response(201, content_type="text/plain")


async def read_user(request: Request) -> Response:
    request.require_sandbox()
    return json_response(200, context_of(await _user(request)).echo)


async def create_key(request: Request) -> Response:
    sandbox, user = request.require_sandbox(), await _user(request)
    return json_response(201, {"apiKey": await sandbox.copy_key(request.key, user.idempotency_key, "referenceId")})


async def _user(request: Request) -> Operation:
    return await find(request, Fields(request.params), "referenceId", _RESOURCE)
