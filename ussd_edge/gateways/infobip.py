"""This module implements the classic Infobip gateway.

A request is JSON with one input, sent by POST or PUT to /session/{id}/start, response or end. A GET of
/session/{id}/status asks whether the session is active.
"""

from __future__ import annotations

import re

from ussd_edge.gateways.fields import input_of, json_fields, json_reply, msisdn_of, session_of, tail_of_either
from ussd_edge.gateways.interface import Gateway, HttpCall, NoSuchPathError, OutgoingScreen, Phase, Reply, Step

NAME = "infobip"
_PATH = re.compile(r"/session/([^/]+)/(start|response|end|status)", re.ASCII)


def parse(call: HttpCall, service_code: str) -> Step:
    found = _PATH.fullmatch(call.path)
    if found is None:
        raise NoSuchPathError
    session_id = session_of({"session id": found[1]}, "session id")
    if call.method == "GET" and found[2] != "status":
        raise NoSuchPathError
    fields = {} if call.method == "GET" else json_fields(call.body)
    if found[2] == "status":
        return Step(Phase.STATUS, session_id)
    if found[2] == "end":
        return Step(Phase.END, session_id, ending="end")
    msisdn = msisdn_of(fields, "msisdn", call.currency)
    if found[2] == "response":
        return Step(Phase.INPUT, session_id, msisdn, input_of(fields, "text"))
    tail = tail_of_either(fields.get("text", ""), fields.get("shortCode", ""), service_code)
    return Step(Phase.BEGIN, session_id, msisdn, tail=tail)


def render(step: Step, showing: OutgoingScreen) -> Reply:
    if step.phase is Phase.STATUS:
        return json_reply({"sessionActive": not showing.ends, "responseExitCode": 200, "responseMessage": ""})
    if step.phase is Phase.END:
        return json_reply({"responseExitCode": 200, "responseMessage": ""})
    return json_reply(
        {"shouldClose": showing.ends, "ussdMenu": showing.text, "responseExitCode": 200, "responseMessage": ""}
    )


GATEWAY = Gateway(NAME, frozenset({"GET", "POST", "PUT"}), parse, render, asks_status=True)
