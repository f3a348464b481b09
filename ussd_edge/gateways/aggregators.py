"""This module implements the gateways of the aggregators Hubtel, Arkesel, Nalo, Korba, TxtGhana and Infobip."""

from __future__ import annotations

import re

from kibubu_client.operator import current_operator
from ussd_edge.gateways import fields, interface
from ussd_edge.gateways.fields import input_of, json_fields, json_reply, msisdn_of, session_of, tail_of
from ussd_edge.gateways.interface import BadRequestError, Gateway, HttpCall, OutgoingScreen, Phase, Step
from ussd_edge.http_response import Response
from ussd_edge.limits import TOKEN_CHARACTERS_MAX


def parse_arkesel(call: HttpCall, service_code: str) -> Step:
    """Parse a request of Arkesel: JSON with one input, in which `newSession` marks the first."""
    body = json_fields(call.body)
    session_id, msisdn = session_of(body, "sessionID"), msisdn_of(body, "msisdn", call.currency)
    typed = input_of(body, "userData")
    echo = {"sessionID": session_id, "userID": body.get("userID", ""), "msisdn": body["msisdn"]}
    if fields.boolean_of(body, "newSession"):
        return Step(Phase.BEGIN, session_id, msisdn, tail=tail_of(typed[0], service_code), echo=echo)
    return Step(Phase.INPUT, session_id, msisdn, typed, echo=echo)


def render_arkesel(step: Step, screen: OutgoingScreen) -> Response:
    return json_reply({**step.echo, "message": screen.text, "continueSession": not screen.ends})


ARKESEL = Gateway("arkesel", parse_arkesel, render_arkesel)


_HUBTEL_SHORTCUTS = ("query", "favorite")  # they open the service like a dial, but their message need not be a code
_HUBTEL_TYPES = {
    "initiation": Phase.BEGIN, "response": Phase.INPUT, "release": Phase.END, "timeout": Phase.END,
    **dict.fromkeys(_HUBTEL_SHORTCUTS, Phase.BEGIN),
}  # fmt: skip


def parse_hubtel(call: HttpCall, service_code: str) -> Step:
    """Parse a request of Hubtel.

    A request is JSON with one input. Hubtel returns ClientState with the next request, so the edge stores no path. The
    case of its field names differs between its documentation and its requests.
    """
    body = json_fields(call.body, fold=True)
    phase: Phase = fields.choice_of(body, "type", _HUBTEL_TYPES)
    session_id, msisdn = session_of(body, "sessionid"), msisdn_of(body, "mobile", call.currency)
    kind, echo = body["type"].strip().lower(), {"SessionId": session_id}
    if phase is Phase.END:
        return Step(phase, session_id, msisdn, ending=kind, echo=echo)
    if kind in _HUBTEL_SHORTCUTS:
        return Step(phase, session_id, msisdn, tail=tail_of(body.get("message", ""), service_code) or (), echo=echo)
    typed = input_of(body, "message")
    if phase is Phase.BEGIN:
        return Step(phase, session_id, msisdn, tail=tail_of(typed[0], service_code), echo=echo)
    token = body.get("clientstate", "")
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise BadRequestError(f"clientstate: at most {TOKEN_CHARACTERS_MAX} characters")
    return Step(phase, session_id, msisdn, typed, token=token, echo=echo)


def render_hubtel(step: Step, screen: OutgoingScreen) -> Response:
    content = {
        **step.echo, "Type": "Release" if screen.ends else "Response", "Message": screen.text,
        "Label": current_operator().brand,
        "ClientState": screen.token, "DataType": "display" if screen.ends else "input", "FieldType": "text",
    }  # fmt: skip
    return json_reply(content)


HUBTEL = Gateway("hubtel", parse_hubtel, render_hubtel, carries_token=True, repeats_are_ambiguous=False)


def parse_nalo(call: HttpCall, service_code: str) -> Step:
    """Parse a request of Nalo.

    A request is JSON with one input, and `#` is removed from the dialled code. MSGTYPE is true for the first request.
    If SESSIONID is missing, the phone number identifies the session.
    """
    body = json_fields(call.body, fold=True)
    msisdn = msisdn_of(body, "msisdn", call.currency)
    session_id = session_of(body, "sessionid") if body.get("sessionid", "").strip() else ""
    typed = input_of(body, "userdata")
    echo = {"USERID": body.get("userid", ""), "MSISDN": body["msisdn"]}
    if session_id:
        echo["SESSIONID"] = session_id
    if fields.boolean_of(body, "msgtype"):
        return Step(Phase.BEGIN, session_id, msisdn, tail=tail_of(typed[0], service_code), echo=echo)
    return Step(Phase.INPUT, session_id, msisdn, typed, echo=echo)


def render_nalo(step: Step, screen: OutgoingScreen) -> Response:
    """Return the response. Its format requires USERDATA, which stays empty because the input may be a PIN."""
    return json_reply({**step.echo, "USERDATA": "", "MSGTYPE": not screen.ends, "MSG": screen.text})


NALO = Gateway("nalo", parse_nalo, render_nalo, screen_septets_max=120)


_KORBA_BEGIN, _KORBA_CONTINUE, _KORBA_ASK, _KORBA_END = 1, 18, 2, 17
_KORBA_ABORTS_FROM = 29


def parse_korba(call: HttpCall, service_code: str) -> Step:
    """Parse a request of Korba or TxtGhana.

    A request is JSON with one input. `ussdServiceOp` 1 begins a session, 18 continues it, and 29 and above end it.
    """
    body = json_fields(call.body)
    operation = fields.operation_of(body, "ussdServiceOp")
    session_id, msisdn = session_of(body, "sessionID"), msisdn_of(body, "msisdn", call.currency)
    if operation >= _KORBA_ABORTS_FROM:
        return Step(Phase.END, session_id, msisdn, ending="abort")
    typed = input_of(body, "ussdString")
    if operation == _KORBA_BEGIN:
        return Step(Phase.BEGIN, session_id, msisdn, tail=tail_of(typed[0], service_code))
    if operation == _KORBA_CONTINUE:
        return Step(Phase.INPUT, session_id, msisdn, typed)
    raise BadRequestError(
        f"ussdServiceOp: must be {_KORBA_BEGIN}, {_KORBA_CONTINUE}, or {_KORBA_ABORTS_FROM} and above"
    )


def render_korba(step: Step, screen: OutgoingScreen) -> Response:
    return json_reply({"message": screen.text, "ussdServiceOp": _KORBA_END if screen.ends else _KORBA_ASK})


KORBA = Gateway("korba", parse_korba, render_korba, screen_septets_max=160)


_INFOBIP_PATH = re.compile(r"/session/([^/]+)/(start|response|end|status)", re.ASCII)


def parse_infobip(call: HttpCall, service_code: str) -> Step:
    """Parse a request of the classic Infobip gateway.

    A request is JSON with one input, sent by POST or PUT to /session/{id}/start, response or end. A GET of
    /session/{id}/status asks whether the session is active.
    """
    found = _INFOBIP_PATH.fullmatch(call.path)
    if found is None:
        raise interface.NoSuchPathError
    session_id = session_of({"session id": found[1]}, "session id")
    if call.method == "GET" and found[2] != "status":
        raise interface.NoSuchPathError
    body = {} if call.method == "GET" else json_fields(call.body)
    if found[2] == "status":
        return Step(Phase.STATUS, session_id)
    if found[2] == "end":
        return Step(Phase.END, session_id, ending="end")
    msisdn = msisdn_of(body, "msisdn", call.currency)
    if found[2] == "response":
        return Step(Phase.INPUT, session_id, msisdn, input_of(body, "text"))
    tail = fields.tail_of_either(body.get("text", ""), body.get("shortCode", ""), service_code)
    return Step(Phase.BEGIN, session_id, msisdn, tail=tail)


def render_infobip(step: Step, screen: OutgoingScreen) -> Response:
    status = {"responseExitCode": 200, "responseMessage": ""}
    if step.phase is Phase.STATUS:
        return json_reply({"sessionActive": not screen.ends, **status})
    if step.phase is Phase.END:
        return json_reply(status)
    return json_reply({"shouldClose": screen.ends, "ussdMenu": screen.text, **status})


INFOBIP = Gateway("infobip", parse_infobip, render_infobip, ("GET", "POST", "PUT"), has_paths=True, asks_status=True)
