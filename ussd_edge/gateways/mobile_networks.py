"""This module implements the mobile networks' own gateways: Safaricom, Airtel and MTN.

Safaricom's request is a GET with ORIG, DEST, SESSION_ID and USSD_PARAMS. USSD_PARAMS holds the rest of the service
code, what was dialled after it, and then every input.
"""

from __future__ import annotations

from ussd_edge.gateways.fields import (
    choice_of,
    input_of,
    json_fields,
    json_reply,
    msisdn_of,
    needed,
    query_fields,
    session_of,
    split_path,
    tail_of,
    tail_of_either,
)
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

SAFARICOM_NAME = "safaricom"


def parse_safaricom(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    query = query_fields(call.query)
    needed(query, "ORIG", "DEST", "SESSION_ID", "USSD_PARAMS")
    inputs = _safaricom_inputs(query["DEST"].strip(), query["USSD_PARAMS"], service_code)
    session_id, msisdn = session_of(query, "SESSION_ID"), msisdn_of(query, "ORIG", call.currency)
    return Step(Phase.PATH, session_id, msisdn, inputs or (), () if inputs is not None else None)


def _safaricom_inputs(dest: str, params: str, service_code: str) -> tuple[str, ...] | None:
    """Return the inputs, or None if another code was dialled. DEST is the whole code or its first part."""
    own, typed = service_code.strip("*#"), dest.strip("*#") + (f"*{params.removesuffix('#')}" if params else "")
    if typed == own:
        return ()
    return split_path(typed[len(own) + 1 :]) if typed.startswith(f"{own}*") else None


def render_safaricom(step: Step, showing: OutgoingScreen) -> Reply:
    return Reply(f"{'END' if showing.ends else 'CON'} {showing.text}".encode())


SAFARICOM = Gateway(
    SAFARICOM_NAME,
    frozenset({"GET"}),
    parse_safaricom,
    render_safaricom,
    repeats_look_new=False,
    screen_septets_max=160,
    shows_certificate=True,
)


# This part implements the Airtel gateway (Comviva Flares 1.5).
#
# A request is a GET with one input. The first input is the service code without `*` and `#`, and only the session store
# distinguishes it from a later input. The response's headers say whether the session continues.

AIRTEL_NAME = "airtel"


def parse_airtel(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    query = query_fields(call.query, fold=True)  # one of Airtel's documents says SessionID, but it sends sessionid
    session_id, msisdn = session_of(query, "sessionid"), msisdn_of(query, "msisdn", call.currency)
    if "clean" in query:
        return Step(Phase.END, session_id, msisdn, ending="clean")
    typed = input_of(query, "input")
    return Step(Phase.INPUT, session_id, msisdn, typed, tail_of(typed[0], service_code) if typed[0].strip() else None)


def presented_by_airtel(call: HttpCall) -> bytes:
    """Return the query's credentials as `userid:password`."""
    try:
        query = query_fields(call.query, fold=True)
    except BadRequestError:
        return b""
    return f"{query.get('userid', '')}:{query.get('password', '')}".encode()


def render_airtel(step: Step, showing: OutgoingScreen) -> Reply:
    headers = ((b"Freeflow", b"FB" if showing.ends else b"FC"), (b"charge", b"N"), (b"amount", b"0"))
    return Reply(showing.text.encode(), headers=headers)


AIRTEL = Gateway(
    AIRTEL_NAME, frozenset({"GET"}), parse_airtel, render_airtel, presented_by_airtel, shows_certificate=True
)


# This part implements the MTN MADAPI gateway.
#
# A request is JSON with one input, posted to /messages/ussd/inbound. `messageType` gives the phase, and an API key, if
# any, is in the header x-api-key.

MTN_NAME = "mtn"
MTN_PATH = "/messages/ussd/inbound"
_MTN_TYPES = {
    "0": (Phase.BEGIN, ""), "1": (Phase.INPUT, ""), "2": (Phase.END, "end"), "3": (Phase.END, "notify"),
    "4": (Phase.END, "cancel"), "5": (Phase.END, "timeout"),
}  # fmt: skip


def parse_mtn(call: HttpCall, service_code: str) -> Step:
    if call.path not in ("", MTN_PATH):
        raise NoSuchPathError
    fields = json_fields(call.body)
    phase, ending = choice_of(fields, "messageType", _MTN_TYPES)
    session_id, msisdn = session_of(fields, "sessionId"), msisdn_of(fields, "msisdn", call.currency)
    echo = {"serviceCode": fields.get("serviceCode", ""), "msisdn": fields["msisdn"]}
    if phase is Phase.END:
        return Step(phase, session_id, msisdn, ending=ending, echo=echo)
    typed = input_of(fields, "ussdString")
    if phase is Phase.BEGIN:
        tail = tail_of_either(typed[0], fields.get("serviceCode", ""), service_code)
        return Step(phase, session_id, msisdn, tail=tail, echo=echo)
    return Step(phase, session_id, msisdn, typed, echo=echo)


def render_mtn(step: Step, showing: OutgoingScreen) -> Reply:
    """Return the response.

    MTN's specification describes `inboundResponse` but requires `outboundResponse`, so both contain the screen.
    """
    data = {
        "inboundResponse": showing.text, "outboundResponse": showing.text, "userInputRequired": not showing.ends,
        "messageType": 2 if showing.ends else 1, **step.echo,
    }  # fmt: skip
    return json_reply(
        {
            "statusCode": "0000", "statusMessage": "Success", "transactionId": step.session_id, "data": data,
            "_link": {"self": {"href": MTN_PATH}},
        }
    )  # fmt: skip


MTN = Gateway(
    MTN_NAME,
    frozenset({"POST"}),
    parse_mtn,
    render_mtn,
    presented=lambda call: call.headers.get(b"x-api-key", b""),
    shows_certificate=True,
)
