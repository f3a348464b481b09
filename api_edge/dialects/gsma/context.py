"""Defines the GSMA data stored with an operation, from which any edge can later build responses about it."""

from __future__ import annotations

import json
from typing import Any, Literal

import msgspec
from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.operations_pb2 import NamedParty, Operation, PersonalContext

from api_edge.dialects.gsma.interface import NAME, Json

Resource = Literal["transaction", "quotation", "batch", "account", "mandate", "link", "code", "bill_payment"]
# These are never stored: a code can be spent, an ID number and date of birth can reset a PIN, and the tariff sets fees.
_NOT_KEPT = frozenset(("oneTimeCode", "idNumber", "dateOfBirth", "fees"))
_WITH_PERSONS = frozenset(("senderKyc", "recipientKyc", "identity", "identityKyc", "idDocument"))
_OF_PAYER, _OF_PAYEE = ("senderKyc",), ("recipientKyc", "identity")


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
