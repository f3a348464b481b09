"""Defines the limits of API operations."""

from __future__ import annotations

SUBMISSIONS_IN_CALL_MAX = 512
LOOKUPS_IN_CALL_MAX = 100
OPERATIONS_PAGE_MAX, OPERATIONS_PAGE_DEFAULT = 100, 50
DIALECT_CHARACTERS_MAX = 32
IDEMPOTENCY_KEY_CHARACTERS_MAX = 256
CALLBACK_URL_CHARACTERS_MAX = 2_048
CONTEXT_BYTES_MAX = 16 * 1_024
OPERATION_BYTES_MAX = 36 * 1_024  # at creation; a page of operations must fit a 4 MiB message
REFERENCE_CHARACTERS_MAX = 140  # as in a bank transfer (ISO 20022)
NUMBER_CHARACTERS_MAX = 32  # the length of a party's number
ANSWER_S_DEFAULT = 300  # the time a customer has to answer a payment request
REQUESTS_OF_BUSINESS_MAX = 5  # per customer, who may have ten open requests in total
APPROVAL_S = 24 * 3_600  # the time an approver has to decide
AWAITING_APPROVAL_MAX = 1_000  # per business
BACKLOG_MAX = 10_000  # accepted but not yet executed payments, per business
PAYMENTS_IN_FLIGHT_MAX = 1_024  # across all businesses; the rest of the payment queue is for phones
QUEUED_CHANGES_MAX = 8 * 1_024  # changes queued for the next batches
ROUND_CHANGES_MAX = 512  # submissions and decisions per batch; as many operations are also advanced
ROUND_BYTES_MAX = 512 * 1_024  # a batch accepts no more beyond this; a log entry holds twice as much
CONDITIONS_IN_POLL_MAX = 256
VALIDATED_AT_ONCE_MAX = 32  # payments per business that may await one payee's validation
