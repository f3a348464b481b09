"""This module records which users are disabled. A new invitation enables a user again."""

from __future__ import annotations

import sqlalchemy as sa

from console.access.roster import Member
from console.database.columns import upsert
from console.database.tables.care import disabled_users
from console.records import Records

_c = disabled_users.c


def disable(records: Records, member: Member) -> None:
    with records.transaction() as db:
        upsert(db, disabled_users, {"name": member.name, "invitation_hash": member.person.invitation_hash})


def is_disabled(records: Records, member: Member) -> bool:
    own = sa.select(_c.name).where(_c.name == member.name, _c.invitation_hash == member.person.invitation_hash)
    with records.reading() as db:
        return db.scalar(own) is not None
