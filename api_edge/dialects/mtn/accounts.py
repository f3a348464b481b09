"""Handles MTN's account queries: the key's balance, and an account holder's status and name."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import ACCOUNT_STATUS_OPEN, GetAccountRequest, GetAccountResponse
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.mtn.parsing import own_account, party_in
from api_edge.fields import Fields
from api_edge.request import Request, raise_refusal


async def balance(request: Request) -> Response:
    own = own_account(request, request.params.get("currency", ""))
    party = Party(kind=own.kind, number=own.number)
    answer = await request.client.business_account(
        GetAccountRequest(credential=request.credential, account=party, currency=own.currency, needs_balance=True)
    )
    raise_refusal(answer)
    available = amount_text(answer.account.balance.available_minor, own.currency)
    return json_response(200, {"availableBalance": available, "currency": own.currency})


async def is_active(request: Request) -> Response:
    answer = await _holder(request)
    if answer.refusal.reason != REASON_NOT_FOUND:
        raise_refusal(answer)
    return json_response(200, {"result": answer.account.status == ACCOUNT_STATUS_OPEN})


async def basic_info(request: Request) -> Response:
    answer = await _holder(request)
    raise_refusal(answer)
    given_name, _, family_name = answer.account.name.partition(" ")
    return json_response(200, {"name": answer.account.name, "given_name": given_name, "family_name": family_name})


async def _holder(request: Request) -> GetAccountResponse:
    party = party_in(Fields(request.params), "accountHolderId")
    return await request.client.business_account(GetAccountRequest(credential=request.credential, account=party))
