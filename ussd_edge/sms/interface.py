"""This module defines the interface of an SMS gateway, and its errors.

SmsError
  SmsRefusedError      the message is discarded
  SmsFailedError       the message is retried
    SmsOutageError     all sending pauses
    SmsTooFastError    all sending pauses, and resumes more slowly
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol


class SmsError(Exception):
    """The base class of SMS gateway errors."""


class SmsFailedError(SmsError):
    """The message was not sent or its outcome is unknown, so it is retried. The error never quotes the message."""


class SmsOutageError(SmsFailedError):
    """The failure is certainly not caused by this message: the gateway is down, the key is wrong or the credit is used
    up.
    """


class SmsTooFastError(SmsFailedError):
    def __init__(self, message: str, retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class SmsRefusedError(SmsError):
    """The gateway will never accept this number or this message."""


@dataclass(slots=True, unsafe_hash=True)  # Never changed, but a frozen dataclass takes three times as long to build.
class Sms:
    id: str  # position.offset.party, which a gateway can use to skip duplicates
    msisdn: str  # E.164 digits without +
    text: str
    made_ns: int  # when the payment was committed
    parts_taken: int = 0  # the parts of a long message that earlier attempts delivered
    accounts: tuple[int, ...] = field(default=(), compare=False)  # those whose erasure must remove the message


OnPart = Callable[[int], None]  # called with the number of accepted parts while more remain


def ignore(_: object) -> None:
    """Do nothing. This is the default callback."""


class SmsGateway(Protocol):
    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        """Return when the gateway has accepted the message. Raises SmsFailedError or SmsRefusedError."""

    async def close(self) -> None: ...
