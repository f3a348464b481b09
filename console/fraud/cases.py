"""This module records which analyst is working on a payment, so that two do not call the same customer."""

from __future__ import annotations

from collections.abc import Iterable

from console.database.columns import upsert
from console.database.tables.care import fraud_cases
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext

_KEPT_NS = 7 * 86_400 * 10**9  # far longer than a payment stays on hold
_c = fraud_cases.c


def owners(ctx: RequestContext, payment_ids: Iterable[bytes]) -> dict[bytes, str]:
    with ctx.parts.records.reading() as db:
        rows = db.execute(fraud_cases.select().where(_c.payment_id.in_([*payment_ids])))
        return {row.payment_id: row.analyst for row in rows}


def require_free(ctx: RequestContext, payment_id: bytes, *, but_for: str = "") -> None:
    """Raise RefusedError if the case belongs to an analyst other than the user and `but_for`."""
    owner = owners(ctx, [payment_id]).get(payment_id, "")
    if owner not in ("", ctx.login.name, but_for):
        raise RefusedError(N_("{name} has taken this case. Nothing was changed."), name=owner)


def take_or_return(ctx: RequestContext, payment_id: bytes, page: str) -> None:
    """Apply the form with which an analyst takes a case or returns it to the queue."""
    if ctx.choice("case", ("take", "return")) == "take":
        take(ctx, payment_id, ctx.text("owner"), page)
    else:
        require_free(ctx, payment_id)
        release(ctx, payment_id)
        ctx.record("released_case", page)


def take(ctx: RequestContext, payment_id: bytes, seen_owner: str, page: str) -> None:
    """Give the case to the user. It is taken from another analyst only if the form showed that analyst's name."""
    now_ns = ctx.parts.time_ns()
    with ctx.parts.records.transaction("fraud cases") as db:
        require_free(ctx, payment_id, but_for=seen_owner)
        db.execute(fraud_cases.delete().where(_c.time_ns < now_ns - _KEPT_NS))
        upsert(db, fraud_cases, {"payment_id": payment_id, "analyst": ctx.login.name, "time_ns": now_ns})
        ctx.record("took_case", page, seen_owner)


def release(ctx: RequestContext, payment_id: bytes) -> None:
    """Put the case back into the queue, if it is the user's."""
    with ctx.parts.records.transaction("fraud cases") as db:
        db.execute(fraud_cases.delete().where(_c.payment_id == payment_id, _c.analyst == ctx.login.name))
