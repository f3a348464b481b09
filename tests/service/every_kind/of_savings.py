"""Moves between a wallet and its savings. The payee of a case is the sub-account."""

from __future__ import annotations

from dataclasses import replace

from node.ledger.columns import AccountKind
from node.payments.kinds import KindTerms
from node.products.savings.orders import LOCK
from node.products.savings.records import CHOICES, Choices, Lock
from node.service.accounts.sub_accounts import opening
from tests.service.every_kind.ways import CUSTOMER, OPENING, Case, Outcome, Way, reverse, signed_by
from tests.service.one_node import PIN
from tests.service.products.savings.bank import offer
from tests.service.town import CURRENCY, MINOR


class OfSavings(Way):
    def __init__(self, terms: KindTerms) -> None:
        super().__init__(terms.kind)
        self.is_covered = terms.moves_to_payer

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        town, kind = case.town, AccountKind.LOCKED_SAVINGS if self.kind == LOCK.kind else AccountKind.SAVINGS
        offer(town.node, CURRENCY[case.ledger], case.ledger)
        (case.payer,) = town.parties([CUSTOMER], case.ledger, shillings=OPENING, tier=tier)
        chosen = CHOICES.put(case.payer.account, Choices(lock=Lock(100, 100, last_day=99_999, wait_days=2)))
        town.commands([opening(town.node.store, case.payer.account, kind, "Savings"), chosen])
        case.payee = replace(case.payer, account=town.node.store.accounts_total, kind=kind)
        town.fund([(case.payee.account, OPENING * MINOR[case.ledger])], case.ledger)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        request = {"kind": int(self.kind), "payee": "", "amount_minor": case.amount_minor}
        return await case.pay(number, pin, **(signed_by(case.payer) | request))

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        return await reverse(case, case.payer, number, original, amount_minor)
