"""Implements GSMA debit mandates, with which a customer allows a business to collect payments."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import AskConsent, Consent
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1.consents_pb2 import Frequency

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
from api_edge.dialects.gsma.values import identifiers_of, minor_of, non_empty, party_of

_MANDATE = ConsentResource("mandate", pb.CONSENT_KIND_MANDATE, "debitMandateReference")
FREQUENCIES = {
    "weekly": Frequency(days=7),
    "fortnight": Frequency(days=14),
    "monthspecificdate": Frequency(months=1),
    "specificdaymonthly": Frequency(months=1),
    "twomonths": Frequency(months=2),
    "threemonths": Frequency(months=3),
    "fourmonths": Frequency(months=4),
    "sixmonths": Frequency(months=6),
    "yearly": Frequency(months=12),
    "lastdaymonth": Frequency(months=1, due_day=pb.DUE_DAY_LAST),
    "lastdaymonthworking": Frequency(months=1, due_day=pb.DUE_DAY_LAST_WORKING),
    **{
        f"last{day}": Frequency(months=1, due_day=pb.DueDay.Value(f"DUE_DAY_LAST_{day.upper()}"))
        for day in ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
    },
}
_TERMS = {"startDate": "start_date", "endDate": "end_date", "numberOfPayments": "payments_max"}
_CHANGES = {"mandateStatus": read_new_status, **{name: named_reader(name) for name in ("frequencyType", *_TERMS)}}


async def create_mandate(call: Call) -> Response:
    """Ask a customer for a debit mandate"""
    return await _MANDATE.ask(call, _ask)


async def get_mandate(call: Call) -> Response:
    """Get a debit mandate"""
    return json_response(200, mandate_object(await _MANDATE.read(call)))


async def update_mandate(call: Call) -> Response:
    """Change mandateStatus, startDate, endDate, frequencyType or numberOfPayments"""
    changes = call.changes(_CHANGES)
    return await _MANDATE.change(call, changes.get("mandateStatus", ""), _terms(changes))


def _ask(body: Json) -> AskConsent:
    return AskConsent(
        payee=party_of(body.get("payee", ()), "payee"),
        terms=pb.Terms(amount_max_minor=minor_of(body, "amountLimit"), **_terms(body)),
        is_paused=body.get("mandateStatus") == "inactive",
    )


def _terms(members: Json) -> Json:
    terms = {term: members[name] for name, term in _TERMS.items() if name in members}
    return terms | ({"frequency": FREQUENCIES[members["frequencyType"]]} if "frequencyType" in members else {})


def mandate_object(consent: Consent) -> Json:
    mandate = consent_object(consent)
    if consent.state:
        names = [name for name, frequency in FREQUENCIES.items() if frequency == consent.terms.frequency]
        if names and mandate.get("frequencyType") not in names:
            mandate["frequencyType"] = names[0]
        mandate.setdefault("payee", identifiers_of(consent.payee))
        mandate.pop("numberOfPayments", None)  # a change may have removed the limit
        mandate |= non_empty(currency=consent.currency, **{n: getattr(consent.terms, t) for n, t in _TERMS.items()})
    return mandate | {"mandateReference": consent_reference(consent), "mandateStatus": activity_of(consent)}
