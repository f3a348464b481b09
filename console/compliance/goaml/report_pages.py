"""This module serves a case's report, and the settings of reporting: deadlines, and the goAML schema and profile.

A report is drafted, validated, downloaded and then marked as filed.

The validated file is stored, so the console keeps exactly what the regulator received. Kibubu does not send it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa
from starlette.responses import Response

from console.care.accounts import ID_KINDS
from console.compliance.cases import casework, evidence, labels
from console.compliance.cases.alerts import KINDS, LOCK, REPORTED, REPORTING, THRESHOLD, alerts_of
from console.compliance.cases.case_pages import CASE, OFFICERS
from console.compliance.cases.casework import Case, path_of
from console.compliance.goaml import document, draft
from console.compliance.goaml.document import SAMPLE_PROFILE, read_profile
from console.compliance.goaml.schema import Problem, SchemaError, fit_and_check, load_schema
from console.database.columns import upsert
from console.database.tables.compliance import case_accounts, goaml_reports
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from console.web.downloads import attachment
from console.web.routes import Pages
from kibubu_shared.process.config import ConfigError

pages = Pages()
_CHANGED = N_("The report has changed. Validate it and download it again.")
_REFERENCE_BYTES_MAX = 100
_SETTINGS = "/compliance/settings"
_APPLIED = N_("The change has been applied.")


def _report_of(ctx: RequestContext, case: Case) -> sa.Row[Any]:
    return ctx.parts.records.required(goaml_reports.select().filter_by(case_number=case.number))


def _update(db: sa.Connection, case: Case, **values: object) -> None:
    db.execute(goaml_reports.update().filter_by(case_number=case.number).values(**values))


def _digest(report: sa.Row[Any]) -> str:
    return hashlib.sha256(report.content).hexdigest() if report.content else ""


@pages.get(f"{CASE}/report", OFFICERS)
def _report(ctx: RequestContext) -> Response:
    return _page(ctx, ())


def _page(ctx: RequestContext, problems: Sequence[Problem]) -> Response:
    with ctx.parts.records.reading() as db:
        case = casework.case_in_path(ctx, db)
        report = _report_of(ctx, case)
    holder = evidence.holders_of(ctx, [case.account]).get(case.account)
    return ctx.page(
        "compliance/report.html", case=case, here=path_of(case.number), report=report, digest=_digest(report),
        registered=draft.registered_values(holder), problems=[(draft.field_of(one), one) for one in problems],
        draft=draft, choices={"gender": draft.GENDERS, "id_kind": ID_KINDS}, names=labels,
        may_edit=case.status == REPORTING and case.officer in ("", ctx.login.name),
    )  # fmt: skip


@pages.post(f"{CASE}/report", OFFICERS, back=_report)
def _save(ctx: RequestContext) -> Response:
    """Save the draft, which discards a validated file, and validate it if the officer asks for that."""
    entered = draft.entered_in_form(ctx)
    with ctx.parts.records.transaction(LOCK) as db:
        case = casework.own_case(ctx, db, (REPORTING,))
        if entered != _report_of(ctx, case).entered:
            _update(db, case, entered=entered, content=None, is_downloaded=False)
            ctx.record("changed", f"{path_of(case.number)}/report")
    if ctx.text("step") != "validate":
        return ctx.done(f"{path_of(case.number)}/report", N_("The draft was saved."))
    if not (problems := _validate(ctx, case, entered)):
        return ctx.done(f"{path_of(case.number)}/report", N_("The report is valid. Download it and file it."))
    ctx.problem = ctx.say(N_("The draft was saved, but it is not valid yet."))
    response = _page(ctx, problems)
    response.status_code = 400
    return response


def _validate(ctx: RequestContext, case: Case, entered: dict[str, str]) -> list[Problem]:
    """Build the report, and store it if it is valid."""
    with ctx.parts.records.reading() as db:
        alerts = alerts_of(db, case.number)
        schema, profile = casework.newest_setting(db, casework.SCHEMA), casework.newest_setting(db, casework.PROFILE)
    if schema is None or profile is None:
        raise RefusedError(N_("The draft was saved. To validate it, upload the goAML schema and profile in Settings."))
    facts = draft.report_of(ctx, case, alerts, entered, read_profile(profile.content))
    problems = fit_and_check(load_schema(schema.content), tree := document.build(facts))
    if case.kind != THRESHOLD and "narrative" not in {*entered, *map(draft.field_of, problems)}:
        problems.insert(0, Problem(("report", "reason"), ""))  # A suspicion needs grounds, whatever the schema says.
    if problems:
        return problems
    parties = {party.account for one in facts.transactions for party in (one.payer, one.payee)} - {0}
    links = [{"account": account, "case_number": case.number, "is_subject": False} for account in sorted(parties)]
    with ctx.parts.records.transaction(LOCK) as db:
        if _report_of(ctx, casework.own_case(ctx, db, (REPORTING,))).entered != entered:
            raise RefusedError(_CHANGED)
        _update(db, case, content=document.serialised(tree), is_downloaded=False)
        upsert(db, case_accounts, links, keeping=["is_subject"])
        ctx.record("validated_report", f"{path_of(case.number)}/report", _digest(_report_of(ctx, case)))
    return []


@pages.get(f"{CASE}/report.xml", OFFICERS)
def _download(ctx: RequestContext) -> Response:
    with ctx.parts.records.transaction(LOCK) as db:
        case = casework.case_in_path(ctx, db)
        if (report := _report_of(ctx, case)).content is None:
            raise RefusedError(_CHANGED)
        _update(db, case, is_downloaded=True)
        ctx.record("downloaded", f"{path_of(case.number)}/report", _digest(report))
    return attachment(report.content, "application/xml", f"goaml-case-{case.number}.xml")


@pages.post(f"{CASE}/report/filed", OFFICERS, back=_report)
def _mark_as_filed(ctx: RequestContext) -> Response:
    reference = ctx.needed("reference", _REFERENCE_BYTES_MAX)
    with ctx.parts.records.transaction(LOCK) as db:
        if not casework.is_resent(ctx, db):
            case = casework.own_case(ctx, db, (REPORTING,))
            if (report := _report_of(ctx, case)).content is None or ctx.text("digest") != _digest(report):
                raise RefusedError(_CHANGED)
            if not report.is_downloaded:
                raise RefusedError(N_("Download the report and file it with the regulator first."))
            _update(db, case, reference=reference)
            casework.set_status(ctx, db, case, REPORTED, reference)
    return ctx.done(f"{path_of(int(ctx.in_path('case')))}/report", N_("The report is marked as filed."))


@pages.get(_SETTINGS, OFFICERS)
def _settings(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        files = {name: casework.newest_setting(db, name) for name in (casework.SCHEMA, casework.PROFILE)}
        hours = casework.deadline_hours(db)
    return ctx.page("compliance/settings.html", files=files, hours=hours, names=labels)


@pages.post(f"{_SETTINGS}/deadlines", OFFICERS, back=_settings)
def _set_deadlines(ctx: RequestContext) -> Response:
    hours = json.dumps({kind: ctx.number(kind, low=1, high=casework.DEADLINE_HOURS_MAX) for kind in KINDS})
    casework.store_setting(ctx, casework.DEADLINES, hours.encode(), hours)
    return ctx.done(_SETTINGS, _APPLIED)


@pages.post(f"{_SETTINGS}/files", OFFICERS, back=_settings, takes_file=True)
def _upload_settings(ctx: RequestContext) -> Response:
    name, upload = ctx.choice("name", (casework.SCHEMA, casework.PROFILE)), ctx.file()
    try:
        (load_schema if name == casework.SCHEMA else read_profile)(upload.content)
    except (SchemaError, ConfigError) as error:
        raise RefusedError(N_("The file cannot be used: {rule}"), rule=str(error)) from error
    casework.store_setting(ctx, name, upload.content, hashlib.sha256(upload.content).hexdigest())
    return ctx.done(_SETTINGS, _APPLIED)


@pages.get(f"{_SETTINGS}/profile.toml", OFFICERS)
def _download_profile(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        stored = casework.newest_setting(db, casework.PROFILE)
    return attachment(SAMPLE_PROFILE if stored is None else stored.content, "application/toml", "goaml-profile.toml")
