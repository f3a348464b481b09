"""Payments that leave through a partner, and money that a partner sends."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2 as pb
from prometheus_client import CollectorRegistry

from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.payments.kinds import Signer
from node.products.rails import terms
from node.products.rails.jobs.claims import Claims
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.rails.jobs.reports import Reports
from node.products.rails.records.destinations import BANK_ACCOUNT, BankAccount
from node.service.product import NodeParts
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.every_kind.ways import OPENING, Case, Outcome, Way, reverse
from tests.service.one_node import PIN, raw
from tests.service.town import CURRENCY

_PLAN = """currency = "{}"
effective = 2020-01-01T00:00:00+03:00
partners.hub.receives = true
billers.one = {{ name = "One", partner = "hub", code = "1" }}
wallets.one = {{ name = "One", partner = "hub" }}
banks.one = {{ name = "One", partner = "hub", code = "1" }}
"""


def _parts(case: Case) -> NodeParts:
    """Sets the partner up, unless an earlier case has."""
    node, leader, currency = case.town.node, case.leader, CURRENCY[case.ledger]
    if not terms.partner_account(node.store, currency, "hub"):
        node.account("system", f"{currency}/partner-hub", kind=AccountKind.LIQUIDITY, flags=0, ledger=case.ledger)
        plan = _PLAN.format(currency).encode()
        case.town.document("rails", terms.check_document("", plan), plan)
    around = leader.admission, ReadBarrier(node, str), Guard(node, NodeMetrics(CollectorRegistry()), str)
    return BusinessApi(leader.view, leader.pipeline, *around).parts


class ToInstitution(Way):
    async def before(self, case: Case) -> None:
        _parts(case)
        if self.kind is PaymentKind.SETTLE_TO_BANK:
            own = BankAccount(institution="one", account="123", name="Shop")
            case.town.commands([BANK_ACCOUNT.put(case.payer.account, own)])

    async def finish(self, case: Case, number: int) -> Outcome | None:
        parts = _parts(case)
        await parts.shared(Claims).claim([pb.Capacity(partner="hub", sends_max=200)])
        (standing,) = await parts.shared(Reports).report(
            [pb.Report(payment_id=raw(number), partner="hub", outcome=pb.OUTCOME_SETTLED)]
        )
        assert not standing.is_reserved
        return None

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        return await reverse(case, case.payer, number, original, amount_minor)


class FromPartner(Way):
    signer, has_pin, is_covered = Signer.NOBODY, False, True

    def __init__(self) -> None:
        super().__init__(PaymentKind.RECEIVE_FROM_PARTNER)

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        (case.payee,) = case.town.parties([payee], case.ledger, shillings=OPENING)

    async def before(self, case: Case) -> None:
        _parts(case)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        incoming = pb.Incoming(
            partner="hub", reference=str(number), amount_minor=case.amount_minor, currency=CURRENCY[case.ledger],
            payee=case.payee.phone, may_refuse=True,
        )  # fmt: skip
        received = await IncomingPayments(_parts(case)).receive(incoming)
        assert received.result in (pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_REFUSED), received
        return Outcome(status_name=received.status_name or "ok", gsma_code=received.status_name)
