"""This module serves the page on which compliance officers see and change the monitoring thresholds."""

from __future__ import annotations

import msgspec
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.compliance.cases.labels import RULES
from console.compliance.monitoring.thresholds import (
    Thresholds,
    ThresholdVersion,
    add_version,
    in_force,
    range_of,
    versions,
)
from console.errors import RefusedError
from console.languages import N_
from console.limits import LONG_LIST_MAX
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import COMPLIANCE

pages = Pages()
PATH = "/compliance/thresholds"
_DAYS, _TOTAL = N_("Period in days"), N_("Lowest total")
_FORM = {
    RULES["structuring"]: {
        "structuring_days": _DAYS,
        "structuring_limit_minor": N_("Payment limit of an account whose tier has none"),
        "structuring_percent": N_("Smallest payment, in percent of the limit"),
        "structuring_payments": N_("Fewest payments of a person"),
        "structuring_agent_payments": N_("Fewest payments of an agent"),
        "structuring_total_minor": _TOTAL,
    },
    RULES["pass_through"]: {
        "pass_through_days": _DAYS,
        "pass_through_hours": N_("Hours within which the money leaves"),
        "pass_through_percent": N_("Percent of the received money that leaves"),
        "pass_through_payments": N_("Fewest incoming payments"),
        "pass_through_total_minor": _TOTAL,
    },
    RULES["many_senders"]: {
        "many_senders_days": _DAYS,
        "many_senders_senders": N_("Fewest senders"),
        "many_senders_total_minor": _TOTAL,
    },
    RULES["dormant"]: {
        "dormant_idle_days": N_("Days without a payment"),
        "dormant_days": _DAYS,
        "dormant_total_minor": _TOTAL,
    },
    RULES["commission_ring"]: {
        "commission_ring_days": _DAYS,
        "commission_ring_hours": N_("Hours within which the money leaves"),
        "commission_ring_repeats": N_("Fewest withdrawn deposits of one person"),
        "commission_ring_deposits": N_("Fewest withdrawn deposits in all"),
        "commission_ring_percent": N_("Percent of the agent's deposits"),
    },
    RULES["large_cash"]: {"large_cash_total_minor": N_("Lowest total of one day")},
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
        is_sample=all(one.effective > day for one in own), currencies=currencies_in_use(ctx),
    )  # fmt: skip


@pages.post(PATH, (COMPLIANCE,), back=_show)
def _change(ctx: RequestContext) -> Response:
    currency, thresholds = (
        ctx.currency,
        Thresholds(**{name: _value(ctx, name) for name in Thresholds.__struct_fields__}),
    )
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
            version = ThresholdVersion(
                currency.letters, effective, thresholds, ctx.login.name, ctx.reason, ctx.parts.time_ns()
            )
            add_version(db, version)
            ctx.record("changed", PATH, f"{currency.letters} from {effective}: {', '.join(changes)}. {ctx.reason}")
    url = f"{PATH}?currency={currency.letters}&on={effective}"
    return ctx.done(url, N_("These thresholds apply from {day}."), day=effective.isoformat())


def _value(ctx: RequestContext, name: str) -> int:
    low, high = range_of(name)
    if not name.endswith("_minor"):
        return ctx.number(name, low=low, high=high)
    if (amount_minor := ctx.amount_minor(name, ctx.currency)) > high:
        raise RefusedError(N_("Enter at most {amount}."), field=name, amount=ctx.currency.text(high))
    return amount_minor
