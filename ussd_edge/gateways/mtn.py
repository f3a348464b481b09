"""This module implements the MTN MADAPI gateway.

A request is JSON with one input, posted to /messages/ussd/inbound. `messageType` gives the phase, and an API key, if
any, is in the header x-api-key.
"""

from __future__ import annotations

from ussd_edge.gateways.fields import (
    choice_of,
    input_of,
    json_fields,
    json_reply,
    msisdn_of,
    session_of,
    tail_of_either,
)
from ussd_edge.gateways.interface import Gateway, HttpCall, NoSuchPathError, OutgoingScreen, Phase, Reply, Step

NAME = "mtn"
PATH = "/messages/ussd/inbound"
_TYPES = {
    "0": (Phase.BEGIN, ""), "1": (Phase.INPUT, ""), "2": (Phase.END, "end"), "3": (Phase.END, "notify"),
    "4": (Phase.END, "cancel"), "5": (Phase.END, "timeout"),
}  # fmt: skip


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path not in ("", PATH):
        raise NoSuchPathError
    fields = json_fields(call.body)
    phase, ending = choice_of(fields, "messageType", _TYPES)
    session_id, msisdn = session_of(fields, "sessionId"), msisdn_of(fields, "msisdn", call.currency)
    echo = {"serviceCode": fields.get("serviceCode", ""), "msisdn": fields["msisdn"]}
    if phase is Phase.END:
        return Step(phase, session_id, msisdn, ending=ending, echo=echo)
    typed = input_of(fields, "ussdString")
    if phase is Phase.BEGIN:
        tail = tail_of_either(typed[0], fields.get("serviceCode", ""), service_code)
        return Step(phase, session_id, msisdn, tail=tail, echo=echo)
    return Step(phase, session_id, msisdn, typed, echo=echo)


def render(step: Step, showing: OutgoingScreen) -> Reply:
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
            "_link": {"self": {"href": PATH}},
        }
    )  # fmt: skip


GATEWAY = Gateway(
    NAME,
    frozenset({"POST"}),
    parse,
    render,
    presented=lambda call: call.headers.get(b"x-api-key", b""),
    shows_certificate=True,
)
