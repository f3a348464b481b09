"""This module implements the Airtel gateway (Comviva Flares 1.5).

A request is a GET with one input. The first input is the service code without `*` and `#`, and only the session store
distinguishes it from a later input. The response's headers say whether the session continues.
"""

from __future__ import annotations

from ussd_edge.gateways.fields import input_of, msisdn_of, query_fields, session_of, tail_of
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

NAME = "airtel"


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    query = query_fields(call.query, fold=True)  # one of Airtel's documents says SessionID, but it sends sessionid
    session_id, msisdn = session_of(query, "sessionid"), msisdn_of(query, "msisdn", call.currency)
    if "clean" in query:
        return Step(Phase.END, session_id, msisdn, ending="clean")
    typed = input_of(query, "input")
    return Step(Phase.INPUT, session_id, msisdn, typed, tail_of(typed[0], service_code) if typed[0].strip() else None)


def presented(call: HttpCall) -> bytes:
    """Return the query's credentials as `userid:password`."""
    try:
        query = query_fields(call.query, fold=True)
    except BadRequestError:
        return b""
    return f"{query.get('userid', '')}:{query.get('password', '')}".encode()


def render(step: Step, showing: OutgoingScreen) -> Reply:
    headers = ((b"Freeflow", b"FB" if showing.ends else b"FC"), (b"charge", b"N"), (b"amount", b"0"))
    return Reply(showing.text.encode(), headers=headers)


GATEWAY = Gateway(NAME, frozenset({"GET"}), parse, render, presented, shows_certificate=True)
