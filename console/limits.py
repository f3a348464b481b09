"""Every named maximum of the console."""

from kibubu_tables.limits import FILE_BYTES_MAX

CONNECTIONS_MAX = 1_000
REQUEST_S = 120.0  # for a request to arrive, which may be a file on a slow line
FORM_BYTES_MAX = 16 * 1_024
UPLOAD_BYTES_MAX = FILE_BYTES_MAX + FORM_BYTES_MAX
FIELDS_MAX = 250
NOTE_BYTES_MAX = 500  # of a reason or a comment
LEDGER_DEADLINE_S = 15.0  # a leader that is just being elected is waited for

LOGINS_MAX, PERSON_LOGINS_MAX = 5_000, 10  # beyond them the oldest ends
LOGIN_S, IDLE_S, UNFINISHED_LOGIN_S = 8 * 3_600.0, 1_800.0, 900.0
SSO_MAX_AGE_S = 10  # the `max_age` of a sign-on: not 0, which some providers refuse
SSO_CLOCK_SKEW_S = 20  # by which the provider's clock may be behind the console's
PASSWORD_CHARACTERS_MIN, PASSWORD_CHARACTERS_MAX = 12, 200
WRONG_TRIES_MAX, WRONG_TRIES_S = 5, 900.0  # so many within so long; then the next one must wait
PASSKEYS_MAX = 10

QUERY_CHARACTERS_MAX = 200
ROWS_SHOWN_MAX = 25
LONG_LIST_MAX = 100
INDEX_READ_S_MAX = 2.0  # of one question of a page
INDEX_FRESH_S = 10.0  # older than this, the index says so on every page that uses it
REPORT_DAYS_MAX = 366
SHEET_ROWS_MAX, PDF_ROWS_MAX = 100_000, 2_000
DELIVERY_PAGES_MAX = 5  # that are looked through for the callbacks of one payment

JOBS_MAX, JOBS_RUNNING_MAX = 32, 8
JOB_WAIT_S = 0.2  # a page waits so long for a job, and then says that it goes on

BANK_LINES_MAX = 100_000  # of one file
MATCH_DAYS_MAX = 3  # between a bank's line and the ledger's entry
INTEREST_PAGE_ROWS, INTEREST_PAGES_MAX = 8_000, 1_600  # so many pages fit into a document
