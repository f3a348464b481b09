"""This module sends SMS over SMPP 3.4, on a pool of links that each have a window of unacknowledged messages.

A part whose response was lost is sent again, because a duplicate is better than a lost message.
"""

from __future__ import annotations

import asyncio
import logging
import re
import zlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from smpplib import consts, gsm

from ussd_edge.smpp import alphabets
from ussd_edge.smpp.connection import MESSAGE_STATE, RECEIPTED_MESSAGE_ID, DeliverSm, LinkError
from ussd_edge.smpp.link import Login, NotBoundError, SmppLink
from ussd_edge.sms import interface
from ussd_edge.sms.interface import OnPart, Sms, SmsFailedError, SmsOutageError, ignore
from ussd_edge.sms.limits import REPORTS_AWAITED_MAX, WINDOW_DEFAULT

_PERMANENT = (
    consts.SMPP_ESME_RINVDSTADR, consts.SMPP_ESME_RINVDSTTON, consts.SMPP_ESME_RINVDSTNPI, consts.SMPP_ESME_RINVMSGLEN,
)  # fmt: skip
_ERRORS = {
    **dict.fromkeys(_PERMANENT, interface.SmsRefusedError),
    consts.SMPP_ESME_RTHROTTLED: interface.SmsTooFastError,
    consts.SMPP_ESME_RINVBNDSTS: SmsOutageError,
}
_ADDRESS_OCTETS_MAX = 20
_CONCATENATED = b"\x05\x00\x03"  # reference, count and number of the part follow
# 0xFF stands for a character that takes two septets, or that the alphabet lacks.
_SEPTET_OF_ASCII = bytes(
    septets[0] if len(septets := alphabets.GSM_OCTETS.get(chr(octet), b"")) == 1 else 0xFF for octet in range(256)
)
_MESSAGE_TYPE, _DELIVERY_RECEIPT = 0x3C, 0x04  # bits of esm_class
# SMPP 3.4 has a state as a number (5.2.28) and as a word in the report's text (appendix B). Centres send either.
_BY_NUMBER = {
    1: "enroute", 2: "delivered", 3: "expired", 4: "deleted", 5: "undeliverable", 6: "accepted", 8: "rejected",
}  # fmt: skip
_NUMBERS = {"ENROUTE": 1, "DELIVRD": 2, "EXPIRED": 3, "DELETED": 4, "UNDELIV": 5, "ACCEPTD": 6, "REJECTD": 8}
_LOST = frozenset({"expired", "deleted", "undeliverable", "rejected"})
_log = logging.getLogger("kibubu.sms")


@dataclass(frozen=True, slots=True)
class SmppSettings:
    login: Login
    sender: str
    binds: int = 1
    window: int = WINDOW_DEFAULT
    delivery_reports: bool = False
    alphabet: str = alphabets.GSM
    source_ton: int | None = None  # None derives it from the form of the sender ID
    source_npi: int = consts.SMPP_NPI_UNK


@dataclass(slots=True)
class _Bind:
    link: SmppLink
    window: asyncio.Semaphore
    texts: int = 0  # messages in the window or waiting for it


class SmppPool:
    """A pool of SMPP links. A link is bound when the windows of the earlier links are full, and then stays bound."""

    def __init__(self, settings: SmppSettings, count_report: Callable[[str], None] = ignore) -> None:
        self._settings = settings
        self._submit_sm = SubmitSm(settings)
        self._reports = Reports(count_report)  # shared, because a report may arrive on any link
        self._binds = [
            _Bind(SmppLink(settings.login, self._reports.take), asyncio.Semaphore(settings.window))
            for _ in range(settings.binds)
        ]

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        bind = self._next_bind()
        bind.texts += 1
        try:
            async with bind.window:
                await self._send_parts(bind.link, sms, on_part)
        except NotBoundError as error:
            raise SmsOutageError(str(error)) from error
        except LinkError as error:
            raise SmsFailedError(str(error)) from error
        finally:
            bind.texts -= 1

    async def close(self) -> None:
        await asyncio.gather(*(bind.link.close() for bind in self._binds))

    async def _send_parts(self, link: SmppLink, sms: Sms, on_part: OnPart) -> None:
        parts, coding = parts_of(sms, self._settings.alphabet)
        esm_class = consts.SMPP_GSMFEAT_UDHI if len(parts) > 1 else consts.SMPP_MSGTYPE_DEFAULT
        for number, part in enumerate(parts[sms.parts_taken :], sms.parts_taken + 1):
            response = await (await link.bound()).submit(self._submit_sm.body(sms.msisdn, part, coding, esm_class))
            if response.status != consts.SMPP_ESME_ROK:
                raise _ERRORS.get(response.status, SmsFailedError)(f"command status {response.status:#x}")
            self._reports.expect(response.message_id, sms.id)
            if number < len(parts):
                on_part(number)

    def _next_bind(self) -> _Bind:
        window = self._settings.window
        for bind in self._binds:
            if bind.texts < window and not bind.link.is_down:
                return bind
        return min(self._binds, key=lambda one: (one.link.is_down, one.texts // window))


class SubmitSm:
    """Packs the body of a submit_sm (SMPP 3.4, 4.4.1). smpplib produces the same octets, but processes 45 fields for
    each message.
    """

    def __init__(self, settings: SmppSettings) -> None:
        self._sender, self._delivery_reports = settings.sender[:_ADDRESS_OCTETS_MAX], settings.delivery_reports
        usual_ton = consts.SMPP_TON_NWSPEC if settings.sender.isdecimal() else consts.SMPP_TON_ALNUM
        self._ton, self._npi = usual_ton if settings.source_ton is None else settings.source_ton, settings.source_npi

    def body(self, msisdn: str, part: bytes, coding: int, esm_class: int) -> bytes:
        """Return the body. The zeros are the empty service type, protocol, priority, schedule and validity period."""
        return b"\0%c%c%b\0%c%c%b\0%c\0\0\0\0%c\0%c\0%c%b" % (
            self._ton, self._npi, self._sender.encode("latin-1"), consts.SMPP_TON_INTL, consts.SMPP_NPI_ISDN,
            msisdn[:_ADDRESS_OCTETS_MAX].encode("latin-1"), esm_class, self._delivery_reports, coding, len(part), part,
        )  # fmt: skip


def parts_of(sms: Sms, alphabet: str = alphabets.GSM) -> tuple[list[bytes], int]:
    """Split a long SMS into concatenated parts (3GPP TS 23.040, 9.2.3.24.1).

    Return the parts and their data_coding.

    The concatenation reference is derived from the message's ID, so every attempt uses the same one, even after a
    restart.
    """
    if alphabet == alphabets.GSM and len(sms.text) <= consts.SEVENBIT_LENGTH and sms.text.isascii():
        octets = sms.text.encode().translate(_SEPTET_OF_ASCII)
        if octets.isascii():
            return [octets], consts.SMPP_ENCODING_DEFAULT
    characters, coding = _encoded(sms.text, alphabet)
    _, whole_octets_max, part_octets_max = gsm.ENCODINGS[coding]
    if sum(size for _, size in characters) <= whole_octets_max:
        return [b"".join(octets for octets, _ in characters)], coding
    bodies, filled = [b""], 0
    for octets, size in characters:  # a character of several octets must not be split
        if filled + size > part_octets_max:
            bodies.append(b"")
            filled = 0
        bodies[-1] += octets
        filled += size
    header = _CONCATENATED + bytes([zlib.crc32(sms.id.encode()) & 0xFF, len(bodies)])
    return [header + bytes([number]) + body for number, body in enumerate(bodies, 1)], coding


def _encoded(text: str, alphabet: str) -> tuple[list[tuple[bytes, int]], int]:
    """Return each character's octets and size over the air, and the data_coding.

    The centre converts its default alphabet to GSM, so the size is the GSM size.
    """
    try:
        sized = [(alphabets.encode(one, alphabet), len(alphabets.GSM_OCTETS[one])) for one in text]
    except UnicodeError, KeyError:
        return [(octets := one.encode(alphabets.UCS2), len(octets)) for one in text], alphabets.UCS2_CODING
    return sized, alphabets.DEFAULT_CODING


class Reports:
    """Counts a message centre's delivery reports by state, and logs the messages that did not arrive.

    Such a message is not sent again, because the centre has retried it until it expired.
    """

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._awaited: OrderedDict[str, str] = OrderedDict()  # maps the centre's ID of a part to the SMS ID

    def expect(self, message_id: str, sms_id: str) -> None:
        self._awaited[message_id] = sms_id
        if len(self._awaited) > REPORTS_AWAITED_MAX:
            self._awaited.popitem(last=False)

    def take(self, pdu: DeliverSm) -> None:
        """Handle a deliver_sm. A customer's reply is ignored, even if it looks like a report."""
        if pdu.esm_class & _MESSAGE_TYPE != _DELIVERY_RECEIPT:
            return
        text = pdu.message
        state = _BY_NUMBER.get(pdu.number(MESSAGE_STATE) or _NUMBERS.get(_field(b"stat", text).upper(), 0), "unknown")
        self._count(state)
        if state in _LOST:
            receipted = pdu.optional.get(RECEIPTED_MESSAGE_ID, b"").partition(b"\0")[0]
            message_id = receipted.decode("ascii", "replace") or _field(b"id", text)
            sms_id = self._awaited.get(message_id, "(unknown)")
            _log.warning("SMS %s (the centre's ID is %r) did not arrive: %s", sms_id, message_id, state)


def _field(name: bytes, text: bytes) -> str:
    found = re.search(rb"\b%b:(\S+)" % name, text, re.IGNORECASE)
    return found[1].decode("ascii", "replace") if found else ""
