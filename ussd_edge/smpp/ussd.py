"""USSD in SMPP's fields: a step as a deliver_sm has it, and its answer as a submit_sm."""

from __future__ import annotations

from dataclasses import dataclass

from smpplib import consts

from ussd_edge.smpp import alphabets
from ussd_edge.smpp.deliver_sm import USSD_SERVICE_OP, DeliverSm
from ussd_edge.smpp.link import Login

USSR_REQUEST, PSSR_RESPONSE, USER_ABORT = 2, 17, 0x81
MESSAGE_BYTES_MAX = 254
SESSION_TAGS = {"user_message_reference": 0x0204, "its_session_info": 0x1383}
IN_FLIGHT_MAX = 500  # beyond it a step is dropped: its phone shows the network's own time-out


@dataclass(frozen=True, slots=True)
class LinkSettings(Login):
    """`session_field`: the optional parameter that numbers sessions: user_message_reference, or its_session_info, or ""
    for none. `end_op`: a vendor writes 17 in hexadecimal."""

    session_field: str = "user_message_reference"
    end_op: int = PSSR_RESPONSE
    window: int = IN_FLIGHT_MAX  # screens that the centre has not acknowledged yet
    alphabet: str = alphabets.GSM
    service_type: str | None = None  # None = that of the request
    source_ton: int = consts.SMPP_TON_NWSPEC
    source_npi: int = consts.SMPP_NPI_UNK


@dataclass(frozen=True, slots=True)
class Delivered:
    msisdn: str
    code: str
    op: int
    session: int | None
    text: str
    unit: int = 0  # its number within the session, where the centre counts them; the answer has the same
    service_type: str = ""


@dataclass(frozen=True, slots=True)
class UssdReply:
    to: Delivered
    text: str
    ends: bool


def submitted(answer: UssdReply, settings: LinkSettings) -> dict[str, object]:
    """The fields of its submit_sm."""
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
    """Octets, at most 254, and data_coding: the centre's alphabet if it has every character, else UCS-2."""
    try:
        return alphabets.encode(text, alphabet)[:MESSAGE_BYTES_MAX], alphabets.DEFAULT_CODING
    except UnicodeError:
        return text.encode(alphabets.UCS2)[:MESSAGE_BYTES_MAX], alphabets.UCS2_CODING


def delivered(pdu: DeliverSm, settings: LinkSettings) -> Delivered:
    """A deliver_sm, which is of USSD only if it has a ussd_service_op or ends a session; else `op` is 0."""
    text = alphabets.decode(pdu.message, pdu.data_coding, settings.alphabet)
    session = pdu.number(SESSION_TAGS[settings.session_field]) if settings.session_field else None
    op, unit = pdu.number(USSD_SERVICE_OP) or 0, 0
    if session is not None and settings.session_field == "its_session_info":
        session, rest = divmod(session, 1 << 8)
        unit, is_over = divmod(rest, 2)
        op = USER_ABORT if is_over else op
    return Delivered(pdu.source.lstrip("+"), pdu.destination, op, session, text, unit, pdu.service_type)


def _session_back(field: str, to: Delivered, session: int, *, ends: bool) -> int:
    """its_session_info (SMPP 3.4, 5.3.2.43): an octet for the session, seven bits for the unit, one that ends it."""
    return session << 8 | to.unit << 1 | ends if field == "its_session_info" else session
