"""This module defines the limits and timeouts of the console."""

from kibubu_shared.tables.limits import FILE_BYTES_MAX

CONNECTIONS_MAX = 1_000
REQUEST_S = 120.0  # for a request to arrive, which may be an upload on a slow connection
FORM_BYTES_MAX = 16 * 1_024
UPLOAD_BYTES_MAX = FILE_BYTES_MAX + FORM_BYTES_MAX
FIELDS_MAX = 250
NOTE_BYTES_MAX = 500  # for a reason or a comment
LEDGER_DEADLINE_S = 15.0  # long enough for a leader election

LOGINS_MAX, PERSON_LOGINS_MAX = 5_000, 10  # at either limit, the oldest session is ended
LOGIN_S, IDLE_S, UNFINISHED_LOGIN_S = 8 * 3_600.0, 1_800.0, 900.0
SSO_MAX_AGE_S = 10  # the `max_age` of a sign-on; not 0, which some providers refuse
SSO_CLOCK_SKEW_S = 20  # how far the provider's clock may be behind the console's
PASSWORD_CHARACTERS_MIN, PASSWORD_CHARACTERS_MAX = 12, 200
WRONG_TRIES_MAX, WRONG_TRIES_S = 5, 900.0  # at most this many wrong attempts within this time
PASSKEYS_MAX = 10

QUERY_CHARACTERS_MAX = 200
ROWS_SHOWN_MAX = 25
LONG_LIST_MAX = 100
PAGE_ROWS = 50  # in one page of a list
INDEX_READ_S_MAX = 2.0  # for one query of the search index
INDEX_LEASE_S = 8.0  # if the console that follows the feed writes nothing for this long, another takes over
INDEX_FRESH_S = 10.0  # if the index is further behind, pages that use it show a warning
REPORT_DAYS_MAX = 366
RETURN_READ_S_MAX = 300.0  # for the queries of a monthly return or a list of unclaimed balances
IDLE_MONTHS_DEFAULT, IDLE_MONTHS_MAX = 24, 240  # until a balance is unclaimed
SHEET_ROWS_MAX, PDF_ROWS_MAX = 100_000, 2_000
DELIVERY_PAGES_MAX = 5  # pages that are searched for one payment's callbacks

COUNT_FRESH_S, COUNT_DEADLINE_S = 5.0, 1.0  # for the menu's count of pending approvals
USER_REQUEST_DAYS = 7  # a request for a new user expires after this

JOBS_MAX, JOBS_RUNNING_MAX = 32, 8
JOB_WAIT_S = 0.2  # a page waits this long for a job before it shows the job's progress
JOB_REPORT_S, JOB_SILENCE_S = 1.0, 20.0  # a running job reports this often, and counts as interrupted after the silence
JOB_KEPT_S = UPLOAD_KEPT_S = 86_400.0
PERSON_UPLOADS_MAX = 5  # files that one user has uploaded for checking
AUDIT_ANCHOR_EVERY_S = 60.0

CASE_NOTE_BYTES_MAX = 2_000  # for a note, the reason of a decision, or the grounds of a report
FLOW_PAYMENTS_MAX = 2_000  # in the picture of a case's money flows
REPORT_READ_S_MAX = 20.0  # for reading the payments of a goAML report from the search index

BANK_LINES_MAX = 100_000  # in one file
MATCH_DAYS_MAX = 3  # between a bank line and the ledger's entry
SUGGESTION_DAYS_MAX = 31  # between a bank line and a ledger entry that has a similar reference
STATEMENT_AGE_DAYS_MAX = 3  # long enough for a weekend; after that, the coverage figure is marked as incomplete
ADJUSTMENT_DAYS_MAX = 7  # a write-off or removal that is not decided in this time expires
INTEREST_PAGE_ROWS, INTEREST_PAGES_MAX = 8_000, 1_600  # this many page hashes fit into a document
