"""Every named maximum of the edge's frame."""

BODY_BYTES_MAX = 64 * 1_024  # unless a route names its own
JSON_DEPTH_MAX = 12
JSON_VALUES_MAX = 4_096  # unless a route names its own
TARGET_CHARACTERS_MAX = 2_048  # path and query together
TEXT_CHARACTERS_MAX = 256  # unless a field names its own
LIST_ITEMS_MAX = 100  # likewise
AMOUNT_MINOR_MAX = 2**63 - 1
CREDENTIAL_CHARACTERS_MAX = 512  # of the header that holds it
URLS_REMEMBERED_MAX = 4_096

CONNECTIONS_MAX = 8_192
REQUESTS_AT_ONCE_MAX = 2_048  # fewer than connections, so that the refusal has the dialect's shape, not the server's
LEDGER_DEADLINE_S = 8.0  # long enough for an election
STOP_S = LEDGER_DEADLINE_S + 2  # for requests that are under way at SIGTERM

KEY_FRESH_S = 1.0  # after it the nodes are asked again, while requests go on
KEY_STALE_S = 3.0  # after it requests wait for that answer
AUTHORIZATIONS_REMEMBERED_MAX = 1_024  # headers that need not be taken apart again
CREDENTIALS_MAX = 50_000  # that are remembered
GUESSES_PER_MINUTE_MAX = 30  # different wrong credentials from one address
ADDRESSES_MAX = 50_000  # whose guesses are counted
