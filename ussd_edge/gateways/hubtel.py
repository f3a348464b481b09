"""This module implements the Hubtel gateway.

A request is JSON with one input. Hubtel returns ClientState with the next request, so the edge stores no path. The case
of its field names differs between its documentation and its requests.
"""

from __future__ import annotations

from kibubu_client.operator import current_operator
from ussd_edge.gateways.fields import (
    choice_of,
    input_of,
    json_fields,
    json_reply,
    msisdn_of,
    session_of,
    tail_of,
)  # fmt: skip
from ussd_edge.gateways.interface import (
    BadRequestError,
    Gateway,
    HttpCall,
    NoSuchPathError,
    OutgoingScreen,
    Phase,
    Reply,
    Step,
)
from ussd_edge.limits import TOKEN_CHARACTERS_MAX

NAME = "hubtel"
_SHORTCUTS = ("query", "favorite")  # they open the service like a dial, but their message need not be a code
_TYPES = {
    "initiation": Phase.BEGIN, "response": Phase.INPUT, "release": Phase.END, "timeout": Phase.END,
    **dict.fromkeys(_SHORTCUTS, Phase.BEGIN),
}  # fmt: skip


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    fields = json_fields(call.body, fold=True)
    phase: Phase = choice_of(fields, "type", _TYPES)
    session_id, msisdn = session_of(fields, "sessionid"), msisdn_of(fields, "mobile", call.currency)
    kind, echo = fields["type"].strip().lower(), {"SessionId": session_id}
    if phase is Phase.END:
        return Step(phase, session_id, msisdn, ending=kind, echo=echo)
    if kind in _SHORTCUTS:
        return Step(phase, session_id, msisdn, tail=tail_of(fields.get("message", ""), service_code) or (), echo=echo)
    typed = input_of(fields, "message")
    if phase is Phase.BEGIN:
        return Step(phase, session_id, msisdn, tail=tail_of(typed[0], service_code), echo=echo)
    token = fields.get("clientstate", "")
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise BadRequestError(f"clientstate: at most {TOKEN_CHARACTERS_MAX} characters")
    return Step(phase, session_id, msisdn, typed, token=token, echo=echo)


def render(step: Step, showing: OutgoingScreen) -> Reply:
    content = {
        **step.echo, "Type": "Release" if showing.ends else "Response", "Message": showing.text,
        "Label": current_operator().brand,
        "ClientState": showing.token, "DataType": "display" if showing.ends else "input", "FieldType": "text",
    }  # fmt: skip
    return json_reply(content)


GATEWAY = Gateway(NAME, frozenset({"POST"}), parse, render, carries_token=True, repeats_look_new=False)
