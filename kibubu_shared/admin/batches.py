"""Submits batches of bulk payments, previews them for the approver, reads their state, and pays approved ones."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of
from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_client.references import reference_key
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller, all_items
from kibubu_shared.admin.tables.columns import PHONE
from kibubu_shared.admin.tables.salaries import AMOUNT, Salaries
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import TableError

PAGE_ROWS = 100  # The first page size, and the size after any error.
PAGE_ROWS_MAX = 1_000  # The page size doubles up to this.
PAGE_S_MAX = 1.0  # A slower page halves the size, because an attempt times out after three seconds.
SHOWN_ROWS_MAX = 500  # Rows read in one call.
PATIENCE_S = 60.0  # The runner gives up after this long without progress.
STATES = {
    bulk_pb2.BATCH_STATE_SUBMITTED: "waits for approval",
    bulk_pb2.BATCH_STATE_APPROVED: "approved",
    bulk_pb2.BATCH_STATE_REJECTED: "rejected",
}
SENTENCES = {
    bulk_pb2.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH: "another batch has this id",
    bulk_pb2.BULK_STATUS_BATCH_NOT_FOUND: "there is no such batch",
    bulk_pb2.BULK_STATUS_BUSINESS_MUST_APPROVE: (
        "the total is above the payer's own approval limit, so the business must submit and approve this batch itself"
    ),
    bulk_pb2.BULK_STATUS_CHECKER_IS_MAKER: "the person who submitted a batch may not approve or reject it",
    bulk_pb2.BULK_STATUS_BATCH_WAS_DECIDED: "this batch was decided already",
    bulk_pb2.BULK_STATUS_BATCH_IS_NOT_APPROVED: "this batch is not approved",
    bulk_pb2.BULK_STATUS_DIGEST_DIFFERS: "the batch differs from the one that was reviewed",
    bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS: "the account has too little money for the next rows",
    bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH: (
        "people would be paid twice, so nothing was approved: reject this batch, or pass --pay-again if "
        "that is intended"
    ),
}


NOT_PAID_YET = "not paid yet"
PAID_ELSEWHERE = "paid in another batch"
LEFT_OUT = "left to a later batch"


class BatchStoppedError(Exception):
    """Paying the batch has stopped for now. Rows that were already paid stay paid."""


@dataclass(slots=True)
class BatchProgress:
    """Counts the rows processed so far, their statuses and the amounts paid."""

    rows: int = 0
    paid: int = 0
    paid_minor: int = 0
    fees_minor: int = 0
    statuses: Counter[str] = field(default_factory=Counter)

    def add(self, one: bulk_pb2.RowOutcome) -> None:
        self.rows += 1
        status = status_of(one)
        self.statuses[status] += 1
        if status == "ok":
            self.paid += 1
            self.paid_minor += one.row.amount_minor
            self.fees_minor += one.outcome.fee_minor


def status_of(one: bulk_pb2.RowOutcome) -> str:
    if one.paid_elsewhere:
        return PAID_ELSEWHERE
    return one.outcome.status_name if one.decided else NOT_PAID_YET


def is_paid_here(one: bulk_pb2.RowOutcome) -> bool:
    return status_of(one) == "ok"


def name_of(one: bulk_pb2.RowOutcome) -> str:
    return one.outcome.payee_name if is_paid_here(one) else one.prospect.payee_name or one.outcome.payee_name


def repeats_of(caller: Caller, batch_id: str) -> list[bulk_pb2.Repeat]:
    return list(_get(caller, bulk_pb2.GetBatchRequest(batch_id=batch_id, with_repeats=True)).repeats)


def batch_of(caller: Caller, batch_id: str) -> bulk_pb2.Batch:
    """Return the batch with this ID. Raises KibubuError if it does not exist."""
    return _get(caller, bulk_pb2.GetBatchRequest(batch_id=batch_id)).batch


def all_batches(caller: Caller) -> Iterator[bulk_pb2.Batch]:
    return all_items(caller, bulk_pb2.ListBatchesRequest(), "batches")


def submitted_again(caller: Caller, batch: bulk_pb2.Batch) -> dict[int, str]:
    """Return the refused rows that also appear in a later batch of this payer, each with that batch's ID.

    Paying such a row in both batches would pay the payee twice.
    """
    later_ones = [
        one for one in all_batches(caller)
        if one.submit_time_ns > batch.submit_time_ns and one.state != bulk_pb2.BATCH_STATE_REJECTED
        and (one.payer, one.currency) == (batch.payer, batch.currency)
    ]  # fmt: skip
    refused: dict[tuple[str, int, str], list[int]] = defaultdict(list)
    for one in outcomes(caller, batch) if later_ones else ():
        if is_refused(one):
            refused[_duplicate_key(one.row)].append(one.row.row)
    found: dict[int, str] = {}
    for later in later_ones if refused else ():
        again = [numbers for one in outcomes(caller, later) if (numbers := refused.get(_duplicate_key(one.row)))]
        found |= {numbers.pop(0): later.batch_id for numbers in again if numbers}
    return found


def _duplicate_key(row: bulk_pb2.Row) -> tuple[str, int, str]:
    return row.payee, row.amount_minor, reference_key(row.reference)


def is_refused(one: bulk_pb2.RowOutcome) -> bool:
    return one.decided and not one.outcome.receipt


def outcomes(caller: Caller, batch: bulk_pb2.Batch, *, with_prospects: bool = False) -> Iterator[bulk_pb2.RowOutcome]:
    firsts = range(1, batch.rows + 1, SHOWN_ROWS_MAX)
    for first in progress.counted(f"pages of {batch.batch_id}", firsts, len(firsts)):
        request = bulk_pb2.GetBatchRequest(
            batch_id=batch.batch_id, first_row=first, count=SHOWN_ROWS_MAX, with_prospects=with_prospects
        )
        yield from _get(caller, request).rows


def _get(caller: Caller, request: bulk_pb2.GetBatchRequest) -> bulk_pb2.GetBatchResponse:
    answer = caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).GetBatch, request)
    check(answer.status)
    return answer


def check(status: bulk_pb2.BulkStatus.ValueType) -> None:
    if status != bulk_pb2.BULK_STATUS_OK:
        raise KibubuError(SENTENCES.get(status, bulk_pb2.BulkStatus.Name(status)))


def run(
    caller: Caller, batch: bulk_pb2.Batch, say: Callable[[BatchProgress], None], left_out: Container[int] = frozenset()
) -> BatchProgress:
    """Pay every row except those in `left_out`, and return the totals. Raises BatchStoppedError.

    A row that is already paid is not paid again. A refused row is retried.
    """
    tally, first, last_progress_s = BatchProgress(), 1, time.monotonic()
    size, size_max = PAGE_ROWS, PAGE_ROWS_MAX
    while first <= batch.rows:
        if first in left_out:
            tally.rows, first = tally.rows + 1, first + 1
            tally.statuses[LEFT_OUT] += 1
            continue
        count, size = next((n for n in range(1, size) if first + n in left_out), size), PAGE_ROWS
        request = bulk_pb2.PayRowsRequest(batch_id=batch.batch_id, first_row=first, count=count)
        asked_s = time.monotonic()
        try:
            answer = caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).PayRows, request)
        except (NotAppliedError, UnknownOutcomeError) as error:
            _give_up_late(last_progress_s, str(error))
            continue
        except KibubuError:
            if count <= PAGE_ROWS:
                raise
            size_max = PAGE_ROWS  # A leader of release 0.1.0 refuses large pages.
            continue
        if answer.status == bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS:
            if count > PAGE_ROWS:
                continue  # The balance may cover a smaller page.
            raise BatchStoppedError(f"stopped before row {first}: {SENTENCES[answer.status]}")
        check(answer.status)
        for one in answer.rows:
            if not one.decided:
                break
            tally.add(one)
            first = one.row.row + 1
            last_progress_s = time.monotonic()
        else:
            say(tally)
            size = min(max(2 * count if last_progress_s - asked_s <= PAGE_S_MAX else count // 2, PAGE_ROWS), size_max)
            continue
        _give_up_late(last_progress_s, one.error_message)
    return tally


def _give_up_late(last_progress_s: float, reason: str) -> None:
    if time.monotonic() - last_progress_s > PATIENCE_S:
        raise BatchStoppedError(f"no row was decided for {PATIENCE_S:g} s: {reason}") from UnknownOutcomeError(reason)
    time.sleep(0.05)  # A new leader may have been elected by then.


SUBMITTED_PAGE_ROWS_MAX = 10_000
SUBMITTED_PAGE_BYTES_MAX = 900_000  # A node accepts messages of up to one megabyte.
_COLUMN_OF = {"payee": PHONE, "amount_minor": AMOUNT}


@dataclass(frozen=True, slots=True)
class Submission:
    """One batch to validate and submit. Its methods raise TableError and KibubuError."""

    caller: Caller
    batch_id: str
    payer: str
    currency: str
    salaries: Salaries
    # Cached pages, keyed by the table's number of problems.
    _made: dict[int, list[bulk_pb2.SubmitBatchRequest]] = field(default_factory=dict)

    def validate(self) -> None:
        """Have the leader check every line, and record its objections as problems of the table. Nothing is stored."""
        answers = self._send(self._pages(), validate_only=True)
        self._note([problem for answer in answers for problem in answer.problems])

    def submit(self) -> bulk_pb2.Batch:
        pages = self._pages()
        if len(pages) == 1 and not any(row.corrects for row in pages[0].rows):  # An older leader accepts this call too.
            return self._accepted(self.caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).SubmitBatch, pages[0]))
        return [self._accepted(answer) for answer in self._send(pages, validate_only=False)][-1]

    def has_many_pages(self) -> bool:
        return len(self._pages()) > 1

    def _accepted(self, answer: bulk_pb2.SubmitBatchResponse | bulk_pb2.SubmitBatchPageResponse) -> bulk_pb2.Batch:
        if answer.problems:
            self._note(answer.problems)
            raise self.salaries.table.error()
        check(answer.status)
        return answer.batch

    def _note(self, problems: Sequence[bulk_pb2.Problem]) -> None:
        if of_batch := {f"{one.field}: {one.rule}" for one in problems if not one.row}:
            raise TableError(sorted(of_batch))
        good = self.salaries.good() if problems else []
        for one in problems:
            self.salaries.table.refuse(good[one.row - 1][0], _COLUMN_OF.get(one.field) or Column(one.field), one.rule)

    def _pages(self) -> list[bulk_pb2.SubmitBatchRequest]:
        if (problems := len(self.salaries.table.problems)) not in self._made:
            self._made[problems] = self._new_pages()
        return self._made[problems]

    def _new_pages(self) -> list[bulk_pb2.SubmitBatchRequest]:
        pages: list[list[bulk_pb2.Row]] = []
        size = 0
        for _, row in self.salaries.good():
            if not pages or len(pages[-1]) >= SUBMITTED_PAGE_ROWS_MAX or size >= SUBMITTED_PAGE_BYTES_MAX:
                pages.append([])
                size = 0
            pages[-1].append(row)
            size += row.ByteSize()
        return [
            bulk_pb2.SubmitBatchRequest(batch_id=self.batch_id, payer=self.payer, currency=self.currency, rows=rows)
            for rows in pages
        ]

    def _send(
        self, pages: Sequence[bulk_pb2.SubmitBatchRequest], *, validate_only: bool
    ) -> Iterator[bulk_pb2.SubmitBatchPageResponse]:
        token = ""
        for page in progress.counted("pages checked" if validate_only else "pages sent", pages, len(pages)):
            request = bulk_pb2.SubmitBatchPageRequest(
                page=page, page_token=token, is_last=page is pages[-1], validate_only=validate_only
            )
            try:
                answer = self.caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).SubmitBatchPage, request)
            except KibubuError as error:
                if str(error).startswith("unimplemented"):
                    raise TableError(
                        "the leader runs an older release, which supports neither large batches nor corrections"
                    ) from error
                raise
            token = answer.next_page_token
            yield answer


class Payee(NamedTuple):
    phone: str
    name: str
    amount_minor: int  # The sum of all this payee's rows.
    before_minor: int
    name_before: str

    @property
    def change(self) -> str:
        if not self.amount_minor:
            return "no longer paid"
        if not self.before_minor:
            return "new"
        if self.name and self.name != self.name_before:
            return "another owner"  # The number now belongs to somebody else.
        return "another amount" if self.amount_minor != self.before_minor else "the same"


@dataclass(frozen=True, slots=True)
class BatchPreview:
    batch: bulk_pb2.Batch
    rows: list[bulk_pb2.RowOutcome]
    compared: list[bulk_pb2.Batch]
    people: list[Payee]  # Sorted by difference, largest first.

    @property
    def due(self) -> list[bulk_pb2.RowOutcome]:
        return [one for one in self.rows if not one.outcome.receipt]

    def unpayable(self) -> list[bulk_pb2.RowOutcome]:
        return [one for one in self.due if one.prospect.status_name not in ("ok", "")]

    def doubles(self) -> list[bulk_pb2.RowOutcome]:
        """Return the rows whose payee appears more than once. Accounts are compared, since one may have two numbers."""
        whose = [one.prospect.payee_account or one.row.payee for one in self.rows]
        counts = Counter(whose)
        return [one for one, who in zip(self.rows, whose, strict=True) if counts[who] > 1]


def review_of(caller: Caller, batch: bulk_pb2.Batch, against: Sequence[str] = ()) -> BatchPreview:
    """Return a batch's preview, compared with the batches in `against` or else last month's. Raises KibubuError."""
    named = [batch_of(caller, one) for one in dict.fromkeys(against)]
    if any(one.currency != batch.currency for one in named):
        raise KibubuError(f"--against: must be a batch in {batch.currency}")
    compared = named or last_month(batch, all_batches(caller))
    rows = list(outcomes(caller, batch, with_prospects=True))
    paid = (one for other in compared for one in outcomes(caller, other) if is_paid_here(one))
    # A correction covers only a few payees, so the others must not be listed as no longer paid.
    people = [one for one in _people(rows, paid) if one.amount_minor or not batch.corrects]
    return BatchPreview(
        batch, rows, compared, sorted(people, key=lambda one: -abs(one.amount_minor - one.before_minor))
    )


def payer_of(caller: Caller, batch: bulk_pb2.Batch) -> ledger_pb2.Account:
    key, _, value = batch.payer.partition(":")
    handle = ledger_pb2.Handle(key=key, value=value, ledger=currency_of(batch.currency).number)
    request = ledger_pb2.LookupAccountsRequest(handles=[handle])
    (payer,) = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request).accounts
    return payer


def last_month(batch: bulk_pb2.Batch, others: Iterable[bulk_pb2.Batch]) -> list[bulk_pb2.Batch]:
    """Return the payer's approved batches of the previous local month, or else the latest one, with their
    corrections.
    """
    earlier = [
        one for one in others
        if (one.payer, one.currency, one.state) == (batch.payer, batch.currency, bulk_pb2.BATCH_STATE_APPROVED)
        and one.submit_time_ns < batch.submit_time_ns
    ]  # fmt: skip
    first = sorted((one for one in earlier if not one.corrects), key=lambda one: one.submit_time_ns)
    found = [one for one in first if _month(one) == _month(batch) - 1] or first[-1:]
    ids = {one.batch_id for one in found}
    return found + [one for one in earlier if ids.intersection(one.corrects)]


def _month(batch: bulk_pb2.Batch) -> int:
    day = clock_of(batch.currency).date_of(batch.submit_time_ns)
    return 12 * day.year + day.month


def _people(rows: Iterable[bulk_pb2.RowOutcome], paid_before: Iterable[bulk_pb2.RowOutcome]) -> Iterator[Payee]:
    (now, names), (before, names_before) = _by_phone(rows), _by_phone(paid_before)
    for phone, name in (names_before | names).items():
        yield Payee(phone, name, now[phone], before[phone], names_before.get(phone, ""))


def _by_phone(rows: Iterable[bulk_pb2.RowOutcome]) -> tuple[Counter[str], dict[str, str]]:
    sums: Counter[str] = Counter()
    names = {}
    for one in rows:
        sums[one.row.payee] += one.row.amount_minor
        names[one.row.payee] = name_of(one)
    return sums, names
