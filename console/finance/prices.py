"""Tariffs, the tiers' limits, and what one person may do alone: as they are, and new ones for a second person."""

from __future__ import annotations

import tomllib

from kibubu.config.v1 import config_pb2
from kibubu.config.v1.config_pb2_grpc import ConfigServiceStub
from starlette.responses import Response

from cluster.calls import CallError
from cluster.money import plain
from cluster.setup.people import FINANCE
from cluster.tables.documents import read_document
from cluster.vocabulary import COMMAND_WAITS
from console import words
from console.approvals import allowances
from console.care.search import currencies_in_use
from console.web.languages import N_
from console.web.refusals import RefusedError, refused_by_ledger
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from console.web.visit import Visit
from kibubu_tables.problems import TableError
from node.ledger.statuses import PaymentKind

pages = Pages()
_ROLES = (FINANCE,)


@pages.get("/prices", _ROLES)
def _prices(visit: Visit) -> Response:
    currency = visit.currency
    tariff = visit.ask(ConfigServiceStub, "GetTariff", config_pb2.GetTariffRequest(currency=currency.letters))
    tiers = visit.ask(ConfigServiceStub, "GetDocument", config_pb2.GetDocumentRequest(kind="tiers", key="tiers"))
    own_tiers = [
        one
        for one in tomllib.loads(tiers.document.body.decode()).get("tier", [])
        if one.get("currency") == currency.letters
    ]
    alone = {name: plain(minor, currency) for name, minor in allowances.allowances_minor(visit, currency).items()}
    return visit.page(
        "finance/prices.html", tariff=tariff, tiers=own_tiers, alone=alone, NAMES=allowances.NAMES,
        kind_named=_kind_named,
        currencies=currencies_in_use(visit),
    )  # fmt: skip


def _kind_named(name: str) -> str:
    kind = PaymentKind.__members__.get(name.upper())
    return words.kind(kind) if kind is not None else name


@pages.post("/prices/file", _ROLES, back=_prices, takes_file=True)
def _propose_file(visit: Visit) -> Response:
    """The proposal's page shows its maker what it changes, and lets them take it back."""
    kind = "tiers" if visit.text("kind") == "tiers" else "tariff"
    with as_file(visit.file()) as path:
        brought = read_document(kind, path, saved_as(visit))
    try:
        return propose_document(visit, kind, "", brought.body)
    except CallError as error:
        if type(error) is not CallError:
            raise
        raise TableError(brought.with_lines(str(error).removeprefix("invalid argument: "))) from error


@pages.post("/prices/allowances", _ROLES, back=_prices)
def _propose_allowances(visit: Visit) -> Response:
    currency = visit.currency
    amounts = {name: plain(visit.amount_minor(name, currency, may_be_zero=True), currency) for name in allowances.NAMES}
    body = "".join(f'{name} = "{amount}"\n' for name, amount in amounts.items())
    return propose_document(visit, allowances.KIND, currency.letters, body.encode())


def propose_document(visit: Visit, kind: str, key: str, body: bytes, replaces_version: int | None = None) -> Response:
    request = config_pb2.PutDocumentRequest(
        request_id=visit.request_id, kind=kind, key=key, body=body, replaces_version=replaces_version
    )
    answer = visit.ask(ConfigServiceStub, "PutDocument", request)
    if answer.status_name == "document_version_differs":
        raise RefusedError(N_("It was decided before. Nothing was changed."))
    if not answer.proposal_id:
        raise refused_by_ledger(answer.status_name)
    visit.record("proposed", f"/proposals/{answer.proposal_id}")
    waits = N_("It waits for a second person.") if answer.status == COMMAND_WAITS else ""
    return visit.done(f"/proposals/{answer.proposal_id}", waits)
