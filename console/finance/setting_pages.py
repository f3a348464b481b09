"""This module serves the tariff, tier limits, staff allowances and protection controls, and proposes new ones.

An allowance is the daily amount that one user may move without approval.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import tomli_w
from kibubu.config.v1 import config_pb2
from msgspec import inspect
from msgspec.structs import asdict, fields
from starlette.responses import Response

from console import labels
from console.errors import RefusedError, refused_by_ledger
from console.languages import N_
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.routes import Pages
from kibubu_client.currencies import Currency
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin import money
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.calls import all_items
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.tables.documents import read_document
from kibubu_shared.admin.vocabulary import COMMAND_WAITS
from kibubu_shared.tables.problems import TableError
from node.ledger.statuses import PaymentKind
from node.protection_settings import Protection, protection_from

ALLOWANCES_KIND = "allowances"
ALLOWANCE_NAMES = {"float": N_("Float"), "reversal": N_("Reversals"), "bulk": N_("Bulk payments")}
pages = Pages()
_ROLES = (FINANCE,)
_PROTECTION_KIND = "protection"
_PROTECTION_TYPES = {one.name: inspect.type_info(one.type) for one in fields(Protection)}
PROTECTION_LABELS = {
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


def _document(ctx: RequestContext, kind: str, key: str) -> dict[str, Any]:
    return tomllib.loads(ctx.ask(config_pb2.GetDocumentRequest(kind=kind, key=key)).document.body.decode())


def listed_documents(ctx: RequestContext, kind: str, page_size: int = 0) -> Iterator[config_pb2.Document]:
    return all_items(ctx.caller, config_pb2.ListDocumentsRequest(kind=kind, page_size=page_size), "documents")


def allowances_minor(ctx: RequestContext, currency: Currency) -> dict[str, int]:
    """Return the daily amounts that one user may move without approval. The leader enforces them, and no page does."""
    table = _document(ctx, ALLOWANCES_KIND, currency.letters)
    return {name: currency.minor(table.get(name, 0)) for name in ALLOWANCE_NAMES}


@pages.get("/prices", _ROLES)
def _prices(ctx: RequestContext) -> Response:
    currency = ctx.currency
    tariff = ctx.ask(config_pb2.GetTariffRequest(currency=currency.letters))
    tiers = _document(ctx, "tiers", "tiers").get("tier", [])
    own_tiers = [one for one in tiers if one.get("currency") == currency.letters]
    alone = {name: plain(minor, currency) for name, minor in allowances_minor(ctx, currency).items()}
    return ctx.page(
        "finance/prices.html", tariff=tariff, tiers=own_tiers, alone=alone, NAMES=ALLOWANCE_NAMES,
        kind_named=_kind_named, prices=money, currencies=ctx.currencies,
    )  # fmt: skip


def _kind_named(name: str) -> str:
    kind = PaymentKind.__members__.get(name.upper())
    return labels.kind(kind) if kind is not None else name


@pages.post("/prices/file", _ROLES, back=_prices, takes_file=True)
def _propose_file(ctx: RequestContext) -> Response:
    """Propose an uploaded tariff or tiers. The proposal's page shows the maker its effect, and lets them cancel it."""
    kind = "tiers" if ctx.text("kind") == "tiers" else "tariff"
    with upload_as_file(ctx.file()) as path:
        brought = read_document(kind, path, saved_as(ctx))
    try:
        return propose_document(ctx, kind, "", brought.body)
    except InvalidRequestError as error:
        raise TableError(brought.with_lines(str(error).removeprefix("invalid argument: "))) from error


@pages.post("/prices/allowances", _ROLES, back=_prices)
def _propose_allowances(ctx: RequestContext) -> Response:
    currency = ctx.currency
    amounts = {name: plain(ctx.amount_minor(name, currency, may_be_zero=True), currency) for name in ALLOWANCE_NAMES}
    body = "".join(f'{name} = "{amount}"\n' for name, amount in amounts.items())
    return propose_document(ctx, ALLOWANCES_KIND, currency.letters, body.encode())


def propose_document(
    ctx: RequestContext, kind: str, key: str, body: bytes, replaces_version: int | None = None
) -> Response:
    request = config_pb2.PutDocumentRequest(
        request_id=ctx.request_id, kind=kind, key=key, body=body, replaces_version=replaces_version
    )
    answer = ctx.ask(request)
    if answer.status_name == "document_version_differs":
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    if not answer.proposal_id:
        raise refused_by_ledger(answer.status_name)
    ctx.record("proposed", f"/proposals/{answer.proposal_id}")
    waits = N_("The request is pending approval.") if answer.status == COMMAND_WAITS else ""
    return ctx.done(f"/proposals/{answer.proposal_id}", waits)


def _protection_versions(ctx: RequestContext) -> dict[str, int]:
    """Return the keys of the currency's document in force and of its later ones, with their effective times."""
    found = dict[str, int]()
    for one in listed_documents(ctx, _PROTECTION_KIND):
        letters, _, effective = one.key.partition("/")
        if letters == ctx.currency.letters:
            if (effective_ns := int(datetime.fromisoformat(effective).timestamp()) * 10**9) <= ctx.parts.time_ns():
                found.clear()
            found[one.key] = effective_ns
    return found


def _chosen_protection(ctx: RequestContext, versions: dict[str, int]) -> tuple[str, dict[str, Any]]:
    """Return the key and the table of the requested document, which by default is the first."""
    key = ctx.text("key") if ctx.text("key") in versions else next(iter(versions), "")
    return key, _document(ctx, _PROTECTION_KIND, key) if key else {}


@pages.get("/protection", _ROLES)
def _protection(ctx: RequestContext) -> Response:
    key, table = _chosen_protection(ctx, versions := _protection_versions(ctx))
    return ctx.page(
        "finance/protection.html", versions=versions, key=key, values=asdict(protection_from(table, ctx.currency)),
        is_on=any(one <= ctx.parts.time_ns() for one in versions.values()), LABELS=PROTECTION_LABELS,
        day=max(ctx.today, ctx.currency.clock.date_of(versions.get(key, 0))), currencies=ctx.currencies,
    )  # fmt: skip


def _typed_protection(ctx: RequestContext, name: str) -> int:
    if name.endswith("_minor"):
        ctx.needed(name)  # an empty field must not turn a control off
        return ctx.amount_minor(name, ctx.currency, may_be_zero=True)
    if isinstance(kind := _PROTECTION_TYPES[name], inspect.IntType):
        return ctx.number(name, low=kind.ge or 0, high=kind.le or 10**9)
    return ctx.choice(name, ("True", "False")) == "True"


@pages.post("/protection", _ROLES, back=_protection)
def _propose_protection(ctx: RequestContext) -> Response:
    """Propose the shown document with the user's changes. A value that it leaves at its default stays unnamed."""
    currency, day, versions = ctx.currency, ctx.day("effective"), _protection_versions(ctx)
    if day < ctx.today:
        raise RefusedError(N_("This date must not be in the past."), field="effective")
    _, table = _chosen_protection(ctx, versions)
    before = asdict(protection_from(table, currency))
    table |= {name: value for name in before if (value := _typed_protection(ctx, name)) != before[name]}
    # A document that begins later on that day is replaced, because it would otherwise supersede the new one.
    clock = currency.clock
    effective_ns = max([clock.start_ns(day), *(one for one in versions.values() if one < clock.end_ns(day))])
    table |= {"currency": currency.letters, "effective": datetime.fromtimestamp(effective_ns // 10**9, UTC)}
    return propose_document(ctx, _PROTECTION_KIND, "", tomli_w.dumps(table).encode())
