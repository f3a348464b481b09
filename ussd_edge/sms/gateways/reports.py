"""This module counts a message centre's delivery reports by state, and logs the messages that did not arrive.

Such a message is not sent again, because the centre has retried it until it expired.
"""

from __future__ import annotations

import logging
import re
from collections import OrderedDict
from collections.abc import Callable

from ussd_edge.smpp.deliver_sm import MESSAGE_STATE, RECEIPTED_MESSAGE_ID, DeliverSm
from ussd_edge.sms.limits import REPORTS_AWAITED_MAX

_MESSAGE_TYPE, _DELIVERY_RECEIPT = 0x3C, 0x04  # bits of esm_class
# SMPP 3.4 has a state as a number (5.2.28) and as a word in the report's text (appendix B). Centres send either.
_BY_NUMBER = {
    1: "enroute", 2: "delivered", 3: "expired", 4: "deleted", 5: "undeliverable", 6: "accepted", 8: "rejected",
}  # fmt: skip
_NUMBERS = {"ENROUTE": 1, "DELIVRD": 2, "EXPIRED": 3, "DELETED": 4, "UNDELIV": 5, "ACCEPTD": 6, "REJECTD": 8}
_LOST = frozenset({"expired", "deleted", "undeliverable", "rejected"})
_log = logging.getLogger("kibubu.sms")


class Reports:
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
