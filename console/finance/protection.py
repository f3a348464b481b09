"""This module serves the settings of the customer protection controls, and the form that proposes new ones."""

from __future__ import annotations

import tomllib
from datetime import UTC, datetime
from typing import Any

import tomli_w
from kibubu.config.v1 import config_pb2
from msgspec import inspect
from msgspec.structs import asdict, fields
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.finance.prices import propose_document
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import FINANCE
from node.protection_settings import Protection, protection_from

pages = Pages()
_KIND = "protection"
_TYPES = {one.name: inspect.type_info(one.type) for one in fields(Protection)}
LABELS = {
    "risk_amount_max_minor": N_("Largest amount that counts towards the risk"),
    "report_hold_h": N_("Hours for which a report holds money"),
    "report_within_days": N_("Days within which a payment can be reported"),
    "reports_max": N_("Reports by one customer in 30 days"),
    "report_bar_days": N_("Days without automatic holds after a rejected report"),
    "wait_h": N_("Hours for which unusual money waits"),
    "wait_inside_risk_minor": N_("Risk from which received money waits"),
    "wait_outside_risk_minor": N_("Risk from which an outgoing payment waits"),
    "wait_from_minor": N_("Daily total from which money waits, without a score"),
    "cooling_days": N_("Days of cooling-off"),
    "cooling_growth": N_("Factor by which the allowance grows each day"),
    "swap_allowance_minor": N_("First allowance after a SIM swap"),
    "reset_allowance_minor": N_("First allowance after a PIN reset"),
    "exempts_own_bank": N_("Exempt the customer's own bank account"),
    "own_limit_raise_h": N_("Hours until a customer's raised limit applies"),
    "id_check_risk_minor": N_("Risk from which an agent checks the ID"),
    "id_check_from_minor": N_("Daily total from which an agent checks the ID, without a score"),
    "warns_of_scams": N_("Warn before a payment that looks like a scam"),
    "reporters_min": N_("Reporters from which a recipient causes a warning"),
    "business_reporters_min": N_("Reporters from which a business causes a warning"),
    "reported_wait_h": N_("Hours for which money to a reported recipient waits"),
}


def _versions(ctx: RequestContext) -> dict[str, int]:
    """Return the keys of the currency's document in force and of its later ones, with their effective times."""
    request, found = config_pb2.ListDocumentsRequest(kind=_KIND), dict[str, int]()
    while True:
        page = ctx.ask(request)
        for one in page.documents:
            letters, _, effective = one.key.partition("/")
            if letters == ctx.currency.letters:
                if (effective_ns := int(datetime.fromisoformat(effective).timestamp()) * 10**9) <= ctx.parts.time_ns():
                    found.clear()
                found[one.key] = effective_ns
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token


def _chosen(ctx: RequestContext, versions: dict[str, int]) -> tuple[str, dict[str, Any]]:
    """Return the key and the table of the requested document, which by default is the first."""
    key = ctx.text("key") if ctx.text("key") in versions else next(iter(versions), "")
    body = ctx.ask(config_pb2.GetDocumentRequest(kind=_KIND, key=key)).document.body if key else b""
    return key, tomllib.loads(body.decode())


@pages.get("/protection", (FINANCE,))
def _settings(ctx: RequestContext) -> Response:
    key, table = _chosen(ctx, versions := _versions(ctx))
    return ctx.page(
        "finance/protection.html", versions=versions, key=key, values=asdict(protection_from(table, ctx.currency)),
        is_on=any(one <= ctx.parts.time_ns() for one in versions.values()), LABELS=LABELS,
        day=max(ctx.today, ctx.currency.clock.date_of(versions.get(key, 0))), currencies=currencies_in_use(ctx),
    )  # fmt: skip


def _typed(ctx: RequestContext, name: str) -> int:
    if name.endswith("_minor"):
        ctx.needed(name)  # an empty field must not turn a control off
        return ctx.amount_minor(name, ctx.currency, may_be_zero=True)
    if isinstance(kind := _TYPES[name], inspect.IntType):
        return ctx.number(name, low=kind.ge or 0, high=kind.le or 10**9)
    return ctx.choice(name, ("True", "False")) == "True"


@pages.post("/protection", (FINANCE,), back=_settings)
def _propose(ctx: RequestContext) -> Response:
    """Propose the shown document with the user's changes. A value that it leaves at its default stays unnamed."""
    currency, day, versions = ctx.currency, ctx.day("effective"), _versions(ctx)
    if day < ctx.today:
        raise RefusedError(N_("This date must not be in the past."), field="effective")
    _, table = _chosen(ctx, versions)
    before = asdict(protection_from(table, currency))
    table |= {name: value for name in before if (value := _typed(ctx, name)) != before[name]}
    # A document that begins later on that day is replaced, because it would otherwise supersede the new one.
    clock = currency.clock
    effective_ns = max([clock.start_ns(day), *(one for one in versions.values() if one < clock.end_ns(day))])
    table |= {"currency": currency.letters, "effective": datetime.fromtimestamp(effective_ns // 10**9, UTC)}
    return propose_document(ctx, _KIND, "", tomli_w.dumps(table).encode())
