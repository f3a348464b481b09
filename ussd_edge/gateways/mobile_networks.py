"""This module implements the mobile networks' own gateways: Safaricom, Airtel and MTN.

Safaricom's request is a GET with ORIG, DEST, SESSION_ID and USSD_PARAMS. USSD_PARAMS holds the rest of the service
code, what was dialled after it, and then every input.
"""

from __future__ import annotations

from ussd_edge.gateways import africastalking, fields, interface
from ussd_edge.gateways.fields import input_of, json_reply, msisdn_of, query_fields, session_of, split_path
from ussd_edge.gateways.interface import BadRequestError, Gateway, HttpCall, OutgoingScreen, Phase, Step
from ussd_edge.http_response import Response

SAFARICOM_NAME = "safaricom"


def parse_safaricom(call: HttpCall, service_code: str) -> Step:
    query = query_fields(call.query)
    fields.needed(query, "ORIG", "DEST", "SESSION_ID", "USSD_PARAMS")
    inputs = _safaricom_inputs(query["DEST"].strip(), query["USSD_PARAMS"], service_code)
    session_id, msisdn = session_of(query, "SESSION_ID"), msisdn_of(query, "ORIG", call.currency)
    return Step(Phase.PATH, session_id, msisdn, inputs or (), () if inputs is not None else None)


def _safaricom_inputs(dest: str, params: str, service_code: str) -> tuple[str, ...] | None:
    """Return the inputs, or None if another code was dialled. DEST is the whole code or its first part."""
    own, typed = service_code.strip("*#"), dest.strip("*#") + (f"*{params.removesuffix('#')}" if params else "")
    if typed == own:
        return ()
    return split_path(typed[len(own) + 1 :]) if typed.startswith(f"{own}*") else None


SAFARICOM = Gateway(
    SAFARICOM_NAME,
    parse_safaricom,
    africastalking.render,  # both take CON or END before the text
    methods=("GET",),
    repeats_are_ambiguous=False,
    screen_septets_max=160,
    shows_certificate=True,
)


def parse_airtel(call: HttpCall, service_code: str) -> Step:
    """Parse a request of Airtel (Comviva Flares 1.5).

    A request is a GET with one input. The first input is the service code without `*` and `#`, and only the session
    store distinguishes it from a later input. The response's headers say whether the session continues.
    """
    query = query_fields(call.query, fold=True)  # one of Airtel's documents says SessionID, but it sends sessionid
    session_id, msisdn = session_of(query, "sessionid"), msisdn_of(query, "msisdn", call.currency)
    if "clean" in query:
        return Step(Phase.END, session_id, msisdn, ending="clean")
    typed = input_of(query, "input")
    return Step(
        Phase.INPUT, session_id, msisdn, typed, fields.tail_of(typed[0], service_code) if typed[0].strip() else None
    )


def _airtel_secret(call: HttpCall) -> bytes:
    """Return the query's credentials as `userid:password`."""
    try:
        query = query_fields(call.query, fold=True)
    except BadRequestError:
        return b""
    return f"{query.get('userid', '')}:{query.get('password', '')}".encode()


def render_airtel(step: Step, screen: OutgoingScreen) -> Response:
    headers = ((b"Freeflow", b"FB" if screen.ends else b"FC"), (b"charge", b"N"), (b"amount", b"0"))
    return Response(200, screen.text.encode(), headers=headers)


AIRTEL = Gateway("airtel", parse_airtel, render_airtel, ("GET",), secret_of=_airtel_secret, shows_certificate=True)


MTN_PATH = "/messages/ussd/inbound"
_MTN_TYPES = {
    "0": (Phase.BEGIN, ""), "1": (Phase.INPUT, ""), "2": (Phase.END, "end"), "3": (Phase.END, "notify"),
    "4": (Phase.END, "cancel"), "5": (Phase.END, "timeout"),
}  # fmt: skip


def parse_mtn(call: HttpCall, service_code: str) -> Step:
    """Parse a request of MTN's MADAPI.

    A request is JSON with one input, posted to /messages/ussd/inbound. `messageType` gives the phase, and an API key,
    if any, is in the header x-api-key.
    """
    if call.path not in ("", MTN_PATH):
        raise interface.NoSuchPathError
    body = fields.json_fields(call.body)
    phase, ending = fields.choice_of(body, "messageType", _MTN_TYPES)
    session_id, msisdn = session_of(body, "sessionId"), msisdn_of(body, "msisdn", call.currency)
    echo = {"serviceCode": body.get("serviceCode", ""), "msisdn": body["msisdn"]}
    if phase is Phase.END:
        return Step(phase, session_id, msisdn, ending=ending, echo=echo)
    typed = input_of(body, "ussdString")
    if phase is Phase.BEGIN:
        tail = fields.tail_of_either(typed[0], body.get("serviceCode", ""), service_code)
        return Step(phase, session_id, msisdn, tail=tail, echo=echo)
    return Step(phase, session_id, msisdn, typed, echo=echo)


def render_mtn(step: Step, screen: OutgoingScreen) -> Response:
    """Return the response.

    MTN's specification describes `inboundResponse` but requires `outboundResponse`, so both contain the screen.
    """
    data = {
        "inboundResponse": screen.text, "outboundResponse": screen.text, "userInputRequired": not screen.ends,
        "messageType": 2 if screen.ends else 1, **step.echo,
    }  # fmt: skip
    return json_reply(
        {
            "statusCode": "0000", "statusMessage": "Success", "transactionId": step.session_id, "data": data,
            "_link": {"self": {"href": MTN_PATH}},
        }
    )  # fmt: skip


MTN = Gateway(
    "mtn",
    parse_mtn,
    render_mtn,
    has_paths=True,
    secret_of=lambda call: call.headers.get(b"x-api-key", b""),
    shows_certificate=True,
)
