"""The errors of the client, the `kibubu` command and the console. Each says whether the request was applied.

KibubuError
  InvalidRequestError     the request was rejected, and was not applied
    AheadOfLogError
  NotAppliedError         no leader accepted the request; it is safe to send it again
    OlderReleaseError
  UnknownOutcomeError     the request may have been applied; send it again with the same ID
"""

from __future__ import annotations


class KibubuError(Exception):
    """The common ancestor."""


class NotAppliedError(KibubuError):
    """Surely nothing happened: no attempt reached a leader that took it."""


class OlderReleaseError(NotAppliedError):
    """The leader runs a release that does not know the call."""


class UnknownOutcomeError(KibubuError):
    """It may have happened. Ask again with the same id: it happens at most once."""


class InvalidRequestError(KibubuError):
    """The request breaks a rule of its form, or this certificate may not make it; nothing happened. The message names
    the field and the rule."""


class AheadOfLogError(InvalidRequestError):
    """A reader of the feed has been further than the log goes: a backup was restored since, and what was read behind it
    is not in the books. `next_position` is where the reader goes on once it has taken that back; 0 = unknown."""

    def __init__(self, message: str, next_position: int = 0) -> None:
        super().__init__(message)
        self.next_position = next_position
