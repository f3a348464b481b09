"""A few people of a town before its leader's services, which are called without gRPC."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.review.v1 import review_pb2

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.outputs.feed.events import FeedReader
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue
from node.products.fraud_review.rules.verdicts import Verdicts
from node.service.fraud.thresholds import Thresholds
from node.service.payments.quotes import quote_of
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.payments import PaymentsServicer
from node.servicers.review import ReviewServicer
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.town import Party, Town

Kind = PaymentKind


class AbortedError(Exception):
    pass


class Context:
    def __init__(self, who: str = "edge/x") -> None:
        self._who = who

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"peer_uri": [f"spiffe://kibubu/{self._who}".encode()]}

    def invocation_metadata(self) -> tuple[()]:
        return ()

    def set_trailing_metadata(self, metadata: object) -> None:
        pass

    async def abort(self, code: object, details: str) -> None:
        raise AbortedError(details)


class Street:
    """Each has 100,000 shillings. Unless a test says otherwise, `me` sends 500 to `friend`, a second after the last."""

    def __init__(self, folder: Path) -> None:
        self.town = Town(folder)
        kinds = [AccountKind.CUSTOMER, AccountKind.CUSTOMER, AccountKind.AGENT, AccountKind.TILL, AccountKind.PAYBILL]
        self.me, self.friend, self.agent, self.shop, self.biller = self.town.parties(kinds, shillings=100_000)
        self.new_leader()

    def new_leader(self, **settings: Any) -> None:
        self.leader = leader = self.town.leader(**settings)
        node, view, pipeline, admission = self.town.node, leader.view, leader.pipeline, leader.admission
        guard, barrier = Guard(node, leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        self.payments = PaymentsServicer(view, pipeline, barrier, guard, admission, PIN_KEY)
        queue, verdicts = ReviewQueue(node.store, view.tariffs, Thresholds), Verdicts(node.store, admission, Thresholds)
        labels = Labels(node.store, queue)
        self.review = ReviewServicer(queue, admission, barrier, guard, view, pipeline, verdicts, labels)

    def wait(self, seconds: float) -> None:
        self.town.pass_time(self.leader, seconds)

    def new_id(self) -> bytes:
        return raw(self.town.new_id())

    async def call(self, method: str, who: str = "edge/x", **fields: Any) -> Any:
        servicer, messages = (self.review, review_pb2) if hasattr(self.review, method) else (self.payments, pb)
        return await getattr(servicer, method)(getattr(messages, f"{method}Request")(**fields), Context(who))

    def payment(self, payer: Party | None = None, **changes: Any) -> pb.Payment:
        usual = {"kind": Kind.SEND_MONEY, "payee": self.friend.phone, "amount_minor": 50_000, "currency": "KES"}
        return pb.Payment(payer_msisdn=(payer or self.me).phone, **({"payment_id": self.new_id()} | usual | changes))

    def quote(self, payer: Party | None = None, **changes: Any) -> pb.QuotePaymentResponse:
        return quote_of(self.leader.view, self.payment(payer, **changes))

    async def pay(self, payer: Party | None = None, pin: str = PIN, secret: str = "", **changes: Any) -> Any:
        self.wait(1)
        return (await self.call("MakePayment", payment=self.payment(payer, **changes), pin=pin, secret=secret)).outcome

    async def reverse(self, who: Party, receipt: str, amount_minor: int = 0) -> Any:
        return await self.pay(who, kind=Kind.REVERSAL, original_receipt=receipt, amount_minor=amount_minor)

    async def id_of(self, receipt: str) -> bytes:
        return bytes((await self.call("LookupPayment", "operator/amina", receipt=receipt)).payment.payment_id)

    async def propose(self, receipt: str, **fields: Any) -> Any:
        fields |= {"payment_id": self.new_id(), "original_payment_id": await self.id_of(receipt)}
        return (await self.call("ProposeReversal", "operator/amina", **fields)).outcome

    async def decide(self, receipt: str, person: str = "baraka", verdict: int = review_pb2.VERDICT_RELEASE) -> Any:
        return await self.call(
            "DecideReversal", f"operator/{person}", payment_id=await self.id_of(receipt), verdict=verdict
        )

    def gained_minor(self, party: Party) -> int:
        return self.town.available(party.account) - 10_000_000

    def events(self, position: int) -> list[feed_pb2.Event]:
        store = self.town.node.store
        reader = FeedReader(store, self.leader.view)
        return reader.read(position, 0, store.applied_position, payments=True, transfers=False, notices=True).events
