"""A leader's callbacks without gRPC and HTTP: the test is the edge, and moves the clock."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from node.outputs.callbacks.wiring import Callbacks
from node.service.api_keys.keys import Keys
from node.service.operations.stored import OPERATION
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.api_keys.made import put_key
from tests.service.one_node import PIN_KEY
from tests.service.operations.shop import Context
from tests.service.town import Town

URL = "https://shop.example/paid"


class Office:
    def __init__(self, folder: Path) -> None:
        self.town = Town(folder)
        self.node, self.store = self.town.node, self.town.node.store
        kinds = (AccountKind.CUSTOMER, AccountKind.PAYBILL, AccountKind.TILL)
        self.customer, self.paybill, self.till = self.town.parties(kinds, shillings=10_000)
        self.credential = put_key(self.node, "shop", [self.paybill.account, self.till.account])

    async def start(self) -> None:
        self.leader = leader = self.town.leader()
        self.callbacks = Callbacks(
            leader.view, leader.admission, ReadBarrier(self.node, lambda: ""),
            Guard(self.node, leader.metrics, lambda: ""),
            Keys(self.store, PIN_KEY, leader.view.time_ns), lambda operation: None,
        )  # fmt: skip
        leader.pipeline.payee_check = self.callbacks.validations
        self._task = asyncio.create_task(self.callbacks.run())
        for _ in range(2):  # it begins its term, then the term's tasks
            await asyncio.sleep(0)

    async def stop(self) -> None:
        if self._task.done():
            self._task.result()
        self._task.cancel()
        await asyncio.wait([self._task])

    async def change_leader(self) -> None:
        await self.stop()
        await self.start()

    def pass_time(self, seconds: float) -> None:
        self.leader.now_ns = self.town.now_ns = self.town.now_ns + int(seconds * 1e9)

    def end_operations(self, count: int = 1, url: str = URL, **changes: Any) -> list[bytes]:
        usual = {"business": "shop", "state": STATE_COMPLETED, "account_number": self.till.account}
        operations = [
            Operation(callback_url=url, **usual | {"operation_id": os.urandom(16)} | changes) for _ in range(count)
        ]
        puts = [
            raft_pb2.PutDocument(
                kind=OPERATION.name, key=one.operation_id.hex(), body=one.SerializeToString(), author="k"
            )
            for one in operations
        ]
        self.town.commands([raft_pb2.Command(put_document=put) for put in puts])
        return [one.operation_id for one in operations]

    async def catch_up(self) -> None:
        self.callbacks.dispatch().poll()
        await self.callbacks.dispatch().flush()

    async def claim(self, room: int = 1_000, room_for_slow: int = 1_000) -> list[pb.Parcel]:
        await self.catch_up()
        parcels = self.callbacks.dispatch().claim(room, room_for_slow).parcels[:]
        await self.catch_up()
        return parcels

    def claim_at_once(self, room: int = 1_000) -> list[pb.Parcel]:
        """Claim before the new deliveries are stored, as an edge usually does."""
        self.callbacks.dispatch().poll()
        return self.callbacks.dispatch().claim(room, room).parcels[:]

    async def report(self, parcels: Sequence[pb.Parcel], status: int = 200, verdict: Any = None, **more: Any) -> None:
        request = pb.ReportAttemptsRequest()
        for parcel in parcels:
            attempt = pb.Attempt(method="POST", url=parcel.event.url, status=status, **more)
            request.reports.add(ticket=parcel.ticket, attempt=attempt, verdict=verdict)
        await self.callbacks.courier.ReportAttempts(request, Context())

    async def drain(self, status: int = 200) -> list[pb.Parcel]:
        sent = []
        while parcels := await self.claim():
            await self.report(parcels, status)
            sent += parcels
        return sent

    async def call(self, method: str, role: str = "api", **fields: Any) -> Any:
        request = getattr(pb, f"{method}Request")(**{"credential": self.credential} | fields)
        return await getattr(self.callbacks.servicer, method)(request, Context(role))

    async def states(self) -> list[int]:
        await self.catch_up()
        return [one.state for one in (await self.call("ListDeliveries")).deliveries]

    async def register(self, account: int = 0, **changes: Any) -> Any:
        return await self.call(
            "RegisterAddresses", request_id=os.urandom(16), account_number=account or self.paybill.account,
            registration={"dialect": "any", "confirmation_url": URL} | changes,
        )  # fmt: skip

    async def pay(self, number: int = 1, **changes: Any) -> payments_pb2.Outcome:
        """KES 500 to the paybill."""
        bill = {"kind": payments_pb2.PAYMENT_KIND_PAY_BILL, "payee": self.paybill.number, "reference": "A-17"}
        return await self.leader.pay(number, **bill | {"payer_msisdn": self.customer.phone} | changes)
