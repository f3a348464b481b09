"""Defines the messages that nodes exchange. frames.py encodes them.

Every message carries its term, and every reply identifies its request, so that late, duplicated and unrelated messages
can be recognised and dropped.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Hello:
    """The first frame of a stream in each direction, which identifies the sender."""

    cluster_id: str
    node_id: str
    target_id: str
    incarnation: int  # identifies the sending process
    epoch: int  # numbers the streams of that process
    since: int = 0  # `since` and `starts` are the sender's node.storage.journal.member.ProcessRun
    starts: int = 0
    voter: bool = True
    began: tuple[tuple[int, int], ...] = ()  # node.storage.journal.member.Member.began


@dataclass(frozen=True, slots=True)
class PreVote:
    """A request that asks whether the receiver would vote for the sender. It changes no state at either end."""

    term: int  # one above the sender's own
    last_index: int
    last_term: int


@dataclass(frozen=True, slots=True)
class PreVoteGrant:
    term: int  # the term of the PreVote that this answers


@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """The leader's order to start an election at once, which transfers leadership to the receiver."""

    term: int


@dataclass(frozen=True, slots=True)
class RequestVote:
    term: int
    last_index: int
    last_term: int
    handed_over: bool = False  # the leader ordered this election, so its followers may vote too


@dataclass(frozen=True, slots=True)
class Vote:
    term: int


@dataclass(frozen=True, slots=True)
class TermHint:
    """The reply to a message from an older term, which informs its sender of the current term."""

    term: int


# not frozen: this and its reply are created in every step, and that would take five times as long
@dataclass(slots=True)
class Append:
    term: int
    read_round: int
    prev_index: int
    prev_term: int
    commit_index: int
    safe_index: int  # every configured node has stored the log up to here
    entries: list[tuple[int, bytes]]  # (term, data)


@dataclass(slots=True)
class AppendReply:
    term: int
    read_round: int  # copied from the Append
    prev_index: int  # copied from the Append
    success: bool
    match_index: int  # on success, the last verified index; otherwise a hint where the logs may still match
    voter: bool = True  # False if the sender lost its disk and has not caught up, so this reply must not count
    room: int = 0  # the free-space level of the sender's disk
    sync_us: int = 0  # the sender's average sync time


@dataclass(frozen=True, slots=True)
class Promote:
    """The leader's notice that the receiver may vote again, because it has everything committed before it joined."""

    term: int
    position: int


@dataclass(frozen=True, slots=True)
class Syncs:
    """How many journal syncs each node has completed, as far as the sender knows. This is valid in any term."""

    term: int
    counts: tuple[tuple[str, int, int, int], ...]  # node ID, `ProcessRun.since`, `ProcessRun.starts`, syncs


@dataclass(frozen=True, slots=True)
class WallClock:
    """A reading of the sender's wall clock. This is valid in any term."""

    term: int
    time_ns: int


@dataclass(frozen=True, slots=True)
class StateHash:
    """The hash of the sender's ledger at a position. This is valid in any term, and release 0.1.0 ignores it."""

    term: int
    position: int
    state: bytes  # 32 bytes


@dataclass(frozen=True, slots=True)
class SnapshotOffer:
    """The leader's offer of a snapshot, because it no longer has the entries that the receiver lacks."""

    term: int
    position: int
    position_term: int  # the term of the entry at that position
    size: int
    digest: bytes  # 32 bytes that identify the snapshot and verify its content


@dataclass(frozen=True, slots=True)
class SnapshotRequest:
    term: int
    digest: bytes
    offset: int


@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    term: int
    digest: bytes
    offset: int
    data: bytes


Message = (
    PreVote
    | PreVoteGrant
    | TimeoutNow
    | RequestVote
    | Vote
    | TermHint
    | Append
    | AppendReply
    | Promote
    | Syncs
    | WallClock
    | StateHash
    | SnapshotOffer
    | SnapshotRequest
    | SnapshotChunk
)
Send = Callable[[str, Message], bool]  # sends to a peer, and returns False if the message was dropped
