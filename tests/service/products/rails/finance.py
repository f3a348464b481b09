"""A hub whose ledger can be restored from an older backup, and staff who reconcile with its statements."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

from kibubu.raft.v1 import raft_pb2

from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.reconciliation import matching
from node.consensus.contract import LogEntry
from node.ledger.generation import Generation, entry_of
from node.products.rails.jobs.crediting import IncomingPayments
from tests.service.one_node import OneNode
from tests.service.products.rails.hub import Hub

DAY_S = 86_400


class _LoggingNode(OneNode):
    def __init__(self, folder, log=()):
        super().__init__(folder)
        self.log = [*log]
        self._requests = 1_000 * len(log)
        self.store.apply(self.log)

    def write(self, data):
        self.log.append(LogEntry(self.store.applied_position + 1, 1, data))
        return super().write(data)


class Finance(Hub):
    def __init__(self, folder):
        self._folder, self._thread = folder, ThreadPoolExecutor(1)
        super().__init__(_LoggingNode(folder / "first"))
        self.node.fund(self.accounts["fees"], 10_000_000, self.accounts["issuance"])

    def close(self):
        self._thread.shutdown()
        self.node.store.close()

    @property
    def today(self):
        return clock_of("KES").date_of(self.leader.now_ns)

    def backup(self):
        return [*self.node.log]

    def restore(self, backup):
        now_ns = self.leader.now_ns + 10**9
        generation = Generation(now_ns // 10**9, "0123456789abcdef", backup[-1].position)
        self.node.store.close()
        log = [*backup, LogEntry(generation.position, 1, entry_of(generation))]
        self.node = _LoggingNode(self._folder / str(now_ns), log)
        self.start(now_ns)

    def resume(self):
        put = raft_pb2.PutDocument(kind="job", key="partner-payments", body=b"paused = false", author="amina")
        self.node.command(put_document=put)

    async def run_jobs(self):
        await self.engine.poll()
        await self.parts.shared(IncomingPayments).poll()

    async def as_staff(self, work, *arguments, before_call=lambda name: None, **named):
        """Runs a function of the administration library, which blocks."""
        loop = asyncio.get_running_loop()

        def call(_, request):
            before_call(name := type(request).__name__.removesuffix("Request"))
            fields = {field.name: value for field, value in request.ListFields()}
            return asyncio.run_coroutine_threadsafe(self.call(name, **fields), loop).result()

        caller = SimpleNamespace(leader=call, report=call)
        return await loop.run_in_executor(self._thread, partial(work, caller, *arguments, **named))

    async def reconcile(self, lines, *days, **options):
        return (await self.as_staff(matching.reconcile, "hub", "KES", lines, "hub.csv", *days, **options)).differences

    async def differences(self):
        return await self.as_staff(matching.differences, "KES")

    async def propose_settlement(self, differences, by="customer", **fields):
        each = [{"difference_id": one.difference_id, "by": f"SETTLED_BY_{by.upper()}", **fields} for one in differences]
        return (await self.call("ProposeSettlement", settlements=each, reason="The statement")).proposal_id

    async def settle(self, *arguments, **fields):
        assert (await self.approve(await self.propose_settlement(*arguments, **fields))).outcome == "ok"
        await self.run_jobs()
