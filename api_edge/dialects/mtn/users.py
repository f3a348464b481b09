"""Issues MTN access tokens and manages the sandbox's API users.

In the sandbox, MTN's subscription key is an API key's secret, and an API user is a copy of that key.
"""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.operations_pb2 import Notice, Operation, Order

from api_edge.credentials import secret_credential, standard_credential
from api_edge.dialect_interface import Response, json_bytes, json_response
from api_edge.dialects.mtn.parsing import reference_id
from api_edge.dialects.mtn.payments import MtnContext, context_of, find
from api_edge.fields import Fields
from api_edge.request import Request

PATH = "/v1_0/apiuser"
_RESOURCE = "apiuser"


def credential(request: Request) -> Credential | None:
    subscription_key = request.header("Ocp-Apim-Subscription-Key") if PATH in request.path else ""
    return secret_credential(subscription_key) or standard_credential(request)


async def token(request: Request) -> Response:
    answer = await request.token()
    body = {"access_token": answer.token, "token_type": "access_token", "expires_in": answer.token_lifetime_s}
    return json_response(200, body)


async def create(request: Request) -> Response:
    request.require_sandbox()
    user = {"providerCallbackHost": request.fields().text("providerCallbackHost"), "targetEnvironment": "sandbox"}
    context = json_bytes(MtnContext(_RESOURCE, user))
    await request.submit(Order(notice=Notice()), reference_id(request), context=context, content=context)
    return Response(201, content_type="text/plain")


async def read(request: Request) -> Response:
    request.require_sandbox()
    return json_response(200, context_of(await _user(request)).echo)


async def create_key(request: Request) -> Response:
    sandbox, user = request.require_sandbox(), await _user(request)
    return json_response(201, {"apiKey": await sandbox.copy_key(request.key, user.idempotency_key, "referenceId")})


async def _user(request: Request) -> Operation:
    return await find(request, Fields(request.params), "referenceId", _RESOURCE)
