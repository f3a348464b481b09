"""The command's reader of statements on a town's ledger, without gRPC between them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from kibubu.ledger.v1 import ledger_pb2

from kibubu_shared.admin.reports.customer_statement import CustomerStatement, Totals
from node.ledger.columns import AccountKind
from node.service.statements.customer_statements import customer_page, style_of
from node.service.statements.periods import balance_at
from tests.service.every_kind.all_ways import WAYS
from tests.service.every_kind.circumstances import Scene
from tests.service.every_kind.ways import Case
from tests.service.town import KES, Party, Town


@dataclass
class Reader:
    town: Town
    style: bytes = b""
    page_size: int = 500
    is_over: Callable[[], bool] = lambda: False

    def report(self, method: Any, request: Any) -> Any:
        store, before = self.town.node.store, int(request.page_token or 0)
        if isinstance(request, ledger_pb2.GetBalanceAtRequest):
            return balance_at(store, request.account_number, before, request.time_ns, self.is_over)
        return customer_page(store, style_of(self.style), request, before, self.page_size, self.is_over)

    def read(self, party: Party, from_ns: int = 0, to_ns: int = 0) -> tuple[list[ledger_pb2.StatementLine], Totals]:
        account = ledger_pb2.Account(account_number=party.account, ledger=party.ledger)
        statement = CustomerStatement(self, account, from_ns, to_ns)  # type: ignore[arg-type]
        return list(statement.lines), statement.totals

    def newest(self, party: Party) -> ledger_pb2.StatementLine:
        return self.read(party)[0][0]


async def scene_of(town: Town, way: str, payee: str = "customer", ledger: int = KES) -> Scene:
    """New people, a second after all that must have happened before their payment."""
    scene = Scene(WAYS[way], Case(town, WAYS[way].leader(town), ledger))
    scene.way.people(scene.case, AccountKind[payee.upper()], 0)
    await scene.set_up()
    town.pass_time(scene.case.leader, 1)
    return scene
