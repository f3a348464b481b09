"""Lets a business list and cancel its mandates, links and authorisation codes."""

from __future__ import annotations

import uuid
from typing import Any

from kibubu.business.v1.accounts_pb2 import CancelConsentRequest, Consent, ListBusinessConsentsRequest
from kibubu.consents.v1.consents_pb2 import ConsentKind, ConsentState

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import time_text
from api_edge.own.approvals import described_party
from api_edge.own.openapi import Endpoint
from api_edge.request import Request, raise_refusal

_KINDS = {name.removeprefix("CONSENT_KIND_").lower(): kind for name, kind in ConsentKind.items() if kind}
_STATES = {name.removeprefix("CONSENT_STATE_").lower(): state for name, state in ConsentState.items() if state}
_KIND_NAMES = {kind: name for name, kind in _KINDS.items()}
_STATE_NAMES = {state: name for name, state in _STATES.items()}


async def list_consents(request: Request) -> Response:
    query = request.query()
    state = query.choice("state", _STATES, "")
    page = await request.client.business_consents(
        ListBusinessConsentsRequest(
            credential=request.credential,
            kind=_KINDS.get(query.choice("kind", _KINDS, ""), ConsentKind.CONSENT_KIND_UNSPECIFIED),
            states=[_STATES[state]] if state else [],
            page_token=query.text("page_token", ""),
        )
    )
    raise_refusal(page)
    more = {"next_page_token": page.next_page_token} if page.next_page_token else {}
    return json_response(200, {"consents": [_described(one) for one in page.consents], **more})


async def cancel_consent(request: Request) -> Response:
    answer = await request.client.cancel_consent(
        CancelConsentRequest(credential=request.credential, consent_id=request.params["id"])
    )
    raise_refusal(answer)
    return json_response(200, _described(answer.consent))


def _described(consent: Consent) -> dict[str, Any]:
    """Return a consent as a JSON object, omitting empty members."""
    terms = consent.terms
    allows = {"pull": terms.may_pull, "push": terms.may_push, "read": terms.may_read}
    described = {
        "id": str(uuid.UUID(consent.consent_id)),
        "kind": _KIND_NAMES.get(consent.kind),
        "state": _STATE_NAMES.get(consent.state),
        "customer": described_party(consent.account),
        "payee": described_party(consent.payee),
        "allows": [name for name, is_allowed in allows.items() if is_allowed],
        "amount_max": terms.amount_max_minor and amount_text(terms.amount_max_minor, consent.currency),
        "currency": consent.currency,
        "every_days": terms.frequency.days,
        "every_months": terms.frequency.months,
        "payments": consent.payments,
        "payments_max": terms.payments_max,
        "start_date": terms.start_date,
        "end_date": terms.end_date,
        "create_time": time_text(consent.create_time_ns),
    }
    return {name: value for name, value in described.items() if value}


_TAG = "Mandates, links and codes"
_EXAMPLE = {
    "id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33",
    "kind": "mandate",
    "state": "active",
    "customer": {"kind": "msisdn", "number": "254712000002", "name": "Otieno"},
    "payee": {"kind": "till", "number": "123456", "name": "Mama Mboga"},
    "allows": ["pull"],
    "amount_max": "500.00",
    "currency": "KES",
    "every_months": 1,
    "start_date": "2027-01-31",
    "create_time": "2027-01-31T09:30:00.000Z",
}
ENDPOINTS = (
    Endpoint(
        Route("GET", "/consents", "listConsents", list_consents),
        _TAG,
        "List the mandates, links and codes of all customers; next_page_token is set if there are more",
        answer={"consents": [_EXAMPLE], "next_page_token": "1042/1/3"},
        query={
            "kind": f"One of {', '.join(_KINDS)}.",
            "state": f"One of {', '.join(_STATES)}.",
            "page_token": "The next_page_token of the previous page.",
        },
    ),
    Endpoint(
        Route("POST", "/consents/{id}/cancel", "cancelConsent", cancel_consent),
        _TAG,
        "Cancel a mandate, link or code permanently",
        answer=_EXAMPLE | {"state": "cancelled"},
    ),
)
