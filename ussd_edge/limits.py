"""This module defines the limits and timeouts of the USSD edge."""

from __future__ import annotations

# Limits on a gateway's request.
BODY_BYTES_MAX = 64 * 1_024
QUERY_BYTES_MAX = 8 * 1_024
FIELDS_MAX = 40
SESSION_ID_CHARACTERS_MAX = 128
TEXT_CHARACTERS_MAX = 2_000  # longer input is truncated, and the menu rejects it as too long
TOKEN_CHARACTERS_MAX = 8_192  # Hubtel's ClientState
SCREEN_SEPTETS_MIN = 120  # the smallest screen that the menu is made for

# Limits on a session.
INPUTS_MAX = 40
INPUT_CHARACTERS_MAX = 64

# Limits on stored data.
SESSIONS_MAX = 500_000  # records in the embedded store, six for each payment; the oldest is evicted first
LIVE_SESSIONS_MAX, LIVE_SESSION_MS_MAX = 50_000, 60_000  # sessions whose profile and progress are cached, and how long
SESSION_S_MAX = 300  # networks end a session after 120 to 180 seconds
RESUME_S_MAX = 600  # how long a dropped session can be resumed
UNSURE_S_MAX = 30  # a payment that the ledger does not have by then was not made
STORE_LOSS_RECAPS_PER_S_MAX = 20  # phones that are shown what they sent before the store lost its data
SHOWN_SCREEN_S_MAX = SESSION_S_MAX + RESUME_S_MAX  # how long a shown quote is stored; it may expire sooner
LANGUAGE_S_MAX = 400 * 24 * 3_600  # how long a language choice is stored if the ledger did not accept it
LANGUAGE_REMEMBERED_S_MAX = 300  # the ledger's answer is cached only briefly: another edge may change it
LANGUAGE_UNKNOWN_S_MAX = 30  # how long the default language is cached if the ledger did not answer
DAY_S = 24 * 3_600  # every edge treats a session ID that recurs after this time as a new session
REPLAY_MS_MAX = 1_000  # the same input within this time is the gateway's retry, because no person types so fast
RETRY_MS_MAX = 15_000  # a gateway that got no answer retries within this time
CLOCKS_APART_MS_MAX = 300_000  # the clock skew between an edge and the leader that is tolerated
REPLAY_CHARACTERS_MIN = 4

# Default rate limits, which the configuration can override.
GATEWAY_STEPS_PER_SECOND_MAX = 2_000
HANDSET_STEPS_PER_MINUTE_MAX = 60
HANDSETS_MAX = 200_000  # how many phones the rate limiter tracks

# The edge answers within this time, whatever it is waiting for. Gateways time out after 10 to 15 seconds. A gateway's
# configuration can override it.
ANSWER_MS_MAX = 5_000
ANSWER_MS_LEAST, ANSWER_MS_MOST = 1_000, 60_000
STORING_S_MAX = 0.5  # the part of that time that is reserved for storing the session
LEDGER_DEADLINE_S = 4.0
# An edge sends its payments together this often, so that they share consensus rounds. Slow responses lengthen the wait.
PAYMENT_INTERVAL_S, PAYMENT_INTERVAL_S_MAX = 0.05, 0.2
LANGUAGE_DEADLINE_S = STORE_LOSS_DEADLINE_S = 1.0
HINT_DEADLINE_S = 1.0  # for a profile or the last payees; after it the plain screen is shown
INSTITUTIONS_REFRESH_S, INSTITUTIONS_RETRY_S = 10.0, 1.0  # how often the list of billers, banks and providers is read
STORE_TIMEOUT_S = 0.5
STORE_CALL_S_MAX = 1.0  # one attempt, including finding the primary and waiting for a connection
STORE_PAUSE_S = 0.1  # between attempts while Redis fails over
SENTINEL_ANSWER_S_MAX = 1.0  # how long a Sentinel's answer about the primary is cached
ACTIVITY_DEADLINE_S = 0.2  # for recording or checking that a session is active
CONNECTIONS_MAX = 2_000  # for each process
WORKERS_MAX = 64
STORE_CONNECTIONS_MAX = 50
REQUEST_REFERENCE_SEPTETS_MAX = 32  # how much of a business's reference is shown to the customer who is asked to pay
