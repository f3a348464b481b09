"""Unusual money waits at its recipient or before a bank, while all other products try to use it."""

from __future__ import annotations

import asyncio

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from tests.simulation.platform.journal import POSTED, VOIDED
from tests.simulation.platform.town import DATED, MAKER, Party, Workload
from tests.simulation.platform.workloads.protection import ALLOWANCE_MINOR
from tests.simulation.platform.workloads.rails import CONNECTOR, PLAN

FROM_MINOR, LATER = 90_000, DATED.replace("2020", "2021")
SETTINGS = f"""wait_h = 9
wait_from_minor = {FROM_MINOR}
id_check_from_minor = 0
reporters_min = 0
cooling_days = 3
cooling_growth = 2
swap_allowance_minor = {ALLOWANCE_MINOR}
warns_of_scams = false
"""
BANK = '\npartners.far.review_after_s = 86400\nbanks.far = { name = "Far", partner = "far", code = "1" }'
_RECOVERIES = (TransferCode.REVERSAL, TransferCode.COURT_HOLD, TransferCode.FRAUD_HOLD)


class Waits(Workload):
    """Some seeds have waits. They run in watch mode, in which the amount alone decides."""

    def actions(self):
        return super().actions() * 2 if self.town.world.plan.seed % 40 >= 30 else []

    async def set_up(self):
        town, self._outgoing, self._stopped, self._sent_ns, self._bank = self.town, [], set(), {}, 0
        if self.actions() and int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS:
            await town.put("fraud_mode", 'mode = "watch"')
            await town.put("protection", LATER + SETTINGS)
            self._bank = await town.system("partner-far", AccountKind.LIQUIDITY)
            while not (await town.ask("ListDocuments", MAKER, kind="rails")).documents:
                await asyncio.sleep(0.01)  # `Rails` is still opening the accounts that PLAN needs.
            await town.put("rails", LATER + PLAN + BANK)

    async def do_send_out(self, rng):
        """Send to a new bank account, and perhaps cancel a payment, which may be due or sent by now."""
        if not self._bank:
            return
        town, payee = self.town, Party(self._bank, str(rng.randrange(10**9)))
        await town.pay(
            order := town.order("send_to_bank", rng.choice(town.customers[3:6]), payee, FROM_MINOR, institution="far")
        )
        self._outgoing += [order] * order.is_accepted
        if self._outgoing and rng.random() < 0.6:
            payment = rng.choice(self._outgoing).payment
            named = {"payer_msisdn": payment.payer_msisdn, "payment_id": payment.payment_id, "currency": "KES"}
            if not (await town.ask("StopPayment", **named)).status:
                self._stopped.add(payment.payment_id)

    async def do_return_a_part(self, rng):
        town, (payer, payee) = self.town, rng.sample(self.town.customers[3:6], 2)
        await town.pay(send := town.order("send_money", payer, payee, FROM_MINOR))
        original = send.payment.payment_id
        await town.pay(town.order("reversal", payee, Party(payer.account, ""), 100, original_payment_id=original))

    async def serve(self):
        while self._bank:
            await asyncio.sleep(0.4)
            capacities = [pb.Capacity(partner="far", sends_max=9, queries_max=9)]
            for claim in (await self.town.ask("ClaimPayments", CONNECTOR, capacities=capacities)).claims:
                if claim.action == pb.ACTION_SEND:
                    self._sent_ns[claim.payment_id] = claim.send_time_ns
                outcome = pb.OUTCOME_SETTLED if claim.payment_id in self._sent_ns else pb.OUTCOME_FAILED
                report = pb.Report(payment_id=claim.payment_id, partner="far", outcome=outcome)
                await self.town.ask("ReportOutcomes", CONNECTOR, reports=[report])

    async def check(self):
        town = self.town
        for order in self._outgoing:
            number, what = order.payment.payment_id, f"the waiting payment {order.number:x}"
            if sent_ns := self._sent_ns.get(number):
                town.require(0 < order.outcome.wait_until_ns <= sent_ns, f"{what} was sent early")
                town.require(number not in self._stopped, f"{what} was sent although it was stopped")
            state = town.state_of(order)
            town.require(state == (POSTED if sent_ns else VOIDED), f"{what} is {state}")
            town.count(f"waiting payment {'stopped' if number in self._stopped else state}")
        waits = [one for one in self.journal.moves if one.code == TransferCode.PROTECTION_WAIT]
        for order in (one for one in town.orders if one.outcome.wait_until_ns and not one.outcome.status):
            paid = {
                (one.position, one.credit, one.amount_minor, order.outcome.wait_until_ns)
                for one in town.moves_of(order)
            }
            own = {(one.position, one.debit, one.amount_minor, one.expiry_ns) for one in waits}
            town.require(paid & own, f"the money of {order.number:x} did not wait")
        for wait in waits:
            wait.is_explained, wait.is_from_frozen = True, False
            town.require(wait.state != POSTED, f"waiting money was taken: {wait}")
            if wait.end_position:
                instead = (
                    one for one in self.journal.moves if (one.position, one.debit) == (wait.end_position, wait.debit)
                )
                kept_minor = sum(one.amount_minor for one in instead if one.code in (wait.code, *_RECOVERIES))
                town.require(kept_minor >= wait.amount_minor, f"waiting money was freed early: {wait}")
            town.count("waiting money recovered" if wait.end_position else "wait ended")
