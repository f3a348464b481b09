"""This module implements Safaricom's direct gateway.

A request is a GET with ORIG, DEST, SESSION_ID and USSD_PARAMS. USSD_PARAMS holds the rest of the service code, what was
dialled after it, and then every input.
"""

from __future__ import annotations

from ussd_edge.gateways.fields import msisdn_of, needed, query_fields, session_of, split_path
from ussd_edge.gateways.interface import Gateway, HttpCall, NoSuchPathError, OutgoingScreen, Phase, Reply, Step

NAME = "safaricom"


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path:
        raise NoSuchPathError
    query = query_fields(call.query)
    needed(query, "ORIG", "DEST", "SESSION_ID", "USSD_PARAMS")
    inputs = _inputs(query["DEST"].strip(), query["USSD_PARAMS"], service_code)
    session_id, msisdn = session_of(query, "SESSION_ID"), msisdn_of(query, "ORIG", call.currency)
    return Step(Phase.PATH, session_id, msisdn, inputs or (), () if inputs is not None else None)


def _inputs(dest: str, params: str, service_code: str) -> tuple[str, ...] | None:
    """Return the inputs, or None if another code was dialled. DEST is the whole code or its first part."""
    own, typed = service_code.strip("*#"), dest.strip("*#") + (f"*{params.removesuffix('#')}" if params else "")
    if typed == own:
        return ()
    return split_path(typed[len(own) + 1 :]) if typed.startswith(f"{own}*") else None


def render(step: Step, showing: OutgoingScreen) -> Reply:
    return Reply(f"{'END' if showing.ends else 'CON'} {showing.text}".encode())


GATEWAY = Gateway(
    NAME, frozenset({"GET"}), parse, render, repeats_look_new=False, screen_septets_max=160, shows_certificate=True
)
