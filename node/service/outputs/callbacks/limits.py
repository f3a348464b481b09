"""Every maximum and every time of callbacks, by name."""

from __future__ import annotations

_MINUTE_S, _HOUR_S = 60, 3_600
PAUSES_S = (
    5, 30, 2 * _MINUTE_S, 10 * _MINUTE_S, 30 * _MINUTE_S, _HOUR_S, 2 * _HOUR_S, 4 * _HOUR_S, 8 * _HOUR_S, 12 * _HOUR_S,
    20 * _HOUR_S, 25 * _HOUR_S,
)  # fmt: skip
"""After the first failure, the second and so on: a little over three days together."""
ATTEMPT_S = 10
LEASE_S = ATTEMPT_S + 5  # an edge that has not reported by then is taken for dead
CLAIM_WAIT_S = 2.0

# What keeps one receiver from delaying the others.
RECEIVERS_MAX = 16  # hosts of one business with queues of their own; more share one
WINDOW_MIN, WINDOW_MAX = 8, 384  # attempts at once to one receiver
BUSINESS_IN_FLIGHT_MAX = 512
SLOW_MS = 2_000

# What bounds the leader's memory, and each turn of its loop.
PAGE_DELIVERIES_MAX = 256
CLAIM_PARCELS_MAX, CLAIM_BYTES_MAX = 256, 1 << 20
UNWRITTEN_CHANGES_MAX = 8_192
WRITE_BYTES_MAX = 256 * 1_024
LOOK_ENTRIES_MAX, LOOK_BYTES_MAX = 256, 4 << 20
UNMARKED_ENTRIES_MAX = 5_000  # that a new leader reads again, where none of them caused a callback

# What is kept and shown.
BODY_KEPT_BYTES_MAX, ANSWER_KEPT_BYTES_MAX, TEXT_KEPT_CHARACTERS_MAX = 16_384, 1_024, 200
URL_BYTES_MAX, CONTEXT_BYTES_MAX, DIALECT_BYTES_MAX = 2_048, 2_048, 32
LIST_DEFAULT, LIST_MAX, LIST_WALK_MAX = 50, 100, 1_000
VERSIONS_SHOWN_MAX = 100
OVERLAP_S_DEFAULT, OVERLAP_S_MAX = 24 * _HOUR_S, 7 * 24 * _HOUR_S

VALIDATION_S = 8.0
VALIDATION_CLAIM_S = 2.0  # without an edge the default decides so soon that the phone still shows the outcome
VALIDATIONS_MAX, VALIDATIONS_OF_BUSINESS_MAX = 2_048, 256
