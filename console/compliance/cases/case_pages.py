"""This module serves the compliance officer's queue of cases, and the page and the actions of one case."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa
from starlette.responses import Response

from console.compliance.cases import casework, evidence, labels
from console.compliance.cases.alerts import DISMISSED, LOCK, OPEN, REPORTING, StoredAlert, alerts_of
from console.compliance.cases.casework import ACTIVE, path_of
from console.compliance.cases.evidence import VIEWS
from console.database.tables.compliance import case_alerts, case_events, cases, goaml_reports
from console.errors import RefusedError, not_found
from console.index import queries
from console.index.writer import PAID
from console.languages import N_
from console.limits import CASE_NOTE_BYTES_MAX, FLOW_PAYMENTS_MAX, LONG_LIST_MAX, PAGE_ROWS, ROWS_SHOWN_MAX
from console.web import flows, paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import Currency, currency_of
from kibubu_shared.admin.access.console_users import COMPLIANCE

pages = Pages()
QUEUE, CASE, OFFICERS = "/compliance/cases", "/compliance/cases/{case}", (COMPLIANCE,)


@pages.get(QUEUE, OFFICERS)
def _queue(ctx: RequestContext) -> Response:
    """List the active cases by deadline, or the closed ones, newest first."""
    view, is_active = ctx.choice("view", ("", "mine", "closed")), cases.c.status.in_(ACTIVE)
    with ctx.parts.records.reading() as db:
        query = casework.with_deadline(db)
        deadline_ns = query.selected_columns.deadline_ns
        count = sa.select(sa.func.count()).where(is_active)
        active, overdue = db.scalar(count), db.scalar(count.where(deadline_ns < ctx.parts.time_ns()))
        if view == "closed":
            query = query.where(~is_active).order_by(cases.c.closed_ns.desc(), cases.c.number)
        else:
            query = query.where(is_active).order_by(deadline_ns, cases.c.number)
            query = query.where(cases.c.officer == ctx.login.name) if view == "mine" else query
        skipped = paging.skip(ctx)
        rows = db.execute(query.offset(skipped).limit(PAGE_ROWS + 1)).all()
    found = paging.by_key(rows, lambda _: skipped + PAGE_ROWS, size=PAGE_ROWS)
    with ctx.parts.index.reading() as db:
        accounts = queries.accounts_numbered(db, [case.account for case in found.rows])
    return ctx.page(
        "compliance/queue.html", cases=found, accounts=accounts, view=view, active=active, overdue=overdue, names=labels
    )


@pages.get(CASE, OFFICERS)
def _case(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        case = casework.case_in_path(ctx, db)
        alerts = alerts_of(db, case.number)
        own_events = case_events.select().where(case_events.c.case_number == case.number)
        events = db.execute(own_events.order_by(case_events.c.number)).all()
        others = cases.select().where(cases.c.account == case.account, cases.c.number != case.number)
        other_cases = db.execute(others.order_by(cases.c.number.desc()).limit(ROWS_SHOWN_MAX)).all()
    subjects, currency, view = evidence.subjects_of(alerts), currency_of(alerts[0].alert.currency), VIEWS.get(case.kind)
    with ctx.parts.index.reading() as db:
        payments, missing = evidence.payments_of(db, alerts)
        flow = _flow(db, alerts, subjects, currency)
    shown = paging.by_offset(ctx, alerts, "alerts", ROWS_SHOWN_MAX)
    return ctx.page(
        "compliance/case.html", case=case, here=path_of(case.number), alerts=shown, alert_count=len(alerts),
        events=events, other_cases=other_cases, holders=evidence.holders_of(ctx, subjects[:LONG_LIST_MAX]),
        payments=paging.by_offset(ctx, payments, "payments", ROWS_SHOWN_MAX), missing=missing, view=view,
        evidences={one.number: view.evidence(ctx, one) for one in shown.rows} if view else {},
        outcomes={one.name: one.outcome for one in view.decisions} if view else {}, letters=currency.letters,
        may_decide=case.status in ACTIVE and case.officer in ("", ctx.login.name), names=labels, flows=flows, **flow,
    )  # fmt: skip


def _flow(db: sa.Connection, alerts: Sequence[StoredAlert], subjects: list[int], currency: Currency) -> dict[str, Any]:
    """Return the template's values for the picture, which has all payments of the period and not only the alerts'."""
    span = evidence.span_of(alerts)
    wanted = queries.PaymentFilter(span, states=PAID, accounts=subjects)
    rows = queries.payments(db, wanted, count=FLOW_PAYMENTS_MAX + 1)
    shown = rows[:FLOW_PAYMENTS_MAX]
    transfers = [flows.Transfer(row["payer"], row["payee"], evidence.value_minor(row, currency)) for row in shown]
    picture = flows.picture_of(transfers, subjects)
    accounts = queries.accounts_numbered(db, [box.account for box in picture.boxes])
    return {"picture": picture, "accounts": accounts, "span": span, "is_cut": len(rows) > FLOW_PAYMENTS_MAX}


def _decisions_of(case: casework.Case) -> dict[str, evidence.AlertDecision]:
    return {one.name: one for one in VIEWS[case.kind].decisions} if case.kind in VIEWS else {}


def _here(ctx: RequestContext) -> str:
    return path_of(int(ctx.in_path("case")))


@pages.post(f"{CASE}/take", OFFICERS, back=_case)
def _take(ctx: RequestContext) -> Response:
    """Take a case, or take it over from the officer whom the page showed."""
    with ctx.parts.records.transaction(LOCK) as db:
        case = casework.case_in_path(ctx, db)
        if case.officer != ctx.login.name:
            if case.officer != ctx.text("officer") or case.status not in ACTIVE:
                casework.own_case(ctx, db, ACTIVE)
            if casework.add_event(ctx, db, case.number, "took"):
                casework.update(db, case, officer=ctx.login.name)
                ctx.record("took_case", _here(ctx))
    return ctx.done(_here(ctx))


@pages.post(f"{CASE}/release", OFFICERS, back=_case)
def _release(ctx: RequestContext) -> Response:
    with ctx.parts.records.transaction(LOCK) as db:
        case = casework.own_case(ctx, db, ACTIVE)
        if case.officer and casework.add_event(ctx, db, case.number, "released"):
            casework.update(db, case, officer="")
            ctx.record("released_case", _here(ctx))
    return ctx.done(_here(ctx))


@pages.post(f"{CASE}/notes", OFFICERS, back=_case)
def _add_note(ctx: RequestContext) -> Response:
    """Add a note. Any officer may do so, also after the case is closed."""
    note = ctx.needed("note", CASE_NOTE_BYTES_MAX)
    with ctx.parts.records.transaction(LOCK) as db:
        if casework.add_event(ctx, db, casework.case_in_path(ctx, db).number, "noted", note):
            ctx.record("noted", _here(ctx))
    return ctx.done(_here(ctx), N_("The entry was saved."))


@pages.post(f"{CASE}/alerts", OFFICERS, back=_case)
def _decide_alert(ctx: RequestContext) -> Response:
    number = ctx.number("alert", high=1 << 62)
    with ctx.parts.records.reading() as db:
        if casework.is_resent(ctx, db):
            return ctx.done(_here(ctx))
        case = casework.own_case(ctx, db, (OPEN,))
        if (stored := next((one for one in alerts_of(db, case.number) if one.number == number), None)) is None:
            raise not_found()
    if stored.decision:
        raise RefusedError(casework.DECIDED)
    decisions = _decisions_of(case)
    decision, reason = decisions[ctx.choice("decision", decisions)], ctx.needed(f"why_{number}", CASE_NOTE_BYTES_MAX)
    if decision.warning:
        facts = [(N_("Account"), f"#{case.account}"), (N_("Reason"), reason)]
        ctx.confirm(decision.label, facts, _here(ctx), remark=decision.warning)
    decision.apply(ctx, stored)
    with ctx.parts.records.transaction(LOCK) as db:  # The decision has been applied, so it is recorded in any case.
        case = casework.case_in_path(ctx, db)
        if casework.add_event(ctx, db, case.number, decision.name, reason, number):
            db.execute(case_alerts.update().filter_by(number=number).values(decision=decision.name))
            casework.update(db, case, officer=case.officer or ctx.login.name)
            ctx.record("decided_case", _here(ctx), f"{decision.name} {number}")
    return ctx.done(_here(ctx), N_("The decision was saved."))


@pages.post(f"{CASE}/decide", OFFICERS, back=_case)
def _decide(ctx: RequestContext) -> Response:
    """Dismiss a case, which discards any draft, or begin its report."""
    status, reason = ctx.choice("decision", (REPORTING, DISMISSED)), ctx.needed("why", CASE_NOTE_BYTES_MAX)
    alerts_seen = ctx.number("alerts_seen")
    with ctx.parts.records.transaction(LOCK) as db:
        if not casework.is_resent(ctx, db):
            case = casework.own_case(ctx, db, ACTIVE if status == DISMISSED else (OPEN,))
            if len(alerts := alerts_of(db, case.number)) != alerts_seen:
                raise RefusedError(N_("A new alert has been added to this case. Review it, and then decide again."))
            if _decisions_of(case) and not all(one.decision for one in alerts):
                raise RefusedError(N_("Decide each alert of this case first."))
            db.execute(goaml_reports.delete().filter_by(case_number=case.number))
            if status == REPORTING:
                db.execute(goaml_reports.insert(), {"case_number": case.number, "entered": {}, "is_downloaded": False})
            casework.set_status(ctx, db, case, status, reason)
    return ctx.done(f"{_here(ctx)}/report" if status == REPORTING else QUEUE, N_("The decision was saved."))
