"""This module removes an erased customer's personal details from cases and their reports."""

from __future__ import annotations

import sqlalchemy as sa

from console.compliance.cases.alerts import LOCK
from console.compliance.goaml.document import without_holder
from console.database.engine import take_lock
from console.database.tables.cases import case_accounts, case_events, goaml_reports

TABLES = (case_events, goaml_reports)


def erase_account(db: sa.Connection, account: int) -> None:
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
