"""What this dialect keeps in an operation, so that any edge can answer about it at any later time."""

from __future__ import annotations

from typing import Any, Literal

import msgspec
from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.dialects.gsma.interface import NAME, Json

Resource = Literal["transaction", "quotation", "batch", "account", "mandate", "link", "code", "bill_payment"]
# A code pays, an ID number with a date of birth resets a PIN, and fees are the tariff's to say.
_NOT_KEPT = frozenset(("oneTimeCode", "idNumber", "dateOfBirth", "fees"))
_WITH_PERSONS = frozenset(("senderKyc", "recipientKyc", "identity", "identityKyc", "idDocument"))


class GsmaContext(msgspec.Struct, array_like=True, frozen=True):
    """It is stored as an array, so new members go to the end and have defaults."""

    version: int = 1
    resource: Resource = "transaction"
    echo: Json = {}  # the request's body
    account: str = ""  # of the request's path, as key@value$key@value
    reference: str = ""  # of the object, where that is not the operation's own
    is_patch: bool = False


_decode = msgspec.json.Decoder(GsmaContext).decode


def context_of(holder: Operation | Consent) -> GsmaContext:
    """An empty one for what was made in another dialect, or on a phone."""
    return _decode(holder.context) if holder.dialect == NAME and holder.context else GsmaContext()


def echo_of(value: Any) -> Any:
    if type(value) is list:
        return [echo_of(item) for item in value]
    return {
        name: echo_of(member) if name in _WITH_PERSONS else member
        for name, member in value.items()
        if name not in _NOT_KEPT
    }
