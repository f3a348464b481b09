"""Every named maximum of operations."""

from __future__ import annotations

SUBMISSIONS_IN_CALL_MAX = 512
LOOKUPS_IN_CALL_MAX = 100
OPERATIONS_PAGE_MAX, OPERATIONS_PAGE_DEFAULT = 100, 50
DIALECT_CHARACTERS_MAX = 32
IDEMPOTENCY_KEY_CHARACTERS_MAX = 256
CALLBACK_URL_CHARACTERS_MAX = 2_048
CONTEXT_BYTES_MAX = 16 * 1_024
OPERATION_BYTES_MAX = 36 * 1_024  # when it begins: a page of them must fit a message of 4 MiB
REFERENCE_CHARACTERS_MAX = 140  # as in a bank transfer (ISO 20022)
NUMBER_CHARACTERS_MAX = 32  # of a party
ANSWER_S_DEFAULT = 300  # that a customer has for a request
REQUESTS_OF_BUSINESS_MAX = 5  # of the ten that may be open for one customer
APPROVAL_S = 24 * 3_600  # in which the second person must decide
AWAITING_APPROVAL_MAX = 1_000  # of one business
BACKLOG_MAX = 10_000  # of one business: accepted payments that wait for their turn
PAYMENTS_IN_FLIGHT_MAX = 1_024  # of all businesses; the rest of the pipeline's queue is for phones
QUEUED_CHANGES_MAX = 8 * 1_024  # that wait for a round
ROUND_CHANGES_MAX = 512  # submissions and decisions of one round, and as many operations that it advances
ROUND_BYTES_MAX = 512 * 1_024  # then a round takes no more: a log entry holds twice as much
CONDITIONS_IN_LOOK_MAX = 256
VALIDATED_AT_ONCE_MAX = 32  # payments that one business begins while their payee has not answered
