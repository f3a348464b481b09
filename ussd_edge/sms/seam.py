"""What the outbox wants of a gateway for SMS, and how a gateway says that it could not.

SmsError
  SmsRefusedError      the text ends
  SmsFailedError       the text waits
    SmsOutageError     all texts wait
    SmsTooFastError    all texts wait, and go on more slowly
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol


class SmsError(Exception):
    """The common ancestor."""


class SmsFailedError(SmsError):
    """Not sent, or nobody knows: it is tried again. The message says why and quotes nothing of the text."""


class SmsOutageError(SmsFailedError):
    """Surely not this text's fault: the gateway is down, the key wrong or the credit used up."""


class SmsTooFastError(SmsFailedError):
    def __init__(self, message: str, retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class SmsRefusedError(SmsError):
    """This number or this text will never be taken."""


@dataclass(frozen=True, slots=True)
class Sms:
    id: str  # the event and the side that it is for: a gateway that knows it need not send it again
    msisdn: str  # E.164 digits without +
    text: str
    made_ns: int  # when the payment was committed
    parts_taken: int = 0  # of a long text, by earlier tries


OnPart = Callable[[int], None]  # told how many parts are taken, as long as some are left


def ignore(_: object) -> None:
    """For a caller who does not want to be told."""


class SmsGateway(Protocol):
    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        """Returns when the gateway has taken it. Raises SmsFailedError or SmsRefusedError."""
        ...

    async def close(self) -> None: ...
