"""A business's person is the holder of an API key. So the leader, not the console, decides which accounts are theirs,
what they may do, and what waits for a second person of their business."""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.keys_pb2_grpc import CredentialsServiceStub

from cluster.setup.people import secret_of
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.visit import Visit
from kibubu_client.phones import national

_HIDDEN_DIGITS, _LAST_DIGITS, _PHONE_DIGITS_MIN = 5, 3, 9


def credential_of(visit: Visit) -> Credential:
    return Credential(key_id=visit.login.member.person.key_id, secret=secret_of(visit.login.key))


def own_key(visit: Visit) -> Key:
    request = keys_pb2.CheckCredentialRequest(credential=credential_of(visit))
    key: Key = visit.ask(CredentialsServiceStub, "CheckCredential", request).key
    if not key.accounts or keys_pb2.RIGHT_READ not in key.rights:
        raise RefusedError(N_("Your access waits for approval, or was withdrawn. Ask the operator."), status=403)
    return key


def account_in_form(visit: Visit, key: Key) -> KeyAccount:
    """The first one, where none is named."""
    found = [one for one in key.accounts if visit.text("account") in ("", str(one.account_number))]
    if not found:
        raise RefusedError(N_("Choose one of the list."), field="account", status=404)
    return found[0]


def accepted(answer: Any) -> Any:
    """Of a response that may hold a refusal."""
    if answer.HasField("refusal"):
        raise RefusedError(N_("The ledger has refused it: {rule}."), rule=rule_of(answer.refusal))
    return answer


def rule_of(refusal: Any) -> str:
    return str(refusal.rule.replace("_", " ") or f"{refusal.field} {refusal.sentence}".strip()).rstrip(".")


def shortened(handle: str, letters: str) -> str:
    """07*****002: a shop needs to tell its customers apart, and not to call them."""
    if len(handle) < _PHONE_DIGITS_MIN or not handle.isdecimal():
        return handle if handle.isdecimal() else ""
    number = national(handle, letters)
    return number[: -_HIDDEN_DIGITS - _LAST_DIGITS] + "*" * _HIDDEN_DIGITS + number[-_LAST_DIGITS:]
