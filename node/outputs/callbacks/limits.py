"""Defines the limits and timings of callbacks."""

from __future__ import annotations

_MINUTE_S, _HOUR_S = 60, 3_600
PAUSES_S = (
    5, 30, 2 * _MINUTE_S, 10 * _MINUTE_S, 30 * _MINUTE_S, _HOUR_S, 2 * _HOUR_S, 4 * _HOUR_S, 8 * _HOUR_S, 12 * _HOUR_S,
    20 * _HOUR_S, 25 * _HOUR_S,
)  # fmt: skip
"""The pause after the first failed attempt, the second, and so on. Together they last a little over three days."""
ATTEMPT_S = 10
LEASE_S = ATTEMPT_S + 5  # an edge that has not reported by then is presumed dead
CLAIM_WAIT_S = 2.0
FLUSH_WAIT_S = 1.0  # how long a reader waits for the newest deliveries to be stored

# These keep one receiver from delaying the others.
RECEIVERS_MAX = 16  # hosts per business with their own queues; any others share one
WINDOW_MIN, WINDOW_MAX = 8, 384  # concurrent attempts to one receiver
BUSINESS_IN_FLIGHT_MAX = 512
SLOW_MS = 2_000

# These bound the leader's memory and the work in each iteration of its event loop.
PAGE_DELIVERIES_MAX = 256
CLAIM_PARCELS_MAX, CLAIM_BYTES_MAX = 256, 1 << 20
HOLD_S, HELD_MAX = 0.5, 1_024  # how long, and how many, new deliveries await their first attempt unstored
HELD_REPORTS_MAX = 128  # this many results are worth a log entry
UNWRITTEN_CHANGES_MAX = 8_192
WRITE_BYTES_MAX = 256 * 1_024
POLL_ENTRIES_MAX, POLL_BYTES_MAX = 256, 4 << 20
UNMARKED_ENTRIES_MAX = 5_000  # the most entries without callbacks that a new leader must read again

# These bound what is stored and shown.
BODY_KEPT_BYTES_MAX, ANSWER_KEPT_BYTES_MAX, TEXT_KEPT_CHARACTERS_MAX = 16_384, 1_024, 200
URL_BYTES_MAX, CONTEXT_BYTES_MAX, DIALECT_BYTES_MAX = 2_048, 2_048, 32
LIST_DEFAULT, LIST_MAX, LIST_WALK_MAX = 50, 100, 1_000
VERSIONS_SHOWN_MAX = 100
OVERLAP_S_DEFAULT, OVERLAP_S_MAX = 24 * _HOUR_S, 7 * 24 * _HOUR_S

VALIDATION_S = 8.0
VALIDATION_CLAIM_S = 2.0  # if no edge claims it, the default applies soon enough for the phone to show the outcome
VALIDATIONS_MAX, VALIDATIONS_OF_BUSINESS_MAX = 2_048, 256
ARCHIVED_RESENDS_MAX = 32  # in one log entry, because the writer may read each from the archive on the event loop
