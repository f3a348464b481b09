"""How the service says that a request has no business answer, and how that becomes a gRPC status.

ServiceError
+-- NotAppliedError      surely nothing happened: retry as you like      UNAVAILABLE
|   +-- QueueFullError   this node has all the work it can take          RESOURCE_EXHAUSTED
+-- UnknownOutcomeError  it may have happened: ask again, same id        DEADLINE_EXCEEDED
+-- InvalidRequestError  the request breaks a rule of its form           INVALID_ARGUMENT
+-- AheadOfLogError      the feed was read further than the log goes     OUT_OF_RANGE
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
    code = grpc.StatusCode.UNAVAILABLE

    def __init__(self, message: str, leader_address: str = "") -> None:
        super().__init__(message)
        self.leader_address = leader_address

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        leader = ((LEADER_ADDRESS_KEY, self.leader_address),) if self.leader_address else ()
        return ((NOT_APPLIED_KEY, "1"), *leader)


class QueueFullError(NotAppliedError):
    """Made by NodeMetrics.queue_full, which counts it."""

    code = grpc.StatusCode.RESOURCE_EXHAUSTED

    def __init__(self, message: str, leader_address: str = "", *, is_of_one_customer: bool = False) -> None:
        """`is_of_one_customer`: others do not feel it."""
        super().__init__(message, leader_address)
        self.is_of_one_customer = is_of_one_customer


class UnknownOutcomeError(ServiceError):
    code = grpc.StatusCode.DEADLINE_EXCEEDED


class InvalidRequestError(ServiceError):
    """The message names the field and the rule."""

    code = grpc.StatusCode.INVALID_ARGUMENT


class AheadOfLogError(ServiceError):
    """`next_position`: where the reader goes on, 0 = only people can know."""

    code = grpc.StatusCode.OUT_OF_RANGE

    def __init__(self, message: str, next_position: int = 0) -> None:
        super().__init__(message)
        self.next_position = next_position

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((NEXT_POSITION_KEY, str(self.next_position)),) if self.next_position else ()
