"""What every gateway is made of: a parser from its wire format to a Step, and a writer of its answers.

A gateway either sends all inputs of the session each time (Phase.PATH), or only the last one (BEGIN, INPUT); then what
came before is kept by the edge, or by the gateway itself in a token that it hands back.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum

from msgspec import Struct

from ussd_edge.septets import SCREEN_SEPTETS_MAX

SECRET_HEADER = b"x-kibubu-gateway-secret"


class BadRequestError(Exception):
    """The gateway's request breaks its own format; the message names the field and the rule, never its value."""


class NoSuchPathError(Exception):
    """The gateway has no such path."""


class Phase(Enum):
    PATH = "path"  # `inputs` holds all of the session
    BEGIN = "begin"  # `tail` holds what was dialled behind the service code
    INPUT = "input"  # `inputs` holds the last one
    END = "end"  # the session is over; `ending` says how
    STATUS = "status"  # the gateway asks whether the session goes on


class HttpCall(Struct, frozen=True, gc=False):
    """`path` is what follows the gateway's own: "" or "/events"."""

    method: str
    path: str
    query: bytes
    headers: Mapping[bytes, bytes]
    body: bytes
    address: str = ""
    certificate: bytes = b""  # the caller's, in DER
    currency: str = ""  # in whose country a national number is read; "" = only international ones


class Step(Struct, frozen=True, gc=False):
    phase: Phase
    session_id: str  # "" where the gateway has none
    msisdn: str = ""  # digits, without +
    inputs: tuple[str, ...] = ()
    tail: tuple[str, ...] | None = None  # what was dialled behind the code; None where a code is due: another code
    token: str = ""
    ending: str = ""
    echo: Mapping[str, object] = {}  # what the answer must say again


class Reply(Struct, frozen=True, gc=False):
    body: bytes
    content_type: bytes = b"text/plain; charset=utf-8"
    headers: tuple[tuple[bytes, bytes], ...] = ()


class Showing(Struct, frozen=True, gc=False):
    """A screen on its way out. An ended session is answered with nothing to show."""

    text: str
    ends: bool
    token: str = ""


def _in_header(call: HttpCall) -> bytes:
    return call.headers.get(SECRET_HEADER, b"")


@dataclass(frozen=True, slots=True)
class Gateway:
    """`parse` takes the call and the service code; it raises BadRequestError or NoSuchPathError. `presented` is the
    secret that a call shows, for gateways that have a place of their own for it. `is_unique`: whether this session id
    never comes again. `numbers_come_again`: soon, for the same phone."""

    name: str
    methods: frozenset[str]
    parse: Callable[[HttpCall, str], Step]
    render: Callable[[Step, Showing], Reply]
    presented: Callable[[HttpCall], bytes] = _in_header
    carries_token: bool = False
    is_unique: Callable[[str], bool] = lambda session_id: False
    numbers_come_again: bool = False
    screen_septets_max: int = SCREEN_SEPTETS_MAX  # some providers carry less than the network does
    asks_status: bool = False
    shows_certificate: bool = False  # a network's own gateway is set up by agreement; an aggregator takes only a URL
