"""This module records which accounts must be frozen and which outside parties blocked. The worker enforces it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import sqlalchemy as sa
from kibubu.compliance.v1.compliance_pb2 import AccountHolder, SetPartyBlockRequest

from console.database.columns import insert_new
from console.database.tables.sanctions import sanctions_freezes as freezes

LOCK = "sanctions freezes"
OUTSIDE = 0  # the account of a row that blocks an outside party
_OF_MATCH = ("alert", "case_number", "list_name", "reference")


def identity_of(holder: AccountHolder) -> tuple[str, ...]:
    """Return what two accounts of one person share, or () without a document. Numbers alone repeat across countries."""
    return (holder.id_kind, holder.id_number, holder.birth_date) if holder.id_number else ()


def add_freezes(db: sa.Connection, match: Mapping[Any, Any], holders: Iterable[AccountHolder], now_ns: int) -> None:
    """Record that these accounts belong to a confirmed match, unless that match's freeze has been lifted."""
    if db.scalar(sa.select(sa.exists().where(freezes.c.alert == match["alert"], freezes.c.lifted_ns > 0))):
        return
    for holder in holders:
        own = {"account": holder.account_number, "opened_ns": holder.create_time_ns, "frozen_ns": now_ns}
        insert_new(db, freezes, {name: match[name] for name in _OF_MATCH} | own)


def add_block(db: sa.Connection, match: Mapping[Any, Any], marks: Iterable[str], now_ns: int) -> sa.Row[Any]:
    """Record that a confirmed match's outside party has these marks, and return the row."""
    own = {"alert": match["alert"], "account": OUTSIDE}
    insert_new(db, freezes, {name: match[name] for name in _OF_MATCH} | own | {"opened_ns": 0, "frozen_ns": now_ns})
    db.execute(freezes.update().filter_by(**own).values(party_marks=" ".join(marks)))
    return db.execute(freezes.select().filter_by(**own)).one()


def block_request(row: sa.Row[Any]) -> SetPartyBlockRequest:
    """The ID includes the time, because a restore of the console's database gives alert numbers out again."""
    marks = () if row.lifted_ns else row.party_marks.split()
    return SetPartyBlockRequest(block_id=f"{row.alert}-{row.frozen_ns}", marks=marks)


def all_freezes(db: sa.Connection) -> list[sa.Row[Any]]:
    """Return every freeze, including lifted ones, newest match first."""
    return list(db.execute(freezes.select().order_by(freezes.c.alert.desc(), freezes.c.account)))


def is_frozen_for(db: sa.Connection, holder: AccountHolder, list_name: str, reference: str) -> bool:
    own = {"account": holder.account_number, "opened_ns": holder.create_time_ns, "lifted_ns": 0}
    return db.scalar(sa.select(freezes.c.alert).filter_by(**own, list_name=list_name, reference=reference)) is not None
