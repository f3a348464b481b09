"""This module anchors the audit log in the ledger, and verifies the log against its hash chain and those anchors.

Somebody who controls the console's database can change entries and compute the chain again, or cut off its end. The
ledger keeps every anchor permanently, so the earlier anchors then no longer fit.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import grpc
import sqlalchemy as sa
from kibubu.staff.v1 import staff_pb2, staff_pb2_grpc
from sqlalchemy.exc import SQLAlchemyError

from console.access.audit_log import ERASED, AuditLog, sign_of
from console.database.audit_chain import ERASABLE, erasable_detail, hash_of
from console.database.engine import Database
from console.database.tables.access import trail, trail_details
from console.database.tables.cases import compliance_trail
from console.limits import AUDIT_ANCHOR_EVERY_S, LEDGER_DEADLINE_S
from kibubu_client import KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_shared.admin.access.console_users import COMPLIANCE

PROBLEMS_SHOWN_MAX = 20
_log = logging.getLogger("kibubu.console")


async def keep_anchoring(audit_log: AuditLog, leader: LeaderCaller) -> None:
    """Write the log's newest hash to the ledger at intervals, if it has changed. Every console does this."""
    anchored, trouble = (0, b""), ""
    while True:
        await asyncio.sleep(AUDIT_ANCHOR_EVERY_S)
        try:
            if (head := await asyncio.to_thread(audit_log.head)) != anchored:
                request = staff_pb2.AnchorAuditLogRequest(entry_number=head[0], hash=head[1])
                await leader.call(staff_pb2_grpc.StaffServiceStub, "AnchorAuditLog", request, LEDGER_DEADLINE_S)
            anchored, trouble = head, ""
        except (KibubuError, grpc.RpcError, SQLAlchemyError) as error:
            if trouble != (trouble := type(error).__name__):
                _log.warning("the audit log cannot be anchored in the ledger: %s: %s", trouble, error)


def anchors_in_ledger(ask: Callable[[Any], Any], since_ns: int = 0) -> Iterator[staff_pb2.AuditLogAnchor]:
    """Yield the anchors that were written since a time, newest first. `ask` sends a request to the leader."""
    request = staff_pb2.ListAuditLogAnchorsRequest()
    while True:
        page = ask(request)
        yield from (anchor for anchor in page.anchors if anchor.timestamp_ns >= since_ns)
        if not page.next_page_token or page.anchors[-1].timestamp_ns < since_ns:
            return
        request.page_token = page.next_page_token


@dataclass(slots=True)
class Verification:
    entries: int = 0
    anchors: int = 0
    anchored_entries: int = 0  # the number of the newest entry that an anchor confirms
    problem_count: int = 0
    problems: list[str] = field(default_factory=list)  # the first PROBLEMS_SHOWN_MAX

    def add_problem(self, problem: str) -> None:
        self.problem_count += 1
        self.problems += [problem][: PROBLEMS_SHOWN_MAX - len(self.problems)]


def verify(records: Database, anchors: Iterable[staff_pb2.AuditLogAnchor]) -> Verification:
    """Check every entry and anchor. The anchors are read first, so that each of them is older than the snapshot."""
    found, by_number = Verification(), defaultdict(list)
    for anchor in anchors:
        by_number[anchor.entry_number].append((anchor.hash, anchor.timestamp_ns))
        found.anchors += 1
    last, previous = 0, b""
    with records.reading() as db:
        for entry in db.execute(trail.select().order_by(trail.c.number).execution_options(yield_per=1_000)).mappings():
            number = entry["number"]
            if number != last + 1:
                found.add_problem(f"The entries from {last + 1} to {number - 1} are missing.")
            elif entry["hash"] != hash_of(previous, entry):
                found.add_problem(f"Entry {number} does not match its hash.")
            for anchored, time_ns in by_number.pop(number, ()):
                if anchored == entry["hash"]:
                    found.anchored_entries = number
                else:
                    found.add_problem(f"The log up to entry {number} differs from the anchor of {_time(time_ns)}.")
            last, previous, found.entries = number, entry["hash"] or b"", found.entries + 1
        for problem in _changed_details(db, trail):
            found.add_problem(problem)
        if not _is_compliance_log_intact(db) or [*_changed_details(db, compliance_trail)]:
            found.add_problem("The compliance log has been changed, or some of its entries are missing.")
    if (newest := max(by_number, default=0)) > last:
        time_ns = by_number[newest][0][1]
        found.add_problem(f"The log ends at entry {last}, but it had {newest} entries at {_time(time_ns)}.")
    return found


def _is_compliance_log_intact(db: sa.Connection) -> bool:
    """Check the compliance log's chain and its hashes in the audit log. The result does not reveal the log's size."""
    expected = set(db.scalars(sa.select(trail.c.detail).where(trail.c.role == COMPLIANCE, trail.c.detail != "")))
    previous, in_order = b"", compliance_trail.select().order_by(compliance_trail.c.number)
    with db.execute(in_order.execution_options(yield_per=1_000)) as entries:
        for entry in entries.mappings():
            if entry["hash"] != (previous := hash_of(previous, entry)):
                return False
            expected.discard(previous.hex())
    return not expected


def _changed_details(db: sa.Connection, log: sa.Table) -> Iterator[str]:
    """Yield a problem for each erasable detail that does not match its entry, or is missing without an erasure."""
    lists = db.scalars(sa.select(log.c.detail).where(log.c.action == ERASED))
    erased = {number for listed in lists for number in listed.split()}
    joined = log.outerjoin(trail_details, trail_details.c.number == sign_of(log) * log.c.number)
    query = sa.select(log.c.number, log.c.detail, trail_details.c.salt, trail_details.c.text).select_from(joined)
    query = query.where(log.c.detail.startswith(ERASABLE)).order_by(log.c.number)
    for number, detail, salt, text in db.execute(query.execution_options(yield_per=1_000)):
        if text is None and str(number) not in erased:
            yield f"The detail of entry {number} is missing, but no erasure has removed it."
        elif text is not None and erasable_detail(bytes(salt), text) != detail:
            yield f"The detail of entry {number} does not match its hash."


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%dT%H:%M:%SZ}"
