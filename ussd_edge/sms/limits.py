"""This module defines the limits and timeouts of the SMS outbox."""

from __future__ import annotations

WAITING_MAX = 20_000  # unsent messages of a shard; at this limit, reading the feed pauses
SENDERS_DEFAULT, SENDERS_MAX = 32, 10_000  # messages of a shard in flight
SHARDS_MAX = 16
TEXTS_PER_SECOND_MAX = 1_000_000  # the highest rate limit that can be configured
BINDS_MAX = 100  # connections to a message centre
WINDOW_DEFAULT, WINDOW_MAX = 10, 1_000  # unacknowledged messages on one connection; SMPP 3.4 advises 10
REPORTS_AWAITED_MAX = 50_000  # how many sent parts are remembered, to match delivery reports to messages
REFUSED_IN_A_ROW_MAX = 5  # if more phones than this fail in a row, the provider itself is at fault
ACCOUNT_PAUSE_S_MIN, ACCOUNT_PAUSE_S_MAX = 1.0, 30.0
TEXTS_PER_SECOND_MIN = 5.0  # for an account with a lower limit, the pauses slow sending further
IN_ORDER_ATTEMPTS = 3  # after this many failures, a phone's next message no longer waits for the failing one
ONE_SMS_SEPTETS_MAX = 160
TEXT_SEPTETS_MAX = 306  # two parts of 153
NAME_SEPTETS_MAX = 24
RETRY_S_MIN, RETRY_S_MAX = 1.0, 300.0
AGE_S_DEFAULT = 24 * 3_600  # older messages are no longer useful
TOO_OLD_KEPT_S, TOO_OLD_KEPT_MAX = 7 * 86_400, 1_000_000  # so that an operator can still have them sent
IDLE_S_MAX = 1.0
SETTLE_S = 0.01  # results within this time are stored in one transaction
GATEWAY_TIMEOUT_S = 10.0
FILE_BYTES_MAX = 16 << 20  # at this size the file is renamed to FILE.1
FILE_TAIL_BYTES = 256 << 10  # how much of the file the browser phone searches
FILE_IDS_REMEMBERED_MAX = 50_000
SHOWN_MAX = 20
RENEW_EVERY_S = 1.0  # how often a holder renews its lease and reports progress, and a standby asks for the lease
LEASE_CALL_S = 3.0
LEASE_USED_SHARE = 0.6  # no message is started in the rest of a lease, so that those in flight can finish
WITHOUT_LEASES_S = 6.0  # how long to rely on an answer that the nodes have no leases
DRAIN_S_MAX = 2.0  # how long a stopping holder waits for messages in flight
UNREPORTED_ENTRIES_MAX = 10_000  # log entries without an SMS, which the next holder would read again
TEXT_LOG_KEPT_S = 30 * 86_400
TEXT_LOG_PLACES_MAX = 32  # events in one query
