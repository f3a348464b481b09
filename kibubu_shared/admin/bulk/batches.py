"""Reads the state of batches and their rows, and pays an approved batch."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass, field

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc

from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_client.references import reference_key
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller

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
    answer = _get(caller, bulk_pb2.GetBatchRequest(batch_id=batch_id))
    return answer.batch


def all_batches(caller: Caller) -> Iterator[bulk_pb2.Batch]:
    token = ""
    while True:
        request = bulk_pb2.ListBatchesRequest(page_token=token)
        page = caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).ListBatches, request)
        yield from page.batches
        token = page.next_page_token
        if not token:
            return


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
            refused[_what(one.row)].append(one.row.row)
    found: dict[int, str] = {}
    for later in later_ones if refused else ():
        again = [numbers for one in outcomes(caller, later) if (numbers := refused.get(_what(one.row)))]
        found |= {numbers.pop(0): later.batch_id for numbers in again if numbers}
    return found


def _what(row: bulk_pb2.Row) -> tuple[str, int, str]:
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
