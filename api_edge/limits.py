"""Defines the size, time and rate limits that apply to requests in every dialect."""

BODY_BYTES_MAX = 64 * 1_024  # unless a route sets its own limit
JSON_DEPTH_MAX = 12
JSON_VALUES_MAX = 4_096  # unless a route sets its own limit
TARGET_CHARACTERS_MAX = 2_048  # path and query together
TEXT_CHARACTERS_MAX = 256  # unless a field sets its own limit
LIST_ITEMS_MAX = 100  # unless a field sets its own limit
AMOUNT_MINOR_MAX = 2**63 - 1
CREDENTIAL_CHARACTERS_MAX = 512  # the length of the header that holds the credential
URLS_REMEMBERED_MAX = 4_096

CONNECTIONS_MAX = 8_192
REQUESTS_AT_ONCE_MAX = 2_048  # below CONNECTIONS_MAX, so that overload is refused in the dialect's format
LEDGER_DEADLINE_S = 8.0  # long enough for an election
STOP_S = LEDGER_DEADLINE_S + 2  # how long requests in flight may continue after SIGTERM

KEY_FRESH_S = 1.0  # an older cached credential is checked again in the background
KEY_STALE_S = 3.0  # with an older cached credential, requests wait for the new check
AUTHORIZATIONS_REMEMBERED_MAX = 1_024  # the size of the cache of parsed Authorization headers
CREDENTIALS_MAX = 50_000  # the size of the credential cache
GUESSES_PER_MINUTE_MAX = 30  # different wrong credentials from one address
ADDRESSES_MAX = 50_000  # the number of addresses whose wrong credentials are counted
