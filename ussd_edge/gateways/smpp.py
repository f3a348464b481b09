"""This module implements the gateway that the SMPP bridge (ussd_edge/smpp) calls for each deliver_sm.

A request is JSON with one input. `op` is SMPP 3.4's ussd_service_op (5.3.2.44). If the message centre sends no
`session`, the phone number identifies the session.
"""

from __future__ import annotations

from ussd_edge.gateways import fields
from ussd_edge.gateways.interface import BadRequestError, Gateway, HttpCall, OutgoingScreen, Phase, Step
from ussd_edge.http_response import Response

PSSR_INDICATION, USSR_CONFIRM, USSN_CONFIRM = 1, 18, 19
_VENDORS_FROM = 32  # the standard has no abort or time-out, so vendors number their own from here


def parse(call: HttpCall, service_code: str) -> Step:
    body = fields.json_fields(call.body)
    fields.needed(body, "op", "text", "code")
    session_id = fields.session_of(body, "session") if body.get("session", "") else ""
    msisdn, op = fields.msisdn_of(body, "msisdn", call.currency), fields.operation_of(body, "op")
    if op == USSN_CONFIRM or op >= _VENDORS_FROM:
        return Step(Phase.END, session_id, msisdn, ending="notified" if op == USSN_CONFIRM else "abort")
    if op == PSSR_INDICATION:
        return Step(
            Phase.BEGIN, session_id, msisdn, tail=fields.tail_of_either(body["text"], body["code"], service_code)
        )
    if op == USSR_CONFIRM:
        return Step(Phase.INPUT, session_id, msisdn, fields.input_of(body, "text"))
    raise BadRequestError(
        f"op: must be {PSSR_INDICATION}, {USSR_CONFIRM}, {USSN_CONFIRM}, or {_VENDORS_FROM} and above"
    )


def render(step: Step, screen: OutgoingScreen) -> Response:
    return fields.json_reply({"text": screen.text, "ends": screen.ends, "silent": step.phase is Phase.END})


GATEWAY = Gateway("smpp", parse, render, reuses_session_ids=True)
