"""A message centre that takes texts and misbehaves as it is told."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Any

from tests.ussd_edge.message_centre import OK, MessageCentre, Submitted
from ussd_edge.smpp.link import Login
from ussd_edge.sms.gateways.smpp import SmppPool, SmppSettings

THROTTLED, BAD_NUMBER, NOT_BOUND, SYSTEM_ERROR = 0x58, 0x0B, 0x04, 0x08


@dataclass(slots=True, kw_only=True)
class Smsc(MessageCentre):
    script: deque[int] = field(default_factory=deque)  # the status of each submit_sm to come, OK when it is empty
    offered: list[Submitted] = field(default_factory=list)
    taken: list[Submitted] = field(default_factory=list)

    def submit(self, submitted: Submitted) -> tuple[int, bytes]:
        self.offered.append(submitted)
        status = self.script.popleft() if self.script else OK
        if status != OK:
            return status, b""
        self.taken.append(submitted)
        return OK, f"id{len(self.taken)}".encode() + b"\0"


def esme(smsc: Smsc, password: str = "secret", **settings: Any) -> SmppPool:
    return SmppPool(SmppSettings(Login("127.0.0.1", smsc.port, "kibubu", password), "KIBUBU", **settings))
