"""Implements AuditService, which lists the audit records."""

from __future__ import annotations

import re
from functools import partial
from typing import Any

from kibubu.audit.v1 import audit_pb2 as pb
from kibubu.audit.v1 import audit_pb2_grpc

from node.outputs.audit.reading import page_of
from node.service.limits import AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX
from node.service.rpc.codec import page_size
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.service.rpc.report_threads import ReportThreads
from node.storage.books.ledger_store import LedgerStore

_TOKEN = re.compile(r"([1-9][0-9]{0,17})?", re.ASCII)


class AuditServicer(audit_pb2_grpc.AuditServiceServicer):
    def __init__(self, store: LedgerStore, barrier: ReadBarrier, guard: Guard, reports: ReportThreads) -> None:
        self._store, self._barrier, self._guard, self._reports = store, barrier, guard, reports

    async def ListAuditRecords(self, request: pb.ListAuditRecordsRequest, context: Any) -> pb.ListAuditRecordsResponse:
        async with self._guard.call("ListAuditRecords", context):
            size = page_size(request.page_size, AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX)
            if not _TOKEN.fullmatch(request.page_token):
                raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
            if request.from_time_ns < 0:
                raise InvalidRequestError("from_time_ns: must not be negative")
            if request.to_time_ns and request.to_time_ns < request.from_time_ns:
                raise InvalidRequestError("to_time_ns: must not be before from_time_ns")
            await self._barrier()
            before = int(request.page_token or 0)
            return await self._reports.run(partial(page_of, self._store, request, before, size), goes_on=bool(before))
