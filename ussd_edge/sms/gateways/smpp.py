"""This module sends SMS over SMPP 3.4, on a pool of links that each have a window of unacknowledged messages.

A part whose response was lost is sent again, because a duplicate is better than a lost message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from smpplib import consts

from ussd_edge.smpp.alphabets import GSM
from ussd_edge.smpp.connection import LinkError
from ussd_edge.smpp.link import Login, NotBoundError, SmppLink
from ussd_edge.sms.gateways.parts import parts_of
from ussd_edge.sms.gateways.reports import Reports
from ussd_edge.sms.gateways.submit_sm import SubmitSm
from ussd_edge.sms.interface import (
    OnPart,
    Sms,
    SmsFailedError,
    SmsOutageError,
    SmsRefusedError,
    SmsTooFastError,
    ignore,
)
from ussd_edge.sms.limits import WINDOW_DEFAULT

_NEVER = (
    consts.SMPP_ESME_RINVDSTADR, consts.SMPP_ESME_RINVDSTTON, consts.SMPP_ESME_RINVDSTNPI, consts.SMPP_ESME_RINVMSGLEN,
)  # fmt: skip
_ERRORS = {
    **dict.fromkeys(_NEVER, SmsRefusedError),
    consts.SMPP_ESME_RTHROTTLED: SmsTooFastError,
    consts.SMPP_ESME_RINVBNDSTS: SmsOutageError,
}


@dataclass(frozen=True, slots=True)
class SmppSettings:
    login: Login
    sender: str
    binds: int = 1
    window: int = WINDOW_DEFAULT
    delivery_reports: bool = False
    alphabet: str = GSM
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
        self._submit_sm = SubmitSm(
            settings.sender,
            delivery_reports=settings.delivery_reports,
            ton=settings.source_ton,
            npi=settings.source_npi,
        )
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
