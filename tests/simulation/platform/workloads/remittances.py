"""Customers send money to Uganda while the rate changes. The receiver gets the quoted amount, at a published rate."""

from __future__ import annotations

from fractions import Fraction

from node.ledger.columns import AccountKind
from tests.simulation.platform.town import Flow, Party, Workload

UGX, RATES = 800, ("28.45", "27.913", "29.07")


class Remittances(Workload):
    async def set_up(self):
        town = self.town
        self._home = await town.system("liquidity", AccountKind.LIQUIDITY)
        self._abroad = (await town.open("system", "UGX/liquidity", AccountKind.LIQUIDITY, ledger=UGX)).account
        self._issuance = (await town.open("system", "UGX/issuance", AccountKind.ISSUANCE, ledger=UGX)).account
        self._receiver = await town.open("msisdn", "256772000001", AccountKind.CUSTOMER, ledger=UGX)
        self._float = Flow(self._issuance, self._abroad, 1_000_000)
        await town.issue(self._float, UGX)
        await self._publish(RATES[0])

    async def _publish(self, rate):
        await self.town.put("rates", f'rate = "{rate}"', "KES/UGX")

    async def do_send(self, rng):
        """The payer sometimes sends less than was quoted, which must be refused."""
        town, minor, published = self.town, self.town.amount_minor(rng), self.journal.documents["rates", "KES/UGX"]
        payee, first = Party(self._home, self._receiver.number), len(published) - 1
        order = town.order("remittance", rng.choice(town.customers), payee, minor, payee_currency="UGX")
        quoted = await town.ask("QuotePayment", payment=order.payment)
        # The Ugandan shilling has no minor unit, and the operator keeps the fraction.
        due = [minor * Fraction(body.decode().split('"')[1]) // 100 for _, body in published[first:]]
        town.require(
            quoted.status or quoted.payee_amount_minor in due,
            f"{quoted.payee_amount_minor} was quoted instead of {due}",
        )
        order.payment.quote = quoted.quote
        order.payment.amount_minor -= 100 * (rng.random() < 0.2)
        order.flows.append(Flow(self._abroad, self._receiver.account, quoted.payee_amount_minor))
        await self._publish(rng.choice(RATES))
        await town.pay(order)

    async def check(self):
        self.town.explain("the trust account in Uganda", self.journal.of(self._issuance), [self._float])
