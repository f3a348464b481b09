"""Implements GSMA debit mandates, account links and authorisation codes. The nodes treat each as a consent.

A mandate allows a business to collect payments. A link connects a customer's account to an account of the business.
A code allows one payment that the customer has approved in advance.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import AskConsent, Consent
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Order
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1.consents_pb2 import Frequency

from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.call import Call, list_response
from api_edge.dialects.gsma.interface import SCHEMAS, Json
from api_edge.dialects.gsma.readers import named_reader, reader
from api_edge.dialects.gsma.states import GsmaContext, Resource, context_of, has_failed
from api_edge.fields import time_text
from api_edge.request import raise_refusal

_NEW_STATES = {
    "active": pb.CONSENT_STATE_ACTIVE,
    "inactive": pb.CONSENT_STATE_PAUSED,
    "cancelled": pb.CONSENT_STATE_CANCELLED,
}
_read_new_status = reader({"enum": list(_NEW_STATES)})  # adds `cancelled`, which the specification lacks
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
_MANDATE_TERMS = {"startDate": "start_date", "endDate": "end_date", "numberOfPayments": "payments_max"}
_MANDATE_CHANGES = {
    "mandateStatus": _read_new_status,
    **{name: named_reader(name) for name in ("frequencyType", *_MANDATE_TERMS)},
}
_LINK_CHANGES = {"mode": named_reader("mode"), "status": _read_new_status}
_CODE_STATES = {
    "active": (pb.CONSENT_STATE_ACTIVE, pb.CONSENT_STATE_WAITING),
    "expired": (pb.CONSENT_STATE_EXPIRED, pb.CONSENT_STATE_USED_UP),
    "cancelled": (pb.CONSENT_STATE_CANCELLED, pb.CONSENT_STATE_DECLINED, pb.CONSENT_STATE_PAUSED),
}
_CODE_STATE_NAMES = {state: name for name, states in _CODE_STATES.items() for state in states}
_REDEEMERS = {"withdrawal": ("agent",), "merchantpay": ("till", "paybill"), "billpay": ("paybill",)}
_NOT_OFFERED = {  # refused rather than ignored, because a caller who sets these would rely on them
    "holdFundsIndicator": "must be false: no money is held for a code",
    "redemptionChannels": "must be empty: limit a code by accounts or transaction types",
}
_CODE_CHANGES = {"codeState": reader({"enum": ["cancelled"]})}


class ConsentResource(NamedTuple):
    resource: Resource
    kind: pb.ConsentKind.ValueType
    parameter: str  # the path parameter that holds the reference

    async def ask(self, call: Call, translate: Callable[[Json], AskConsent]) -> Response:
        def order() -> Order:
            ask = translate(call.body)
            ask.MergeFrom(AskConsent(kind=self.kind, account=call.party, currency=call.body.get("currency")))
            return Order(ask_consent=ask)

        await call.require_account()
        return await call.accept(GsmaContext(resource=self.resource, echo=call.body, account=call.account_id), order)

    async def read(self, call: Call) -> Consent:
        """Fetch the consent that the path refers to.

        If its request was refused before the customer was asked, the result has no state and contains only the caller's
        original request.
        """
        reference = call.parameters[self.parameter]
        query = accounts_pb2.GetConsentRequest(credential=call.request.credential, account=call.party)
        if formats.operation_id_of(reference):
            query.consent_id = reference
        elif self.kind == pb.CONSENT_KIND_CODE:
            query.code = reference
        else:
            raise formats.unknown(self.parameter)
        response = await call.request.client.consent(query)
        if response.consent.kind == self.kind:
            return response.consent
        if response.refusal.reason != common.REASON_NOT_FOUND:
            raise_refusal(response)
        operation = await call.operation(self.parameter, self.resource)
        if not has_failed(operation) or context_of(operation).account != call.account_id:
            raise formats.unknown(self.parameter)
        return Consent(
            consent_id=operation.operation_id.hex(),
            dialect=operation.dialect,
            context=operation.context,
            create_time_ns=operation.create_time_ns,
        )

    async def change(self, call: Call, status: str, terms: Json) -> Response:
        consent = await self.read(call)
        change = accounts_pb2.ChangeConsent(
            account=call.party,
            consent_id=consent.consent_id,
            state=_NEW_STATES.get(status, pb.CONSENT_STATE_UNSPECIFIED),
            terms=pb.Terms(**terms),
            changed_terms=terms,
        )
        context = GsmaContext(
            resource=self.resource, account=call.account_id, reference=_consent_reference(consent), is_patch=True
        )
        return await call.accept(context, lambda: Order(change_consent=change))


def _consent_reference(consent: Consent) -> str:
    return formats.reference_of(bytes.fromhex(consent.consent_id))


def _activity_of(consent: Consent) -> str:
    return "active" if consent.state == pb.CONSENT_STATE_ACTIVE else "inactive"


def _consent_object(consent: Consent) -> Json:
    """Build the members that all consent objects share. customData reports the exact state, because the specification's
    states cannot distinguish a pending consent from a declined one.
    """
    echo = context_of(consent).echo
    state = pb.ConsentState.Name(consent.state).removeprefix("CONSENT_STATE_") if consent.state else "refused"
    custom_data = [*echo.get("customData", ()), *formats.pairs(consentState=state.lower())]
    return echo | {
        "customData": custom_data[: SCHEMAS["customDataArray"]["maxItems"]],
        "creationDate": time_text(consent.create_time_ns),
        "modificationDate": time_text(consent.update_time_ns or consent.create_time_ns),
    }


_MANDATE = ConsentResource("mandate", pb.CONSENT_KIND_MANDATE, "debitMandateReference")


async def create_mandate(call: Call) -> Response:
    """Ask a customer for a debit mandate"""
    return await _MANDATE.ask(call, _ask_mandate)


async def get_mandate(call: Call) -> Response:
    """Get a debit mandate"""
    return json_response(200, mandate_object(await _MANDATE.read(call)))


async def update_mandate(call: Call) -> Response:
    """Change mandateStatus, startDate, endDate, frequencyType or numberOfPayments"""
    changes = call.changes(_MANDATE_CHANGES)
    return await _MANDATE.change(call, changes.get("mandateStatus", ""), _mandate_terms(changes))


def _ask_mandate(body: Json) -> AskConsent:
    return AskConsent(
        payee=formats.party_of(body.get("payee", ()), "payee"),
        terms=pb.Terms(amount_max_minor=formats.minor_of(body, "amountLimit"), **_mandate_terms(body)),
        is_paused=body.get("mandateStatus") == "inactive",
    )


def _mandate_terms(members: Json) -> Json:
    terms = {term: members[name] for name, term in _MANDATE_TERMS.items() if name in members}
    return terms | ({"frequency": FREQUENCIES[members["frequencyType"]]} if "frequencyType" in members else {})


def mandate_object(consent: Consent) -> Json:
    mandate = _consent_object(consent)
    if consent.state:
        names = [name for name, frequency in FREQUENCIES.items() if frequency == consent.terms.frequency]
        if names and mandate.get("frequencyType") not in names:
            mandate["frequencyType"] = names[0]
        mandate.setdefault("payee", formats.identifiers_of(consent.payee))
        mandate.pop("numberOfPayments", None)  # a change may have removed the limit
        mandate |= non_empty(
            currency=consent.currency, **{n: getattr(consent.terms, t) for n, t in _MANDATE_TERMS.items()}
        )
    return mandate | {"mandateReference": _consent_reference(consent), "mandateStatus": _activity_of(consent)}


_LINK = ConsentResource("link", pb.CONSENT_KIND_LINK, "linkReference")


async def create_link(call: Call) -> Response:
    """Ask a customer to link an account"""
    return await _LINK.ask(call, _ask_link)


async def get_link(call: Call) -> Response:
    """Get a link"""
    return json_response(200, link_object(await _LINK.read(call)))


async def update_link(call: Call) -> Response:
    """Change a link's mode or status"""
    changes = call.changes(_LINK_CHANGES)
    return await _LINK.change(
        call, changes.get("status", ""), _link_terms(changes["mode"]) if "mode" in changes else {}
    )


def _ask_link(body: Json) -> AskConsent:
    """Build the order for a link.

    A source outside Kibubu, such as a bank account, settles through the key's first account.
    """
    source = body["sourceAccountIdentifiers"]
    return AskConsent(
        payee=formats.party_of(source if formats.names_an_account_here(source) else (), "sourceAccountIdentifiers"),
        terms=pb.Terms(
            may_read=formats.value_of(body.get("customData", ()), "access") == "read", **_link_terms(body["mode"])
        ),
        is_paused=body["status"] == "inactive",
    )


def _link_terms(mode: str) -> Json:
    return {"may_pull": mode != "push", "may_push": mode != "pull"}


def link_object(consent: Consent) -> Json:
    link: Json = {"sourceAccountIdentifiers": formats.identifiers_of(consent.payee)} | _consent_object(consent)
    if consent.state:
        link["mode"] = ("both" if consent.terms.may_push else "pull") if consent.terms.may_pull else "push"
    return link | {"linkReference": _consent_reference(consent), "status": _activity_of(consent)}


_CODE = ConsentResource("code", pb.CONSENT_KIND_CODE, "authorisationCode")


async def create_code(call: Call) -> Response:
    """Ask a customer for an authorisation code"""
    return await _CODE.ask(call, _ask_code)


async def get_code(call: Call) -> Response:
    """Get an authorisation code, by the code itself or by its objectReference"""
    return json_response(200, code_object(await _CODE.read(call)))


async def update_code(call: Call) -> Response:
    """Cancel an authorisation code by setting its codeState to cancelled"""
    return await _CODE.change(call, call.changes(_CODE_CHANGES)["codeState"], {})


async def list_codes(call: Call) -> Response:
    """List the codes that this business has requested from an account, newest first"""
    query = accounts_pb2.ListConsentsRequest(
        credential=call.request.credential, account=call.party, kind=_CODE.kind, window=call.window
    )
    if "codeState" in call.parameters:
        query.states.extend(_CODE_STATES[named_reader("codeState")(call.parameters["codeState"], "codeState")])
    response = raise_refusal(await call.request.client.consents(query))
    return list_response([code_object(consent) for consent in response.consents], response)


def _ask_code(body: Json) -> AskConsent:
    for member, rule in _NOT_OFFERED.items():
        if body.get(member):
            raise formats.refused(common.REASON_NOT_ALLOWED, member, rule)
    terms = pb.Terms(
        amount_max_minor=formats.minor_of(body),
        is_amount_exact="amount" in body and body.get("amountType") != "maximum",
        lifetime_s=body.get("codeLifetime", 0),
    )
    return AskConsent(terms=terms, redeemers=_redeemers(body))


def _redeemers(body: Json) -> list[Party]:
    """Return who may redeem the code: the named accounts, or else the account kinds of the named transaction types.

    Named accounts take precedence, because the payee's kind of account determines the transaction type.
    """
    if accounts := body.get("redemptionAccountIdentifiers"):
        return [formats.party_of([one], "redemptionAccountIdentifiers") for one in accounts]
    types = [one["transactionType"] for one in body.get("redemptionTransactionTypes", ())]
    kinds = sorted({kind for name in types for kind in _REDEEMERS.get(name, ())})
    if types and not kinds:
        raise formats.refused(
            common.REASON_NOT_ALLOWED, "redemptionTransactionTypes", f"must have {' or '.join(_REDEEMERS)}"
        )
    return [Party(kind=kind) for kind in kinds]


def code_object(consent: Consent) -> Json:
    """Build the GSMA authorisation code object, omitting restrictions that the ledger does not enforce, such as
    channels.
    """
    code = _consent_object(consent)
    code.pop("redemptionChannels", None)
    if code.get("redemptionAccountIdentifiers"):
        code.pop("redemptionTransactionTypes", None)
    return code | {
        "authorisationCode": consent.code or _consent_reference(consent),
        "codeState": _CODE_STATE_NAMES.get(consent.state, "cancelled"),
        "holdFundsIndicator": False,
        **non_empty(codeLifetime=consent.terms.lifetime_s, currency=consent.currency),
    }
