"""USSD in SMPP's fields: a step as a deliver_sm has it, and its answer as a submit_sm."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from smpplib import consts, gsm

from ussd_edge.smpp.link import Login

USSR_REQUEST, PSSR_RESPONSE, USER_ABORT = 2, 17, 0x81
MESSAGE_BYTES_MAX = 254
IN_FLIGHT_MAX = 500  # beyond it a step is dropped: its phone shows the network's own time-out


@dataclass(frozen=True, slots=True)
class LinkSettings(Login):
    """`session_field`: the optional parameter that numbers sessions: user_message_reference, or its_session_info, or ""
    for none. `end_op`: a vendor writes 17 in hexadecimal."""

    session_field: str = "user_message_reference"
    end_op: int = PSSR_RESPONSE
    window: int = IN_FLIGHT_MAX  # screens that the centre has not acknowledged yet


@dataclass(frozen=True, slots=True)
class Delivered:
    msisdn: str
    code: str
    op: int
    session: int | None
    text: str
    unit: int = 0  # its number within the session, where the centre counts them; the answer has the same


@dataclass(frozen=True, slots=True)
class Answer:
    to: Delivered
    text: str
    ends: bool


def submitted(answer: Answer, settings: LinkSettings) -> dict[str, object]:
    """The fields of its submit_sm."""
    (message, coding), to = encoded(answer.text), answer.to
    fields = {
        "source_addr_ton": consts.SMPP_TON_NWSPEC, "source_addr": to.code, "dest_addr_ton": consts.SMPP_TON_INTL,
        "dest_addr_npi": consts.SMPP_NPI_ISDN, "destination_addr": to.msisdn, "short_message": message,
        "data_coding": coding, "ussd_service_op": settings.end_op if answer.ends else USSR_REQUEST,
    }  # fmt: skip
    if to.session is not None:
        fields[settings.session_field] = _session_back(settings.session_field, to, to.session, ends=answer.ends)
    return fields


def encoded(text: str) -> tuple[bytes, int]:
    """Octets, at most 254, and data_coding: an octet for a GSM character, two with anything beyond."""
    try:
        return gsm.gsm_encode(text)[:MESSAGE_BYTES_MAX], consts.SMPP_ENCODING_DEFAULT
    except UnicodeError:
        return text.encode("utf-16-be")[:MESSAGE_BYTES_MAX], consts.SMPP_ENCODING_ISO10646


def delivered(pdu: Any, session_field: str) -> Delivered:
    """A deliver_sm, which is of USSD only if it has a ussd_service_op or ends a session; else `op` is 0."""
    raw = bytes(pdu.short_message or pdu.message_payload or b"")
    text = raw.decode("utf-16-be" if pdu.data_coding == consts.SMPP_ENCODING_ISO10646 else "ascii", "replace")
    session = getattr(pdu, session_field, None) if session_field else None
    op, unit = int(pdu.ussd_service_op or 0), 0
    if session is not None and session_field == "its_session_info":
        session, rest = divmod(session, 1 << 8)
        unit, is_over = divmod(rest, 2)
        op = USER_ABORT if is_over else op
    return Delivered(_text(pdu.source_addr).lstrip("+"), _text(pdu.destination_addr), op, session, text, unit)


def _text(raw: bytes | None) -> str:
    return (raw or b"").decode("ascii", "replace")


def _session_back(field: str, to: Delivered, session: int, *, ends: bool) -> int:
    """its_session_info (SMPP 3.4, 5.3.2.43): an octet for the session, seven bits for the unit, one that ends it."""
    return session << 8 | to.unit << 1 | ends if field == "its_session_info" else session
