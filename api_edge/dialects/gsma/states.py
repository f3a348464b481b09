"""Represents an operation as a GSMA request state, and builds the reference and link to the object that it creates."""

from __future__ import annotations

from urllib.parse import quote

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.dialects.gsma.context import GsmaContext, context_of
from api_edge.dialects.gsma.errors import FIELDS, TEXT_CHARACTERS_MAX, error_object
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.times import time_text
from api_edge.dialects.gsma.values import reference_of, value_of

POLL_LIMIT = 100  # advice to clients; only the key's rate limit is enforced
STATUSES = {pb.STATE_PENDING: "pending", pb.STATE_COMPLETED: "completed", pb.STATE_FAILED: "failed"}
_WAITS = {
    pb.WAIT_CUSTOMER: "The customer has not yet answered on the phone.",
    pb.WAIT_APPROVAL: "A second approver of the business must approve it.",
    pb.WAIT_RESERVED: "The money is reserved until a reviewer, or the receiver of a reversal, has decided.",
    pb.WAIT_PARTNER: "The money is reserved until the payee's institution confirms or refuses delivery.",
}
_LINKS = {
    "transaction": "/transactions/{reference}",
    "bill_payment": "/transactions/{reference}",
    "quotation": "/quotations/{reference}",
    "batch": "/batchtransactions/{reference}",
    "account": "/accounts/{reference}",
    "mandate": "/accounts/{account}/debitmandates/{reference}",
    "link": "/accounts/{account}/links/{reference}",
    "code": "/accounts/{account}/authorisationcodes/{reference}",
}
_OWN_FIELDS = {
    "quotation": {"amount_minor": "requestAmount", "currency": "requestCurrency"},
    "bill_payment": {
        "amount_minor": "amountPaid", "payer": "accountId", "payee": "accountId", "reference": "customerReference",
    },
    "account": {"status": "accountStatus"},
    "mandate": {
        "payee": "payee", "amount_max_minor": "amountLimit", "consent_id": "debitMandateReference",
        "state": "mandateStatus",
    },
    "link": {"payee": "sourceAccountIdentifiers", "consent_id": "linkReference", "state": "status"},
    "code": {
        "amount_max_minor": "amount", "consent_id": "authorisationCode", "code": "authorisationCode",
        "state": "codeState",
    },
}  # fmt: skip


def object_reference(operation: Operation, context: GsmaContext) -> str:
    """Return the operation's objectReference, which never changes.

    SDKs read a new account's phone number from the text after `msisdn@`. A registration that was refused immediately
    has no account, so its operation ID stands there instead.
    """
    if context.resource == "account" and not context.is_patch and operation.ended_at_once and has_failed(operation):
        return f"msisdn@{reference_of(operation.operation_id)}"
    return context.reference or reference_of(operation.operation_id)


def has_failed(operation: Operation) -> bool:
    return operation.state == pb.STATE_FAILED


def link_of(operation: Operation) -> str:
    context = context_of(operation)
    reference = object_reference(operation, context)
    return quote(_LINKS[context.resource].format(account=context.account, reference=reference), safe="/@$+")


def initial_state(operation: Operation, context: GsmaContext) -> Json:
    """Return the body of the 202 response.

    It contains only values that never change, so a retry gets identical bytes.
    """
    return {
        "serverCorrelationId": reference_of(operation.operation_id),
        "status": "pending",
        "notificationMethod": "callback" if operation.callback_url else "polling",
        "objectReference": object_reference(operation, context)[:TEXT_CHARACTERS_MAX],
        "pollLimit": POLL_LIMIT,
    }


def request_state(operation: Operation) -> Json:
    context = context_of(operation)
    state = initial_state(operation, context) | {"status": STATUSES[operation.state]}
    if has_failed(operation):
        state["error"] = _error(operation, context)
    elif operation.state == pb.STATE_PENDING and operation.wait in _WAITS:
        state["pendingReason"] = _WAITS[operation.wait]
        if operation.expire_time_ns:
            state["expiryTime"] = time_text(operation.expire_time_ns)
    return state


def _error(operation: Operation, context: GsmaContext) -> Json:
    error = error_object(operation.refusal, operation.end_time_ns, FIELDS | _OWN_FIELDS.get(context.resource, {}))
    parties = [*context.echo.get("debitParty", ()), *context.echo.get("creditParty", ())]
    if error["errorCode"] == "noMandateAuthority" and value_of(parties, "linkref"):
        error["errorCode"] = "linkViolation"
    return error


def dates_of(operation: Operation) -> Json:
    return {
        "creationDate": time_text(operation.create_time_ns),
        "modificationDate": time_text(operation.end_time_ns or operation.create_time_ns),
    }
