"""Implements AdminService: node status, state hashes, verification, log export, archiving and leadership transfer."""

from __future__ import annotations

import asyncio
import hmac
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from functools import partial
from typing import Any

from kibubu.admin.v1 import admin_pb2 as pb
from kibubu.admin.v1 import admin_pb2_grpc

from kibubu_shared.process.memory import spare_bytes
from node.consensus.contract import Consensus
from node.jobs.storage_maintenance import CHECKPOINT_S_MAX, Archiver
from node.ledger.history import AppliedBatch
from node.ledger.state import CHAIN_START
from node.service import sources
from node.service.config import NodeConfig
from node.service.limits import EXPORT_PAGE_BYTES_MAX
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.metrics import RateMeter
from node.service.rpc.raft_waits import transfer_leadership
from node.service.rpc.report_threads import IsOver, OneAtATime, ReportThreads
from node.service.supervision import Jobs
from node.storage.archiver import Cutoff
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.long_readers import ReaderCancelledError
from node.storage.books.scrub import Journal, Scrubber, journal_steps
from node.storage.books.verify import VerifyReport
from node.storage.damage import STORAGE_FAILURES
from node.storage.verifier import verify_ledger

_POLL_S = 0.01
_TICKET_BYTES = 16
_REPORTED = ("ok", "position", "batches", "transfers", "accounts", "problems", "chain_hash", "state_hash")


class AdminServicer(Servicer, admin_pb2_grpc.AdminServiceServicer):
    def __init__(
        self,
        config: NodeConfig,
        consensus: Consensus,
        store: LedgerStore,
        guard: Guard,
        rate: RateMeter,
        queue_length: Callable[[], int],
        scrubber: Scrubber | None = None,
        journal: Journal | None = None,
        payments: Callable[[], str] = lambda: "",
        free_bytes: Callable[[], int] = lambda: 0,
        settings: Mapping[str, str] | None = None,
        reports: ReportThreads | None = None,
        archiver: Archiver | None = None,
        jobs: Jobs | None = None,
    ) -> None:
        self._config, self._settings = config, settings
        self._consensus = consensus
        self._store = store
        self._guard = guard
        self._rate = rate
        self._queue_length = queue_length
        self._scrubber, self._journal = scrubber, journal
        self._payments, self._free_bytes = payments, free_bytes
        self._started_at = sources.monotonic()
        self._reports = reports or ReportThreads(guard.queue_full)
        self._archiver, self._jobs = archiver or Archiver(store), jobs or Jobs(store)
        self._verification = OneAtATime(self._verify, "kibubu-verify")
        node_ids = [config.node_id, *(peer.node_id for peer in config.peers)]
        self._bootstrap = ClusterBootstrap(node_ids, consensus, lambda: store.applied_position)

    def close(self) -> None:
        """Stop verification and archiving. Call this before the store is closed."""
        self._verification.close()
        self._archiver.close()

    @leader_only
    async def ListJobs(self, request: pb.ListJobsRequest, context: Any) -> pb.ListJobsResponse:
        return pb.ListJobsResponse(jobs=self._jobs.described())

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        status = self._consensus.status()
        # Read the position once, so that the reported hash belongs to it.
        position = self._store.applied_position
        return pb.GetStatusResponse(
            node_id=self._config.node_id,
            cluster_id=self._config.cluster_id,
            settings=self._settings,
            role=status.role if status.role != "leader" or status.ready else "candidate",
            term=status.term,
            leader_id=status.leader_id,
            leader_address=self._config.api_address_of(status.leader_id),
            last_index=status.last_index,
            commit_position=status.commit_position,
            applied_position=position,
            durable_position=status.durable_position,
            chain_hash=self._store.chain_hash_at(position) or b"",
            transfers_total=self._store.transfers_total,
            accounts_total=self._store.accounts_total,
            transfers_per_second=self._rate.per_second(),
            queue_length=self._queue_length(),
            peers_connected=status.peers_connected,
            uptime_ms=int((sources.monotonic() - self._started_at) * 1_000),
            voter=status.voter,
            storage=status.room,
            log_first_index=status.log_first_index,
            log_bytes=status.log_bytes,
            snapshot_bytes_received=status.snapshot_progress[0],
            snapshot_bytes_total=status.snapshot_progress[1],
            scrub_passes=self._scrubber.passes if self._scrubber is not None else 0,
            payments=self._payments(),
            storage_free_bytes=self._free_bytes(),
        )

    async def Begin(self, request: pb.BeginRequest, context: Any) -> pb.BeginResponse:
        if not request.ticket:
            return pb.BeginResponse(ticket=self._bootstrap.ticket(request.node_ids))
        await self._bootstrap.take_vote(request.ticket)
        return pb.BeginResponse()

    async def GetStateHash(self, request: pb.GetStateHashRequest, context: Any) -> pb.GetStateHashResponse:
        position = request.position or self._store.applied_position
        found = self._store.chain_hash_at(position)
        hashed_at, state_hash = await self._reports.run(lambda _: self._store.state_hash_at(position))
        return pb.GetStateHashResponse(
            position=position,
            chain_hash=found or b"",
            found=found is not None,
            state_hash=state_hash,
            state_hash_position=hashed_at,
        )

    async def Verify(self, request: pb.VerifyRequest, context: Any) -> pb.VerifyResponse:
        report = await self._verification.answer()
        return pb.VerifyResponse(**{name: getattr(report, name) for name in _REPORTED})

    def _verify(self, is_unwanted: Callable[[], bool]) -> VerifyReport:
        """Verify the ledger against its history up to the last applied entry, then verify all stored checksums.

        Entries that are not checkpointed within `CHECKPOINT_S_MAX` are not verified.
        """
        applied, end_s = self._store.applied_position, sources.monotonic() + CHECKPOINT_S_MAX
        self._store.write_soon()
        while self._store.durable_position < applied and sources.monotonic() < end_s and not is_unwanted():
            time.sleep(_POLL_S)
        try:
            report = verify_ledger(self._store, is_unwanted, spare_bytes())
        except ReaderCancelledError as error:
            raise NotAppliedError(str(error)) from error
        steps = journal_steps(self._journal) if self._journal is not None else iter(())
        try:
            for problem in self._archiver.scrubber.check(is_unwanted):
                report.problem(problem)
            while not is_unwanted() and next(steps, 0):
                pass
        except STORAGE_FAILURES as error:
            report.problem(f"{type(error).__name__}: {error}")
        if is_unwanted():
            raise NotAppliedError("this node is shutting down, so the verification did not finish; try again")
        return report

    async def ExportLog(self, request: pb.ExportLogRequest, context: Any) -> AsyncIterator[pb.ExportLogResponse]:
        async with self._guard.call("ExportLog", context):
            first = request.from_position or 1
            last = min(request.to_position or self._store.applied_position, self._store.applied_position)
            if request.to_position and request.to_position < first:
                raise InvalidRequestError(f"to_position: {request.to_position} is before from_position {first}")
            if (stored := self._store.stored_from(first)) != first:
                # Skip the gap that a restore left, so that a paging caller gets past it.
                first, last = stored, max(last, stored)
            is_begun = False
            while first <= last:
                previous = self._store.chain_hash_at(first - 1) if first > 1 else CHAIN_START
                batches = await self._reports.run(partial(self._export, first, last), continues=is_begun)
                is_begun = True
                yield pb.ExportLogResponse(
                    previous_chain_hash=previous or b"", entries=[_exported(batch) for batch in batches]
                )
                first = self._store.stored_from(batches[-1].position + 1)

    def _export(self, first: int, last: int, is_over: IsOver) -> list[AppliedBatch]:
        return self._store.export(first, last, EXPORT_PAGE_BYTES_MAX, is_over)

    async def GetArchive(self, request: pb.GetArchiveRequest, context: Any) -> pb.GetArchiveResponse:
        if request.check:
            await self._archiver.check()
        return pb.GetArchiveResponse(archive=self._archiver.state())

    async def MoveToArchive(self, request: pb.MoveToArchiveRequest, context: Any) -> pb.MoveToArchiveResponse:
        if request.before_time_ns <= 0:
            raise InvalidRequestError("before_time_ns: must be a time after 1970")
        applied = self._store.applied_position
        if not 0 < request.before_position <= applied:
            raise InvalidRequestError(
                f"before_position: must be from 1 to {applied}, the last position that this node has applied"
            )
        return await self._archiver.move(Cutoff(request.before_time_ns, request.before_position))

    async def TransferLeadership(
        self, request: pb.TransferLeadershipRequest, context: Any
    ) -> pb.TransferLeadershipResponse:
        target = request.target_node_id
        if target and target not in {peer.node_id for peer in self._config.peers}:
            raise InvalidRequestError(f"target_node_id: {target!r} is not another node of this cluster")
        transferred = await transfer_leadership(self._consensus, target)
        return pb.TransferLeadershipResponse(transferred=transferred, leader_id=self._consensus.status().leader_id)


def _exported(batch: AppliedBatch) -> pb.ExportedEntry:
    return pb.ExportedEntry(
        position=batch.position,
        timestamp_ns=batch.timestamp_ns,
        entry=batch.entry,
        outcomes=batch.outcomes.tobytes(),
        expired=batch.expired,
        chain_hash=batch.chain_hash,
    )


class ClusterBootstrap:
    """Bootstraps a new cluster, by allowing its empty nodes to vote.

    An empty data folder may belong to a node that lost its votes and acknowledgements. Voting is then safe only if
    no node has a ledger. The operator's command therefore first collects a ticket from every node, and then returns
    each ticket to its node. A ticket is valid for the lifetime of its process, which forgets nothing, even if the
    other nodes have elected a leader in the meantime.
    """

    def __init__(self, node_ids: Collection[str], consensus: Consensus, applied_position: Callable[[], int]) -> None:
        self._node_ids, self._consensus, self._applied_position = sorted(node_ids), consensus, applied_position
        self._ticket = sources.random_bytes(_TICKET_BYTES)

    def ticket(self, node_ids: Collection[str]) -> bytes:
        """Return this node's bootstrap ticket, or b"" if the node has seen an election or holds a ledger.

        Raises InvalidRequestError unless `node_ids` lists exactly the cluster's nodes.
        """
        if sorted(node_ids) != self._node_ids:
            raise InvalidRequestError(f"node_ids: must be all nodes of the cluster, {', '.join(self._node_ids)}")
        return b"" if self._consensus.status().term or self._applied_position() else self._ticket

    async def take_vote(self, ticket: bytes) -> None:
        """Make this node a voter. Raise InvalidRequestError unless this process issued the ticket."""
        if not hmac.compare_digest(ticket, self._ticket):
            raise InvalidRequestError("ticket: must be the ticket that this node issued since its last start")
        self._consensus.begin()
        while not self._consensus.status().voter:
            await asyncio.sleep(_POLL_S)
