"""Implements GSMA authorisation codes. A code allows one payment that the customer has approved in advance."""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import AskConsent, Consent, ListConsentsRequest
from kibubu.business.v1.common_pb2 import Party
from kibubu.consents.v1 import consents_pb2 as pb

from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.gsma.call import Call, list_response
from api_edge.dialects.gsma.errors import refused
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.readers import named_reader, reader
from api_edge.dialects.gsma.resources.consents import ConsentResource, consent_object, consent_reference
from api_edge.dialects.gsma.values import minor_of, non_empty, party_of
from api_edge.request import raise_refusal

_CODE = ConsentResource("code", pb.CONSENT_KIND_CODE, "authorisationCode")
_STATES = {
    "active": (pb.CONSENT_STATE_ACTIVE, pb.CONSENT_STATE_WAITING),
    "expired": (pb.CONSENT_STATE_EXPIRED, pb.CONSENT_STATE_USED_UP),
    "cancelled": (pb.CONSENT_STATE_CANCELLED, pb.CONSENT_STATE_DECLINED, pb.CONSENT_STATE_PAUSED),
}
_STATE_NAMES = {state: name for name, states in _STATES.items() for state in states}
_REDEEMERS = {"withdrawal": ("agent",), "merchantpay": ("till", "paybill"), "billpay": ("paybill",)}
_NOT_OFFERED = {  # refused rather than ignored, because a caller who sets these would rely on them
    "holdFundsIndicator": "must be false: no money is held for a code",
    "redemptionChannels": "must be empty: limit a code by accounts or transaction types",
}
_CHANGES = {"codeState": reader({"enum": ["cancelled"]})}


async def create_code(call: Call) -> Response:
    """Ask a customer for an authorisation code"""
    return await _CODE.ask(call, _ask)


async def get_code(call: Call) -> Response:
    """Get an authorisation code, by the code itself or by its objectReference"""
    return json_response(200, code_object(await _CODE.read(call)))


async def update_code(call: Call) -> Response:
    """Cancel an authorisation code by setting its codeState to cancelled"""
    return await _CODE.change(call, call.changes(_CHANGES)["codeState"], {})


async def list_codes(call: Call) -> Response:
    """List the codes that this business has requested from an account, newest first"""
    query = ListConsentsRequest(
        credential=call.request.credential, account=call.party, kind=_CODE.kind, window=call.window
    )
    if "codeState" in call.parameters:
        query.states.extend(_STATES[named_reader("codeState")(call.parameters["codeState"], "codeState")])
    response = await call.request.client.consents(query)
    raise_refusal(response)
    return list_response([code_object(consent) for consent in response.consents], response)


def _ask(body: Json) -> AskConsent:
    for member, rule in _NOT_OFFERED.items():
        if body.get(member):
            raise refused(common.REASON_NOT_ALLOWED, member, rule)
    terms = pb.Terms(
        amount_max_minor=minor_of(body),
        is_amount_exact="amount" in body and body.get("amountType") != "maximum",
        lifetime_s=body.get("codeLifetime", 0),
    )
    return AskConsent(terms=terms, redeemers=_redeemers(body))


def _redeemers(body: Json) -> list[Party]:
    """Return who may redeem the code: the named accounts, or else the account kinds of the named transaction types.

    Named accounts take precedence, because the payee's kind of account determines the transaction type.
    """
    if accounts := body.get("redemptionAccountIdentifiers"):
        return [party_of([one], "redemptionAccountIdentifiers") for one in accounts]
    types = [one["transactionType"] for one in body.get("redemptionTransactionTypes", ())]
    kinds = sorted({kind for name in types for kind in _REDEEMERS.get(name, ())})
    if types and not kinds:
        raise refused(common.REASON_NOT_ALLOWED, "redemptionTransactionTypes", f"must have {' or '.join(_REDEEMERS)}")
    return [Party(kind=kind) for kind in kinds]


def code_object(consent: Consent) -> Json:
    """Build the GSMA authorisation code object, omitting restrictions that the ledger does not enforce, such as
    channels.
    """
    code = consent_object(consent)
    code.pop("redemptionChannels", None)
    if code.get("redemptionAccountIdentifiers"):
        code.pop("redemptionTransactionTypes", None)
    return code | {
        "authorisationCode": consent.code or consent_reference(consent),
        "codeState": _STATE_NAMES.get(consent.state, "cancelled"),
        "holdFundsIndicator": False,
        **non_empty(codeLifetime=consent.terms.lifetime_s, currency=consent.currency),
    }
