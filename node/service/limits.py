"""Defines the shared limits of the service: the sizes of queues, batches and pages, and various timeouts."""

from __future__ import annotations

from node.ledger.records import BATCH_TRANSFERS_MAX

TRANSFERS_IN_CALL_MAX = BATCH_TRANSFERS_MAX
# How many archived entries the IDs in one new entry may refer to. Every node pauses its log to read them.
ARCHIVED_ENTRIES_MAX = 16
QUEUED_TRANSFERS_MAX = 64 * 1_024  # beyond this, calls fail at once with RESOURCE_EXHAUSTED
QUEUED_COMMANDS_MAX = 16 * 1_024
QUEUED_PAYMENTS_MAX = 8 * 1_024
ENTRIES_IN_FLIGHT_MAX = 4  # proposed but not yet applied; more would only delay later entries
# While at most this many transfers and commands are queued, only this many entries are in flight.
SMALL_ENTRY_MAX, SMALL_ENTRIES_IN_FLIGHT_MAX = 256, 2
# Admission delays an entry of at most TINY_ENTRY_MAX items if at least CROWD_MIN callers were present at one of the
# last CROWD_ENTRIES entries.
TINY_ENTRY_MAX, CROWD_MIN, CROWD_ENTRIES = 31, 4, 4
# The length of that delay: this many commit times, within these bounds.
LINGER_ROUNDS, LINGER_MIN_S, LINGER_MAX_S = 2, 0.002, 0.008
PAYMENTS_AWAITED_MIN = 16  # while this many are on their way to the log, a submission may wait to share their entry
PAYMENTS_AWAITED_S = 0.06  # the longest such wait
AWAITING_BYTES_MAX = 64 * 1_024  # a submission with more bytes of commands does not wait
SCORING_ROUNDS_MAX = 2  # batches of raw transfers: one is scored while the next one's features are computed
SCORED_ROUNDS_IN_FLIGHT_MAX = SCORING_ROUNDS_MAX + ENTRIES_IN_FLIGHT_MAX  # scored but not yet applied
COMMANDS_IN_CALL_MAX = 1_000
PAYMENTS_IN_CALL_MAX = 512
QUOTED_AMOUNTS_MAX = 1_000  # in one QuoteTariff call
PAYMENTS_IN_SCORE_MAX = 1_024
TAXED_PAYMENTS_IN_SCORE_MAX = BATCH_TRANSFERS_MAX // 12  # An entry holds each one's 8 legs, 3 of a draw, and a wait.
PINS_SAMPLED = 64  # the number of recent PIN checks; if most failed, the PIN key may be wrong
WAITING_PER_ACCOUNT_MAX = 16  # one payer's payments that may queue behind a PIN check
LOOKUPS_IN_CALL_MAX = 1_000
STATEMENT_PAGE_MAX = 1_000
AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX = 100, 1_000
AUDIT_CHANGES_SHOWN_MAX = 20  # per audit record
STATEMENT_PAGE_DEFAULT = 50
STATEMENT_ISSUER_CHARACTERS_MAX = 60
DOCUMENTS_PAGE_MAX = 1_000
DOCUMENTS_PAGE_DEFAULT = 100
PROPOSALS_SHOWN_MAX = 500  # in one response
REPORT_S_MAX = 0.5  # how long one call works on a report; the next call resumes it
REPORT_THREADS = 2
HOLDERS_PAGE_DEFAULT, HOLDERS_PAGE_MAX = 1_000, 5_000  # accounts in one call of ListAccountHolders
REPORTS_WAITING_MAX = 8  # beyond this, report calls fail at once with RESOURCE_EXHAUSTED
EXPORT_PAGE_BYTES_MAX = 1 << 20  # per ExportLog message; its last entry may exceed the limit
BULK_ROWS_MAX = 10_000  # per call
BULK_BATCH_ROWS_MAX = 100_000  # per batch, across all of its pages
BULK_REFERENCE_CHARACTERS_MAX = 140  # as in a bank transfer (ISO 20022)
# The same amount to the same payee within this time is a duplicate. Daily wages are further apart.
BULK_SAME_AMOUNT_S = 12 * 3_600
# With the same reference too, it is a duplicate within this time. Monthly salaries are further apart.
BULK_SAME_ROW_S = 20 * 86_400
BULK_PAY_ROWS_MAX = 1_000  # per call
BULK_SLICE_ROWS_MAX = 100  # rows paid or listed before yielding to the event loop
BULK_SLICES_IN_FLIGHT_MAX = 2  # per call: the next slice is prepared while one is being committed
BULK_COLUMN_ROWS_MAX = 200  # rows per fast-path micro-batch; they are read and reported one slice at a time
BULK_CHECKED_ROWS_MAX = 500  # rows validated or stored before yielding to the event loop
BULK_REST_S_MAX = 0.01  # the pause between slices while there are other payments
BULK_SHOW_ROWS_MAX = 500
BULK_PROBLEMS_MAX = 20
BULK_LIST_MAX = 100
BULK_LIST_DEFAULT = 50
BULK_ROWS_REMEMBERED_MAX = 3 * BULK_BATCH_ROWS_MAX  # rows of all batches cached in memory, about 80 MB
OUTBOX_LEASE_S = 10.0  # another SMS outbox may take over if the sending one has not called for this long
OUTBOX_SHARDS_MAX = 16  # The progress of all shards must fit in one message.
# How long an outbox counts as alive after a lease request. During its first such period it gets only one lease.
OUTBOX_HEARD_S = 3.0
OUTBOX_WAITING_MAX = 25_000  # unsent SMS messages in an outbox's progress: its own limit plus one feed page
FEED_EVENTS_IN_PAGE_MAX = 1_000
FEED_FOLLOWERS_MAX = 64  # subscribers per role and node; each buffers at most one page
FEED_THREADS = 4
FEED_GATHER_S = 0.2  # between the pages of a subscriber that has caught up; a page costs as much as a hundred events
FEED_BUSY_EVENTS = 50  # once this many events gather, a subscriber that reads columns gets fewer and fuller pages
FEED_GATHER_PLAIN_S, FEED_GATHER_BRIEF_S = 0.5, 1.0  # then replace FEED_GATHER_S, for `in_columns` and `all_brief`
FEED_HEARTBEAT_S = 2.0  # the interval of the empty pages that show that the node is alive
FEED_LEADERLESS_S = 4.0  # a node that has had no leader for this long sends its subscribers to another node
NARRATIVE_BYTES_MAX = 32
ANALYST_BYTES_MAX = 20
REVIEW_COMMENT_BYTES_MAX = 500
REVIEW_NEIGHBOURS_MAX = 10  # counterparties shown for each side of a held payment
REVIEW_NEIGHBOUR_HISTORY_MAX = 20
REVIEW_PAGE_MAX = 500
REVIEW_PAGE_DEFAULT = 50
HELD_ENDING_S = 6 * 3_600  # a held payment is flagged when it expires within this time
RECENT_PAYMENTS_MAX = 10  # shown on a phone
STOPPABLE_SHOWN_MAX = 10
RETURNABLE_SHOWN_MAX = 10
RECEIVED_SHOWN_MIN = 4  # places in the list of returnable payments that are reserved for received payments
RECENT_WALK_MAX = 200  # transfers scanned to build these lists
VOUCHERS_SHOWN_MAX = 10
LAST_PAYEES_MAX = 3
PROOF_NUMBERS_MAX = 10  # correct answers to a step-up challenge, so that at most 1 guess in 100 succeeds
SAVED_BILLERS_MAX = 8
QUOTES_REMEMBERED_MAX, QUOTE_REMEMBERED_S = 200_000, 300  # about 50 MB; longer than a USSD session
TRAILS_MAX, TRAIL_DEBITS_MAX = 50_000, 8  # cached history scans (about 30 MB), and the payees kept for each
HABITS_IN_CALL_MAX = 64
SCREEN_READ_AGE_S_MAX = 0.5  # a follower refuses screen reads if it has not been up to date for this long
DIAL_WALK_MAX = 48  # transfers scanned for recent payees when a USSD session starts
PIN_ENTRY_S = 20.0  # a payment this soon after a quote shows that the edge serves a real customer
WATCHED_QUOTE_BATCHES_MAX = 20_000
# recorded name look-ups of people who were not then paid
NAME_LOOKUPS_DAY_MAX, NAME_LOOKUPS_OF_BUSINESS_DAY_MAX = 5, 50
# A payee's balance cap may refuse this many payments in a burst, then one more in each such period.
CAP_PROBES_AT_ONCE_MAX, CAP_PROBE_S = 5, 3_600
CAP_PROBES_REMEMBERED_MAX = 100_000
# The share of the leader's time that habit reads may use while payments are queued, and the burst allowance.
HABITS_SHARE, HABITS_BURST_S = 0.1, 0.25
REPEAT_WINDOW_S, REPEAT_WINDOW_S_MAX = 300, 3_600  # the default and the maximum window for duplicate payments
REPEAT_WALK_MAX = 1_000  # transfers of the less active account that the duplicate check scans
# An event includes the remaining daily limit only if the payer has at most this many later transfers.
FEED_WALK_MAX = 12
REVIEW_HISTORY_MAX = 60  # transfers of an account shown to an analyst
NAME_BYTES_MAX = 64
OUTCOME_WAIT_S = 5.0  # then the outcome is reported as unknown
READ_WAIT_S = 2.0
NAMES_REMEMBERED_MAX = 65_536
HANDLES_REMEMBERED_MAX = 262_144  # cached by node/service/payments/parties.py; about 50 MB
ID_CHARACTERS_MIN, ID_CHARACTERS_MAX = 4, 20  # the length of a normalised ID number
AGE_YEARS_MAX = 130
ID_TRIES_MAX = 3  # wrong ID numbers; after that the customer needs an agent or customer care
PHONE_REGISTRATIONS_DAY_MAX = 3  # self-registrations per phone number
REGISTRATION_DAYS = 3  # the time in which the customer must set the first PIN
PERMIT_S = 600  # the time between proving identity and setting the new PIN; longer than any session
RESET_READY_DAYS = 3  # the time to set the new PIN once the waiting period has ended
RESET_BARRED_DAYS = 30  # no PIN reset by ID number for this long after a SIM swap or a cancelled reset
WINDOW_DEFAULT, WINDOW_MAX = 50, 1_000  # the page size of lists that businesses read
WINDOW_BYTES_MAX = 3 << 20
WINDOW_COUNTED_MAX = 1_000  # items counted beyond the requested page
WINDOW_WALK_MAX = 20_000  # records scanned for one page
CONSENTS_OPEN_MAX = 50  # pending and active consents per account
CONSENTS_WAITING_MAX = 5  # pending consents per business and account
CONSENT_WAIT_S = 86_400  # how long a consent waits for the customer's PIN
CODE_LIFETIME_S_DEFAULT, CONSENT_LIFETIME_S_MAX = 900, 30 * 86_400
CODE_REDEEMERS_MAX = 50
WRONG_CODES_HOUR_MAX = 5  # per business and payer
EVERY_DAYS_MAX, EVERY_MONTHS_MAX = 366, 12  # the longest interval between a mandate's payments
ACCOUNT_NOTE_CHARACTERS_MAX = 256
BILL_DESCRIPTION_CHARACTERS_MAX = 256
BATCH_ROW_BYTES_MAX = 2_048
BATCH_START_DAYS_MAX = 31
ALLOWANCE_USES_MAX = 200  # per person, kind, currency and day; further uses need a second approver
INTEREST_ATTEMPTS_MAX = 50  # attempts to pay interest to an account that refuses it
TEXT_COPIES_MAX = 3  # copies of one SMS message
