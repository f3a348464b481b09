"""A leader that sells airtime through two partners, with its services called directly."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2

from node.business_wiring import BusinessApi
from node.installed import APPROVAL_POLICIES
from node.ledger.columns import AccountKind
from node.products.rails import orders, terms
from node.products.rails.jobs.claims import Claims
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.jobs.reports import Reports
from node.products.rails.product import PRODUCT
from node.products.rails.records.incoming import incoming_id
from node.products.rails.rules.books import key_of_reference
from node.products.rails.servicer.payments import ConnectorServicer, DestinationsServicer
from node.products.rails.servicer.staff import RailsServicer, ReconciliationServicer
from node.service.fraud.rules import FraudRules
from node.service.product import NodeParts
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.servicers.config import ConfigServicer
from tests.service.leader import Leader, available_minor
from tests.service.one_node import START_NS, OneNode, raw
from tests.service.street import Context, Street

ALPHA, BETA = "0712000007", "0733000007"  # a number of each partner
PRICE_MINOR, FUNDS_MINOR = 5_000, 1_000_000
PLAN = """currency = "KES"
effective = 2020-01-01T00:00:00+03:00
[partners.alpha]
balance_low_minor = 700
[partners.beta]
[airtime]
2547 = "alpha"
25473 = "beta"
"""


async def purchase_in_review(street: Street, parts: NodeParts) -> bytes:
    """Buys airtime that the partner never answers, and returns its ID once it needs review."""
    engine, kind = parts.shared(OutgoingEngine), payments_pb2.PAYMENT_KIND_BUY_AIRTIME
    parts.view.order_makers[kind] = orders.buy_airtime
    street.town.node.account("system", "KES/partner-alpha", kind=AccountKind.AIRTIME, flags=0)
    plan = PLAN.replace('"beta"', '"alpha"').encode()
    street.town.document("rails", terms.check_document("", plan), plan)
    payment_id = await street.id_of((await street.pay(kind=kind, payee=ALPHA)).receipt)
    await parts.shared(Claims).claim([pb.Capacity(partner="alpha", sends_max=1)])
    street.wait(1_000)
    await engine.poll()
    return payment_id


async def payment_in_suspense(street: Street, parts: NodeParts) -> str:
    """Receives money for nobody, and returns its ID."""
    for name, kind in (("partner-hub", AccountKind.LIQUIDITY), ("suspense", AccountKind.SUSPENSE)):
        street.town.node.account("system", f"KES/{name}", kind=kind, flags=0)
    plan = b'currency = "KES"\neffective = 2021-01-01T00:00:00Z\npartners.hub.receives = true'
    street.town.document("rails", terms.check_document("", plan), plan)
    await IncomingPayments(parts).receive(pb.Incoming(partner="hub", reference="1", amount_minor=1, currency="KES"))
    return f"{incoming_id('hub', '1'):032x}"


async def closing_a_review(parts: NodeParts) -> dict[str, Any]:
    """Takes back a payment that the hub never sent, and returns the fields of a resolution."""
    await IncomingPayments(parts).amend(pb.Amendment(partner="hub", reference="2", amount_minor=1, currency="KES"))
    return {"incoming_id": f"{incoming_id('hub', '2'):032x}", "resolution": pb.INCOMING_RESOLUTION_CLOSE, "reason": "x"}


def unknown_line(street: Street) -> tuple[dict, dict]:
    """Returns the requests that record a difference with the partner "hub", and that close it."""
    day, store = "2026-11-01", street.town.node.store
    key = key_of_reference(terms.partner_account(store, "KES", "hub"), "R", is_incoming=False)
    statement = {
        "period": {"partner": "hub", "currency": "KES", "first_day": day, "last_day": day}, "read_time_ns": 1,
        "mismatches": [{"reference": "R", "days": [{"day": day, "theirs_minor": 1}]}], "source": "hub.csv",
    }  # fmt: skip
    return statement, {"settlements": [{"difference_id": key, "by": "SETTLED_BY_NOBODY"}], "reason": "Their mistake"}


class Exchange:
    def __init__(self, node: OneNode, **settings: Any) -> None:
        self.node, self._settings = node, settings
        self.accounts = node.people()
        node.put_rules()
        for name in ("alpha", "beta"):
            self.accounts[name] = node.account("system", f"KES/partner-{name}", kind=AccountKind.AIRTIME, flags=0)
        node.command(put_document=terms.RAILS.put(terms.check_document("", PLAN.encode()), PLAN.encode()).put_document)
        self.start(START_NS)

    def new_leader(self) -> None:
        """Replaces everything that a leader keeps in memory."""
        self.node.term += 1
        self.start(self.leader.now_ns)

    def start(self, now_ns: int) -> None:
        self.leader = leader = Leader(self.node, **self._settings)
        leader.now_ns = now_ns
        view, store = leader.view, self.node.store
        around = leader.admission, ReadBarrier(self.node, str), Guard(self.node, leader.metrics, str)
        self.parts = BusinessApi(view, leader.pipeline, *around).parts
        config: Any = SimpleNamespace(airtime_provider="connectors")
        view.order_makers.update(PRODUCT.order_makers(self.parts, config))
        self.engine = self.parts.shared(OutgoingEngine)
        self.claiming, self.reporting = self.parts.shared(Claims), self.parts.shared(Reports)
        tariffs = TariffsInForce(store, view.tariffs)
        self._servicers = [
            (pb, ConnectorServicer(self.parts)),
            (pb, RailsServicer(self.parts)),
            (reconciliation_pb2, ReconciliationServicer(self.parts)),
            (pb, DestinationsServicer(self.parts)),
            (config_pb2, ConfigServicer(store, *around, tariffs, view.time_ns, FraudRules(), APPROVAL_POLICIES)),
        ]

    async def call(self, method: str, who: str = "finance/amina", **fields: Any) -> Any:
        messages, servicer = next(one for one in self._servicers if hasattr(one[1], method))
        return await getattr(servicer, method)(getattr(messages, f"{method}Request")(**fields), Context(who))

    async def wait(self, seconds: float) -> None:
        self.leader.now_ns += int(seconds * 10**9)
        await self.engine.poll()

    async def buy(self, number: int, msisdn: str = ALPHA, **changes: Any) -> payments_pb2.Outcome:
        usual = {"kind": payments_pb2.PAYMENT_KIND_BUY_AIRTIME, "payee": msisdn, "amount_minor": PRICE_MINOR}
        return await self.leader.pay(number, **usual | changes)

    async def claim(self, partner: str = "alpha", count: int = 10) -> list[tuple[int, int]]:
        """Returns the number and the action of each claimed payment."""
        capacity = pb.Capacity(partner=partner, sends_max=count, queries_max=count)
        response = await self.call("ClaimPayments", "connector/a", capacities=[capacity])
        return [(int.from_bytes(one.payment_id, "big"), one.action) for one in response.claims]

    async def report(self, number: int, *outcomes: int, partner: str = "alpha", **fields: Any) -> int:
        reports = [{"payment_id": raw(number), "partner": partner, "outcome": one, **fields} for one in outcomes]
        return int((await self.call("ReportOutcomes", "connector/a", reports=reports)).states[-1])

    async def shown(self, number: int) -> pb.OutgoingPayment:
        return (await self.call("GetOutgoingPayment", payment_id=raw(number))).payment

    async def in_review(self) -> list[int]:
        listed = await self.call("ListOutgoingPayments", only_review=True)
        return [int.from_bytes(one.payment_id, "big") for one in listed.payments]

    async def propose(self, number: int, resolution: int, reason: str = "Statement, line 7") -> str:
        response = await self.call("ProposeResolution", payment_id=raw(number), resolution=resolution, reason=reason)
        return str(response.proposal_id)

    async def approve(self, proposal_id: str, who: str = "operations/baraka") -> config_pb2.Proposal:
        digest = (await self.call("GetProposal", proposal_id=proposal_id)).proposal.digest
        decided = await self.call("DecideProposal", who, proposal_id=proposal_id, digest=digest, approve=True)
        await self.engine.poll()
        return decided.proposal

    def money(self) -> tuple[int, int]:
        """Returns what the payer cannot spend any more, and what the partners were paid."""
        self.node.assert_balanced()
        paid_minor = sum(available_minor(self.node, self.accounts[name]) for name in ("alpha", "beta"))
        return FUNDS_MINOR - available_minor(self.node, self.accounts["wanjiku"]), paid_minor
