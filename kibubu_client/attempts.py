"""How a call finds the leader: which node is next, after what pause, and when to give up. It sends nothing and never
waits, so the asynchronous client and the synchronous commands share it.

A follower refuses a call and often names the leader. Sending again is always safe, because the ids stay the same. One
attempt with an unknown outcome makes the outcome of the whole call unknown.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

import grpc

LEADER_ADDRESS_KEY = "kibubu-leader-address"
NOT_APPLIED_KEY = "kibubu-not-applied"
ATTEMPT_S_MAX = 3.0
ATTEMPT_S_MIN = 0.1  # no attempt is begun with less time: what surely did not happen would become unknown
PAUSE_S_MIN, PAUSE_S_MAX = 0.02, 0.25
MAYBE_HAPPENED = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.UNKNOWN,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.ABORTED,
    }
)


@dataclass(frozen=True, slots=True)
class Failure:
    """Why one attempt got no response."""

    code: grpc.StatusCode
    not_applied: bool = False  # the node guarantees that nothing happened
    leader: str = ""  # its address, if the node knows it


def trailers_of(error: Any) -> dict[str, str]:
    return {str(key): str(value) for key, value in error.trailing_metadata() or ()}


def failure_of(error: Any) -> Failure:
    trailers = trailers_of(error)
    return Failure(error.code(), NOT_APPLIED_KEY in trailers, trailers.get(LEADER_ADDRESS_KEY, ""))


class Route:
    """The node that a caller takes for the leader; all its calls share it."""

    def __init__(self, addresses: tuple[str, ...], *, follows_unlisted: bool = False) -> None:
        """`follows_unlisted`: a named leader is tried even if it is not among `addresses`."""
        self.address = addresses[0]
        self.scout: object | None = None  # the one call that tries other nodes while this one is silent (rescue.py)
        self._addresses = addresses
        self._follows_unlisted = follows_unlisted

    def move_on(self, tried: str, named: str) -> bool:
        """Chooses the next node. True = it is known to lead, False = it is only the next in turn."""
        if self.address != tried:
            return True  # another call has moved on already
        if named not in ("", tried) and (self._follows_unlisted or named in self._addresses):
            self.address = named
            return True
        after = self._addresses.index(tried) + 1 if tried in self._addresses else 0
        self.address = self._addresses[after % len(self._addresses)]
        return False


class Ending(Enum):
    """Why a call is not tried again."""

    INVALID = auto()  # the request is wrong, or not for this role
    DENIED = auto()  # the certificate is refused for now
    OLDER_RELEASE = auto()  # no node that knows the call leads
    DEADLINE = auto()


class Attempts:
    """The attempts of one call. Pauses double from the first of `pauses_s` to the second."""

    def __init__(
        self,
        route: Route,
        end_s: float,
        pauses_s: tuple[float, float] = (PAUSE_S_MIN, PAUSE_S_MAX),
        *,
        older_nodes_max: int = 0,
    ) -> None:
        """`older_nodes_max`: so many answers that the call is unknown end it; 0 = the first makes it invalid."""
        self._older_nodes_left = older_nodes_max
        self.maybe_happened = False
        self._route = route
        self._end_s = end_s
        self._pause_s, self._pause_s_max = pauses_s
        self._skipped_pause = False

    def timeout_s(self, now_s: float) -> float:
        return max(0.001, min(self._end_s - now_s, ATTEMPT_S_MAX))

    def failed(self, failure: Failure, now_s: float, *, retries_denied: bool = False) -> Ending | None:
        """Records a failed attempt. None = try again."""
        if failure.code is grpc.StatusCode.UNIMPLEMENTED and self._older_nodes_left:
            self._older_nodes_left -= 1
            return None if self._older_nodes_left else Ending.OLDER_RELEASE
        if not failure.not_applied and failure.code not in MAYBE_HAPPENED:
            return Ending.INVALID
        self.maybe_happened |= not failure.not_applied
        if failure.code is grpc.StatusCode.PERMISSION_DENIED and not retries_denied:
            return Ending.DENIED
        return Ending.DEADLINE if now_s + self._pause_s + ATTEMPT_S_MIN >= self._end_s else None

    def move_on(self, tried: str, failure: Failure) -> float:
        """Points the route at the next node and returns the seconds to pause first. A leader that is full stays the
        target. A named leader is tried at once, but not twice running: two nodes may name each other."""
        is_full = failure.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        knows_leader = not is_full and self._route.move_on(tried, failure.leader)
        self._skipped_pause = knows_leader and not self._skipped_pause
        if self._skipped_pause:
            return 0.0
        pause_s, self._pause_s = self._pause_s, min(2 * self._pause_s, self._pause_s_max)
        return pause_s
