"""A leader with a biller, two wallets and two banks behind one partner, which also sends money."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountKind
from node.outputs.feed.events import FeedReader
from node.products.rails import terms
from node.service.fraud.rules import rules_of
from tests.service.leader import SENT, available_minor
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import Exchange

PLAN = """currency = "KES"
effective = 2021-01-01T00:00:00+03:00
[partners.hub]
name = "The Hub"
receives = true
trust_deposits = true
[partners.silent]
[billers.power]
name = "Power prepaid"
partner = "hub"
code = "power/prepaid"
amount_max_minor = 500000
[wallets.other]
name = "Other wallet"
partner = "hub"
prefixes = ["25473"]
[wallets.uganda]
name = "Uganda wallet"
partner = "hub"
code = "ugfsp"
currency = "UGX"
prefixes = ["256"]
[banks.first]
name = "First Bank"
partner = "hub"
code = "000016"
nuban_code = "011"
[banks.far]
name = "Far Bank"
partner = "silent"
code = "FARBKENA"
"""
BILL = {"kind": payments_pb2.PAYMENT_KIND_PAY_UTILITY, "institution": "power", "payee": "1234 5678-901"}
WALLET = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_WALLET, "payee": "0733000007"}
ABROAD = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_WALLET, "payee": "+256772000007"}
BANK = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_BANK, "institution": "first", "payee": "0000014579"}
AMOUNT_MINOR = SENT["amount_minor"]


class Hub(Exchange):
    def __init__(self, node: OneNode, *, is_prefunded: bool = False, **settings: Any) -> None:
        super().__init__(node, **settings)
        self.accounts |= node.agents()
        for name, flags in (("hub", int(is_prefunded)), ("silent", 0)):
            self.accounts[name] = node.account("system", f"KES/partner-{name}", kind=AccountKind.LIQUIDITY, flags=flags)
        self.accounts["suspense"] = node.account("system", "KES/suspense", kind=AccountKind.SUSPENSE)
        self.load(PLAN)

    def load(self, plan: str) -> None:
        key = terms.check_document("", plan.encode())
        self.node.command(put_document=terms.RAILS.put(key, plan.encode()).put_document)

    def restrict(self, msisdn: str, verdict: str) -> None:
        """Puts a number on a fraud list."""
        body = f'lists = [{{msisdn = "{msisdn}", verdict = "{verdict}", until = 2099-01-01}}]'.encode()
        self.leader.pipeline.processor.risk = replace(self.leader.pipeline.processor.risk, rules=lambda: rules_of(body))

    def available(self, name: str) -> int:
        self.node.assert_balanced()
        return available_minor(self.node, self.accounts[name])

    async def quote(self, payment: dict, who: str = "operator/amina", **answer: Any):
        """Returns the quote, and the look-ups that a connector got and answered with `answer`."""
        quoting = asyncio.create_task(self.call("QuoteOutgoingPayment", who, payment=SENT | payment))
        claiming = asyncio.create_task(self.call("ClaimLookups", "connector/a", partners=["hub"]))
        await asyncio.wait([quoting, claiming], return_when=asyncio.FIRST_COMPLETED)
        lookups = claiming.result().lookups if claiming.done() else []
        claiming.cancel()
        usual = {"result": pb.LOOKUP_RESULT_FOUND, "name": "Ada Obi"}
        answers = [usual | answer | {"lookup_id": one.lookup_id} for one in lookups]
        await self.call("AnswerLookups", "connector/a", answers=answers)
        return (await quoting).quote, [one.payment for one in lookups]

    async def claims(self) -> list[pb.Claim]:
        capacity = pb.Capacity(partner="hub", sends_max=10, queries_max=10)
        return [*(await self.call("ClaimPayments", "connector/a", capacities=[capacity])).claims]

    async def receive(self, **changes: Any) -> pb.Received:
        usual = {
            "partner": "hub", "reference": "REF-1", "amount_minor": AMOUNT_MINOR, "currency": "KES",
            "payee": "0712000002", "payer_name": "Ada Obi", "payer_account": "0000014579",
        }  # fmt: skip
        return (await self.call("ReceivePayments", "connector/a", payments=[usual | changes])).results[0]

    async def amend(self, **changes: Any) -> int:
        amendments = [{"partner": "hub", "reference": "REF-1"} | changes]
        return (await self.call("AmendPayments", "connector/a", amendments=amendments)).results[0].result

    async def reviews(self) -> list[tuple[str, int]]:
        listed = await self.call("ListIncomingPayments", currency="KES", only_review=True)
        return [(one.review_reason, one.shortfall_minor) for one in listed.payments]

    async def in_suspense(self) -> list[pb.IncomingPayment]:
        return [*(await self.call("ListIncomingPayments", currency="KES")).payments]

    def events(self, **options: bool) -> list[feed_pb2.Event]:
        reader, last = FeedReader(self.node.store, self.leader.view), self.node.store.applied_position
        return reader.read(1, 0, last, payments=True, transfers=False, notices=True, **options).events
