"""Defines the GSMA data stored with an operation, and builds the operation's request state, reference and link.

Any edge can build responses about an operation from the stored data.
"""

from __future__ import annotations

import json
from typing import Any, Literal
from urllib.parse import quote

import msgspec
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.operations_pb2 import NamedParty, Operation, PersonalContext

from api_edge.dialects.gsma.formats import ERROR_FIELDS, TEXT_CHARACTERS_MAX, error_object, reference_of, value_of
from api_edge.dialects.gsma.interface import NAME, Json
from api_edge.fields import time_text

Resource = Literal["transaction", "quotation", "batch", "account", "mandate", "link", "code", "bill_payment"]
# These are never stored: a code can be spent, an ID number and date of birth can reset a PIN, and the tariff sets fees.
_NOT_KEPT = frozenset(("oneTimeCode", "idNumber", "dateOfBirth", "fees"))
_WITH_PERSONS = frozenset(("senderKyc", "recipientKyc", "identity", "identityKyc", "idDocument"))
_OF_PAYER, _OF_PAYEE = ("senderKyc",), ("recipientKyc", "identity")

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


class GsmaContext(msgspec.Struct, array_like=True, frozen=True):
    """The GSMA request details of an operation. It is stored as an array, so add new fields last, with defaults."""

    version: int = 1
    resource: Resource = "transaction"
    echo: Json = {}  # the request's body
    account: str = ""  # the account in the request's path, as key@value$key@value
    reference: str = ""  # the object's reference, if it differs from the operation's ID
    is_patch: bool = False


_decode = msgspec.json.Decoder(GsmaContext).decode


def context_of(holder: Operation | Consent) -> GsmaContext:
    """Decode the stored GSMA context. Returns an empty context for objects created in another dialect or on a phone."""
    context = _decode(holder.context) if holder.dialect == NAME and holder.context else GsmaContext()
    if holder.dialect != NAME or not isinstance(holder, Operation) or not holder.HasField("personal_context"):
        return context
    persons = holder.personal_context
    echo = context.echo | json.loads(persons.payer or "{}") | json.loads(persons.payee or "{}")
    return msgspec.structs.replace(context, echo=echo)


def without_persons(context: GsmaContext) -> tuple[GsmaContext, PersonalContext | None]:
    """Split off the members that describe people, which the node encrypts and can erase."""
    echo = context.echo
    if echo.keys().isdisjoint(_OF_PAYER + _OF_PAYEE):
        return context, None
    payer, payee = ({name: echo[name] for name in names if name in echo} for names in (_OF_PAYER, _OF_PAYEE))
    rest = {name: value for name, value in echo.items() if name not in payer and name not in payee}
    rest |= {"identity": [{}]} if "identity" in payee else {}  # marks a registration, also after an erasure
    persons = PersonalContext(payer=json.dumps(payer) if payer else "", payee=json.dumps(payee) if payee else "")
    return msgspec.structs.replace(context, echo=rest), persons


def named_parties(transactions: list[Json]) -> list[NamedParty]:
    """Return every form of the senders' and recipients' names, for sanctions screening."""
    found = []
    for row, transaction in enumerate(transactions):
        for member in ("senderKyc", "recipientKyc"):
            if member in transaction and (subject := transaction[member].get("subjectName")):
                joined = " ".join(filter(None, map(subject.get, ("firstName", "middleName", "lastName"))))
                names = dict.fromkeys((subject.get("fullName"), joined, subject.get("nativeName")))
                found += [NamedParty(name=one, is_sender=member == "senderKyc", row=row) for one in names if one]
    return found


def echo_of(value: Any) -> Any:
    if type(value) is list:
        return [echo_of(item) for item in value]
    return {
        name: echo_of(member) if name in _WITH_PERSONS else member
        for name, member in value.items()
        if name not in _NOT_KEPT
    }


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
    error = error_object(operation.refusal, operation.end_time_ns, ERROR_FIELDS | _OWN_FIELDS.get(context.resource, {}))
    parties = [*context.echo.get("debitParty", ()), *context.echo.get("creditParty", ())]
    if error["errorCode"] == "noMandateAuthority" and value_of(parties, "linkref"):
        error["errorCode"] = "linkViolation"
    return error


def dates_of(operation: Operation) -> Json:
    return {
        "creationDate": time_text(operation.create_time_ns),
        "modificationDate": time_text(operation.end_time_ns or operation.create_time_ns),
    }
