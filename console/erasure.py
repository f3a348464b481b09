"""This module applies the ledger's erasures to the console's records, compliance cases and search index.

The index learns of each erasure from the change feed. The records note which erasures they have applied, so a console
that was down, or whose records were restored from a backup, catches up.
"""

from __future__ import annotations

from collections.abc import Callable

import sqlalchemy as sa

from console.access.audit_log import AuditLog
from console.compliance.cases.alerts import LOCK
from console.compliance.goaml.document import without_holder
from console.database.columns import upsert
from console.database.engine import take_lock
from console.database.tables.access import pending_uploads, trail_details
from console.database.tables.care import account_notes, erased_accounts
from console.database.tables.compliance import case_accounts, case_events, goaml_reports
from console.index import tables
from console.index.search_index import SearchIndex
from console.records import Records

# Every table from which an erasure removes something.
_SCRUBBED = (account_notes, trail_details, pending_uploads, case_events, goaml_reports)


def erase_from_cases(db: sa.Connection, account: int) -> None:
    """Empty the notes, reasons and drafts of the cases about an account, and take its holder out of every report.

    The alerts, the decisions and the regulator's references stay. They hold only numbers.
    """
    take_lock(db, LOCK)
    for link in db.execute(case_accounts.select().where(case_accounts.c.account == account)).all():
        own = goaml_reports.c.case_number == link.case_number
        if (content := db.scalar(sa.select(goaml_reports.c.content).where(own))) is not None:
            kept = without_holder(content, account, with_free_text=link.is_subject)
            db.execute(goaml_reports.update().where(own).values(content=kept))
        if link.is_subject:
            db.execute(goaml_reports.update().where(own).values(entered={}))
            db.execute(case_events.update().where(case_events.c.case_number == link.case_number).values(text=""))


class Erasures:
    def __init__(self, records: Records, index: SearchIndex, time_ns: Callable[[], int]) -> None:
        self._records, self._index, self._audit_log = records, index, AuditLog(records, time_ns)

    def apply(self) -> bool:
        """Apply the erasures that the index lists. Return False if a reader was in the way, so that a repeat is needed.

        An erasure counts as applied only when no file has remains of the data, so a crash causes a repeat too.
        """
        with self._index.writing() as db:
            listed = db.execute(tables.erasures.select()).all()
        applied = {(row["account"], row["place"]) for row in self._records.mappings(erased_accounts.select())}
        if new := [row for row in listed if (row.account, row.place) not in applied]:
            for row in new:
                self._erase(row.account)
            if not self._records.scrub(_SCRUBBED):
                return False
            with self._records.transaction() as db:
                upsert(db, erased_accounts, [{"account": row.account, "place": row.place} for row in new])
        return all(row.is_scrubbed for row in listed) or self._index.scrub()

    def _erase(self, account: int) -> None:
        with self._records.transaction() as db:
            db.execute(account_notes.delete().where(account_notes.c.account == account))
            erase_from_cases(db, account)
            db.execute(pending_uploads.delete())  # An unchecked file may name anybody, and can be uploaded again.
            self._audit_log.erase_details(account)
