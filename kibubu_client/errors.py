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
    """The base class of the client's exceptions."""


class NotAppliedError(KibubuError):
    """The request was definitely not applied, because no leader accepted any attempt."""


class OlderReleaseError(NotAppliedError):
    """The request was not applied, because the leader runs an older release that does not implement the call."""


class UnknownOutcomeError(KibubuError):
    """The request may or may not have been applied. Send it again with the same ID: it is applied at most once."""


class InvalidRequestError(KibubuError):
    """The request is malformed, or this certificate may not make it. Nothing was changed.

    The message names the field and the rule.
    """


class AheadOfLogError(InvalidRequestError):
    """A reader of the change feed has read events that are no longer in the log, because a backup was restored.

    The reader must undo the events that came after the backup, and then resume at `next_position` (0 if unknown).
    """

    def __init__(self, message: str, next_position: int = 0) -> None:
        super().__init__(message)
        self.next_position = next_position
