"""This module packs the body of a submit_sm (SMPP 3.4, 4.4.1). smpplib produces the same octets, but processes 45
fields for each message.
"""

from __future__ import annotations

from smpplib import consts

_ADDRESS_OCTETS_MAX = 20


class SubmitSm:
    def __init__(self, sender: str, *, delivery_reports: bool, ton: int | None = None, npi: int = 0) -> None:
        self._sender, self._delivery_reports = sender[:_ADDRESS_OCTETS_MAX], delivery_reports
        usual_ton = consts.SMPP_TON_NWSPEC if sender.isdecimal() else consts.SMPP_TON_ALNUM
        self._ton, self._npi = usual_ton if ton is None else ton, npi

    def body(self, msisdn: str, part: bytes, coding: int, esm_class: int) -> bytes:
        """Return the body. The zeros are the empty service type, protocol, priority, schedule and validity period."""
        return b"\0%c%c%b\0%c%c%b\0%c\0\0\0\0%c\0%c\0%c%b" % (
            self._ton, self._npi, self._sender.encode("latin-1"), consts.SMPP_TON_INTL, consts.SMPP_NPI_ISDN,
            msisdn[:_ADDRESS_OCTETS_MAX].encode("latin-1"), esm_class, self._delivery_reports, coding, len(part), part,
        )  # fmt: skip
