"""This module defines the marks that replace PINs in a session's stored path.

A mark records the result of the PIN. Every later input therefore keeps its position, from which payment IDs are
derived.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec import Struct


class WrongPin(Struct, frozen=True, gc=False):
    """The PIN was wrong, and the next input is another attempt."""

    tries_left: int


@dataclass(frozen=True, slots=True)
class StaleQuote:
    """The rate, the price or the holder of the payee's number had changed.

    A new quote is shown, and the next input is the PIN for that quote.
    """

    is_of_payee: bool = field(default=False, compare=False)  # only chooses the notice, and is not stored


class Challenged(Struct, frozen=True, gc=False):
    """The PIN was right, and the fraud check issued a step-up challenge. The next input answers it."""

    question: int
    warning: int = 0


class Stoppable(Struct, frozen=True, gc=False):
    """The payment was made, and could be stopped for `stop_s` seconds. The next input stops it or leaves the screen."""

    stop_s: int


class InputResult(Struct, frozen=True, gc=False):
    """The result of an input that the ledger decided.

    The session moves to `accepted` with `text` above the next screen. If `outcome` is set, the session ends with
    `text`.
    """

    text: str = ""
    accepted: tuple[str, ...] = ()
    permit: str = ""  # if set, a new PIN is chosen first, and this permit authorises it
    digest: str = ""  # a keyed hash of the PIN just typed, to recognise it if it is typed again
    outcome: str = ""
    recap: str = ""  # says at the next dial whether money moved, because the last screen may never arrive


Mark = WrongPin | StaleQuote | Challenged | Stoppable | InputResult
Input = str | Mark


def text_of(one: Input) -> str:
    """Return the typed text, or "" for a mark. No field accepts ""."""
    return one.strip() if isinstance(one, str) else ""


def stoppable_s(path: Sequence[Input]) -> int:
    """Return for how many seconds the payment at the end of a path could be stopped, or 0 if there is no such
    payment.
    """
    return path[-1].stop_s if path and isinstance(path[-1], Stoppable) else 0
