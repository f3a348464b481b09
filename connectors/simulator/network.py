"""The simulated mobile network: the top-ups that the providers have taken, and how each one ends."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum, auto

TOP_UPS_MAX = 100_000  # Older ones are forgotten.


class Fate(StrEnum):
    DELIVER = auto()
    REFUSE = auto()  # in the answer to the request
    FAIL = auto()  # after the request was accepted
    REVERSE = auto()  # after it was delivered; only Reloadly reports this
    STALL = auto()  # accepted, and never finished


class Reply(StrEnum):
    """What happens to the answer. The request is carried out in every case but LOSE_REQUEST."""

    NORMAL = auto()
    LOSE_REQUEST = auto()
    LOSE_ANSWER = auto()
    SERVER_ERROR = auto()
    UNREADABLE = auto()
    DUPLICATE = auto()  # as if a proxy had repeated the request and returned the second answer
    AFTER_CALLBACK = auto()


class Status(StrEnum):
    PENDING = auto()
    DELIVERED = auto()
    FAILED = auto()
    REVERSED = auto()


_STEPS = {
    (Fate.DELIVER, Status.PENDING): Status.DELIVERED,
    (Fate.FAIL, Status.PENDING): Status.FAILED,
    (Fate.REVERSE, Status.PENDING): Status.DELIVERED,
    (Fate.REVERSE, Status.DELIVERED): Status.REVERSED,
}
_DEMO_FATES = {"996": Fate.REVERSE, "997": Fate.REFUSE, "998": Fate.FAIL, "999": Fate.STALL}
Script = Callable[[str], tuple[Fate, Reply]]  # decides by the recipient's number


def demo_script(msisdn: str) -> tuple[Fate, Reply]:
    return _DEMO_FATES.get(msisdn[-3:], Fate.DELIVER), Reply.NORMAL


@dataclass(slots=True)
class TopUp:
    number: int
    provider: str
    key: str  # the caller's idempotency key
    msisdn: str
    amount: str
    fate: Fate
    status: Status


class Network:
    def __init__(self) -> None:
        self.top_ups: dict[int, TopUp] = {}  # by number, oldest first
        self.by_key: dict[str, TopUp] = {}
        self._unfinished: list[TopUp] = []
        self._number = secrets.randbelow(10**12)  # A restarted simulator must not reuse the numbers of pending top-ups.

    def take(self, provider: str, key: str, msisdn: str, amount: str, fate: Fate) -> TopUp:
        self._number += 1
        status = Status.FAILED if fate is Fate.REFUSE else Status.PENDING
        top_up = TopUp(self._number, provider, key, msisdn, amount, fate, status)
        self.top_ups[top_up.number] = self.by_key[key] = top_up
        self._unfinished.append(top_up)
        if len(self.top_ups) > TOP_UPS_MAX:
            self.by_key.pop(self.top_ups.pop(next(iter(self.top_ups))).key, None)
        return top_up

    def advance(self) -> list[TopUp]:
        """Move every unfinished top-up one step on, and return those that changed."""
        self._unfinished = [one for one in self._unfinished if (one.fate, one.status) in _STEPS]
        for top_up in self._unfinished:
            top_up.status = _STEPS[top_up.fate, top_up.status]
        return [*self._unfinished]
