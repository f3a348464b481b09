"""What the runner of a batch asks for, and what it leaves to another batch, against an office in memory."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from kibubu.bulk.v1 import bulk_pb2

from kibubu_client.errors import KibubuError
from kibubu_shared.admin.batches import (
    LEFT_OUT,
    PAGE_ROWS,
    PAGE_ROWS_MAX,
    PAGE_S_MAX,
    SHOWN_ROWS_MAX,
    BatchStoppedError,
    run,
    submitted_again,
)
from node.service.limits import BULK_PAY_ROWS_MAX, BULK_SHOW_ROWS_MAX

REJECTED, APPROVED = bulk_pb2.BATCH_STATE_REJECTED, bulk_pb2.BATCH_STATE_APPROVED
Row = tuple[str, int, str]


class Office:
    """Stands for the caller and for its channel."""

    def __init__(self) -> None:
        self.batches: dict[str, bulk_pb2.Batch] = {}
        self.rows: dict[str, list[Row]] = {}
        self.refused: set[tuple[str, int]] = set()
        self.asked: list[int] = []
        self.pages: list[int] = []  # of rows that were paid or shown
        self.page_rows_max, self.affordable_rows = BULK_PAY_ROWS_MAX, 10**9

    def submit(self, batch_id: str, rows: list[Row], **changes: Any) -> bulk_pb2.Batch:
        fields = {"state": APPROVED, "payer": "till:1", "currency": "KES", "submit_time_ns": len(self.batches) + 1}
        self.rows[batch_id] = rows
        self.batches[batch_id] = bulk_pb2.Batch(batch_id=batch_id, rows=len(rows), **(fields | changes))
        return self.batches[batch_id]

    def leader(self, method: Callable[[Any], Any], request: Any) -> Any:
        return method(self)(request)

    def unary_unary(self, path: str, *_: Any, **__: Any) -> Any:
        return getattr(self, path.rpartition("/")[2], None)

    def ListBatches(self, request: bulk_pb2.ListBatchesRequest) -> bulk_pb2.ListBatchesResponse:  # noqa: N802
        """One on each page."""
        later = sorted(one for one in self.batches if one > request.page_token)
        return bulk_pb2.ListBatchesResponse(
            batches=[self.batches[one] for one in later[:1]], next_page_token=later[0] if later[1:] else ""
        )

    def GetBatch(self, request: bulk_pb2.GetBatchRequest) -> bulk_pb2.GetBatchResponse:  # noqa: N802
        return bulk_pb2.GetBatchResponse(status=bulk_pb2.BULK_STATUS_OK, rows=self._told(request))

    def PayRows(self, request: bulk_pb2.PayRowsRequest) -> bulk_pb2.PayRowsResponse:  # noqa: N802
        if request.count > self.page_rows_max:
            raise KibubuError(f"invalid argument: count: at most {self.page_rows_max}")
        if request.first_row + request.count - 1 > self.affordable_rows:
            return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS)
        rows = self._told(request)
        self.asked += [one.row.row for one in rows]
        return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_OK, rows=rows)

    def _told(self, request: Any) -> list[bulk_pb2.RowOutcome]:
        rows = self.rows[request.batch_id]
        told = []
        for number in range(request.first_row, min(request.first_row + request.count, len(rows) + 1)):
            payee, amount_minor, reference = rows[number - 1]
            row = bulk_pb2.Row(row=number, payee=payee, amount_minor=amount_minor, reference=reference)
            one = bulk_pb2.RowOutcome(row=row, decided=True)
            is_refused = (request.batch_id, number) in self.refused
            one.outcome.status_name, one.outcome.receipt = ("payee_frozen", "") if is_refused else ("ok", "R")
            told.append(one)
        self.pages.append(len(told))
        return told


@pytest.fixture
def office(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr("kibubu_shared.admin.batches.time", SimpleNamespace(monotonic=lambda: 0.0))  # no page is slow
    return Office()


def test_what_was_refused_and_is_in_a_later_batch_is_left_to_that_one(office: Any) -> None:
    rows = [("1", 100, "a"), ("2", 100, "a"), ("2", 100, "a"), ("3", 100, "a"), ("4", 100, "a")]
    again = [("2", 100, "a")]
    office.submit("before", again)
    batch = office.submit("m", rows)
    office.submit("another-payer", again, payer="till:2")
    office.submit("another-currency", again, currency="UGX")
    office.submit("rejected", again, state=REJECTED)
    office.submit("other-rows", [("2", 101, "a"), ("2", 100, "b"), ("1", 100, "a")])
    office.refused = {("m", number) for number in (2, 3, 4)}
    assert submitted_again(office, batch) == {}
    office.submit("a-later-one", [("5", 100, "a"), ("2", 100, "a"), ("4", 100, "a")])
    assert submitted_again(office, batch) == {2: "a-later-one"}  # it was there twice, and is in the other one once
    office.submit("the-rest", [("3", 100, "a"), ("2", 100, "a"), ("2", 100, "a")])
    assert submitted_again(office, batch) == {2: "a-later-one", 3: "the-rest", 4: "the-rest"}


@pytest.mark.parametrize("left_out", [set(), {1}, {2, 3, 250}, {100, 101}, set(range(1, 251))])
def test_every_other_row_is_asked_for_once(office: Any, left_out: set[int]) -> None:
    batch = office.submit("m", [("1", 100, "")] * 250)
    tally = run(office, batch, lambda _: None, left_out)
    assert office.asked == [number for number in range(1, 251) if number not in left_out]
    assert (tally.rows, tally.paid, tally.statuses[LEFT_OUT]) == (250, 250 - len(left_out), len(left_out))
    assert batch.rows > 2 * PAGE_ROWS


def test_pages_grow_to_what_a_node_takes(office: Any) -> None:
    run(office, office.submit("m", [("1", 100, "")] * 3_501), lambda _: None)
    assert office.pages == [100, 200, 400, 800, 1_000, 1_000, 1]
    assert (PAGE_ROWS_MAX, SHOWN_ROWS_MAX) == (BULK_PAY_ROWS_MAX, BULK_SHOW_ROWS_MAX)


def test_a_slow_page_is_followed_by_a_smaller_one(office: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """400 rows take just as long as a page may."""
    clock = SimpleNamespace(monotonic=lambda: len(office.asked) / 400 * PAGE_S_MAX)
    monkeypatch.setattr("kibubu_shared.admin.batches.time", clock)
    run(office, office.submit("m", [("1", 100, "")] * 1_900), lambda _: None)
    assert office.pages == [100, 200, 400, 800, 400]


def test_an_older_leader_gets_small_pages_and_another_refusal_ends_the_run(office: Any) -> None:
    batch, office.page_rows_max = office.submit("m", [("1", 100, "")] * 600), 200
    assert run(office, batch, lambda _: None).paid == 600
    assert office.pages == [100, 200, 100, 100, 100]
    office.page_rows_max = 0
    with pytest.raises(KibubuError, match="at most 0"):
        run(office, batch, lambda _: None)


def test_large_pages_leave_no_more_money_unused_than_small_ones(office: Any) -> None:
    batch, office.affordable_rows = office.submit("m", [("1", 100, "")] * 2_000), 1_299
    with pytest.raises(BatchStoppedError, match="stopped before row 1201"):
        run(office, batch, lambda _: None)
    assert office.asked == list(range(1, 1_201))


def test_without_a_later_batch_no_row_is_read(office: Any) -> None:
    office.submit("before", [("1", 100, "")])
    assert submitted_again(office, office.submit("m", [("1", 100, "")])) == {}
    assert not office.pages
