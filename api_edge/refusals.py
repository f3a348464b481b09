"""Defines RefusedError, with which any part of the edge refuses a request, and builds the common refusals.

The exception wraps the nodes' Refusal message, which each dialect renders in its own error format.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Reason, Refusal

_STATUSES = {
    common.REASON_TOO_LARGE: 413,
    common.REASON_UNAUTHENTICATED: 401,
    common.REASON_FORBIDDEN: 403,
    common.REASON_NOT_FOUND: 404,
    common.REASON_METHOD_NOT_ALLOWED: 405,
    common.REASON_DUPLICATE: 409,
    common.REASON_WRONG_STATE: 409,
    common.REASON_RATE_LIMITED: 429,
    common.REASON_UNAVAILABLE: 503,
    common.REASON_UNKNOWN_OUTCOME: 503,
}
_NAMES = {number: name.removeprefix("REASON_").lower() for name, number in Reason.items()}


class RefusedError(Exception):
    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.sentence)
        self.refusal = refusal


def status_of(refusal: Refusal) -> int:
    """Return the standard HTTP status for a refusal's reason."""
    return _STATUSES.get(refusal.reason, 400)


def reason_name(refusal: Refusal) -> str:
    """Return the reason's name, such as `insufficient_funds`, or `unspecified` for a reason from a newer release."""
    return _NAMES.get(refusal.reason, "unspecified")


def refusal_message(refusal: Refusal, names: Mapping[str, str]) -> str:
    """Return the refusal's message as `field: rule`, with the field renamed to the dialect's name for it."""
    field = names.get(refusal.field, refusal.field)
    return f"{field}: {refusal.sentence.removeprefix(f'{refusal.field}: ')}" if field else refusal.sentence


def refused(reason: Reason.ValueType, field: str, rule: str) -> RefusedError:
    """Return a RefusedError whose message is `field: rule`."""
    return RefusedError(Refusal(reason=reason, field=field, sentence=f"{field}: {rule}" if field else rule))


def invalid(field: str, rule: str) -> RefusedError:
    return refused(common.REASON_INVALID, field, rule)


def missing(field: str) -> RefusedError:
    return refused(common.REASON_MISSING, field, "is required")


def not_found(field: str, rule: str = "was not found") -> RefusedError:
    return refused(common.REASON_NOT_FOUND, field, rule)


def unauthenticated(rule: str = "the credential is wrong, has expired or was revoked") -> RefusedError:
    return refused(common.REASON_UNAUTHENTICATED, "Authorization", rule)


def rate_limited(why: str, wait_s: float) -> RefusedError:
    seconds = max(1, math.ceil(wait_s))
    sentence = f"{why} This request did nothing; send it again in {seconds} s."
    return RefusedError(Refusal(reason=common.REASON_RATE_LIMITED, sentence=sentence, retry_after_s=seconds))


def unavailable(why: str) -> Refusal:
    sentence = f"{why} This request did nothing; send it again."
    return Refusal(reason=common.REASON_UNAVAILABLE, sentence=sentence, retry_after_s=1)


def unknown_outcome(why: str) -> Refusal:
    sentence = f"{why} This request may have been carried out; send it again only with the same idempotency key."
    return Refusal(reason=common.REASON_UNKNOWN_OUTCOME, sentence=sentence, retry_after_s=1)
