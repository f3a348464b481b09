"""This module implements the Korba and TxtGhana gateways.

A request is JSON with one input. `ussdServiceOp` 1 begins a session, 18 continues it, and 29 and above end it.
"""

from __future__ import annotations

from ussd_edge.gateways.fields import input_of, json_fields, json_reply, msisdn_of, operation_of, session_of, tail_of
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

NAME = "korba"
_BEGIN, _GO_ON, _ASK, _END = 1, 18, 2, 17
_ABORTS_FROM = 29


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    fields = json_fields(call.body)
    operation = operation_of(fields, "ussdServiceOp")
    session_id, msisdn = session_of(fields, "sessionID"), msisdn_of(fields, "msisdn", call.currency)
    if operation >= _ABORTS_FROM:
        return Step(Phase.END, session_id, msisdn, ending="abort")
    typed = input_of(fields, "ussdString")
    if operation == _BEGIN:
        return Step(Phase.BEGIN, session_id, msisdn, tail=tail_of(typed[0], service_code))
    if operation == _GO_ON:
        return Step(Phase.INPUT, session_id, msisdn, typed)
    raise BadRequestError(f"ussdServiceOp: must be {_BEGIN}, {_GO_ON}, or {_ABORTS_FROM} and above")


def render(step: Step, showing: OutgoingScreen) -> Reply:
    return json_reply({"message": showing.text, "ussdServiceOp": _END if showing.ends else _ASK})


GATEWAY = Gateway(NAME, frozenset({"POST"}), parse, render, screen_septets_max=160)
