"""A session's path never keeps a PIN. In its place stands a mark of what the PIN led to, so that every later input
keeps its position, from which payment ids are derived."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec import Struct


@dataclass(frozen=True, slots=True)
class WrongPin:
    """The next input is another try."""

    tries_left: int


@dataclass(frozen=True, slots=True)
class StaleQuote:
    """The rate, the price or the holder of the payee's number had changed. A new quote is shown, and the next input is
    the PIN for it."""

    is_of_payee: bool = field(default=False, compare=False)  # only chooses the notice, and is not stored


@dataclass(frozen=True, slots=True)
class Challenged:
    """The PIN was right and the fraud check has a question; the next input answers it."""

    question: int


@dataclass(frozen=True, slots=True)
class Stoppable:
    """The payment was made and could be stopped for `stop_s`; the next input stops it or leads home."""

    stop_s: int


class Turn(Struct, frozen=True, gc=False):
    """The ledger's answer to an input moved the session to `accepted`, with `text` above the next screen; or, with an
    `outcome`, ended it with that text."""

    text: str = ""
    accepted: tuple[str, ...] = ()
    permit: str = ""  # a new PIN is chosen first; the ledger takes it with this
    digest: str = ""  # a keyed hash of the PIN just typed, by which it is known when it is typed again
    outcome: str = ""
    recap: str = ""  # whether money moved, for the next dial: the last screen may never arrive


Mark = WrongPin | StaleQuote | Challenged | Stoppable | Turn
Input = str | Mark


def text_of(one: Input) -> str:
    """What was typed; "" for a mark, which no field accepts."""
    return one.strip() if isinstance(one, str) else ""


def stoppable_s(path: Sequence[Input]) -> int:
    """For how many seconds the payment at the end of a path could be stopped; 0 = there is none."""
    return path[-1].stop_s if path and isinstance(path[-1], Stoppable) else 0
