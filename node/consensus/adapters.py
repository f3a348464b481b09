"""Provides the transport, journal and settings that pysyncobj requires, reduced to what `SafeRaft` leaves to it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from node.consensus.contract import StateMachine
from node.consensus.interfaces import ConsensusConfig, FatalRaftError, RaftLog
from node.consensus.messages import RequestVote, Vote
from node.consensus.pinned import Journal, SyncObjConf, Transport


class CoreTransport(Transport):  # type: ignore[misc]  # the library has no types
    """A transport for the two vote messages that pysyncobj still sends. Incoming messages go to `SafeRaft.step`."""

    ready = True

    def __init__(self, send: Callable[[str, RequestVote | Vote], None]) -> None:
        super().__init__(None, None, [])
        self._send = send

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        match message["type"]:
            case "request_vote":
                self._send(node.id, RequestVote(message["term"], message["last_log_index"], message["last_log_term"]))
            case "response_vote":
                self._send(node.id, Vote(message["term"]))
            case other:
                raise FatalRaftError(f"internal error: pysyncobj sent an unexpected message of type {other!r}")
        return True


class JournalView(Journal):  # type: ignore[misc]  # the library has no types
    """An adapter that serves pysyncobj's few remaining journal calls from Kibubu's Raft log."""

    def __init__(self, log: RaftLog) -> None:
        self._log = log

    def __len__(self) -> int:
        return 1  # never empty: the log needs no base entry

    def getCurrentTerm(self) -> int:
        return self._log.term

    def getVotedForNodeId(self) -> str | None:
        return self._log.voted_for or None

    def getRaftCommitIndex(self) -> int:
        return self._log.commit_index

    def setCurrentTerm(self, term: int, voted_for: str | None) -> None:
        self._log.set_term(term, voted_for or "")

    def setRaftCommitIndex(self, index: int) -> None:
        self._log.set_commit(index)


def conf_of(config: ConsensusConfig, log: RaftLog) -> SyncObjConf:
    return SyncObjConf(
        autoTick=False,
        raftMinTimeout=config.election_timeout_min_s,
        raftMaxTimeout=config.election_timeout_max_s,
        appendEntriesPeriod=config.heartbeat_s,
        leaderFallbackTimeout=config.quorum_timeout_s,
        connectionTimeout=max(3.5, config.election_timeout_max_s),
        appendEntriesUseBatch=True,  # False would open a pipe for each engine that is never closed
        commandsWaitLeader=False,
        dynamicMembershipChange=False,
        useFork=False,
        journalFile=JournalView(log),
    )


def check_members(config: ConsensusConfig, log: RaftLog) -> None:
    """Store the cluster's membership at the first start, and raise FatalRaftError if it later differs.

    Nodes that count majorities of different memberships could both commit, and pay the same money twice.
    """
    configured, stored = tuple(sorted({config.node_id, *config.peers})), log.member.cluster
    if stored and stored != configured:
        raise FatalRaftError(
            f"the members of this cluster are {', '.join(stored)}, and cannot be changed, but the "
            f"configuration names {', '.join(configured)}. A replacement machine must use the ID of the "
            "node that it replaces"
        )
    if not stored:
        log.set_member(replace(log.member, cluster=configured))


def check_disks(log: RaftLog, state_machine: StateMachine) -> None:
    applied = state_machine.applied_position
    if applied > log.last_index:
        raise FatalRaftError(
            f"the ledger has applied entry {applied}, but the log ends at {log.last_index}: these two "
            "folders do not belong together (was one of them replaced or restored?)"
        )
    if applied < log.base_index:
        raise FatalRaftError(
            f"the ledger has applied only entry {applied}, but the log starts after {log.base_index}: "
            "entries in between are gone, so this ledger cannot be brought up to date"
        )
