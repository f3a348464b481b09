"""Decides which node a call tries next, how long it pauses first, and when it gives up.

This module sends nothing and never waits, so the asynchronous client and the synchronous commands both use it.

A follower refuses a call and often names the leader. A retry is always safe, because the IDs stay the same. If one
attempt has an unknown outcome, the outcome of the whole call is unknown.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

import grpc

LEADER_ADDRESS_KEY = "kibubu-leader-address"
NOT_APPLIED_KEY = "kibubu-not-applied"
ATTEMPT_S_MAX = 3.0
ATTEMPT_S_MIN = 0.1  # A shorter attempt could time out and turn a definite failure into an unknown outcome.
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
    """The reason why one attempt of a call failed."""

    code: grpc.StatusCode
    not_applied: bool = False  # the node guarantees that nothing happened
    leader: str = ""  # the leader's address, if the node named it


def trailers_of(error: Any) -> dict[str, str]:
    return {str(key): str(value) for key, value in error.trailing_metadata() or ()}


def failure_of(error: Any) -> Failure:
    trailers = trailers_of(error)
    return Failure(error.code(), NOT_APPLIED_KEY in trailers, trailers.get(LEADER_ADDRESS_KEY, ""))


class Route:
    """The address that a client currently believes to be the leader's. All of the client's calls share it."""

    def __init__(self, addresses: tuple[str, ...], *, follows_unlisted: bool = False) -> None:
        """Start at the first address. With `follows_unlisted`, also try a named leader that is not in `addresses`."""
        self.address = addresses[0]
        self.answered = ""  # the node that last answered; after a failure, `address` is only a guess
        # The one call that tries other nodes while this node does not respond (see hedging.py).
        self.scout: object | None = None
        self._addresses = addresses
        self._follows_unlisted = follows_unlisted

    def move_on(self, tried: str, named: str) -> bool:
        """Choose the node to try after `tried` failed.

        Return True if that node is believed to be the leader, and False if it is only the next in the list.
        """
        if self.address != tried:
            return True  # another call has already chosen a new node
        self.answered = ""
        if named not in ("", tried) and (self._follows_unlisted or named in self._addresses):
            self.address = named
            return True
        after = self._addresses.index(tried) + 1 if tried in self._addresses else 0
        self.address = self._addresses[after % len(self._addresses)]
        return False


class Ending(Enum):
    """The reason why a call is not retried."""

    INVALID = auto()  # the request is invalid, or the caller's role may not make it
    DENIED = auto()  # the certificate is refused at the moment
    OLDER_RELEASE = auto()  # the leader's release does not implement the call
    DEADLINE = auto()


class Attempts:
    """The retry state of one call. The pause doubles from the first value of `pauses_s` up to the second."""

    def __init__(
        self,
        route: Route,
        end_s: float,
        pauses_s: tuple[float, float] = (PAUSE_S_MIN, PAUSE_S_MAX),
        *,
        older_nodes_max: int = 0,
    ) -> None:
        """Prepare a call that must end by `end_s`.

        The call gives up after `older_nodes_max` UNIMPLEMENTED responses. With 0, the first one makes the call invalid.
        """
        self._older_nodes_left = older_nodes_max
        self.maybe_happened = False
        self._route = route
        self._end_s = end_s
        self._pause_s, self._pause_s_max = pauses_s
        self._skipped_pause = False

    def timeout_s(self, now_s: float, attempt_s_max: float = 0.0) -> float:
        return max(0.001, min(self._end_s - now_s, attempt_s_max or ATTEMPT_S_MAX))

    def failed(self, failure: Failure, now_s: float, *, retries_denied: bool = False) -> Ending | None:
        """Record a failed attempt. Return the reason to give up, or None if the call should be retried."""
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
        """Point the route at the next node and return the seconds to pause before trying it.

        An overloaded leader remains the target. A named leader is tried without a pause, but not twice in a row,
        because two nodes may name each other.
        """
        is_full = failure.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        knows_leader = not is_full and self._route.move_on(tried, failure.leader)
        self._skipped_pause = knows_leader and not self._skipped_pause
        if self._skipped_pause:
            return 0.0
        pause_s, self._pause_s = self._pause_s, min(2 * self._pause_s, self._pause_s_max)
        return pause_s
