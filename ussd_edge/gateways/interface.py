"""This module defines the interface of a gateway: a parser from its wire format to a Step, and a renderer of responses.

A gateway sends either all inputs of the session each time (Phase.PATH), or only the last one (BEGIN, INPUT). In the
second case, the earlier inputs are stored by the edge, or in a token that the gateway returns.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum

from msgspec import Struct

from ussd_edge.http_response import Response
from ussd_edge.septets import SCREEN_SEPTETS_MAX

SECRET_HEADER = b"x-kibubu-gateway-secret"


class BadRequestError(Exception):
    """The request violates the gateway's format. The message names the field and the rule, never the value."""


class NoSuchPathError(Exception):
    """The gateway has no such path."""


class Phase(Enum):
    PATH = "path"  # `inputs` holds all inputs of the session
    BEGIN = "begin"  # `tail` holds what was dialled after the service code
    INPUT = "input"  # `inputs` holds only the last input
    END = "end"  # the session is over; `ending` says how
    STATUS = "status"  # the gateway asks whether the session is active


class HttpCall(Struct, frozen=True, gc=False):
    """A gateway's HTTP request. `path` is the part after /ussd/NAME, such as "" or "/events"."""

    method: str
    path: str
    query: bytes
    headers: Mapping[bytes, bytes]
    body: bytes
    address: str = ""
    certificate: bytes = b""  # the client certificate, in DER
    currency: str = ""  # selects the country of national numbers; "" accepts only international numbers


class Step(Struct, frozen=True, gc=False):
    phase: Phase
    session_id: str  # "" if the gateway sends no session ID
    msisdn: str = ""  # digits, without +
    inputs: tuple[str, ...] = ()
    # the inputs dialled after the code; None in a first request means that another code was dialled
    tail: tuple[str, ...] | None = None
    token: str = ""
    ending: str = ""
    echo: Mapping[str, object] = {}  # fields that the response must repeat


class OutgoingScreen(Struct, frozen=True, gc=False):
    """A screen to be rendered. The text is empty in the response to an end-of-session request."""

    text: str
    ends: bool
    token: str = ""


def _in_header(call: HttpCall) -> bytes:
    return call.headers.get(SECRET_HEADER, b"")


@dataclass(frozen=True, slots=True)
class Gateway:
    """A gateway's wire format and capabilities.

    `read` takes the call and the service code. `secret_of` returns the secret that a call carries, for gateways that
    have their own field for it. `is_unique` says whether a session ID is never reused. `reuses_session_ids` is true if
    the same phone may soon get the same session ID again.
    """

    name: str
    read: Callable[[HttpCall, str], Step]
    render: Callable[[Step, OutgoingScreen], Response]
    methods: tuple[str, ...] = ("POST",)
    has_paths: bool = False  # it also calls paths below /ussd/NAME, which `read` checks
    secret_of: Callable[[HttpCall], bytes] = _in_header
    carries_token: bool = False
    repeats_are_ambiguous: bool = True  # a repeated request cannot be told from the same input typed again
    is_unique: Callable[[str], bool] = lambda session_id: False
    reuses_session_ids: bool = False
    screen_septets_max: int = SCREEN_SEPTETS_MAX  # some providers allow less than the network does
    asks_status: bool = False
    # a mobile network's own gateway can be given a certificate; an aggregator accepts only a URL
    shows_certificate: bool = False

    def parse(self, call: HttpCall, service_code: str) -> Step:
        """Return the call's step. Raises BadRequestError or NoSuchPathError."""
        if call.path and not self.has_paths:
            raise NoSuchPathError
        return self.read(call, service_code)
