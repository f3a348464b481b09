"""Defines the errors of requests that get no business response, and the gRPC status code of each.

ServiceError
+-- NotAppliedError      nothing happened, so a retry is safe            UNAVAILABLE
|   +-- NotLeaderError   the leadership moved before an entry was logged UNAVAILABLE
|   +-- QueueFullError   one of this node's queues is full               RESOURCE_EXHAUSTED
+-- UnknownOutcomeError  it may have happened; retry the same ID         DEADLINE_EXCEEDED
+-- InvalidRequestError  the request is malformed or invalid             INVALID_ARGUMENT
+-- AheadOfLogError      the feed position is not in the log             OUT_OF_RANGE
"""

from __future__ import annotations

import grpc

LEADER_ADDRESS_KEY = "kibubu-leader-address"
NOT_APPLIED_KEY = "kibubu-not-applied"
NEXT_POSITION_KEY = "kibubu-next-position"


class ServiceError(Exception):
    code = grpc.StatusCode.INTERNAL

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        return ()


class NotAppliedError(ServiceError):
    """The request certainly had no effect, so it is safe to retry."""

    code = grpc.StatusCode.UNAVAILABLE

    def __init__(self, message: str, leader_address: str = "") -> None:
        super().__init__(message)
        self.leader_address = leader_address

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        leader = ((LEADER_ADDRESS_KEY, self.leader_address),) if self.leader_address else ()
        return ((NOT_APPLIED_KEY, "1"), *leader)


class NotLeaderError(NotAppliedError):
    """An entry was not logged, because this node no longer leads."""


class QueueFullError(NotAppliedError):
    """A queue is full, and nothing was applied. Create it with `NodeMetrics.queue_full`, which counts it."""

    code = grpc.StatusCode.RESOURCE_EXHAUSTED

    def __init__(self, message: str, leader_address: str = "", *, is_of_one_customer: bool = False) -> None:
        """`is_of_one_customer` means that the queue belongs to one customer, so that others are unaffected."""
        super().__init__(message, leader_address)
        self.is_of_one_customer = is_of_one_customer


class UnknownOutcomeError(ServiceError):
    """The request may or may not have been applied. The caller must retry with the same ID."""

    code = grpc.StatusCode.DEADLINE_EXCEEDED


class InvalidRequestError(ServiceError):
    """The request is invalid. The message names the field and the rule."""

    code = grpc.StatusCode.INVALID_ARGUMENT


class AheadOfLogError(ServiceError):
    """A feed subscriber requested a position that the log does not have, usually after a backup was restored.

    `next_position` is where to resume, or 0 if an operator must determine that.
    """

    code = grpc.StatusCode.OUT_OF_RANGE

    def __init__(self, message: str, next_position: int = 0) -> None:
        super().__init__(message)
        self.next_position = next_position

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((NEXT_POSITION_KEY, str(self.next_position)),) if self.next_position else ()
