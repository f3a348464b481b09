"""This module serves the compliance officers' page of sanctions lists and frozen accounts."""

from __future__ import annotations

from typing import Any

from starlette.responses import Response

from console.compliance.cases import casework
from console.compliance.sanctions import freezes, lists
from console.compliance.sanctions.files import read_list
from console.database.tables.sanctions import sanctions_freezes
from console.errors import RefusedError, not_found
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from kibubu_shared.admin.access.console_users import COMPLIANCE

pages = Pages()
PATH = "/compliance/sanctions"


@pages.get(PATH, (COMPLIANCE,))
def _page(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        status, matches = lists.status(db), dict[int, list[Any]]()
        for row in freezes.all_freezes(db):
            if not row.lifted_ns:
                matches.setdefault(row.alert, []).append(row)
        frozen = [(rows, lists.is_listed(db, rows[0].list_name, rows[0].reference)) for rows in matches.values()]
    return ctx.page("compliance/sanctions.html", status=status, frozen=frozen)


@pages.post(PATH, (COMPLIANCE,), back=_page, takes_file=True)
def _import(ctx: RequestContext) -> Response:
    with as_file(ctx.file()) as path:
        found, unread = read_list([path], saved_as(ctx))
    done = lists.import_list(
        ctx.parts.records, found, ctx.short("list"), ctx.login.name, ctx.parts.time_ns(),
        allows_removals=bool(ctx.text("allow_removals")),
    )  # fmt: skip
    ctx.record("submitted", PATH, f"{done.list_name}: +{done.added} ~{done.changed} -{done.removed}")
    said = ctx.say(
        N_("Imported {list_name}: {added} entries added, {changed} changed and {removed} removed."), **done._asdict()
    )
    ignored = ctx.say(N_("These columns were not read: {titles}."), titles=", ".join(unread)) if unread else ""
    ctx.login.notice = f"{said} {ignored}".strip(), ""
    return ctx.done(PATH)


@pages.post(f"{PATH}/lift", (COMPLIANCE,), back=_page)
def _lift(ctx: RequestContext) -> Response:
    """Request, approve or withdraw the lifting of a freeze. The worker then unfreezes the accounts."""
    step, alert = ctx.choice("step", ("request", "approve", "withdraw")), ctx.number("alert", low=1)
    own = {"alert": alert, "lifted_ns": 0}
    with ctx.parts.records.transaction(freezes.LOCK) as db:
        requested_first = sanctions_freezes.select().filter_by(**own).order_by(sanctions_freezes.c.lift_asked_by.desc())
        if (row := db.execute(requested_first).first()) is None:
            raise not_found()
        changes: dict[str, str | int] = {"lift_asked_by": "", "lift_reason": ""}
        if step == "request":
            changes = {"lift_asked_by": ctx.login.name, "lift_reason": ctx.needed("why")}
        elif step == "approve":
            if row.lift_asked_by.casefold() in ("", ctx.login.name.casefold()):
                raise RefusedError(N_("Another compliance officer must request it first."))
            changes = {"lifted_ns": ctx.parts.time_ns(), "lift_reason": ""}
        db.execute(sanctions_freezes.update().filter_by(**own).values(changes))
        # The reason may name the customer, so it goes to the case's history, which an erasure can change.
        casework.add_event(ctx, db, row.case_number, f"{step}_lift", str(changes["lift_reason"]))
        ctx.record("submitted", f"{PATH}/lift", f"{step}, case {row.case_number}")
    return ctx.done(PATH, N_("The freeze will be lifted in a moment.") if step == "approve" else "")
