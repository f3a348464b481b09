"""Engines with one guard taken out. Tests use them to prove that they would notice."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from node.consensus.contract import ProposalStatus
from node.consensus.core import Parts, SafeRaft
from node.consensus.election import Elections, Handovers
from node.consensus.interfaces import SpaceLevel
from node.consensus.leader import Joining, Leader
from node.consensus.log_sync import DeferredAcks, DiskHealth
from node.consensus.messages import AppendReply, Message, PreVote, Promote
from node.consensus.proposals import Proposal
from node.consensus.raft_state import RaftState
from node.consensus.replication import Replicator
from node.consensus.snapshots import Compactor


def as_core(part: type) -> type[SafeRaft]:
    """Turns a subclass of one part into a core of the same name, which has it in place of that part."""
    (name,) = (name for name, honest in Parts()._asdict().items() if issubclass(part, honest))
    return type(part.__name__, (SafeRaft,), {"parts": Parts(**{name: part})})


class EarlyPromises(DeferredAcks):
    """Sends messages of one kind before the sync."""

    kind: type = object

    def flush(self, term: int) -> None:
        early = [promise for promise in self._waiting if isinstance(promise[1], self.kind)]
        self._waiting = [promise for promise in self._waiting if not isinstance(promise[1], self.kind)]
        for peer, message in early:
            self._send(peer, message)
        super().flush(term)


@as_core
class PromisesBeforeSync(EarlyPromises):
    """One sync at the end of a round, after everything was sent."""


class LeaderCountsUnsynced(SafeRaft):
    """Takes its own unsynced entries for durable while it leads."""

    def __init__(self, config: Any, log: Any, *rest: Any) -> None:
        super().__init__(config, log, *rest)
        flush = self.acks.flush

        def flush_unless_leader(term: int) -> None:
            if self.raft.is_leader():
                log.durable_index = log.last_index
            else:
                flush(term)

        self.acks.flush = flush_unless_leader


class CountsOldAcknowledgements(SafeRaft):
    def _is_stale(self, message: Message) -> bool:
        return super()._is_stale(message) and not isinstance(message, AppendReply)


@as_core
class CountsEveryVote(RaftState):
    def count_vote(self, peer: str, term: int) -> None:
        self._votes.clear()
        super().count_vote(peer, term)


@as_core
class AppliesFromTheStart(RaftState):
    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.set_applied(0)


@as_core
class ReadsWithoutQuorum(Leader):
    def settle(self) -> None:
        self._reads.confirm(self._reads.round)
        super().settle()


@as_core
class ReadsWithoutNoop(Leader):
    def _read_floor(self) -> int:
        return self._raft.commit_index()


@as_core
class DiscardsAtStepDown(Leader):
    def leave_office(self) -> None:
        for waiting in self._proposals._pending.values():
            self._proposals.refuse(waiting, ProposalStatus.DISCARDED)
        self._proposals._pending.clear()
        super().leave_office()


@as_core
class SendsAtHeartbeatsOnly(Leader):
    def replicate(self, *, everyone: bool = False) -> None:
        if everyone:
            super().replicate(everyone=True)


class StepsBackOneByOne(Replicator):
    def on_reply(self, peer: str, reply: AppendReply) -> None:
        if not reply.success:
            reply = replace(reply, match_index=reply.prev_index - 1)
        super().on_reply(peer, reply)


@as_core
class StandsWithoutAsking(Elections):
    """As pysyncobj does: every time-out is an election, in a new term."""

    def campaign(self) -> bool:
        return not self._raft.is_leader() and self._clock.monotonic() > self._raft.election_deadline()


@as_core
class NeverGivesWay(Elections):
    """Of two that ask at once, both stand and each votes for itself."""

    def _crosses_own(self, request: PreVote) -> bool:
        return False


@as_core
class NeverSticky(Elections):
    def _is_sticky(self) -> bool:
        return False


@as_core
class HandsOverTooEarly(Handovers):
    """Has the other node stand before it has the last entries: it loses, or is not even asked for its vote."""

    def _has_whole_log(self, peer: str) -> bool:
        return True


@as_core
class RefusesDuringHandover(Leader):
    def admit(self, proposals: list[Proposal]) -> None:
        if self._handovers.current is not None and self._raft.is_leader():
            self._proposals.refuse(proposals, ProposalStatus.REFUSED_NOT_LEADER)
            return
        super().admit(proposals)


@as_core
class VotesAfterDiskLoss(RaftState):
    """A node that has forgotten its votes and acknowledgements goes on as if it had not."""

    def is_voter(self) -> bool:
        return True


@as_core
class CountsNonVoters(Leader):
    def _counts(self, reply: AppendReply) -> bool:
        return True


@as_core
class PromotesUnproven(Joining):
    """Gives the vote back as soon as the node has what this leader believes to be committed."""

    def _promote(self, peer: str, noop_index: int) -> None:
        if self._replicator.peers[peer].match_index >= self._raft.commit_index():
            self._send(peer, Promote(self._raft.term(), self._raft.commit_index()))


@as_core
class KeepsOldProofs(Joining):
    """Takes a node that lost its disk twice for the one that lost it once."""

    def non_voter_connected(self, peer: str) -> None:
        pass


@as_core
class CommitsOldTerms(RaftState):
    """Counts copies of entries of earlier terms (the Raft paper's figure 8)."""

    def _SyncObj__getEntries(  # noqa: N802
        self, first: int, count: int | None = None, bytes_max: int | None = None
    ) -> list[tuple[None, int, int]]:
        return [(None, index, self.term()) for _, index, _ in super()._SyncObj__getEntries(first)]


@as_core
class CompactsBeyondDurable(Compactor):
    def compact_if_due(self) -> None:
        self._log.compact(self._raft.applied_index())


@as_core
class IgnoresItsDisk(DiskHealth):
    """Takes work until the disk is full, and leads however slow it is."""

    room = property(lambda self: SpaceLevel.OK, lambda self, room: None)
    sync_us = property(lambda self: 0, lambda self, sync_us: None)
