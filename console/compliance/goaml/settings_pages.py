"""This module serves the compliance officers' settings: the deadlines of cases, and the goAML schema and profile."""

from __future__ import annotations

import hashlib
import json

from starlette.responses import Response

from console.compliance.cases import labels, settings
from console.compliance.cases.alerts import KINDS
from console.compliance.cases.case_pages import OFFICERS
from console.compliance.goaml.profile import SAMPLE, read_profile
from console.compliance.goaml.schema import SchemaError, load_schema
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from console.web.downloads import attachment
from console.web.routes import Pages
from kibubu_shared.process.config import ConfigError

pages = Pages()
_HERE = "/compliance/settings"
_APPLIED = N_("The change has been applied.")


@pages.get(_HERE, OFFICERS)
def _settings(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        files = {name: settings.newest(db, name) for name in (settings.SCHEMA, settings.PROFILE)}
        hours = settings.deadline_hours(db)
    return ctx.page("compliance/settings.html", files=files, hours=hours, names=labels)


@pages.post(f"{_HERE}/deadlines", OFFICERS, back=_settings)
def _set_deadlines(ctx: RequestContext) -> Response:
    hours = json.dumps({kind: ctx.number(kind, low=1, high=settings.DEADLINE_HOURS_MAX) for kind in KINDS})
    settings.store(ctx, settings.DEADLINES, hours.encode(), hours)
    return ctx.done(_HERE, _APPLIED)


@pages.post(f"{_HERE}/files", OFFICERS, back=_settings, takes_file=True)
def _upload(ctx: RequestContext) -> Response:
    name, upload = ctx.choice("name", (settings.SCHEMA, settings.PROFILE)), ctx.file()
    try:
        (load_schema if name == settings.SCHEMA else read_profile)(upload.content)
    except (SchemaError, ConfigError) as error:
        raise RefusedError(N_("The file cannot be used: {rule}"), rule=str(error)) from error
    settings.store(ctx, name, upload.content, hashlib.sha256(upload.content).hexdigest())
    return ctx.done(_HERE, _APPLIED)


@pages.get(f"{_HERE}/profile.toml", OFFICERS)
def _download_profile(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        stored = settings.newest(db, settings.PROFILE)
    return attachment(SAMPLE if stored is None else stored.content, "application/toml", "goaml-profile.toml")
