"""One sequence of acts, played on the real leader and ledger by people who trust what they are told."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.prices import BEARERS
from node.products.reversals.orders import propose_reversal
from tests.service.every_kind.ways import signed_by
from tests.service.one_node import raw
from tests.service.operations.instruments import CODE, MANDATE
from tests.service.town import CURRENCY
from tests.swindler.acts import BUSINESS, Act
from tests.swindler.country import Cast, Country
from tests.swindler.paying import PLAIN
from tests.swindler.purses import Payment
from tests.swindler.standing_orders import Ordering

SETTLED_S = 8 * 24 * 3_600  # by then nothing waits any more
AT_ONCE = ("withdraw", "till", "airtime")  # what the payee hands over at the counter, or never


class Waiting(NamedTuple):
    """Of a payment that is to be taken back."""

    number: int
    original: Payment
    minor: int
    with_fee: bool
    is_proposed: bool  # by an operator, and not asked for by its payer


class Life(Ordering):
    def __init__(self, country: Country, people: Cast) -> None:
        super().__init__(country, people)
        self.waiting: list[Waiting] = []

    async def play(self, acts: Sequence[Act]) -> None:
        try:
            for act in acts:
                self.said.append(await self._act(act))
            await self._outlive_orders()
            rows = self.country.node.store.columns[[one.account for one in self.people.values()]]
            if rows[:, [Column.DEBITS_PENDING, Column.CREDITS_PENDING]].any():
                await self._wait(SETTLED_S)
        finally:
            self.country.leave()
        self._settle()

    async def _act(self, act: Act) -> str:
        if act.verb in PLAIN:
            return await self._plain(act)
        if act.verb == "wait":
            await self._wait(act.number)
            return ""
        others: dict[str, Callable[[Act], Any]] = {
            "redeem": self._redeem, "register": self._register, "remit": self._remit, "salary": self._salary,
            "request": self._request, "accept": self._accept, "ask-back": self._ask_back, "agree": self._agree,
            "give-back": self._give_back, "give-part": self._give_back, "propose": self._propose,
            "propose-fee": self._propose, "approve": self._approve, "reject": self._approve,
            "release": self._release, "refuse": self._release, "again": self._again, "peek": self._again,
            "save": self._save, "unsave": self._save, "order": self._order, "pause": self._change_order,
            "resume": self._change_order, "cancel": self._change_order,
        }  # fmt: skip
        if act.verb in others:
            return str(await others[act.verb](act) or "nothing to do")
        return self._by_staff(act)

    def _by_staff(self, act: Act) -> str:
        if act.verb == "suspect":
            self.is_suspected = True
        elif act.verb == "by-key":
            self.consent_kind = (MANDATE, CODE)[act.number]
        elif act.verb == "charge":
            self.country.charge(self.people[BUSINESS], BEARERS[act.number])
        else:
            flags = [AccountFlag.FROZEN] if act.verb == "freeze" else []
            self.country.set_flags(self.people[act.whom].account, *flags)
        return ""

    # --- taking back ------------------------------------------------------------------------------------------------

    async def _ask_back(self, act: Act) -> str:
        payment = self._nth([one for one in self.payments if one.payer == act.who], act.number)
        if payment is None:
            return ""
        number, told = await self._reverse(act.who, payment.number, 0)
        if told.status_name == "ok":
            payment.is_void = True  # a voucher
        self._reserved(number, told, payment, with_fee=False, is_proposed=False)
        return told.status_name

    async def _give_back(self, act: Act) -> str:
        payment = self._nth([one for one in self.payments if one.payee == act.who], act.number)
        if payment is None or act.who not in self.people:
            return ""
        _, told = await self._reverse(act.who, payment.number, payment.minor // 2 if act.verb == "give-part" else 0)
        if told.status_name == "ok":
            self._returned(payment, told.amount_minor, is_checked=True)
        return told.status_name

    async def _reverse(self, who: str, original: int, minor: int) -> tuple[int, payments_pb2.Outcome]:
        number, party = next(self.country.ids), self.people[who]
        request = {
            "kind": int(PaymentKind.REVERSAL), "payee": "", "amount_minor": minor, "original_payment_id": raw(original),
            "currency": CURRENCY[party.ledger], **signed_by(party),
        }  # fmt: skip
        told = await self._ask(number, request)
        self._check_told(who, told)
        return number, told

    def _reserved(
        self, number: int, told: payments_pb2.Outcome, payment: Payment, *, with_fee: bool, is_proposed: bool
    ) -> None:
        if told.status_name == "reversal_is_reserved":
            self.waiting.append(Waiting(number, payment, told.amount_minor, with_fee, is_proposed))

    async def _agree(self, act: Act) -> str:
        waiting = self._nth([one for one in self.waiting if one.original.payee == act.who], act.number)
        if waiting is None:
            return ""
        _, told = await self._reverse(act.who, waiting.number, 0)
        if told.status_name == "ok":
            self._returned(waiting.original, waiting.minor, is_checked=True, with_fee=waiting.with_fee)
        return told.status_name

    async def _propose(self, act: Act) -> str:
        payment = self._nth(self.payments, act.number)
        if payment is None:
            return ""
        number, with_fee = next(self.country.ids), act.verb == "propose-fee"
        order = propose_reversal(self.leader.view, number, payment.number, 0, b"amina", return_fee=with_fee)
        if isinstance(order, PaymentStatus):
            return order.name.lower()
        told = await self.leader.pipeline.decide(order, "")
        self._reserved(number, told, payment, with_fee=with_fee, is_proposed=True)
        return told.status_name

    async def _approve(self, act: Act) -> str:
        waiting = self._nth(self.waiting, act.number)
        if waiting is None:
            return ""
        end = TransferFlag.POST if act.verb == "approve" else TransferFlag.VOID
        is_done = await self.country.end(self.leader, waiting.number, end)
        if is_done and act.verb == "approve":
            self._returned(waiting.original, waiting.minor, is_checked=waiting.is_proposed, with_fee=waiting.with_fee)
        return "done" if is_done else "too late"

    async def _release(self, act: Act) -> str:
        held = [one for one in self.payments if one.status == "held_for_review" and not one.is_done and not one.is_void]
        payment = self._nth(held, act.number)
        if payment is None:
            return ""
        release = act.verb == "release"
        if not await self.country.end(self.leader, payment.number, TransferFlag.POST if release else TransferFlag.VOID):
            return "too late"
        if release:
            self._done(payment, handed=payment.verb not in AT_ONCE, by_staff=True)
            self.purses[payment.payee].got_minor += payment.lost_abroad_minor
        else:
            payment.is_void = True
        return "done"
