"""This module serves the current tariff, tier limits and staff allowances, and the forms that propose new ones."""

from __future__ import annotations

import tomllib

from kibubu.config.v1 import config_pb2
from starlette.responses import Response

from console import labels
from console.care.search import currencies_in_use
from console.errors import RefusedError, refused_by_ledger
from console.languages import N_
from console.web import allowances
from console.web.context import RequestContext
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.reports import prices
from kibubu_shared.admin.tables.documents import read_document
from kibubu_shared.admin.vocabulary import COMMAND_WAITS
from kibubu_shared.tables.problems import TableError
from node.ledger.statuses import PaymentKind

pages = Pages()
_ROLES = (FINANCE,)


@pages.get("/prices", _ROLES)
def _prices(ctx: RequestContext) -> Response:
    currency = ctx.currency
    tariff = ctx.ask(config_pb2.GetTariffRequest(currency=currency.letters))
    tiers = ctx.ask(config_pb2.GetDocumentRequest(kind="tiers", key="tiers"))
    own_tiers = [
        one
        for one in tomllib.loads(tiers.document.body.decode()).get("tier", [])
        if one.get("currency") == currency.letters
    ]
    alone = {name: plain(minor, currency) for name, minor in allowances.allowances_minor(ctx, currency).items()}
    return ctx.page(
        "finance/prices.html", tariff=tariff, tiers=own_tiers, alone=alone, NAMES=allowances.NAMES,
        kind_named=_kind_named, prices=prices, currencies=currencies_in_use(ctx),
    )  # fmt: skip


def _kind_named(name: str) -> str:
    kind = PaymentKind.__members__.get(name.upper())
    return labels.kind(kind) if kind is not None else name


@pages.post("/prices/file", _ROLES, back=_prices, takes_file=True)
def _propose_file(ctx: RequestContext) -> Response:
    """Propose an uploaded tariff or tiers. The proposal's page shows the maker its effect, and lets them cancel it."""
    kind = "tiers" if ctx.text("kind") == "tiers" else "tariff"
    with as_file(ctx.file()) as path:
        brought = read_document(kind, path, saved_as(ctx))
    try:
        return propose_document(ctx, kind, "", brought.body)
    except InvalidRequestError as error:
        raise TableError(brought.with_lines(str(error).removeprefix("invalid argument: "))) from error


@pages.post("/prices/allowances", _ROLES, back=_prices)
def _propose_allowances(ctx: RequestContext) -> Response:
    currency = ctx.currency
    amounts = {name: plain(ctx.amount_minor(name, currency, may_be_zero=True), currency) for name in allowances.NAMES}
    body = "".join(f'{name} = "{amount}"\n' for name, amount in amounts.items())
    return propose_document(ctx, allowances.KIND, currency.letters, body.encode())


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
