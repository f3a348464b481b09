"""This module serves the page on which compliance officers see and change the monitoring thresholds."""

from __future__ import annotations

import msgspec
from starlette.responses import Response

from console.compliance.cases.labels import RULES
from console.compliance.monitoring.rules import LARGE_CASH, PATTERNS
from console.compliance.monitoring.thresholds import Thresholds, ThresholdVersion, add_version, in_force, versions
from console.errors import RefusedError
from console.languages import N_
from console.limits import LONG_LIST_MAX
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import COMPLIANCE

pages = Pages()
PATH = "/compliance/thresholds"
_LABELS = {field.name: field.type.__metadata__[1] for field in msgspec.structs.fields(Thresholds)}
_FORM = {
    RULES[rule]: {name: label for name, label in _LABELS.items() if name.startswith(rule)}
    for rule in (*PATTERNS, LARGE_CASH)
}


@pages.get(PATH, (COMPLIANCE,))
def _show(ctx: RequestContext) -> Response:
    currency = ctx.currency
    with ctx.parts.records.reading() as db:
        own = [one for one in versions(db) if one.currency == currency.letters]
    day = ctx.day("on", ctx.today)
    shown = msgspec.structs.asdict(in_force(own, currency, day))
    mark = "," if ctx.language == "fr" else "."
    values = {
        name: currency.decimal(value).replace(".", mark) if name.endswith("_minor") else value
        for name, value in shown.items()
    }
    ctx.record("looked", PATH)
    return ctx.page(
        "compliance/thresholds.html", form=_FORM, values=values, day=day, versions=own[:LONG_LIST_MAX],
        is_sample=all(one.effective > day for one in own), currencies=ctx.currencies,
    )  # fmt: skip


@pages.post(PATH, (COMPLIANCE,), back=_show)
def _change(ctx: RequestContext) -> Response:
    currency = ctx.currency
    thresholds = Thresholds(**{field.name: _value(ctx, field) for field in msgspec.structs.fields(Thresholds)})
    if (effective := ctx.day("effective")) < ctx.today:
        raise RefusedError(N_("Enter today or a later day. Past payments are not checked again."), field="effective")
    ctx.needed("reason")
    with ctx.parts.records.transaction("monitoring thresholds") as db:
        before = in_force(versions(db), currency, effective)
        changes = [
            f"{name} {old} -> {new}"
            for name in Thresholds.__struct_fields__
            if (old := getattr(before, name)) != (new := getattr(thresholds, name))
        ]
        if changes:  # so a form that is sent twice is stored once
            signature = ctx.login.name, ctx.reason, ctx.parts.time_ns()
            add_version(db, ThresholdVersion(currency.letters, effective, thresholds, *signature))
            ctx.record("changed", PATH, f"{currency.letters} from {effective}: {', '.join(changes)}. {ctx.reason}")
    url = f"{PATH}?currency={currency.letters}&on={effective}"
    return ctx.done(url, N_("These thresholds apply from {day}."), day=effective.isoformat())


def _value(ctx: RequestContext, field: msgspec.structs.FieldInfo) -> int:
    name, bounds = field.name, field.type.__metadata__[0]
    if not name.endswith("_minor"):
        return ctx.number(name, low=bounds.ge, high=bounds.le)
    if (amount_minor := ctx.amount_minor(name, ctx.currency)) > bounds.le:
        raise RefusedError(N_("Enter at most {amount}."), field=name, amount=ctx.currency.text(bounds.le))
    return amount_minor
