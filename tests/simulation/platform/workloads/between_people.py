"""Payments that a second person completes or undoes: vouchers, requests to pay and reversals."""

from __future__ import annotations

import asyncio

from kibubu.payments.v1 import payments_pb2 as p

from node.ledger.columns import AccountKind
from tests.simulation.platform.journal import POSTED
from tests.simulation.platform.town import MAKER, Party, Workload


class Vouchers(Workload):
    async def set_up(self):
        self._account, self._attempts = await self.town.system("vouchers", AccountKind.SUSPENSE), {}

    async def do_send(self, rng):
        town, stranger = self.town, Party(self._account, "254799000001")
        await town.pay(
            order := town.order("send_to_unregistered", rng.choice(town.customers), stranger, town.amount_minor(rng))
        )
        if order.is_accepted:
            self._attempts[order] = []

    async def do_redeem(self, rng):
        town = self.town
        for voucher in rng.sample([*self._attempts], min(len(self._attempts), 2)):
            order = town.order(
                "redeem_voucher", Party(self._account, ""), Party(town.agent.account, ""), voucher.payment.amount_minor,
                payer=town.agent.number, original_payment_id=voucher.payment.payment_id,
            )  # fmt: skip
            order.request.secret = voucher.outcome.voucher_secret if rng.random() < 0.7 else "0"
            self._attempts[voucher].append(order)
            await town.pay(order)

    async def check(self):
        for voucher, attempts in self._attempts.items():
            secrets, state = [one.request.secret for one in attempts if one.is_accepted], self.town.state_of(voucher)
            is_right = secrets == [voucher.outcome.voucher_secret] * (state == POSTED)
            self.town.require(is_right, f"the voucher {voucher.number:x} is {state}, and was paid out for {secrets}")


class PayRequests(Workload):
    async def do_request(self, rng):
        """The customer may decline first. Then the customer answers twice, and so does somebody else once."""
        town, amount_minor, number = self.town, self.town.amount_minor(rng), self.town.new_id()
        payer, other = rng.sample(town.customers, 2)
        asked = {"pay_request_id": number, "payer_msisdn": payer.number, "currency": "KES"}
        answer = await town.ask("RequestPayment", MAKER, merchant=town.till.number, amount_minor=amount_minor, **asked)
        if rng.random() < 0.3:
            answer = await town.ask("DeclinePayRequest", **asked)
        shop = Party(town.till.account, "")
        orders = [
            town.order("pay_request", one, shop, amount_minor, original_payment_id=number)
            for one in (other, payer, payer)
        ]
        await asyncio.gather(*map(town.pay, orders))
        paid, is_open = sum(one.is_accepted for one in orders), answer.state == p.PAY_REQUEST_STATE_OPEN
        town.require(not orders[0].is_accepted, f"somebody else paid the request {number.hex()}")
        town.require(paid <= is_open, f"the request {number.hex()} was paid {paid} times in the state {answer.state}")


class Reversals(Workload):
    async def set_up(self):
        self._returns = {}

    async def do_give_back(self, rng):
        """The payee of a mistaken payment returns parts of it at once, which may add up to too much."""
        town = self.town
        sends = [one for one in town.orders if one.outcome and one.payment.kind == p.PAYMENT_KIND_SEND_MONEY]
        for send in rng.sample(sends, min(len(sends), 1)):
            payer, payee, amount_minor = send.flows[0]
            parts = [amount_minor // rng.choice((1, 2, 3)) for _ in range(3)]
            back, original = (Party(payee, send.payment.payee), Party(payer, "")), send.payment.payment_id
            orders = [town.order("reversal", *back, one, original_payment_id=original) for one in parts]
            self._returns.setdefault(send, []).extend(orders)
            await town.pay(orders[0])
            await asyncio.gather(*map(town.pay, orders[1:]))

    async def check(self):
        for send, orders in self._returns.items():
            returned_minor = sum(one.payment.amount_minor for one in orders if one.is_accepted)
            paid_minor = send.payment.amount_minor * (self.town.state_of(send) == POSTED)
            self.town.require(
                returned_minor <= paid_minor, f"{returned_minor} of {send.number:x}'s {paid_minor} went back"
            )
