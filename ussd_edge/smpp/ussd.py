"""This module maps USSD to SMPP fields: a step arrives as a deliver_sm, and its screen leaves as a submit_sm."""

from __future__ import annotations

from dataclasses import dataclass

from smpplib import consts

from ussd_edge import septets
from ussd_edge.smpp import alphabets
from ussd_edge.smpp.connection import USSD_SERVICE_OP, DeliverSm
from ussd_edge.smpp.link import Login

USSR_REQUEST, PSSR_RESPONSE, USER_ABORT = 2, 17, 0x81
MESSAGE_BYTES_MAX = 254
SESSION_TAGS = {"user_message_reference": 0x0204, "its_session_info": 0x1383}
IN_FLIGHT_MAX = 500  # further steps are dropped, and their phones show the network's timeout


@dataclass(frozen=True, slots=True)
class LinkSettings(Login):
    """The settings of a USSD link.

    `session_field` is the optional parameter that identifies sessions: user_message_reference, its_session_info, or ""
    for none. `end_op` is configurable because one vendor reads 17 as hexadecimal.
    """

    session_field: str = "user_message_reference"
    end_op: int = PSSR_RESPONSE
    window: int = IN_FLIGHT_MAX  # screens that the centre has not acknowledged yet
    alphabet: str = alphabets.GSM
    service_type: str | None = None  # None repeats the request's
    source_ton: int = consts.SMPP_TON_NWSPEC
    source_npi: int = consts.SMPP_NPI_UNK


@dataclass(frozen=True, slots=True)
class Delivered:
    msisdn: str
    code: str
    op: int
    session: int | None
    text: str
    unit: int = 0  # the message's sequence number within its session, if the centre sends one; the response repeats it
    service_type: str = ""


@dataclass(frozen=True, slots=True)
class UssdReply:
    to: Delivered
    text: str
    ends: bool


def submitted(answer: UssdReply, settings: LinkSettings) -> dict[str, object]:
    """Return the submit_sm fields of a screen."""
    (message, coding), to = encoded(answer.text, settings.alphabet), answer.to
    fields = {
        "service_type": to.service_type if settings.service_type is None else settings.service_type,
        "source_addr_ton": settings.source_ton, "source_addr_npi": settings.source_npi,
        "source_addr": to.code, "dest_addr_ton": consts.SMPP_TON_INTL,
        "dest_addr_npi": consts.SMPP_NPI_ISDN, "destination_addr": to.msisdn, "short_message": message,
        "data_coding": coding, "ussd_service_op": settings.end_op if answer.ends else USSR_REQUEST,
    }  # fmt: skip
    if to.session is not None:
        fields[settings.session_field] = _session_back(settings.session_field, to, to.session, ends=answer.ends)
    return fields


def encoded(text: str, alphabet: str = alphabets.GSM) -> tuple[bytes, int]:
    """Return at most 254 octets and their data_coding.

    If the centre's alphabet lacks a character, a short screen is sent in UCS-2, and a long one loses its accents.
    """
    try:
        return alphabets.encode(text, alphabet)[:MESSAGE_BYTES_MAX], alphabets.DEFAULT_CODING
    except UnicodeError:
        if len(wide := text.encode(alphabets.UCS2)) <= 2 * septets.SCREEN_UCS2_CHARACTERS_MAX:
            return wide, alphabets.UCS2_CODING
        return encoded(septets.without_marks(septets.to_gsm(text)).encode("ascii", "replace").decode(), alphabet)


def delivered(pdu: DeliverSm, settings: LinkSettings) -> Delivered:
    """Return the USSD step in a deliver_sm. `op` is 0 unless it has a ussd_service_op or ends a session."""
    text = alphabets.decode(pdu.message, pdu.data_coding, settings.alphabet)
    session = pdu.number(SESSION_TAGS[settings.session_field]) if settings.session_field else None
    op, unit = pdu.number(USSD_SERVICE_OP) or 0, 0
    if session is not None and settings.session_field == "its_session_info":
        session, rest = divmod(session, 1 << 8)
        unit, is_over = divmod(rest, 2)
        op = USER_ABORT if is_over else op
    return Delivered(pdu.source.lstrip("+"), pdu.destination, op, session, text, unit, pdu.service_type)


def _session_back(field: str, to: Delivered, session: int, *, ends: bool) -> int:
    """Return the session parameter of a response. its_session_info (SMPP 3.4, 5.3.2.43) has an octet for the session,
    seven bits for the sequence number, and one bit that ends the session.
    """
    return session << 8 | to.unit << 1 | ends if field == "its_session_info" else session
