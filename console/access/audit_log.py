"""This module keeps the audit log of what each user viewed and did, anchors it in the ledger, and verifies it.

An entry is on disk before its page is sent.

The database refuses to change or delete an entry, and each entry's hash covers all earlier entries. A detail that
may name a customer is stored beside the entry, which holds only its salted hash, so that an erasure can delete it.

What compliance officers do would reveal their cases, so it goes into a second log of the same form, the compliance log,
which only they can read. The audit log has only their logins. Each of those entries holds the compliance log's newest
hash, so the anchors in the ledger cover both logs.

Somebody who controls the console's database can change entries and compute the chain again, or cut off its end. The
ledger keeps every anchor permanently, so the earlier anchors then no longer fit.
"""

from __future__ import annotations

import asyncio
import logging
import re
import secrets
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any

import grpc
import sqlalchemy as sa
from kibubu.staff.v1 import staff_pb2, staff_pb2_grpc
from sqlalchemy.exc import SQLAlchemyError

from console.database.audit_chain import ANYBODY, ERASABLE, SALT_BYTES, erasable_detail, hash_of
from console.database.columns import among, storable
from console.database.engine import Database, is_postgres
from console.database.tables.access import trail, trail_details
from console.database.tables.compliance import compliance_trail
from console.limits import AUDIT_ANCHOR_EVERY_S, LEDGER_DEADLINE_S, LONG_LIST_MAX
from console.records import Records
from kibubu_client import KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_shared.admin.access.console_users import COMPLIANCE, OPERATIONS

ERASED = "erased"  # the action of an entry whose detail lists the entries that have lost their details
_OF_ACCOUNT = re.compile(r"/accounts/([0-9]{1,18})(?:/|$)")
_STALLED_S = 10  # every page of every console waits for the log's lock, so a stalled console loses it early
_INTEGER_MAX = (1 << 63) - 1
_OF_LOGINS = (
    "logged_in", "logged_out", "wrong_password", "wrong_second_factor", "changed_password", "added_passkey",
    "removed_passkeys",
)  # fmt: skip
_details = trail_details.c
_log = logging.getLogger("kibubu.console")
Entry = dict[str, Any]  # by the columns of `trail`; an erased detail is empty
PROBLEMS_SHOWN_MAX = 20


class Outcome(StrEnum):
    """What became of an action. Entries of release 0.2.0 have no outcome."""

    DONE = "done"
    PENDING = "pending"  # it awaits approval, or is still running
    FAILED = "failed"
    DENIED = "denied"  # the user was not allowed to do it
    UNKNOWN = "unknown"  # it may have been applied


_USUAL_OUTCOMES = {"proposed": Outcome.PENDING, "wrong_password": Outcome.DENIED, "wrong_second_factor": Outcome.DENIED}


def usual_outcome(action: str) -> Outcome:
    return _USUAL_OUTCOMES.get(action, Outcome.DONE)


def sign_of(log: sa.Table) -> int:
    """Return the sign of a log's entry numbers in trail_details, which the two logs share."""
    return -1 if log is compliance_trail else 1


class AuditLog:
    def __init__(self, records: Records, time_ns: Callable[[], int], table: sa.Table = trail) -> None:
        self._records, self._time_ns, self._table = records, time_ns, table

    @property
    def of_compliance(self) -> AuditLog:
        return AuditLog(self._records, self._time_ns, compliance_trail)

    def add(
        self, person: str, role: str, action: str, subject: str = "", detail: str = "", outcome: Outcome | None = None,
        *, about: Iterable[int] = (),
    ) -> None:  # fmt: skip
        """Add an entry. Inside a transaction, it commits with that transaction, and should be its last write.

        `action` is a key of labels.ACTIONS, and `subject` is the path of its page. The process log omits `detail`,
        which may be a customer's name or number. `about` lists the accounts whose holders it may name, in addition to
        the subject's account.
        """
        is_secret = role == COMPLIANCE and action not in _OF_LOGINS
        if role == COMPLIANCE and not is_secret:
            detail = self.of_compliance.head()[1].hex()
        texts = {"person": person, "role": role, "action": action, "subject": subject, "detail": detail}
        (self.of_compliance if is_secret else self)._append(texts, outcome or usual_outcome(action), about)
        if not is_secret:
            _log.info("%s/%s %s %s", role, person, action, subject if subject.isprintable() else repr(subject))

    def _append(self, texts: dict[str, str], outcome: Outcome, about: Iterable[int]) -> None:
        entry: dict[str, Any] = {name: storable(text) for name, text in texts.items()}
        text, salt = entry["detail"], secrets.token_bytes(SALT_BYTES)
        accounts = {*about, *map(int, _OF_ACCOUNT.findall(texts["subject"]))} if text else set()
        entry["detail"] = erasable_detail(salt, text) if accounts else text.lstrip(ERASABLE)
        with self._records.transaction("audit log") as db:
            if is_postgres(db):
                db.exec_driver_sql(f"SET LOCAL idle_in_transaction_session_timeout = '{_STALLED_S}s'")
            number, previous = self.head()
            entry |= {"number": number + 1, "time_ns": self._time_ns(), "outcome": outcome.value}
            db.execute(self._table.insert(), entry | {"hash": hash_of(previous, entry)})
            stored = {"number": sign_of(self._table) * (number + 1), "salt": salt, "text": text}
            for account in accounts:
                db.execute(trail_details.insert(), stored | {"account": account})

    def erase_details(self, account: int) -> None:
        """Delete the details that may name the account's holder, in both logs, and add entries that list them."""
        with self._records.transaction("audit log") as db:
            numbers = sorted(
                set(db.scalars(sa.select(_details.number).where(_details.account.in_([account, ANYBODY]))))
            )
            db.execute(trail_details.delete().where(among(db, _details.number, numbers)))
            subject = f"/erasures/{account}"
            if of_compliance := [-number for number in reversed(numbers) if number < 0]:
                self.add("system", COMPLIANCE, ERASED, subject, " ".join(map(str, of_compliance)))
            self.add("system", OPERATIONS, ERASED, subject, " ".join(str(number) for number in numbers if number > 0))

    def head(self) -> tuple[int, bytes]:
        """Return the number and hash of the newest entry, or 0 and an empty hash."""
        log = self._table
        with self._records.reading() as db:
            row = db.execute(sa.select(log.c.number, log.c.hash).order_by(log.c.number.desc()).limit(1)).first()
        return (row.number, row.hash or b"") if row is not None else (0, b"")

    def last_detail(self, subject: str, action: str) -> str:
        """Return the detail of the newest such entry, such as the reason that a maker gave, if there is one."""
        return next((entry["detail"] for entry in self.newest(subject=subject, action=action, count=1)), "")

    def newest(
        self, *, subject: str = "", person: str = "", action: str = "", outcome: str = "", from_ns: int = 0,
        to_ns: int = 0, before: int = 0, count: int = LONG_LIST_MAX, role: str = "", actions: Sequence[str] = (),
    ) -> list[Entry]:  # fmt: skip
        """Return the matching entries, newest first. `before` is an entry's number, and `to_ns` is exclusive."""
        log = self._table
        equal = {"subject": subject, "person": person, "action": action, "outcome": outcome, "role": role}
        wanted = [log.c[name] == str(value) for name, value in equal.items() if value]
        wanted += [log.c.action.in_(actions)] if actions else []
        wanted += [log.c.time_ns >= min(from_ns, _INTEGER_MAX)] if from_ns > 0 else []
        wanted += [log.c.time_ns < min(max(to_ns, 0), _INTEGER_MAX)] if to_ns else []
        wanted += [log.c.number < min(before, _INTEGER_MAX)] if before else []
        with self._records.reading() as db:
            query = log.select().where(*wanted).order_by(log.c.number.desc()).limit(count)
            entries = {sign_of(log) * row["number"]: dict(row) for row in db.execute(query).mappings()}
            erasable = [number for number, entry in entries.items() if entry["detail"].startswith(ERASABLE)]
            texts = sa.select(_details.number, _details.text).where(among(db, _details.number, erasable))
            found = {row.number: row.text for row in db.execute(texts)}
        for number in erasable:
            entries[number]["detail"] = found.get(number, "")
        return list(entries.values())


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
    joined = log.outerjoin(trail_details, _details.number == sign_of(log) * log.c.number)
    query = sa.select(log.c.number, log.c.detail, _details.salt, _details.text).select_from(joined)
    query = query.where(log.c.detail.startswith(ERASABLE)).order_by(log.c.number)
    for number, detail, salt, text in db.execute(query.execution_options(yield_per=1_000)):
        if text is None and str(number) not in erased:
            yield f"The detail of entry {number} is missing, but no erasure has removed it."
        elif text is not None and erasable_detail(bytes(salt), text) != detail:
            yield f"The detail of entry {number} does not match its hash."


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%dT%H:%M:%SZ}"
