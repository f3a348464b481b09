"""A victim reports a mule who is passing the money on. Staff and the mule then all repay the victim at once."""

from __future__ import annotations

import asyncio

from node.ledger.columns import AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from tests.simulation.platform.journal import POSTED, RESERVED, net
from tests.simulation.platform.town import DATED, MAKER, Flow, Party, Workload
from tests.simulation.requests import KES, PIN

STOLEN_MINOR, PASSED_MINOR, CASHED_MINOR = 90_000, 20_000, 30_000
ONLY_REPORTS = "wait_h = 0\ncooling_days = 0\nid_check_risk_minor = 0\nid_check_from_minor = 0\nreporters_min = 0\n"


class FraudReports(Workload):
    _theft = None

    async def set_up(self):
        self._is_over = asyncio.Event()

    async def serve(self):
        try:
            await asyncio.sleep((rng := self.town.world.rng("fraud reports")).uniform(0, 3))
            if int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS:
                await self._steal_and_report(rng)
        finally:
            self._is_over.set()

    async def finish(self):
        await self._is_over.wait()

    async def _steal_and_report(self, rng):
        town = self.town
        if all(kind != "protection" for kind, _ in self.journal.documents):
            await town.put("protection", DATED + ONLY_REPORTS)
        self._fund = await town.open("system", "KES/fraud-reimbursements", AccountKind.SUSPENSE, 10**6)
        self._people = victim, mule, friend = await asyncio.gather(
            *(town.open("msisdn", f"25472600000{at}", AccountKind.CUSTOMER, 200_000 * (at != 1)) for at in range(3))
        )
        self._theft = town.order("send_money", victim, mule, STOLEN_MINOR)
        await town.pay(self._theft)
        await town.pay(town.order("send_money", mule, friend, PASSED_MINOR))
        own = {"request_id": town.new_id(), "msisdn": victim.number, "currency": "KES", "pin": PIN}
        _, first, again = await asyncio.gather(
            town.pay(town.order("cash_out", mule, town.agent, CASHED_MINOR)),
            *(town.ask("ReportFraud", kind="FRAUD_KIND_TAKEOVER", **own) for _ in range(2)),
        )
        town.require(max(first.number, again.number) <= 1, "one request opened two cases")
        self._is_upheld = rng.random() < 0.8
        if not (first.number or again.number):  # The clocks jumped after the PIN was checked.
            return
        await town.pay(later := town.order("send_money", victim, friend, 5_000))
        town.require(not later.is_accepted, "a wallet paid after its takeover was reported")
        state = "REPORT_STATE_UPHELD" if self._is_upheld else "REPORT_STATE_REJECTED"
        await town.ask("DecideFraudReport", MAKER, request_id=town.new_id(), number=1, state=state)
        if not self._is_upheld:  # By the final check, a forgotten hold may have expired.
            town.count("report rejected")
            held = [one for one in self.journal.moves if one.code == TransferCode.FRAUD_HOLD and one.state == RESERVED]
            town.require(not held, f"a rejected report left {held}")
        town.trust.append(wage := Flow(town.issuance, mule.account, 2 * STOLEN_MINOR))
        await town.issue(wage, KES)
        for _ in range(2):
            await asyncio.gather(self._refund(rng), *(self._pay_out(reimburses=one) for one in (False, True)))

    async def _refund(self, rng):
        (victim, mule, _), original = self._people, self._theft.payment.payment_id
        await asyncio.sleep(rng.uniform(0, 0.05))
        back = mule, Party(victim.account, ""), rng.choice((1_000, 40_000))
        await self.town.pay(self.town.order("reversal", *back, original_payment_id=original))

    async def _pay_out(self, *, reimburses):
        town = self.town
        made = await town.attempt(
            "ProposeFraudPayout", MAKER, request_id=town.new_id(), number=1, reimburses=reimburses
        )
        if made and await town.approve(made.proposal_id) == "ok":
            town.count("victim reimbursed" if reimburses else "stolen money returned")

    async def check(self):
        if self._theft is None:
            return
        town, (victim, mule, friend) = self.town, (one.account for one in self._people)
        own = [one for one in self.journal.moves if one.code in (TransferCode.FRAUD_HOLD, TransferCode.REIMBURSEMENT)]
        for one in own:
            one.is_explained = True
            town.require(self._is_upheld or one.state not in (POSTED, RESERVED), f"a rejected report left {one}")
            town.require(one.credit == victim or (one.debit in (mule, friend) and one.expiry_ns), f"{one} is no hold")
        moved = net(one for one in own if one.state == POSTED)
        town.require(moved.keys() <= {victim, mule, friend, self._fund.account}, f"a report moved {moved}")
        town.require(-moved.get(friend, 0) <= PASSED_MINOR, f"a later payee gave back more than it got: {moved}")
        repaid = (one for one in self.journal.of(victim) if one.credit == victim and one.code != TransferCode.ISSUE)
        repaid_minor = sum(one.amount_minor for one in repaid if one.state == POSTED)
        lost_minor = STOLEN_MINOR * (town.state_of(self._theft) == POSTED)
        town.require(repaid_minor <= lost_minor, f"a victim lost {lost_minor}, and got {repaid_minor} back")
