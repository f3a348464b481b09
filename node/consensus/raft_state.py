"""Adapts pysyncobj: the only subclass of its `SyncObj`, and the transport, journal and settings that it requires.

No other module uses the library's private `_SyncObj__` names.

The library keeps the term, role and commit index, and decides votes and commits. The subclass exposes those to the
other components, and turns the library steps that Kibubu replaces into hooks. pinned.py checks that the library's
source is the reviewed one.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from node.consensus.contract import Clock, StateMachine
from node.consensus.interfaces import ConsensusConfig, FatalRaftError, RaftLog, Randomness
from node.consensus.messages import RequestVote, Vote
from node.consensus.pinned import RAFT_STATE, Journal, Node, SyncObj, SyncObjConf, Transport, bind

ROLES = {RAFT_STATE.FOLLOWER: "follower", RAFT_STATE.CANDIDATE: "candidate", RAFT_STATE.LEADER: "leader"}
_LEADER: int = RAFT_STATE.LEADER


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


def _conf_of(config: ConsensusConfig, log: RaftLog) -> SyncObjConf:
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


@dataclass(frozen=True, slots=True)
class Hooks:
    """The functions that run in place of pysyncobj's own steps."""

    send: Callable[[str, RequestVote | Vote], None]
    lead_won: Callable[[], None]
    lead_lost: Callable[[], None]
    heartbeat: Callable[[], None]
    apply: Callable[[], None]
    compact: Callable[[], None]


class RaftState(SyncObj):  # type: ignore[misc]  # the library has no types
    hooks: Hooks  # set before the first step, because the components that provide them need this object

    _SyncObj__raftCurrentTerm: int
    _SyncObj__raftState: int
    _SyncObj__raftLeader: Any
    _SyncObj__raftElectionDeadline: float
    _SyncObj__newAppendEntriesTime: float

    def __init__(
        self, config: ConsensusConfig, log: RaftLog, clock: Clock, randomness: Randomness, applied_index: int
    ) -> None:
        self._log, self._clock, self._randomness = log, clock, randomness
        self._nodes = {peer: Node(peer) for peer in config.other_peers()}
        self._votes: set[str] = set()  # peers whose vote was counted in this term
        self.peers = tuple(self._nodes)
        self.majority = (len(self.peers) + 1) // 2 + 1
        self.bind_thread()
        transport = CoreTransport(lambda peer, message: self.hooks.send(peer, message))
        super().__init__(Node(config.node_id), self._nodes.values(), conf=_conf_of(config, log), transport=transport)
        self._SyncObj__raftLastApplied = applied_index
        self._SyncObj__raftCommitIndex = max(log.commit_index, applied_index)

    def bind_thread(self) -> None:
        """Make the library use this node's clock and random number generator on the calling thread."""
        bind(self._clock, self._randomness)

    def tick(self, *, may_campaign: bool) -> None:
        """Run the library's tick, which starts an election only if `may_campaign` is true.

        The library starts an election when its deadline has passed, so the deadline is replaced during the tick.
        """
        deadline = self._SyncObj__raftElectionDeadline
        self._SyncObj__raftElectionDeadline = 0.0 if may_campaign else math.inf
        self._onTick(0.0)
        if self._SyncObj__raftElectionDeadline == math.inf:
            self._SyncObj__raftElectionDeadline = deadline

    # Term and role

    def term(self) -> int:
        return self._SyncObj__raftCurrentTerm

    def role(self) -> str:
        return ROLES[self._SyncObj__raftState]

    def is_leader(self) -> bool:
        return self._SyncObj__raftState == _LEADER

    def is_voter(self) -> bool:
        return self._log.member.voter or not self.peers

    def leader_id(self) -> str:
        leader = self._SyncObj__raftLeader
        return str(leader.id) if leader is not None else ""

    def forget_leader(self) -> None:
        self._SyncObj__raftLeader = None

    def follow_term(self, term: int) -> None:
        if term > self.term():
            self._SyncObj__setCurrentTerm(term, None)
            self._SyncObj__setState(RAFT_STATE.FOLLOWER)
            self.forget_leader()

    def follow(self, leader: str, term: int) -> None:
        self.follow_term(term)
        self._SyncObj__setState(RAFT_STATE.FOLLOWER)
        self._SyncObj__raftLeader = self._nodes[leader]

    # The vote rule

    def decide_vote(self, peer: str, request: RequestVote) -> None:
        message = {"type": "request_vote", "term": request.term}
        message |= {"last_log_index": request.last_index, "last_log_term": request.last_term}
        self._SyncObj__onMessageReceived(self._nodes[peer], message)

    def count_vote(self, peer: str, term: int) -> None:
        """Count a peer's vote, at most once in a term. The library would count a repeated message again."""
        self.follow_term(term)
        if peer not in self._votes:
            self._votes.add(peer)
            self._SyncObj__onMessageReceived(self._nodes[peer], {"type": "response_vote", "term": term})

    # The commit rule

    def commit_index(self) -> int:
        return self._SyncObj__raftCommitIndex

    def advance_commit(self, index: int) -> None:
        self._SyncObj__raftCommitIndex = max(self._SyncObj__raftCommitIndex, index)
        self._log.set_commit(self._SyncObj__raftCommitIndex)

    def applied_index(self) -> int:
        return self._SyncObj__raftLastApplied

    def set_applied(self, index: int) -> None:
        self._SyncObj__raftLastApplied = index

    def count_acknowledgement(self, peer: str, match_index: int) -> None:
        node = self._nodes[peer]
        self._SyncObj__raftMatchIndex[node] = match_index
        self._SyncObj__lastResponseTime[node] = self._clock.monotonic()

    def forget_acknowledgements(self, peer: str) -> None:
        self._SyncObj__raftMatchIndex[self._nodes[peer]] = 0

    def majority_replied_since(self, since: float) -> bool:
        return sum(1 for at in self._SyncObj__lastResponseTime.values() if at > since) + 1 >= self.majority

    # Connections and timers

    def connected(self, peer: str) -> None:
        self._SyncObj__onNodeConnected(self._nodes[peer])

    def disconnected(self, peer: str) -> None:
        self._SyncObj__onNodeDisconnected(self._nodes[peer])

    def is_isolated(self) -> bool:
        """Return whether this node has peers and is connected to none of them."""
        return not self._SyncObj__connectedNodes and bool(self.peers)

    def election_deadline(self) -> float:
        return self._SyncObj__raftElectionDeadline

    def postpone_election(self, share: float = 1.0) -> None:
        """Set the election deadline to `share` of a random time-out, so that two nodes rarely start together."""
        self._SyncObj__raftElectionDeadline = self._clock.monotonic() + share * self._SyncObj__generateRaftTimeout()

    def heartbeat_deadline(self) -> float:
        return self._SyncObj__newAppendEntriesTime

    def postpone_heartbeat(self, seconds: float) -> None:
        self._SyncObj__newAppendEntriesTime = self._clock.monotonic() + seconds

    # Overrides of the library's methods

    def _SyncObj__setCurrentTerm(self, term: int, voted_for: str | None) -> None:
        if term > self.term():
            self._votes.clear()
        super()._SyncObj__setCurrentTerm(term, voted_for)

    def _SyncObj__setState(self, state: int) -> None:
        lead_lost = self.is_leader() and state != _LEADER
        super()._SyncObj__setState(state)
        if lead_lost:
            self.postpone_election()
            self.hooks.lead_lost()

    def _SyncObj__onBecomeLeader(self) -> None:
        self._SyncObj__raftLeader = self._SyncObj__selfNode
        self._SyncObj__setState(_LEADER)
        for peer in self.peers:
            self.count_acknowledgement(peer, 0)  # starts the quorum time-out
        self.hooks.lead_won()

    def _SyncObj__sendAppendEntries(self) -> None:
        self.hooks.heartbeat()

    def _SyncObj__applyLogEntries(self) -> bool:
        self.hooks.apply()
        return False  # True would request a heartbeat

    def _SyncObj__tryLogCompaction(self) -> None:
        self.hooks.compact()

    def _SyncObj__getEntries(
        self, first: int, count: int | None = None, bytes_max: int | None = None
    ) -> list[tuple[None, int, int]]:
        """Return the term of one entry, which is all that the commit rule, the only caller, needs."""
        term = self._log.term_at(first)
        return [] if term is None else [(None, first, term)]

    def _SyncObj__getCurrentLogIndex(self) -> int:
        return self._log.last_index

    def _SyncObj__getCurrentLogTerm(self) -> int:
        return self._log.last_term

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:  # noqa: N803
        raise FatalRaftError("internal error: pysyncobj tried to load a dump file, which Kibubu never uses")

    def _checkCommandsToApply(self) -> None:
        """Do nothing. `Leader.admit` appends proposals before the sync, so the library's own queue stays empty."""
