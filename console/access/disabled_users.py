"""This module records which users are disabled. A new invitation enables a user again.

Restored records lack the latest dismissals, so they disable everybody until the users are confirmed on the host.
"""

from __future__ import annotations

import sqlalchemy as sa

from console.access.roster import Member
from console.database.columns import upsert
from console.database.tables.care import ALL_USERS, disabled_users
from console.records import Records

_c = disabled_users.c


def disable(records: Records, member: Member) -> None:
    with records.transaction() as db:
        upsert(db, disabled_users, {"name": member.name, "invitation_hash": member.person.invitation_hash})


def is_disabled(records: Records, member: Member) -> bool:
    own = (_c.name == member.name) & (_c.invitation_hash == member.person.invitation_hash)
    with records.reading() as db:
        return db.scalar(sa.select(_c.name).where(own | (_c.name == ALL_USERS))) is not None


def are_unconfirmed(records: Records) -> bool:
    with records.reading() as db:
        return db.scalar(sa.select(_c.name).where(_c.name == ALL_USERS)) is not None


def confirm(records: Records) -> None:
    """Let in the users who are not disabled by name."""
    with records.transaction() as db:
        db.execute(disabled_users.delete().where(_c.name == ALL_USERS))
