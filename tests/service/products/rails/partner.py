"""A connector and its partner, called directly, for the tests of the phone menu and of the APIs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountKind
from node.products.rails import terms
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.records.destinations import BANK_ACCOUNT, BankAccount
from node.products.rails.servicer.payments import ConnectorServicer, DestinationsServicer
from node.service.product import NodeParts
from tests.service.one_node import OneNode
from tests.service.products.rails.hub import PLAN
from tests.service.street import Context

TOKENS = ["1234 5678 9012 3456 7890", "2222 3333 4444 5555 6666"]
UNKNOWN_ENDING = "404"  # The partner knows every account except those whose number ends so.


class Partner:
    """It serves the institutions of hub.PLAN. `sent` holds the payments that it was asked to deliver."""

    def __init__(self, node: OneNode, parts: NodeParts) -> None:
        self._node, self.name, self.rate = node, "Ada Obi", 28
        self.sent: list[pb.Claim] = []
        for name, kind in (("partner-hub", "LIQUIDITY"), ("partner-silent", "LIQUIDITY"), ("suspense", "SUSPENSE")):
            node.account("system", f"KES/{name}", kind=AccountKind[kind], flags=0)
        self.load(PLAN)
        self.follow(parts)

    def follow(self, parts: NodeParts) -> None:
        """Talk to this leader from now on."""
        self._engine, self._servicers = (
            parts.shared(OutgoingEngine),
            (ConnectorServicer(parts), DestinationsServicer(parts)),
        )

    def load(self, plan: str) -> None:
        key = terms.check_document("", plan.encode())
        self._node.command(put_document=terms.RAILS.put(key, plan.encode()).put_document)

    def register(self, account: int, number: str = "0000014579", name: str = "Mama Mboga Ltd") -> None:
        own = BankAccount(institution="first", account=number, name=name)
        self._node.command(put_document=BANK_ACCOUNT.put(account, own).put_document)

    async def call(self, method: str, who: str = "connector/a", **fields: Any) -> Any:
        servicer = next(one for one in self._servicers if hasattr(one, method))
        return await getattr(servicer, method)(getattr(pb, f"{method}Request")(**fields), Context(who))

    @asynccontextmanager
    async def answering(self) -> AsyncIterator[None]:
        task = asyncio.create_task(self._answer_lookups())
        try:
            yield
        finally:
            task.cancel()

    async def _answer_lookups(self) -> None:
        while True:
            lookups = (await self.call("ClaimLookups", partners=["hub"])).lookups
            await self.call("AnswerLookups", answers=[self._answer(one) for one in lookups])

    def _answer(self, lookup: pb.Lookup) -> pb.LookupAnswer:
        payment = lookup.payment
        destination = getattr(payment, payment.WhichOneof("delivery"))
        is_known = not destination.account.endswith(UNKNOWN_ENDING)
        return pb.LookupAnswer(
            lookup_id=lookup.lookup_id, name=self.name,
            result=pb.LOOKUP_RESULT_FOUND if is_known else pb.LOOKUP_RESULT_NOT_FOUND,
            receive_minor=payment.amount_minor * self.rate // 100 if destination.receive_currency == "UGX" else 0,
        )  # fmt: skip

    async def claim(self) -> list[pb.Claim]:
        """Take the new payments, and return all that were ever sent."""
        await self._engine.poll()
        self.sent += (await self.call("ClaimPayments", capacities=[{"partner": "hub", "sends_max": 10}])).claims
        return self.sent

    async def report(self, outcome: int = pb.OUTCOME_SETTLED) -> None:
        """Report the outcome of the newest payment. A utility payment gets two tokens."""
        last = (await self.claim())[-1]
        tokens = {"tokens": TOKENS, "units": "79.9 kWh"} if last.HasField("bill") else {}
        report = {"payment_id": last.payment_id, "partner": "hub", "outcome": outcome, **tokens}
        await self.call("ReportOutcomes", reports=[report])
        await self._engine.poll()

    async def pay_in(self, phone: str, **changes: Any) -> pb.Received:
        usual = {
            "partner": "hub", "reference": "REF-1", "amount_minor": 50_000, "currency": "KES", "payee": phone,
            "payer_name": "Ada Obi", "payer_account": "0000014579",
        }  # fmt: skip
        return (await self.call("ReceivePayments", payments=[usual | changes])).results[0]
