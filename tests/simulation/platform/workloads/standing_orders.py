"""Customers create and cancel daily orders. Each due day has one instalment, and none follows a cancellation."""

from __future__ import annotations

from itertools import count
from math import inf

from tests.simulation.calls import CallError
from tests.simulation.platform.town import DATED, Workload
from tests.simulation.requests import PIN


class StandingOrders(Workload):
    async def set_up(self):
        await self.town.put("standing_orders", DATED + "pay_hour = 0")
        self._amounts = count(20_001)  # An instalment is recognised by its amount.
        self._orders, self._cancelled_at = [], {}

    async def do_create(self, rng):
        town, first_day, (payer, payee) = self.town, self.journal.today + 3, rng.sample(self.town.customers, 2)
        terms = {
            "kind": 1, "payee": payee.number, "amount_minor": next(self._amounts), "currency": "KES", "every_days": 1,
            "first_day": first_day, "last_day": rng.choice((0, first_day + 1)),
        }  # fmt: skip
        try:
            quoted = await town.ask("QuoteStandingOrder", msisdn=payer.number, terms=terms)
            signed = {"request_id": town.new_id(), "pin": PIN, "quote_digest": quoted.order.quote_digest}
            answer = await town.ask("CreateStandingOrder", msisdn=payer.number, terms=terms, **signed)
        except CallError as error:
            town.require("first_day" in str(error), f"a standing order was refused: {error}")
            return
        if answer.status_name == "ok":
            self._orders.append((payer, payee, answer.order, self.journal.today))
        elif answer.status_name == "payer_not_found" and quoted.order.quote_digest:
            # An attempt from before the number was given up may still create the order. No instalment is certain.
            self._orders.append((payer, payee, quoted.order, inf))

    async def do_cancel(self, rng):
        confirmed = [(payer, order) for payer, _, order, made_day in self._orders if made_day < inf]
        if confirmed and rng.random() < 0.5:
            payer, order = rng.choice(confirmed)
            own = {"msisdn": payer.number, "currency": "KES", "request_id": self.town.new_id(), "pin": PIN}
            answer = await self.town.ask(
                "ChangeStandingOrder", number=order.number, state="ORDER_STATE_CANCELLED", **own
            )
            if answer.status_name == "ok":
                self._cancelled_at.setdefault(order.terms.amount_minor, self.journal.position)
            elif own["msisdn"] in self.town.given_up:  # An earlier attempt may have cancelled the order.
                self._cancelled_at.setdefault(order.terms.amount_minor, inf)

    async def check(self):
        town, today, asked = self.town, self.journal.today, {one.number for one in self.town.orders}
        for payer, payee, order, made_day in self._orders:
            terms, minor, what = (
                order.terms,
                order.terms.amount_minor,
                f"order {order.number} of wallet {payer.account}",
            )
            attempts = {
                number: position for number, position, record in self.journal.payments
                if (record["kind"], record["amount_minor"]) == (terms.kind, minor) and number not in asked
            }  # fmt: skip
            days = range(terms.first_day, min(terms.last_day or today, today) + 1)
            has_ended = minor in self._cancelled_at or payer.account in self.journal.closed
            least = 0 if has_ended else sum(day > made_day for day in days)
            town.require(least <= len(attempts) <= len(days), f"{what} has {len(attempts)} instalments for {days}")
            for number, position in attempts.items():
                town.require(position <= self._cancelled_at.get(minor, position), f"{what} ran after its cancellation")
                if moves := self.journal.by_group[number]:
                    town.explain(what, moves, town.priced("send_money", payer.account, payee.account, minor))
                    town.count("instalment paid")
