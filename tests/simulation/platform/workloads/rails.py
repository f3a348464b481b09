"""Airtime goes to a partner that answers late, twice, never or inconsistently, and money arrives from it."""

from __future__ import annotations

import asyncio
import itertools

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.products.rails.records.incoming import incoming_id
from tests.simulation.platform.journal import POSTED, RESERVED, VOIDED
from tests.simulation.platform.town import DATED, MAKER, Flow, Party, Workload

CONNECTOR, DISCOUNT_MINOR = "connector/connector", 150
PLAN = 'partners.telco.review_after_s = 3600\npartners.bank.receives = true\nairtime.2547 = "telco"'
# What the partner reports about one payment, in this order, and the state that the reservation must reach.
FATES = {
    "SETTLED": POSTED, "ACCEPTED SETTLED SETTLED": POSTED, "UNKNOWN SETTLED": POSTED, "FAILED": VOIDED,
    "ACCEPTED FAILED": VOIDED, "UNKNOWN": RESERVED, "ACCEPTED": RESERVED, "SETTLED FAILED": POSTED,
    "FAILED SETTLED": VOIDED, "SETTLED REVERSED REVERSED": POSTED,
}  # fmt: skip
CREDIT_FATES = (
    "", "", "", "provisional", "provisional commit", "provisional commit", "provisional reject", "provisional part",
    "provisional commit reject", "reject", "part", "frozen part reject", "early reject", "early part",
)  # fmt: skip


class Rails(Workload):
    def actions(self):
        return super().actions() if self.town.world.settings.airtime_provider == "connectors" else [self.do_receive]

    async def set_up(self):
        town, self._purchases, self._incoming = self.town, [], []
        self._claim_numbers = itertools.count()
        self._fates, self._sent, self._reporting, self._rng = {}, set(), [], town.world.rng("partner")
        self._telco = await town.system("partner-telco", AccountKind.AIRTIME)
        self._bank = await town.system("partner-bank", AccountKind.LIQUIDITY)
        self._suspense = await town.system("suspense", AccountKind.SUSPENSE)
        await town.put("rails", DATED + PLAN)

    async def do_buy_airtime(self, rng):
        town, payers = self.town, rng.sample(self.town.customers, rng.choice((1, 5)))
        orders = [
            town.order("buy_airtime", one, Party(self._telco, one.number), town.amount_minor(rng)) for one in payers
        ]
        self._purchases += orders
        await town.pay(*orders)

    async def do_receive(self, rng):
        """The bank sends each message twice, and its later messages about a credit race with each other."""
        town = self.town
        payee, minor = rng.choice([*town.customers[-4:], Party(0, "254799000002")]), town.amount_minor(rng)
        named = {"partner": "bank", "reference": town.new_id().hex()}
        fate = town.world.rng(named["reference"]).choice(CREDIT_FATES)
        if fate == "provisional" and int(self.journal.documents["rules", "rules"][-1][1]) < ATOMIC_GROUPS:
            fate += " commit"  # Until all nodes are upgraded, the payee is credited at once, as in 0.3.0.
        credit = pb.Incoming(
            **named, amount_minor=minor, currency="KES", payee=payee.number, is_provisional="provisional" in fate
        )
        news = {
            "commit": pb.Amendment(**named, is_commit=True),
            "reject": pb.Amendment(**named),
            "part": pb.Amendment(**named, amendment_id="1", amount_minor=(minor + 1) // 2, currency="KES"),
        }
        if "early" in fate:
            await self._tell("AmendPayments", amendments=[news[fate.split()[-1]]])
        results = [await self._tell("ReceivePayments", payments=[credit]) for _ in range(2)]
        town.require(results[0] == results[1], f"a repeated credit had the results {results}")
        if is_frozen := "frozen" in fate and payee.account:
            await town.update(payee, change_flags={"add": AccountFlag.FROZEN})
        await asyncio.gather(
            *(self._tell("AmendPayments", amendments=[news[one]]) for one in fate.split() * 2 if one in news)
        )
        if is_frozen:
            await town.update(payee, change_flags={"remove": AccountFlag.FROZEN})
        self._incoming.append((credit, fate, payee.account, await self._tell("ReceivePayments", payments=[credit])))

    async def _tell(self, method, **fields):
        while True:
            (received,) = (await self.town.ask(method, CONNECTOR, **fields)).results
            await asyncio.sleep(0.02)
            if received.result != pb.INCOMING_RESULT_TRY_AGAIN:
                return received.result

    async def _check_credits(self):
        """The bank's books differ from ours by exactly the listed shortfalls."""
        town, flows, moves = self.town, [], self.journal.of(self._bank)
        listed = await town.ask("ListIncomingPayments", MAKER, currency="KES", only_review=True)
        shortfalls = {one.incoming.reference: one.shortfall_minor for one in listed.payments}
        for credit, fate, payee, result in self._incoming:
            holder = {pb.INCOMING_RESULT_CREDITED: payee, pb.INCOMING_RESULT_IN_SUSPENSE: self._suspense}.get(result)
            minor, what = credit.amount_minor, f"the credit {credit.reference} ({fate})"
            back = [one for one in moves if one.narrative == b"%032x" % incoming_id("bank", credit.reference)]
            theirs = 0 if "reject" in fate or fate == "provisional" else minor // 2 if "part" in fate else minor
            ours = minor * bool(holder) - sum(one.amount_minor for one in back)
            town.require(ours - theirs == shortfalls.get(credit.reference, 0), f"{what} is {ours} instead of {theirs}")
            town.require(not back or credit.reference in shortfalls, f"{what} is not in review")
            for one in (one for one in back if one.is_from_frozen):  # `do_freeze_by_law` checks legal freezes.
                one.is_from_frozen = False
                town.count("credit taken from a frozen wallet")
            flows += [Flow(self._bank, holder, minor), *back] if holder else []
            town.count(
                "credit taken back"
                if back
                else {payee: "credit received", self._suspense: "credit in suspense"}.get(
                    holder, "credit not committed"
                )
            )
        town.explain("the bank's credits", moves, flows)

    async def serve(self):
        self._is_serving = True
        try:
            await asyncio.gather(self._connect(), self._connect())
        finally:
            self._is_serving = False

    async def _connect(self):
        while True:
            await asyncio.sleep(self._rng.uniform(0.1, 0.8))
            await self._claim()

    async def _claim(self, *reports):
        """Return whether the reports were recorded."""
        capacities = [pb.Capacity(partner="telco", sends_max=3, queries_max=50)]
        claim_id = next(self._claim_numbers).to_bytes(16)
        response = await self.town.ask(
            "ClaimPayments", CONNECTOR, capacities=capacities, reports=reports, claim_id=claim_id
        )
        for claim in response.claims:
            number, is_send = claim.payment_id, claim.action == pb.ACTION_SEND
            if is_send:
                self.town.require(number not in self._sent, f"the partner received {number.hex()} twice")
                self._sent.add(number)
            if number not in self._fates:  # If the claim's answer was lost, the partner knows nothing.
                self._fates[number] = self._rng.choice([*FATES]) if is_send else "UNKNOWN"
                self._reporting.append(asyncio.create_task(self._report(number)))
        return response.is_reported

    async def _report(self, number):
        for outcome in self._fates[number].split():
            await asyncio.sleep(self._rng.choice((0.0, 0.1, 0.7)))
            report = pb.Report(
                payment_id=number, partner="telco", outcome=f"OUTCOME_{outcome}", discount_minor=DISCOUNT_MINOR
            )
            if not (self._is_serving and number[-1] % 4 and await self._claim(report)):
                await self.town.ask("ReportOutcomes", CONNECTOR, reports=[report])

    async def check(self):
        town = self.town
        for task in self._reporting:  # A report's claim may add another.
            await task
        listed = await town.ask("ListOutgoingPayments", MAKER, only_review=True)
        town.in_review.update(int.from_bytes(one.payment_id) for one in listed.payments)
        await self._check_credits()
        for order in self._purchases:
            fate, state = self._fates.get(order.payment.payment_id, ""), town.state_of(order)
            what = f"the purchase {order.number:x}, after {fate or 'no request'},"
            unsent = (VOIDED, RESERVED) if order.is_accepted else (None,)
            town.require(state == FATES[fate] if fate else state in unsent, f"{what} is {state}")
            is_contradicted = "SETTLED" in fate and "FAILED" in fate
            town.require(order.number in town.in_review or not is_contradicted, f"{what} is not in review")
            flows = [Flow(self._telco, town.fees, DISCOUNT_MINOR)] if state == POSTED else []
            moves = self.journal.about(b"%032x" % order.number)
            if "REVERSED" in fate and order.flows[0].debit in self.journal.closed and order.number in town.in_review:
                # Staff must refund a customer who has left. An attempt before the closing has returned the discount.
                flows = flows if len(moves) == 1 else []
            elif "REVERSED" in fate:
                flows = [Flow(credit, debit, minor) for debit, credit, minor in order.flows]
            town.explain(what, moves, flows)
            town.count(f"partner reported {fate.lower() or 'nothing'}")
