"""The leader's in-memory schedule of pending outgoing payments, and the claims that describe them to a connector.

The schedule says which payments to send, to query and to book, and when.

Each partner has its own queues, so a partner that hangs delays no other. The schedule decides only when work is
offered. The records decide what may happen, so losing the schedule at a leader change is harmless.
"""

from __future__ import annotations

import heapq
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.statuses import PaymentKind
from node.payments.kinds import BUSINESS_KEYS
from node.products.rails.records.destinations import Destination
from node.products.rails.records.outgoing import Outgoing, OutgoingState, Standing
from node.service.payments.view import LedgerView

LEASE_NS = 60 * 10**9
QUERY_PAUSE_NS_MIN, QUERY_PAUSE_NS_MAX = 2 * 10**9, 600 * 10**9
CALLBACK_WAIT_NS = 16 * 10**9  # replaces shorter pauses while a partner's callbacks arrive
CALLBACKS_RECENT_NS, EARLY_CALLBACKS_MAX = 60 * 10**9, 2_000


@dataclass(slots=True)
class Entry:
    standing: Standing
    query_time_ns: int = 0  # when the next query is due, or the lease ends; 0 if no query is planned
    query_pause_ns: int = QUERY_PAUSE_NS_MIN
    is_leased: bool = False
    is_in_backlog: bool = False
    is_query_requested: bool = False  # keeps a payment that has ended in the schedule until a connector has asked
    is_query_optional: bool = False  # A delivery makes the requested query unnecessary.
    query_until_ns: int = 0  # A requested query without an answer is repeated at least until then.
    listed_in: dict[int, int] | None = None  # its table in `OutgoingSchedule.dues_ns`
    book_time_ns: int = 0  # the earliest time for the next attempt to book

    @property
    def needs_query(self) -> bool:
        return self.is_query_requested or (self.standing.may_have_left and not self.standing.progress.is_final)


class OutgoingSchedule:
    def __init__(self) -> None:
        self.backlogs = Counter[int]()  # the number of reserved payments that are due, by partner account
        self.entries: dict[int, Entry] = {}  # by payment ID, like the following tables
        self.in_review: dict[int, Entry] = {}
        self.to_book: dict[int, Entry] = {}
        # When each pending payment became due, by partner and state, so that the metrics need not visit every entry.
        self.dues_ns = defaultdict[tuple[str, OutgoingState], dict[int, int]](dict)
        self._sends: defaultdict[str, OrderedDict[int, Entry]] = defaultdict(OrderedDict)
        # A batch's queries share their time, so each partner has a heap of times, and each time has its payment IDs.
        self._query_times_ns = defaultdict[str, list[int]](list)
        self._queries: dict[tuple[str, int], deque[int]] = {}
        self._waits: list[tuple[int, int]] = []  # a heap of time and payment ID
        self._by_reference: dict[tuple[str, str], Entry] = {}
        self._calls_back_until_ns: dict[str, int] = {}  # by partner
        self._early = OrderedDict[tuple[str, str], bool]()  # the unknown references that callbacks have named

    def update(self, standing: Standing, now_ns: int) -> None:
        """File a payment under its current state, or remove it if nothing is left to do."""
        payment, progress = standing.payment, standing.progress
        number = payment.payment_id
        entry = self.entries.get(number) or Entry(standing)
        if is_waiting := payment.wait_s > 0 and standing.is_waiting(now_ns):
            heapq.heappush(self._waits, (standing.due_ns, number))
        is_in_backlog = standing.is_reserved and not is_waiting
        if entry.is_in_backlog != is_in_backlog:
            self.backlogs[payment.partner_account] += 1 if is_in_backlog else -1
        entry.standing, entry.is_in_backlog = standing, is_in_backlog
        listed_in, entry.listed_in = entry.listed_in, None
        if standing.is_pending and not is_waiting:
            state = OutgoingState.NEEDS_REVIEW if standing.needs_review else progress.state
            entry.listed_in = self.dues_ns[payment.partner, state]
            entry.listed_in[number] = standing.due_ns
        if listed_in is not None and listed_in is not entry.listed_in:
            del listed_in[number]
        if entry.is_query_optional and progress.state is OutgoingState.SETTLED:
            entry.is_query_requested = False
        is_kept = standing.is_pending or entry.is_query_requested
        if is_kept:
            self.entries[number] = entry
        else:
            self.entries.pop(number, None)
        if standing.may_be_sent and not is_waiting:
            self._sends[payment.partner][number] = entry
        elif number in (sends := self._sends[payment.partner]):
            del sends[number]
        if standing.needs_review:
            self.in_review[number] = entry
        elif self.in_review:
            self.in_review.pop(number, None)
        if standing.needs_booking:
            self.to_book[number] = entry
        elif self.to_book:
            self.to_book.pop(number, None)
        if is_kept and progress.provider_reference:
            self._by_reference[payment.partner, progress.provider_reference] = entry
        elif progress.provider_reference:
            self._by_reference.pop((payment.partner, progress.provider_reference), None)
        if not entry.query_time_ns and entry.needs_query:  # An unanswered send keeps its lease across a leader change.
            lease_end_ns = 0 if progress.state is OutgoingState.ACCEPTED else progress.send_time_ns + LEASE_NS
            self._plan_query(entry, max(now_ns, lease_end_ns), is_leased=now_ns < lease_end_ns)

    def entries_of(self, payment_ids: Iterable[int]) -> dict[int, Entry]:
        return {number: entry for number in payment_ids if (entry := self.entries.get(number)) is not None}

    def end_waits(self, now_ns: int) -> None:
        while self._waits and self._waits[0][0] <= now_ns:
            entry = self.entries.get(heapq.heappop(self._waits)[1])
            if entry is not None and not entry.is_in_backlog:
                self.update(entry.standing, now_ns)

    def take_sends(self, partner: str, count: int) -> list[Standing]:
        """Remove the oldest unsent payments from the queue. `update` returns those that stay unsent."""
        queue = self._sends.get(partner, OrderedDict())
        return [queue.popitem(last=False)[1].standing for _ in range(min(count, len(queue)))]

    def claimed_by(self, partners: set[str], claim_id: str) -> list[Outgoing]:
        """Return the payments that are being sent under this claim."""
        tables = [self.dues_ns.get((partner, OutgoingState.SENDING), {}) for partner in sorted(partners)]
        sending = [self.entries[one].standing for table in tables for one in table]
        return [one.payment for one in sending if one.progress.claim_id == claim_id]

    def take_again(self, payments: Iterable[Outgoing]) -> None:
        """Remove payments that `update` has returned to the queue, because their claim makes another attempt."""
        for one in payments:
            self._sends[one.partner].pop(one.payment_id, None)

    def lease_queries(self, partner: str, count: int, now_ns: int) -> list[Standing]:
        heap, leased = self._query_times_ns.get(partner, []), list[Standing]()
        while heap and (time_ns := heap[0]) <= now_ns and len(leased) < count:
            numbers = self._queries[partner, time_ns]
            entry = self.entries.get(numbers.popleft())
            if not numbers:
                del self._queries[partner, heapq.heappop(heap)]
            if entry is not None and entry.query_time_ns == time_ns:  # Otherwise the item is outdated.
                entry.query_time_ns = 0
                if entry.needs_query:
                    self._plan_query(entry, now_ns + LEASE_NS, is_leased=True)
                    leased.append(entry.standing)
        return leased

    def end_lease(self, entry: Entry, now_ns: int, *, is_answered: bool) -> None:
        """Plan the next query after a report, with exponential backoff.

        A requested query without an answer is repeated until the pause reaches its maximum. Otherwise one failed call
        would hide the reversal of a payment that has ended.
        """
        if entry.is_query_requested and not entry.is_leased:
            return  # The report may be older than the request, so it neither answers nor postpones the query.
        has_new_callback = not entry.query_pause_ns  # It arrived during the lease.
        may_repeat = entry.query_pause_ns < QUERY_PAUSE_NS_MAX or now_ns < entry.query_until_ns
        entry.is_query_requested &= has_new_callback or (not is_answered and may_repeat)
        pause_ns, partner, progress = entry.query_pause_ns, entry.standing.payment.partner, entry.standing.progress
        if progress.state is OutgoingState.ACCEPTED and progress.provider_reference and not entry.is_query_requested:
            if self._early.pop((partner, progress.provider_reference), False):
                pause_ns, entry.is_query_requested, entry.is_query_optional = 0, True, True
            elif now_ns < self._calls_back_until_ns.get(partner, 0):
                pause_ns = max(pause_ns, CALLBACK_WAIT_NS)
        self._plan_query(entry, now_ns + pause_ns, is_leased=False)
        entry.query_pause_ns = min(max(2 * entry.query_pause_ns, QUERY_PAUSE_NS_MIN), QUERY_PAUSE_NS_MAX)

    def request_query(self, standing: Standing, now_ns: int, until_ns: int = 0, *, is_optional: bool = False) -> None:
        """Make a payment due now, or at the end of its current lease."""
        entry = self.entries.setdefault(standing.payment.payment_id, Entry(standing))
        entry.is_query_optional = is_optional and (entry.is_query_optional or not entry.is_query_requested)
        entry.is_query_requested, entry.query_until_ns = True, max(entry.query_until_ns, until_ns)
        if entry.is_leased:
            entry.query_pause_ns = 0
        elif not 0 < entry.query_time_ns <= now_ns:
            self._plan_query(entry, now_ns, is_leased=False)

    def note_callback(self, partner: str, provider_reference: str, now_ns: int) -> Outgoing | None:
        """Return the pending payment with this reference, and note that its partner sends callbacks.

        An unknown reference is remembered, because a callback can overtake the report that names it.
        """
        if (entry := self._by_reference.get((partner, provider_reference))) is not None:
            self.expect_callbacks(partner, now_ns)
            return entry.standing.payment
        self._early[partner, provider_reference] = True
        if len(self._early) > EARLY_CALLBACKS_MAX:
            self._early.popitem(last=False)
        return None

    def expect_callbacks(self, partner: str, now_ns: int) -> None:
        self._calls_back_until_ns[partner] = now_ns + CALLBACKS_RECENT_NS

    def _plan_query(self, entry: Entry, time_ns: int, *, is_leased: bool) -> None:
        payment = entry.standing.payment
        entry.query_time_ns, entry.is_leased = time_ns, is_leased
        if (numbers := self._queries.get((payment.partner, time_ns))) is None:
            numbers = self._queries[payment.partner, time_ns] = deque()
            heapq.heappush(self._query_times_ns[payment.partner], time_ns)
        numbers.append(payment.payment_id)


def fill_claim(claim: pb.Claim, view: LedgerView, standing: Standing, action: pb.Action.ValueType) -> None:
    payment, progress = standing.payment, standing.progress
    claim.payment_id, claim.partner = payment.payment_id.to_bytes(16, "big"), payment.partner
    claim.action, claim.lease_ms, claim.payer_account = action, LEASE_NS // 10**6, payment.payer_account
    claim.amount_minor, claim.currency = payment.amount_minor, payment.currency
    claim.provider_reference, claim.memo = progress.provider_reference, progress.memo
    claim.send_time_ns = progress.send_time_ns
    claim.create_time_ns = standing.due_ns  # Some partners refuse a request whose ID has an earlier day.
    if payment.destination is None:
        claim.airtime.msisdn = payment.recipient
    else:
        claim.receipt = payment.receipt
        add_parties(claim, view, payment.kind, payment.payer_account, payment.destination)


def add_parties(claim: pb.Claim, view: LedgerView, kind: int, payer_account: int, destination: Destination) -> None:
    fields = {int(PaymentKind.PAY_UTILITY): claim.bill, int(PaymentKind.SEND_TO_WALLET): claim.wallet}
    fields.get(kind, claim.bank).CopyFrom(pb.Destination(
        code=destination.code, account=destination.account, name=destination.name, note=destination.note,
        receive_minor=destination.receive_minor, receive_currency=destination.receive_currency,
    ))  # fmt: skip
    business = view.parties.handle_of(payer_account, *BUSINESS_KEYS)
    claim.sender.name, claim.sender.is_business = view.parties.name_of(payer_account), bool(business)
    claim.sender.number = business or view.parties.handle_of(payer_account, "msisdn")
