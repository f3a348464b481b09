"""Lets the command and the console call a `Hub`, which runs in a thread of its own."""

from __future__ import annotations

import asyncio
import copy
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kibubu.admin.v1 import admin_pb2
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.errors import InvalidRequestError
from node.service.payments.stored import StoredPayments
from node.service.supervision import Jobs
from tests.cluster.scripted import ScriptedCaller
from tests.service.one_node import OneNode
from tests.service.products.rails.hub import Hub
from tests.service.street import AbortedError


class HubCaller(ScriptedCaller):
    def __init__(self, loop: asyncio.AbstractEventLoop, node: OneNode) -> None:
        async def start() -> Hub:
            return Hub(node)

        self._loop, self._who = loop, "finance/amina"
        self.hub = self.run(start())

    def run(self, work: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(60)

    def as_user(self, who: str) -> HubCaller:
        other = copy.copy(self)
        other._who = who
        return other

    def follow_files(self) -> None:
        """There are no certificate files."""

    close = follow_files

    def leader(self, method: object, request: Any, deadline_s: float = 0) -> Any:
        name, view = type(request).__name__.removesuffix("Request"), self.hub.leader.view
        if name == "LookupAccounts":
            numbers = [view.parties.account(one.ledger, one.key, one.value) for one in request.handles]
            accounts = [{"account_number": one, "name": view.parties.name_of(one)} for one in numbers]
            return ledger_pb2.LookupAccountsResponse(accounts=accounts)
        if name == "ListJobs":
            return admin_pb2.ListJobsResponse(jobs=view.cached(Jobs).described())
        if name in ("GetDocument", "PutDocument"):
            return self.run(
                self.hub.call(name, "operator/amina", **{one.name: value for one, value in request.ListFields()})
            )
        if name == "GetTrialBalance":  # for the page that follows a login
            return ledger_pb2.GetTrialBalanceResponse()
        if name == "LookupPayment":
            return StoredPayments(view).lookup(int.from_bytes(request.payment_id, "big"))
        try:
            return self.run(
                self.hub.call(name, self._who, **{field.name: value for field, value in request.ListFields()})
            )
        except AbortedError as error:
            raise InvalidRequestError(str(error)) from error

    report = leader


@contextmanager
def hub_caller(folder: Path) -> Iterator[HubCaller]:
    loop, node = asyncio.new_event_loop(), OneNode(folder)
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield HubCaller(loop, node)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
        node.store.close()
