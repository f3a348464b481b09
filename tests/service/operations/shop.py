"""A business, its customers and a leader that carries out its operations, without gRPC."""

from __future__ import annotations

import asyncio
from copy import copy
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.payments.v1 import payments_pb2

from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.products.pay_requests.servicer import PayRequestsServicer
from node.service.operations import stored
from node.service.payments.order import Order
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.api_keys.made import put_key
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.service.town import CURRENCY, HANDLES, KES, Party, Town


class AbortedError(Exception):
    """With the gRPC code and the message."""


class Context:
    def __init__(self, role: str = "api", name: str = "edge") -> None:
        self._uri = f"spiffe://kibubu/{role}/{name}".encode()

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"peer_uri": [self._uri]}

    def set_trailing_metadata(self, _: object) -> None:
        return

    async def abort(self, code: object, message: str) -> None:
        raise AbortedError(code, message)


class SlowPayee:
    """Stands for a business that validates its payments, and says yes once `may_answer` is set."""

    def __init__(self, payee: Party) -> None:
        self._account, self.questions, self.may_answer = payee.account, 0, asyncio.Event()

    def may_ask(self, account: int) -> bool:
        return account == self._account

    def is_needed(self, order: Order) -> bool:
        return order.payee_account == self._account

    async def accepts(self, order: Order) -> bool:
        self.questions += 1
        return await self.may_answer.wait()

    async def until_asked(self, questions: int) -> None:
        """Lets the leader do all that it can without an answer."""
        for _ in range(100 * questions):
            await asyncio.sleep(0)
        assert self.questions == questions


def by_phone(party: Party) -> Party:
    """A business as somebody names it who knows its phone number."""
    return replace(party, kind=AccountKind.CUSTOMER, number="")


def named(party: Party) -> common.Party:
    return common.Party(kind=HANDLES.get(party.kind, "msisdn"), number=party.number or party.phone)


def pay(payer: Party, payee: Party, amount_minor: int = 15_000, **fields: Any) -> pb.Order:
    usual = {"payer": named(payer), "payee": named(payee), "currency": CURRENCY[payer.ledger]}
    return pb.Order(pay=pb.Pay(amount_minor=amount_minor, **(usual | fields)))


def ending(found: pb.Operation | pb.Answer | pb.ListOperationsResponse) -> str:
    """The reason of a refusal, or else the state."""
    if found.HasField("refusal"):
        return common.Reason.Name(found.refusal.reason).removeprefix("REASON_").lower()
    operation: Any = found.operation if isinstance(found, pb.Answer) else found
    return ending(operation) if operation is not found else pb.State.Name(operation.state)[6:].lower()


class Shop:
    """Each account begins with 10,000 shillings."""

    def __init__(self, folder: Path, ledger: int = KES, map_bytes: int = 1 << 28) -> None:
        self.town = Town(folder, map_bytes=map_bytes)
        self.node, self.store = self.town.node, self.town.node.store
        kinds = [
            AccountKind.TILL,
            AccountKind.PAYBILL,
            AccountKind.AGENT,
            AccountKind.TILL,
            *[AccountKind.CUSTOMER] * 2,
        ]
        made = self.town.parties(kinds, ledger, shillings=10_000)
        self.till, self.paybill, self.agent, self.rival, self.customer, self.friend = made
        self.credential, self.rivals_key = self.key(), self.key([self.rival], "soko")
        self._numbers = count(1)
        self.elect()

    def elect(self, engine: Any = None, fraud: Any = None) -> None:
        """A leader that knows only what the ledger has."""
        engine = engine or self.node
        self.leader = leader = Leader(engine, tariffs=self.town.tariffs, fraud=fraud or self.town.check)
        leader.now_ns = self.town.now_ns
        parts = leader.view, leader.pipeline, leader.admission, ReadBarrier(engine, str)
        guard = Guard(engine, leader.metrics, str)
        self.business = BusinessApi(*parts, guard)
        self.requests = PayRequestsServicer(self.business.parts)

    def led_by(self, engine: Any, fraud: Any) -> Shop:
        """The same ledger as another node serves it."""
        other = copy(self)
        other.elect(engine, fraud)
        return other

    def key(self, accounts: list[Party] | None = None, business: str = "duka", **terms: Any) -> common.Credential:
        numbers = [one.account for one in accounts or (self.till, self.paybill, self.agent)]
        return put_key(self.node, business, numbers, **terms)

    def submission(self, order: pb.Order, **fields: Any) -> pb.Submission:
        usual = {"credential": self.credential, "dialect": "test", "idempotency_key": str(next(self._numbers))}
        return pb.Submission(order=order, **(usual | fields))

    async def submit_all(self, submissions: list[pb.Submission]) -> list[pb.Answer]:
        request = pb.SubmitOperationsRequest(submissions=submissions)
        return list((await self.business.servicer.SubmitOperations(request, Context())).answers)

    async def submit(self, order: pb.Order, **fields: Any) -> pb.Answer:
        return (await self.submit_all([self.submission(order, **fields)]))[0]

    async def run(self, order: pb.Order, **fields: Any) -> pb.Operation:
        answer = await self.submit(order, **fields)
        assert not answer.HasField("refusal"), answer.refusal
        return await self.later(answer.operation)

    async def later(self, operation: pb.Operation, seconds: float = 0) -> pb.Operation:
        """As it is once the leader has done what it can."""
        if seconds:
            self.town.pass_time(self.leader, seconds)
        await self.business.operations.writer.settle()
        found = stored.read(self.store, operation.operation_id)
        assert found is not None
        return found

    async def get(self, **fields: Any) -> pb.Answer:
        request = pb.GetOperationsRequest(lookups=[{"credential": self.credential} | fields])  # type: ignore[list-item]
        return (await self.business.servicer.GetOperations(request, Context())).answers[0]

    async def listed(self, context: Context | None = None, **fields: Any) -> pb.ListOperationsResponse:
        request = pb.ListOperationsRequest(**({"credential": self.credential} | fields))
        return await self.business.servicer.ListOperations(request, context or Context())

    async def decide(self, operation: pb.Operation, decision: Any, by: common.Credential | Context) -> pb.Answer:
        credential, context = (None, by) if isinstance(by, Context) else (by, Context())
        request = pb.DecideOperationRequest(
            credential=credential, operation_id=operation.operation_id, decision=decision
        )
        return (await self.business.servicer.DecideOperation(request, context)).answer

    async def enter_pin(self, operation: pb.Operation, pin: str = PIN) -> payments_pb2.Outcome:
        made = operation.transaction
        return await self.leader.pay(
            next(self._numbers), pin=pin, kind=payments_pb2.PAYMENT_KIND_PAY_REQUEST, payer_msisdn=made.payer.number,
            pay_request_number=operation.request_number, amount_minor=0, currency=made.currency,
        )  # fmt: skip

    async def decline(self, operation: pb.Operation) -> None:
        phone = operation.transaction.payer.number
        request = payments_pb2.DeclinePayRequestRequest(pay_request_id=operation.operation_id, payer_msisdn=phone)
        await self.requests.DeclinePayRequest(request, Context("edge"))

    async def collect(self, order: pb.Order) -> pb.Operation:
        """The customer is asked, and enters the PIN."""
        operation = await self.run(order)
        await self.enter_pin(operation)
        return await self.later(operation)

    def gained(self, party: Party) -> int:
        return self.town.balance(party.account) - (1_000_000 if party.ledger == KES else 10_000)
