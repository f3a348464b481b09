"""This module stores each bank account's table layout, and the uploaded tables that await their preview."""

from __future__ import annotations

from dataclasses import asdict
from typing import NamedTuple

import sqlalchemy as sa

from console.database.columns import insert_new, upsert
from console.database.tables.bank_formats import bank_layouts, bank_uploads
from console.finance.bank.layout import Layout
from console.records import Records

UPLOADS_MAX = 5  # for each person; a further upload replaces the oldest
UPLOAD_KEPT_NS = 24 * 3_600 * 10**9


class TableUpload(NamedTuple):
    id: bytes
    person: str
    time_ns: int
    currency: str
    bank_account: str
    file_name: str
    content: bytes


class SavedLayout(NamedTuple):
    signature: str
    layout: Layout
    encoding: str
    sheet: str


def keep_upload(records: Records, upload: TableUpload) -> None:
    """Store an upload, and delete expired ones. It outlives its import, so that the form can be sent again."""
    newest = (
        sa.select(bank_uploads.c.id)
        .where(bank_uploads.c.person == upload.person, bank_uploads.c.id != upload.id)
        .order_by(bank_uploads.c.time_ns.desc())
        .limit(UPLOADS_MAX - 1)
    )
    is_replaced = sa.and_(bank_uploads.c.person == upload.person, bank_uploads.c.id.not_in(newest))
    with records.transaction("bank uploads") as db:
        db.execute(
            bank_uploads.delete().where(is_replaced | (bank_uploads.c.time_ns < upload.time_ns - UPLOAD_KEPT_NS))
        )
        insert_new(db, bank_uploads, upload._asdict())


def find_upload(records: Records, upload_id: bytes, person: str, now_ns: int) -> TableUpload | None:
    query = bank_uploads.select().filter_by(id=upload_id, person=person)
    with records.reading() as db:
        row = db.execute(query.where(bank_uploads.c.time_ns >= now_ns - UPLOAD_KEPT_NS)).first()
    return None if row is None else TableUpload(*row)


def save_layout(records: Records, upload: TableUpload, saved: SavedLayout) -> None:
    key = {"currency": upload.currency, "bank_account": upload.bank_account}
    with records.transaction() as db:
        upsert(db, bank_layouts, key | saved._asdict() | {"layout": asdict(saved.layout)})


def saved_layout(records: Records, upload: TableUpload) -> SavedLayout | None:
    query = bank_layouts.select().filter_by(currency=upload.currency, bank_account=upload.bank_account)
    with records.reading() as db:
        row = db.execute(query).first()
    if row is None:
        return None
    layout = Layout(**row.layout | {"roles": tuple(row.layout["roles"])})
    return SavedLayout(row.signature, layout, row.encoding, row.sheet)
