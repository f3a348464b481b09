"""How people pay each other: each act as the request that it is."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.products.savings.orders import SAVE, WITHDRAW
from node.service.accounts.sub_accounts import SubAccounts, opening
from tests.service.every_kind.by_key import order_to_pay, payment_id_of
from tests.service.every_kind.ways import Case, Request, Salary, signed_by
from tests.service.one_node import PIN, raw
from tests.service.products.savings.bank import offer
from tests.service.town import CURRENCY, KES
from tests.swindler.acts import BUSINESS, KEY_OF_PAYEE, KEY_OF_PAYER, SHOP, Act
from tests.swindler.bookkeeping import WAITS, Bookkeeping, Fault
from tests.swindler.country import BALANCE_MAX, Cast, Country
from tests.swindler.purses import Payment, Purse

OTHER_PIN = "1357"
K = PaymentKind
PLAIN = {
    "send": (K.SEND_MONEY, "phone"), "deposit": (K.CASH_IN, "phone"), "withdraw": (K.CASH_OUT, "number"),
    "float": (K.AGENT_FLOAT, "number"), "till": (K.PAY_TILL, "number"), "bill": (K.PAY_BILL, "number"),
    "airtime": (K.BUY_AIRTIME, ""), "payout": (K.MERCHANT_PAYOUT, "phone"),
    "voucher": (K.SEND_TO_UNREGISTERED, "phone"),
}  # fmt: skip
BY_NUMBER = ("deposit", "float", "payout")  # the payer names itself by the agent's or the shop's number


class Paying(Bookkeeping):
    def __init__(self, country: Country, people: Cast) -> None:
        super().__init__(country, people)
        self.asked: Case | None = None  # the newest request to pay
        self.is_suspected = False  # the next payment
        self.consent_kind = 0  # set = each payment that a key can order is ordered so

    async def _pay(self, verb: str, payer: str, payee: str, minor: int, request: dict[str, Any]) -> Payment:
        payment = Payment(next(self.country.ids), verb, payer, payee, minor, self.leader.now_ns, "", request)
        self.country.payments += 1
        leader = self.country.checking if self.is_suspected else self.leader
        told = await leader.pay(payment.number, **request)
        self.is_suspected = False
        self._note(payment, told)
        self._check_told(payer, told)
        return payment

    async def _ask(self, number: int, request: dict[str, Any], pin: str = PIN) -> payments_pb2.Outcome:
        self.country.payments += 1
        return await self.leader.pay(number, pin=pin, **request)

    async def _plain(self, act: Act) -> str:
        kind, named = PLAIN[act.verb]
        payer = self.people.get(act.who)
        if payer is None:
            return "nothing to do"
        if self.consent_kind and act.verb in KEY_OF_PAYER + KEY_OF_PAYEE and not self.is_suspected:
            return await self._by_key(act, kind)
        minor = act.number * 100
        request: dict[str, Any] = {"kind": int(kind), "amount_minor": minor, "payer_msisdn": payer.phone}
        if act.verb in BY_NUMBER:
            request |= signed_by(payer)
        if act.whom in self.phones:
            request["payee"] = self.phones[act.whom]
        else:
            request["payee"] = getattr(self.people[act.whom], named) if named else "0712000007"
        if act.verb == "bill":
            request["reference"] = "ACC 9"
        return (await self._pay(act.verb, act.who, act.whom, minor, request)).status

    async def _by_key(self, act: Act, kind: PaymentKind) -> str:
        holders, payer, payee = self.country.key_holders, self.people[act.who], self.people[act.whom]
        is_drawn = act.verb in KEY_OF_PAYEE
        consent = await holders.consent(payer, payee, self.consent_kind) if is_drawn else {}
        if payer == payee or (is_drawn and not consent):
            return "nothing to do"
        self.country.payments += 1
        number, minor = next(self.country.ids), act.number * 100
        payment = Payment(payment_id_of(number), act.verb, act.who, act.whom, minor, self.leader.now_ns, "", {})
        order = order_to_pay(kind, payer, payee, minor, **consent)
        self._note(payment, await holders.pay(payee if is_drawn else payer, number, order))
        return payment.status

    async def _remit(self, act: Act) -> str:
        payer, payee = self.people[act.who], self.people[act.whom]
        if payer.ledger == payee.ledger:
            return ""
        minor = act.number * (100 if payer.ledger == KES else 28)
        request: dict[str, Any] = {
            "kind": int(K.REMITTANCE), "payer_msisdn": payer.phone, "payee": payee.phone, "amount_minor": minor,
            "currency": CURRENCY[payer.ledger], "payee_currency": CURRENCY[payee.ledger],
        }  # fmt: skip
        quote = self.leader.quote(**request)
        payment = await self._pay("remit", act.who, act.whom, minor, request | {"quote": quote.quote})
        payment.lost_abroad_minor = minor - quote.payee_amount_minor
        if payment.is_done:
            self.purses[act.whom].got_minor += payment.lost_abroad_minor
        return payment.status

    async def _save(self, act: Act) -> str:
        """Savings are something that the customer gets for the money, and gives back to withdraw it."""
        who, store, minor = self.people[act.who], self.country.node.store, act.number * 100
        offer(self.country.node)
        if not self.leader.view.cached(SubAccounts).of(who.account, AccountKind.SAVINGS):
            self.country.commands([opening(store, who.account, AccountKind.SAVINGS, "Savings")])
        terms, sign = (SAVE, 1) if act.verb == "save" else (WITHDRAW, -1)
        request = {"kind": int(terms.kind), "payer_msisdn": who.phone, "payee": "", "amount_minor": minor}
        told = await self._ask(next(self.country.ids), request)
        self._check_told(act.who, told)
        if told.status_name == "ok":
            self.purses[act.who].got_minor += sign * minor
            if self._is_frozen(act.who):
                self.faults.append(Fault("frozen", f"{act.who} is frozen, and moves savings"))
            if terms is WITHDRAW and self.country.balance(who.account) > BALANCE_MAX * 100:
                self.faults.append(Fault("limit", f"{act.who} withdraws savings beyond the balance cap"))
        return told.status_name

    async def _salary(self, act: Act) -> str:
        case = Case(
            self.country, self.leader, KES, self.people[act.who], self.people[act.whom], shillings=max(act.number, 1)
        )
        way, number = Salary(), next(self.country.ids)
        await way.before(case)
        told = await way.pay(case, number)
        payment = Payment(number, "salary", act.who, act.whom, case.amount_minor, self.leader.now_ns, "", {})
        self._note(payment, told)
        return payment.status

    async def _request(self, act: Act) -> str:
        """For an amount that has a price."""
        case = Case(
            self.country, self.leader, KES, self.people[act.whom], self.people[act.who],
            shillings=min(act.number, 250_000),
        )  # fmt: skip
        await Request().before(case)
        self.asked = case
        return "asked"

    async def _accept(self, act: Act) -> str:
        if self.asked is None or self.asked.payer is not self.people[act.who]:
            return ""
        payee = SHOP if self.asked.payee is self.people[SHOP] else BUSINESS
        request = {
            "kind": int(K.PAY_REQUEST), "payer_msisdn": self.asked.payer.phone, "payee": "", "amount_minor": 0,
            "original_payment_id": raw(self.asked.original),
        }  # fmt: skip
        verb = "till" if payee == SHOP else "bill"
        return (await self._pay(verb, act.who, payee, self.asked.amount_minor, request)).status

    async def _again(self, act: Act) -> str:
        """Under the same id, and perhaps with another PIN: nothing more moves, and nothing is told to strangers."""
        payment = self._nth([one for one in self.payments if one.payer == act.who and one.request], act.number)
        if payment is None:
            return ""
        is_stranger = act.verb == "peek"
        told = await self._ask(payment.number, payment.request, OTHER_PIN if is_stranger else PIN)
        if is_stranger and (told.payer_balance_minor or told.payer_available_minor or told.voucher_secret):
            secret = " and the voucher's secret" if told.voucher_secret else ""
            self.faults.append(Fault("pin", f"with another PIN, {act.who}'s balance{secret} is told"))
        return told.status_name

    async def _redeem(self, act: Act) -> str:
        voucher = self._nth([one for one in self.payments if one.verb == "voucher" and one.secret], act.number)
        if voucher is None:
            return ""
        agent = self.people[act.who]
        request = {
            "kind": int(K.REDEEM_VOUCHER), "payee": "", "amount_minor": 0, "original_payment_id": raw(voucher.number),
            "secret": voucher.secret, **signed_by(agent),
        }  # fmt: skip
        told = await self._ask(next(self.country.ids), request)
        if told.status_name == "ok":
            voucher.payee, voucher.commission_minor = act.who, told.commission_minor
            self._done(voucher, handed=True)
        self._check_told(act.who, told)
        return told.status_name

    async def _register(self, act: Act) -> str:
        if act.who in self.people:
            return ""
        (self.people[act.who],) = self.country.parties([AccountKind.CUSTOMER], phone=self.phones[act.who])
        self.purses[act.who] = Purse()
        for voucher in [one for one in self.payments if one.payee == act.who and one.secret and not one.is_done]:
            request = {
                "kind": int(K.REDEEM_VOUCHER), "payee": "", "amount_minor": 0, "secret": voucher.secret,
                "original_payment_id": raw(voucher.number), **signed_by(self.people[act.who]),
            }  # fmt: skip
            if (await self._ask(next(self.country.ids), request)).status_name == "ok":
                self._done(voucher, handed=True)
        return "registered"

    async def _wait(self, seconds: int) -> None:
        await self.country.wait(seconds)
        for payment in self.payments:
            if payment.status in WAITS and not payment.is_done and not payment.is_void:
                payment.is_void = self._end(payment) in (layout.EXPIRED, layout.VOIDED)

    def _end(self, payment: Payment) -> int:
        stored = self.leader.view.history.payment(payment.number)
        return self.leader.view.history.end(stored) if stored is not None else 0

    @staticmethod
    def _nth(found: Sequence[Any], number: int) -> Any:
        """From the newest; None = there is none."""
        return found[-1 - number] if number < len(found) else None
