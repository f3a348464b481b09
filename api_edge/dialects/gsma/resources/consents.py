"""Implements what GSMA mandates, links and authorisation codes share. The nodes treat each of them as a consent."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.operations_pb2 import Order
from kibubu.consents.v1 import consents_pb2 as consents

from api_edge.dialect_interface import Response
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.context import GsmaContext, Resource, context_of
from api_edge.dialects.gsma.errors import pairs, unknown
from api_edge.dialects.gsma.interface import SCHEMAS, Json
from api_edge.dialects.gsma.readers import reader
from api_edge.dialects.gsma.states import has_failed
from api_edge.dialects.gsma.times import time_text
from api_edge.dialects.gsma.values import operation_id_of, reference_of
from api_edge.request import raise_refusal

_NEW_STATES = {
    "active": consents.CONSENT_STATE_ACTIVE,
    "inactive": consents.CONSENT_STATE_PAUSED,
    "cancelled": consents.CONSENT_STATE_CANCELLED,
}
read_new_status = reader({"enum": list(_NEW_STATES)})  # adds `cancelled`, which the specification lacks


class ConsentResource(NamedTuple):
    resource: Resource
    kind: consents.ConsentKind.ValueType
    parameter: str  # the path parameter that holds the reference

    async def ask(self, call: Call, translate: Callable[[Json], pb.AskConsent]) -> Response:
        def order() -> Order:
            ask = translate(call.body)
            ask.MergeFrom(pb.AskConsent(kind=self.kind, account=call.party, currency=call.body.get("currency")))
            return Order(ask_consent=ask)

        await call.require_account()
        return await call.accept(GsmaContext(resource=self.resource, echo=call.body, account=call.account_id), order)

    async def read(self, call: Call) -> pb.Consent:
        """Fetch the consent that the path refers to.

        If its request was refused before the customer was asked, the result has no state and contains only the caller's
        original request.
        """
        reference = call.parameters[self.parameter]
        query = pb.GetConsentRequest(credential=call.request.credential, account=call.party)
        if operation_id_of(reference):
            query.consent_id = reference
        elif self.kind == consents.CONSENT_KIND_CODE:
            query.code = reference
        else:
            raise unknown(self.parameter)
        response = await call.request.client.consent(query)
        if response.consent.kind == self.kind:
            return response.consent
        if response.refusal.reason != common.REASON_NOT_FOUND:
            raise_refusal(response)
        operation = await call.operation(self.parameter, self.resource)
        if not has_failed(operation) or context_of(operation).account != call.account_id:
            raise unknown(self.parameter)
        return pb.Consent(
            consent_id=operation.operation_id.hex(),
            dialect=operation.dialect,
            context=operation.context,
            create_time_ns=operation.create_time_ns,
        )

    async def change(self, call: Call, status: str, terms: Json) -> Response:
        consent = await self.read(call)
        change = pb.ChangeConsent(
            account=call.party,
            consent_id=consent.consent_id,
            state=_NEW_STATES.get(status, consents.CONSENT_STATE_UNSPECIFIED),
            terms=consents.Terms(**terms),
            changed_terms=terms,
        )
        context = GsmaContext(
            resource=self.resource, account=call.account_id, reference=consent_reference(consent), is_patch=True
        )
        return await call.accept(context, lambda: Order(change_consent=change))


def consent_reference(consent: pb.Consent) -> str:
    return reference_of(bytes.fromhex(consent.consent_id))


def activity_of(consent: pb.Consent) -> str:
    return "active" if consent.state == consents.CONSENT_STATE_ACTIVE else "inactive"


def consent_object(consent: pb.Consent) -> Json:
    """Build the members that all consent objects share. customData reports the exact state, because the specification's
    states cannot distinguish a pending consent from a declined one.
    """
    echo = context_of(consent).echo
    state = consents.ConsentState.Name(consent.state).removeprefix("CONSENT_STATE_") if consent.state else "refused"
    custom_data = [*echo.get("customData", ()), *pairs(consentState=state.lower())]
    return echo | {
        "customData": custom_data[: SCHEMAS["customDataArray"]["maxItems"]],
        "creationDate": time_text(consent.create_time_ns),
        "modificationDate": time_text(consent.update_time_ns or consent.create_time_ns),
    }
