"""Each errand is run by somebody new. A method here makes that person, and what happened to them before."""

from __future__ import annotations

from typing import Any

import httpx
from kibubu.payments.v1 import payments_pb2 as p

from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision
from tests.service.leader import Check
from tests.service.one_node import PIN
from tests.ussd_edge.people.errands import AMOUNT, AMOUNT_MINOR, NOBODY, OTIENO, PAYBILL
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking

_OTIENO, _AGENT, _SHOP = "254712000002", "254711000001", "254711000009"


class FraudCheck(Check):
    asks = False

    async def score(self, rows: Any, meanwhile: Any, ledgers=()) -> Any:
        scores = await super().score(rows, meanwhile, ledgers)
        scores.challenges[:] = self.asks
        return scores


class Circumstances:
    def __init__(self, streets: Streets, edge: httpx.AsyncClient, fraud: FraudCheck, nth: int) -> None:
        self._streets, self._edge, self._fraud = streets, edge, fraud
        self._town, self._node = streets.town, streets.town.node
        self.msisdn, self.other_msisdn, self._business = f"254722{nth:06}", f"254723{nth:06}", f"5{nth:05}"
        self.slip = {"own": f"0722{nth:06}", "other": f"0723{nth:06}", "id": f"31{nth:06}"}
        self.account = 0
        fraud.asks, fraud.decision = False, FraudDecision.ALLOW

    async def stranger(self) -> None: ...

    async def customer(self) -> None:
        self._open("msisdn", self.msisdn, AccountKind.CUSTOMER)

    async def agent(self) -> None:
        self._open("agent", self._business, AccountKind.AGENT)

    async def shop(self) -> None:
        self._open("till", self._business, AccountKind.TILL)

    async def temporary_pin(self) -> None:
        await self.customer()
        self._town.give_temporary_pin(self.msisdn)

    async def suspected(self) -> None:
        await self.customer()
        self._fraud.asks = True

    async def held(self) -> None:
        await self.customer()
        self._fraud.decision = FraudDecision.HOLD

    async def has_sent(self) -> None:
        await self.customer()
        await self._pay(self.msisdn, p.PAYMENT_KIND_SEND_MONEY, OTIENO)

    async def has_bill(self) -> None:
        await self.customer()
        await self._type(self.msisdn, "3", PAYBILL, "ACC9", AMOUNT, PIN)

    async def has_voucher(self) -> None:
        await self.customer()
        await self._pay(self.msisdn, p.PAYMENT_KIND_SEND_TO_UNREGISTERED, NOBODY)

    async def has_lost_phone(self) -> None:
        await self.customer()
        self._node.account("msisdn", self.other_msisdn, pin=PIN)

    async def is_asked_to_pay(self) -> None:
        await self.customer()
        await self._type(_SHOP, "11", "3", self.msisdn, AMOUNT, PIN)

    async def is_asked_back(self) -> None:
        await self.customer()
        await self._pay(_OTIENO, p.PAYMENT_KIND_SEND_MONEY, self.msisdn)
        await self._type(_OTIENO, "9", "2", self.slip["receipt"], PIN)

    async def is_shown_voucher(self) -> None:
        self._streets.town.leader.view.voucher_needs_number = True  # Only then does the question show the amount.
        await self.agent()
        await self._pay(_OTIENO, p.PAYMENT_KIND_SEND_TO_UNREGISTERED, NOBODY)

    async def has_sold(self) -> None:
        """For so much that the refund could be made twice."""
        await self.shop()
        await self._pay(_OTIENO, p.PAYMENT_KIND_PAY_TILL, self._business, 3 * AMOUNT_MINOR)

    async def has_debtor(self) -> None:
        await self.shop()
        self._node.account("msisdn", self.other_msisdn, pin=PIN)

    async def registered(self) -> None:
        await self._type(_AGENT, "10", "4", self.msisdn, "Zawadi Mwangi", "1", self.slip["id"], "01021985", PIN)

    async def has_waited(self) -> None:
        await self.registered()
        await self._type(self.msisdn, self.slip["id"], PIN, PIN)
        await self._type(self.msisdn, "9", "8", self.slip["id"])
        self._streets.pass_s(25 * 3_600)

    def _open(self, key: str, number: str, kind: AccountKind) -> None:
        self.account = self._town.people[self.msisdn] = self._node.account(
            key, number, kind=kind, pin=PIN, name="Njeri"
        )
        self._node.fund(self.account, 1_000_000, self._town.people["issuance"])
        if key != "msisdn":
            self._node.add_handle(self.account, "msisdn", self.msisdn)

    async def _pay(self, payer: str, kind: int, payee: str, amount_minor: int = AMOUNT_MINOR) -> None:
        paid = await self._town.leader.pay(
            int(self.msisdn), kind=kind, payer_msisdn=payer, payee=payee, amount_minor=amount_minor
        )
        assert paid.receipt, paid.status_name
        self.slip |= {"receipt": paid.receipt, "secret": paid.voucher_secret}
        await self._streets.wait_s(900)

    async def _type(self, msisdn: str, *inputs: str) -> None:
        await AfricasTalking(msisdn, f"before{self.msisdn}-{len(inputs)}{inputs[0]}").journey(self._edge, *inputs)
        if msisdn == self.msisdn:
            await self._streets.wait_s(900)
