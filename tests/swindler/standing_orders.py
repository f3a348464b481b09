"""The moves with standing orders, and a plain record of the days on which each order must pay.

A sequence with open orders wakes at every day's pay hour, so its result does not depend on when other sequences wake.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from kibubu.standing_orders.v1.standing_orders_pb2_grpc import add_StandingOrdersServiceServicer_to_server

from kibubu_client.country_clock import HOME
from node.products.standing_orders import orders
from node.products.standing_orders.records import OrderStore
from node.service.payments.stored import StoredPayments
from tests.service.one_node import PIN, raw
from tests.service.operations.shop import Context
from tests.swindler.acts import BUSINESS, SHOP, Act
from tests.swindler.bookkeeping import Fault
from tests.swindler.country import SECOND_NS, Cast, Country
from tests.swindler.paying import PLAIN, Paying
from tests.swindler.purses import Payment

DAYS, PAY_HOUR_NS = 3, 8 * 3_600 * SECOND_NS
_VERBS = {SHOP: "till", BUSINESS: "bill"}
_STATES = {"pause": pb.ORDER_STATE_PAUSED, "resume": pb.ORDER_STATE_ACTIVE, "cancel": pb.ORDER_STATE_CANCELLED}


@dataclass(slots=True)
class Standing:
    act: Act
    stored: pb.StoredOrder
    quote_digest: int
    pays_from_day: int  # 0 while the order is paused or cancelled


class Ordering(Paying):
    def __init__(self, country: Country, people: Cast) -> None:
        super().__init__(country, people)
        self.orders: list[Standing] = []

    @property
    def _today(self) -> int:
        return HOME.day_number(self.country.now_ns)

    async def _call(self, method: str, who: str, **fields: Any) -> Any:
        servicer = self.country.key_holders.business.servicers[add_StandingOrdersServiceServicer_to_server]
        request = getattr(pb, f"{method}Request")(msisdn=self.people[who].phone, **fields)
        return await getattr(servicer, method)(request, Context("edge"))

    async def _order(self, act: Act) -> str:
        await self.country.pay_orders()  # The leader's job would have kept up with the clock.
        kind, named = PLAIN[_VERBS.get(act.whom, "send")]
        terms = pb.Terms(
            kind=kind, payee=getattr(self.people[act.whom], named), reference="ACC 9" if act.whom == BUSINESS else "",
            amount_minor=act.number * 100, currency="KES", every_days=1, first_day=self._today + 1,
            last_day=self._today + DAYS,
        )  # fmt: skip
        digest = (await self._call("QuoteStandingOrder", act.who, terms=terms)).order.quote_digest
        signed = {"request_id": raw(next(self.country.ids)), "pin": PIN, "quote_digest": digest}
        told = await self._call("CreateStandingOrder", act.who, terms=terms, **signed)
        if not told.status:
            stored = OrderStore(self.leader.view).by_number(self.people[act.who].account, told.order.number)
            assert stored is not None
            self.orders.append(Standing(act, stored, digest, terms.first_day))
        return str(told.status_name)

    async def _change_order(self, act: Act) -> str:
        order = self._nth([one for one in self.orders if one.act.who == act.who], act.number)
        if order is None:
            return ""
        told = await self._call(
            "ChangeStandingOrder", act.who, currency="KES", number=order.stored.number, state=_STATES[act.verb],
            request_id=raw(next(self.country.ids)), pin=PIN, quote_digest=order.quote_digest,
        )  # fmt: skip
        if not told.status:
            order.pays_from_day = (order.pays_from_day or self._today + 1) if act.verb == "resume" else 0
        return str(told.status_name)

    def _next_run_ns(self) -> int:
        """Return the next pay hour at which one of these orders may be due, or 0."""
        day = HOME.day_number(self.country.now_ns - PAY_HOUR_NS) + 1
        is_open = any(day <= one.stored.terms.last_day for one in self.orders)
        return HOME.day_start_ns(day) + PAY_HOUR_NS if is_open else 0

    async def _wait(self, seconds: int) -> None:
        end_ns = self.country.now_ns + seconds * SECOND_NS
        while 0 < (run_ns := self._next_run_ns()) <= end_ns:
            await super()._wait((run_ns - self.country.now_ns) // SECOND_NS)
            await self.country.pay_orders()
            self._note_instalments()
        if end_ns > self.country.now_ns:
            await super()._wait((end_ns - self.country.now_ns) // SECOND_NS)

    async def _outlive_orders(self) -> None:
        """Wait until all orders have ended, because the next sequence is played by the same people."""
        while run_ns := self._next_run_ns():
            await self._wait((run_ns - self.country.now_ns) // SECOND_NS)

    def _note_instalments(self) -> None:
        view, today, made = self.leader.view, self._today, []
        for order in self.orders:
            number = orders.payment_id(order.stored, today)
            stored = view.history.payment(number)
            is_due = 0 < order.pays_from_day <= today <= order.stored.terms.last_day
            if is_due != (stored is not None):
                words = "a due instalment is missing" if is_due else "an instalment that is not due is attempted"
                self.faults.append(Fault("cheated", f"{words} for '{order.act}'"))
            if stored is not None:
                made.append((stored.position, number, order.act, StoredPayments(view).outcome_in(stored)))
        for _, number, act, told in sorted(made):  # Limits depend on the order of the payments.
            self.country.payments += 1
            verb = _VERBS.get(act.whom, "send")
            self._note(Payment(number, verb, act.who, act.whom, act.number * 100, self.country.now_ns, "", {}), told)
