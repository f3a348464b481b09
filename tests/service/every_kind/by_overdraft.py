"""The automatic repayment of an overdraft."""

from __future__ import annotations

from kibubu_client.country_clock import clock_of
from node.ledger.columns import AccountKind
from node.ledger.statuses import TransferCode
from node.payments.kinds import Signer
from node.payments.plan import Leg, pack_chain
from node.products.overdraft.jobs import REPAYMENT, Collector
from node.products.overdraft.records import read_debt
from node.products.overdraft.terms import CONTROL
from node.service.accounts.sub_accounts import opening
from tests.service.every_kind.ways import Case, Outcome, Way
from tests.service.one_node import PIN
from tests.service.town import CURRENCY


class Repayment(Way):
    """The payer owes the payee the case's amount."""

    signer, has_pin = Signer.NOBODY, False

    def __init__(self) -> None:
        super().__init__(REPAYMENT.kind)

    async def before(self, case: Case) -> None:
        town, ledger = case.town, case.ledger
        control = case.leader.view.parties.system(ledger, CONTROL) or town.node.account(
            "system", f"{CURRENCY[ledger]}/{CONTROL}", kind=AccountKind.DEBT, flags=0, ledger=ledger
        )
        town.commands([opening(town.node.store, case.payer.account, AccountKind.DEBT, "Overdraft")])
        self.debt, self.order = town.node.store.accounts_total, None
        draw = Leg(control, self.debt, case.amount_minor, TransferCode.DEBT, ledger, reference=case.payee.account)
        await case.leader.admission.submit(transfers=pack_chain(town.new_id(), [draw]))

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        leader = case.leader
        collector = Collector(leader.view, leader.admission, leader.pipeline)
        currency = CURRENCY[case.ledger]
        debt = read_debt(leader.view.store, self.debt, clock_of(currency))
        self.order = collector._repayment(currency, self.debt, debt, debt.lender) or self.order
        return await leader.pipeline.decide(self.order, "")
