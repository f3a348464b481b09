"""Every maximum of the edge, by name."""

from __future__ import annotations

# What a gateway may send.
BODY_BYTES_MAX = 64 * 1_024
QUERY_BYTES_MAX = 8 * 1_024
FIELDS_MAX = 40
SESSION_ID_CHARACTERS_MAX = 128
TEXT_CHARACTERS_MAX = 2_000  # of what a person typed; more becomes one input that the menu finds too long
TOKEN_CHARACTERS_MAX = 8_192  # of a gateway's ClientState
SCREEN_SEPTETS_MIN = 120  # the smallest screen that the menu is made for

# What a session may hold.
INPUTS_MAX = 40
INPUT_CHARACTERS_MAX = 64

# What the edge keeps, and for how long.
SESSIONS_MAX = 500_000  # records in the embedded store, five for a payment; beyond it the oldest is forgotten
LIVE_SESSIONS_MAX, LIVE_SESSION_MS_MAX = 50_000, 60_000  # sessions whose profile and progress are cached, and how long
SESSION_S_MAX = 300  # networks end a session after 120 to 180 seconds
RESUME_S_MAX = 600  # how long a dropped session can be resumed
UNSURE_S_MAX = 30  # a payment that the ledger does not have by then was not made
LATELY_PER_SECOND_MAX = 20  # phones that are told what they sent before the store lost its memory
PROMISE_S_MAX = SESSION_S_MAX + RESUME_S_MAX  # how long a quote that was shown is kept; its own time may be shorter
LANGUAGE_S_MAX = 400 * 24 * 3_600  # a choice of language that the ledger could not take
LANGUAGE_REMEMBERED_S_MAX = 300  # the ledger's answer is cached only briefly: another edge may change it
LANGUAGE_UNKNOWN_S_MAX = 30  # the operator's own language, where the ledger did not answer
DAY_S = 24 * 3_600  # a session's number that comes again after it is another session on every edge
REPLAY_MS_MAX = 1_000  # no person types the same number again this soon: it is the gateway's retry
RETRY_MS_MAX = 15_000  # a gateway that got no answer retries within this time
CLOCKS_APART_MS_MAX = 300_000  # the clock skew between an edge and the leader that is tolerated
REPLAY_CHARACTERS_MIN = 4

# How much one gateway and one handset may ask; a configuration may set others.
GATEWAY_STEPS_PER_SECOND_MAX = 2_000
HANDSET_STEPS_PER_MINUTE_MAX = 60
HANDSETS_MAX = 200_000  # whose rate is remembered

# How long the edge takes for an answer, whatever it waits for: well within the 10 to 15 seconds of the gateways; a
# gateway's configuration may say otherwise.
ANSWER_MS_MAX = 5_000
ANSWER_MS_LEAST, ANSWER_MS_MOST = 1_000, 60_000
KEEPING_S_MAX = 0.5  # the part of that time that is reserved for storing the session
LEDGER_DEADLINE_S = 4.0
PAYMENT_INTERVAL_S = 0.02  # a busy edge sends its payments together this often, so that they share consensus rounds
LANGUAGE_DEADLINE_S = LATELY_DEADLINE_S = 1.0
HINT_DEADLINE_S = 1.0  # for a profile or the last payees; after it the plain screen is shown
STORE_TIMEOUT_S = 0.5
STORE_CALL_S_MAX = 1.0  # of one try, with finding the primary and waiting for a connection
STORE_PAUSE_S = 0.1  # between two tries while Redis fails over
SENTINEL_ANSWER_S_MAX = 1.0  # how long a Sentinel's word about the primary is believed
ACTIVITY_DEADLINE_S = 0.2  # for noting or telling whether a session goes on
CONNECTIONS_MAX = 2_000  # of one process
WORKERS_MAX = 64
STORE_CONNECTIONS_MAX = 50
REQUEST_REFERENCE_SEPTETS_MAX = 32  # how much of a business's reference is shown to the customer who is asked to pay
