"""Every maximum of the outbox, by name."""

from __future__ import annotations

WAITING_MAX = 20_000  # texts of a shard that are not sent yet; beyond it the feed is not read further
SENDERS_DEFAULT, SENDERS_MAX = 32, 10_000  # texts of a shard that are on their way at once
SHARDS_MAX = 16
TEXTS_PER_SECOND_MAX = 1_000_000  # the most that an account's limit may be said to be
BINDS_MAX = 100  # connections to a message centre
WINDOW_DEFAULT, WINDOW_MAX = 10, 1_000  # unanswered texts on one of them; SMPP 3.4 advises 10
REPORTS_AWAITED_MAX = 50_000  # parts by which a delivery report can still name its text
REFUSED_IN_A_ROW_MAX = 5  # phones that the provider gives up on; with more, the provider itself is at fault
ACCOUNT_PAUSE_S_MIN, ACCOUNT_PAUSE_S_MAX = 1.0, 30.0
TEXTS_PER_SECOND_MIN = 5.0  # an account that allows fewer is slowed by its pauses
IN_ORDER_ATTEMPTS = 3  # then a phone's next text no longer waits for the one that fails
ONE_SMS_SEPTETS_MAX = 160
TEXT_SEPTETS_MAX = 306  # two parts of 153
NAME_SEPTETS_MAX = 24
RETRY_S_MIN, RETRY_S_MAX = 1.0, 300.0
AGE_S_DEFAULT = 24 * 3_600  # a text that is older tells nobody anything new
TOO_OLD_KEPT_S, TOO_OLD_KEPT_MAX = 7 * 86_400, 1_000_000  # for who wants them sent after all
IDLE_S_MAX = 1.0
SETTLE_S = 0.01  # what was sent within it is noted in one transaction
GATEWAY_TIMEOUT_S = 10.0
FILE_BYTES_MAX = 16 << 20  # then it is set aside as FILE.1
FILE_TAIL_BYTES = 256 << 10  # of it that the browser's phone looks through
FILE_IDS_REMEMBERED_MAX = 50_000
SHOWN_MAX = 20
RENEW_EVERY_S = 1.0  # a holder renews its lease and reports its progress; one that stands by asks for the lease
LEASE_CALL_S = 3.0
LEASE_USED_SHARE = 0.6  # no text begins in the rest of a lease, in which those on their way can end
WITHOUT_LEASES_S = 6.0  # for so long an answer holds that the nodes know no leases
DRAIN_S_MAX = 2.0  # for the texts on their way, when a holder stops
UNREPORTED_ENTRIES_MAX = 10_000  # of the log that made no text; a successor would read them again
TEXT_LOG_KEPT_S = 30 * 86_400
TEXT_LOG_PLACES_MAX = 32  # events that one request asks about
