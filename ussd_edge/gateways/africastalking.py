"""This module implements the Africa's Talking gateway.

A request is a form POST with all inputs joined by `*`, and the response is plain text that begins with CON or END. The
gateway posts an event to /events when a session ends.
"""

from __future__ import annotations

import re
from functools import lru_cache

from ussd_edge.gateways.fields import choice_of, form_fields, msisdn_of, needed, session_of, split_path
from ussd_edge.gateways.interface import Gateway, HttpCall, NoSuchPathError, OutgoingScreen, Phase, Step
from ussd_edge.http_response import Response
from ussd_edge.limits import LIVE_SESSIONS_MAX

_UNIQUE = re.compile(r"ATUid_[0-9a-f]{32}", re.ASCII)
_CACHED_BYTES_MAX = 512
_PATH, _END = Phase.PATH, Phase.END  # Reading an enum's member is slow.
_ENDINGS = {"success": "success", "incomplete": "incomplete", "failed": "failed"}


def parse(call: HttpCall, service_code: str) -> Step:
    if call.path == "/events":
        return _event(call)
    if call.path:
        raise NoSuchPathError
    before, has_text, rest = call.body.decode("latin-1").partition("&text=")
    typed, separator, after = rest.partition("&")
    text = typed.replace("%2A", "*")
    if not has_text or text.strip("*0123456789") or len(call.body) > _CACHED_BYTES_MAX:
        session_id, msisdn, code, text = _read(call.body, call.currency)
    else:
        session_id, msisdn, code, _ = _read_once(before, separator + after, call.currency)
    return Step(_PATH, session_id, msisdn, split_path(text), () if code == service_code else None)


def _read(body: bytes, currency: str) -> tuple[str, str, str, str]:
    form = form_fields(body)
    needed(form, "sessionId", "serviceCode", "phoneNumber", "text")
    return session_of(form, "sessionId"), msisdn_of(form, "phoneNumber", currency), form["serviceCode"], form["text"]


@lru_cache(maxsize=LIVE_SESSIONS_MAX)
def _read_once(before: str, after: str, currency: str) -> tuple[str, str, str, str]:
    """Read the fields around the text, which stay the same in a session. The text may hold a PIN and is not cached."""
    return _read(f"{before}&text={after}".encode("latin-1"), currency)


def _event(call: HttpCall) -> Step:
    """Parse an end-of-session event. Its cost, hop count and last screen are ignored."""
    form = form_fields(call.body)
    ending = choice_of(form, "status", _ENDINGS)
    return Step(Phase.END, session_of(form, "sessionId"), msisdn_of(form, "phoneNumber", call.currency), ending=ending)


def render(step: Step, screen: OutgoingScreen) -> Response:
    if step.phase is _END:
        return Response(200, b"")
    return Response(200, (b"END " if screen.ends else b"CON ") + screen.text.encode())


GATEWAY = Gateway(
    "africastalking",
    parse,
    render,
    has_paths=True,
    repeats_are_ambiguous=False,
    is_unique=lambda session_id: _UNIQUE.fullmatch(session_id) is not None,
    screen_septets_max=160,  # the limit on Safaricom, the smallest of the networks that it serves
)
