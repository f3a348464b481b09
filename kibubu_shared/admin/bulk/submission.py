"""Submits the valid lines of a table to the leader as one batch, split into pages if necessary."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc

from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.bulk.batches import check
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.tables.columns import PHONE
from kibubu_shared.admin.tables.salaries import AMOUNT, Salaries
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import TableError

PAGE_ROWS_MAX = 10_000
PAGE_BYTES_MAX = 900_000  # A node accepts messages of up to one megabyte.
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
            if not pages or len(pages[-1]) >= PAGE_ROWS_MAX or size >= PAGE_BYTES_MAX:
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
