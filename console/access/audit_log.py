"""This module keeps the audit log of what each user viewed and did. An entry is on disk before its page is sent.

The database refuses to change or delete an entry, and each entry's hash covers all earlier entries. A detail that
may name a customer is stored beside the entry, which holds only its salted hash, so that an erasure can delete it.

What compliance officers do would reveal their cases, so it goes into a second log of the same form, the compliance log,
which only they can read. The audit log has only their logins. Each of those entries holds the compliance log's newest
hash, so the anchors in the ledger cover both logs.
"""

from __future__ import annotations

import logging
import re
import secrets
from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from typing import Any

import sqlalchemy as sa

from console.database.audit_chain import ANYBODY, ERASABLE, SALT_BYTES, erasable_detail, hash_of
from console.database.columns import among, storable
from console.database.engine import is_postgres
from console.database.tables.access import trail, trail_details
from console.database.tables.cases import compliance_trail
from console.limits import LONG_LIST_MAX
from console.records import Records
from kibubu_shared.admin.access.console_users import COMPLIANCE, OPERATIONS

ERASED = "erased"  # the action of an entry whose detail lists the entries that have lost their details
_OF_ACCOUNT = re.compile(r"/accounts/([0-9]{1,18})(?:/|$)")
_STALLED_S = 10  # every page of every console waits for the log's lock, so a stalled console loses it early
_INTEGER_MAX = (1 << 63) - 1
_OF_LOGINS = ("logged_in", "logged_out", "wrong_password", "wrong_second_factor", "changed_password", "added_passkey")
_log = logging.getLogger("kibubu.console")


class Outcome(StrEnum):
    """What became of an action. Entries of release 0.2.0 have no outcome."""

    DONE = "done"
    PENDING = "pending"  # it awaits approval, or is still running
    FAILED = "failed"
    DENIED = "denied"  # the user was not allowed to do it
    UNKNOWN = "unknown"  # it may have been applied


Entry = dict[str, Any]  # by the columns of `trail`; an erased detail is empty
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
        outcome = outcome or usual_outcome(action)
        if role == COMPLIANCE and action not in _OF_LOGINS:
            self.of_compliance._append(person, role, action, subject, detail, outcome, about)
            return
        if role == COMPLIANCE:
            detail = self.of_compliance.head()[1].hex()
        self._append(person, role, action, subject, detail, outcome, about)
        _log.info("%s/%s %s %s", role, person, action, subject if subject.isprintable() else repr(subject))

    def _append(
        self, person: str, role: str, action: str, subject: str, detail: str, outcome: Outcome, about: Iterable[int]
    ) -> None:
        texts = {"person": person, "role": role, "action": action, "subject": subject, "detail": detail}
        entry: dict[str, Any] = {name: storable(text) for name, text in texts.items()}
        text, salt = entry["detail"], secrets.token_bytes(SALT_BYTES)
        accounts = {*about, *map(int, _OF_ACCOUNT.findall(subject))} if text else set()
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
        c = trail_details.c
        with self._records.transaction("audit log") as db:
            numbers = sorted(set(db.scalars(sa.select(c.number).where(c.account.in_([account, ANYBODY])))))
            db.execute(trail_details.delete().where(among(db, c.number, numbers)))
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
            texts = sa.select(trail_details.c.number, trail_details.c.text)
            found = {
                row.number: row.text for row in db.execute(texts.where(among(db, trail_details.c.number, erasable)))
            }
        for number in erasable:
            entries[number]["detail"] = found.get(number, "")
        return list(entries.values())
