"""This module stores notes and complaints on accounts. Their text never changes, and only an erasure deletes it."""

from __future__ import annotations

import sqlalchemy as sa
from kibubu.ledger.v1 import ledger_pb2

from console.database.columns import insert_new
from console.database.tables.care import account_notes
from console.errors import already_decided, not_found
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext

NOTE, OPEN, RESOLVED = "note", "open", "resolved"
STATES = {NOTE: (N_("Note"), ""), OPEN: (N_("Open complaint"), "wait"), RESOLVED: (N_("Resolved"), "good")}
_ON_ACCOUNT_PAGE = 10
_c = account_notes.c


def add(ctx: RequestContext, account: ledger_pb2.Account, text: str, *, is_complaint: bool) -> None:
    """Add a note or a complaint. A resent form adds nothing."""
    row = {
        "request_id": ctx.request_id, "account": account.account_number, "account_name": account.name, "text": text,
        "status": OPEN if is_complaint else NOTE, "author": ctx.login.name, "time_ns": ctx.parts.time_ns(),
    }  # fmt: skip
    with ctx.parts.records.transaction() as db:
        if insert_new(db, account_notes, row):
            ctx.record("complained" if is_complaint else "noted", f"/accounts/{account.account_number}", text)


def resolve(ctx: RequestContext, account: int, number: int, resolution: str) -> None:
    """Close an open complaint. Raises RefusedError if somebody else has resolved it."""
    own = _c.number == number, _c.account == account, _c.status != NOTE
    with ctx.parts.records.transaction("complaints") as db:
        row = db.execute(account_notes.select().where(*own)).one_or_none()
        if row is None:
            raise not_found()
        if row.status == OPEN:
            change = {"resolution": resolution, "resolver": ctx.login.name, "resolved_ns": ctx.parts.time_ns()}
            db.execute(account_notes.update().where(*own).values(status=RESOLVED, **change))
            ctx.record("resolved", f"/accounts/{account}", resolution)
        elif (row.resolver, row.resolution) != (ctx.login.name, resolution):
            raise already_decided()


def of_account(ctx: RequestContext, account: int) -> paging.Paged[sa.RowMapping]:
    """Return a page of an account's notes and complaints, newest first."""
    return _page(ctx, _c.account == account, "notes", _ON_ACCOUNT_PAGE, newest_first=True)


def complaints(ctx: RequestContext, status: str) -> paging.Paged[sa.RowMapping]:
    """Return a page of the open complaints, oldest first, or of the resolved ones, newest first."""
    return _page(ctx, _c.status == status, "after", PAGE_ROWS, newest_first=status != OPEN)


def _page(
    ctx: RequestContext, wanted: sa.ColumnElement[bool], name: str, size: int, *, newest_first: bool
) -> paging.Paged[sa.RowMapping]:
    query = account_notes.select().where(wanted).order_by(_c.number.desc() if newest_first else _c.number)
    if after := paging.position(ctx, name):
        query = query.where(_c.number < after if newest_first else _c.number > after)
    return paging.by_key(ctx.parts.records.mappings(query.limit(size + 1)), lambda row: row["number"], name, size)
