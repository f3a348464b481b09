"""Implements GSMA account links, which connect a customer's account to an account of the business."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import AskConsent, Consent
from kibubu.consents.v1 import consents_pb2 as pb

from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.readers import named_reader
from api_edge.dialects.gsma.resources.consents import (
    ConsentResource,
    activity_of,
    consent_object,
    consent_reference,
    read_new_status,
)
from api_edge.dialects.gsma.values import identifiers_of, names_an_account_here, party_of, value_of

_LINK = ConsentResource("link", pb.CONSENT_KIND_LINK, "linkReference")
_CHANGES = {"mode": named_reader("mode"), "status": read_new_status}


async def create_link(call: Call) -> Response:
    """Ask a customer to link an account"""
    return await _LINK.ask(call, _ask)


async def get_link(call: Call) -> Response:
    """Get a link"""
    return json_response(200, link_object(await _LINK.read(call)))


async def update_link(call: Call) -> Response:
    """Change a link's mode or status"""
    changes = call.changes(_CHANGES)
    return await _LINK.change(call, changes.get("status", ""), _terms(changes["mode"]) if "mode" in changes else {})


def _ask(body: Json) -> AskConsent:
    """Build the order for a link.

    A source outside Kibubu, such as a bank account, settles through the key's first account.
    """
    source = body["sourceAccountIdentifiers"]
    return AskConsent(
        payee=party_of(source if names_an_account_here(source) else (), "sourceAccountIdentifiers"),
        terms=pb.Terms(may_read=value_of(body.get("customData", ()), "access") == "read", **_terms(body["mode"])),
        is_paused=body["status"] == "inactive",
    )


def _terms(mode: str) -> Json:
    return {"may_pull": mode != "push", "may_push": mode != "pull"}


def link_object(consent: Consent) -> Json:
    link: Json = {"sourceAccountIdentifiers": identifiers_of(consent.payee)} | consent_object(consent)
    if consent.state:
        link["mode"] = ("both" if consent.terms.may_push else "pull") if consent.terms.may_pull else "push"
    return link | {"linkReference": consent_reference(consent), "status": activity_of(consent)}
