"""Defines the messages that nodes exchange, and encodes them as packed little-endian frames.

Every message carries its term, and every reply identifies its request, so that late, duplicated and unrelated messages
can be recognised and dropped.

Frames contain only fixed structs and raw bytes, so decoding one can never execute code.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

from zlib_ng.zlib_ng import crc32

from node.ledger.entry import ENTRY_BYTES_MAX

PROTOCOL_VERSION = 3
FRAME_BYTES_MAX = ENTRY_BYTES_MAX + (4 << 20) + 4_096
ID_BYTES_MAX = 64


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
    syncs: Syncs | None = None  # only for peers that support rules version 5; older ones would drop the frame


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
    syncs: Syncs | None = None  # as in Append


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


class MalformedFrameError(Exception):
    """A peer sent bytes that are not a valid frame of this protocol."""


_HELLO, _REQUEST_VOTE, _VOTE, _TERM_HINT, _APPEND, _APPEND_REPLY = range(1, 7)
_PRE_VOTE, _PRE_VOTE_GRANT, _TIMEOUT_NOW, _PROMOTE = range(7, 11)
_SNAPSHOT_OFFER, _SNAPSHOT_REQUEST, _SNAPSHOT_CHUNK, _SYNCS, _WALL_CLOCK, _STATE_HASH = range(11, 17)
_HELLO_FORM = struct.Struct("<BHQQQQ?BBBB")  # followed by the three names and the `began` pairs
_BEGAN_FORM = struct.Struct("<QQ")
_TERM_FORM = struct.Struct("<BQ")
_APPEND_FORM = struct.Struct("<BQQQQQQI")
_ENTRY_FORM = struct.Struct("<QI")
# flags: 1 is success, 2 is non-voter; bits 2 and up are the free-space level
_APPEND_REPLY_FORM = struct.Struct("<BQQQBQI")
_SYNCS_FORM = struct.Struct("<BQB")
# length of the node ID, which follows; `ProcessRun.since`, `ProcessRun.starts`; syncs
_COUNT_FORM = struct.Struct("<BQQQ")
_SNAPSHOT_CHUNK_FORM = struct.Struct("<BQ32sQI")  # the last field is the CRC-32 of the data that follows
_PLAIN: dict[int, tuple[Callable[..., Message], struct.Struct]] = {  # messages whose fields are packed in order
    _REQUEST_VOTE: (RequestVote, struct.Struct("<BQQQ?")),
    _VOTE: (Vote, _TERM_FORM),
    _TERM_HINT: (TermHint, _TERM_FORM),
    _PRE_VOTE: (PreVote, struct.Struct("<BQQQ")),
    _PRE_VOTE_GRANT: (PreVoteGrant, _TERM_FORM),
    _TIMEOUT_NOW: (TimeoutNow, _TERM_FORM),
    _PROMOTE: (Promote, struct.Struct("<BQQ")),
    _WALL_CLOCK: (WallClock, struct.Struct("<BQq")),
    _STATE_HASH: (StateHash, struct.Struct("<BQQ32s")),
    _SNAPSHOT_OFFER: (SnapshotOffer, struct.Struct("<BQQQQ32s")),
    _SNAPSHOT_REQUEST: (SnapshotRequest, struct.Struct("<BQ32sQ")),
}
_PLAIN_KINDS = {message: (form, kind) for kind, (message, form) in _PLAIN.items()}


def encode_hello(hello: Hello) -> bytes:
    names = [name.encode() for name in (hello.cluster_id, hello.node_id, hello.target_id)]
    if any(not 0 < len(name) <= ID_BYTES_MAX for name in names):
        raise ValueError(f"cluster and node ids have 1 to {ID_BYTES_MAX} bytes")
    lengths = [len(name) for name in names]
    numbers = (hello.incarnation, hello.epoch, hello.since, hello.starts, hello.voter)
    began = b"".join(_BEGAN_FORM.pack(*one) for one in hello.began)
    return _HELLO_FORM.pack(_HELLO, PROTOCOL_VERSION, *numbers, len(hello.began), *lengths) + b"".join(names) + began


def decode_hello(frame: bytes) -> Hello:
    kind, version, incarnation, epoch, since, starts, voter, count, *lengths = _unpack(_HELLO_FORM, frame)
    if kind != _HELLO or version != PROTOCOL_VERSION:
        raise MalformedFrameError(f"expected a hello of version {PROTOCOL_VERSION}, got kind {kind}, version {version}")
    if len(frame) != _HELLO_FORM.size + sum(lengths) + count * _BEGAN_FORM.size:
        raise MalformedFrameError("hello has the wrong length")
    names, at = [], _HELLO_FORM.size
    for length in lengths:
        names.append(_name(frame[at : at + length]))
        at += length
    began = tuple(_BEGAN_FORM.iter_unpack(frame[at:]))
    return Hello(names[0], names[1], names[2], incarnation, epoch, since, starts, voter, began)


def encode(message: Message) -> bytes:
    match message:
        case Append():
            return _encode_append(message)
        case AppendReply():
            return _encode_append_reply(message)
        case SnapshotChunk(term, digest, offset, data):
            return _SNAPSHOT_CHUNK_FORM.pack(_SNAPSHOT_CHUNK, term, digest, offset, crc32(data)) + data
        case Syncs():
            return _encode_syncs(message)
    form, kind = _PLAIN_KINDS[type(message)]
    return form.pack(kind, *(getattr(message, field.name) for field in fields(message)))


def decode(frame: bytes) -> Message:
    kind = frame[0] if frame else 0
    if kind == _APPEND:
        return _decode_append(frame)
    if kind == _APPEND_REPLY:
        _, term, read_round, prev_index, flags, match_index, sync_us = _unpack(_APPEND_REPLY_FORM, frame)
        if flags >> 2 > 2:
            raise MalformedFrameError(f"flags {flags:#x} are unknown in an append reply")
        syncs = _decode_syncs(rest) if (rest := frame[_APPEND_REPLY_FORM.size :]) else None
        return AppendReply(
            term, read_round, prev_index, bool(flags & 1), match_index, not flags & 2, flags >> 2, sync_us, syncs
        )
    if kind == _SNAPSHOT_CHUNK:
        _, term, digest, offset, crc = _unpack(_SNAPSHOT_CHUNK_FORM, frame)
        data = frame[_SNAPSHOT_CHUNK_FORM.size :]
        if crc32(data) != crc:
            raise MalformedFrameError("snapshot chunk does not match its checksum")
        return SnapshotChunk(term, digest, offset, data)
    if kind == _SYNCS:
        return _decode_syncs(frame)
    plain = _PLAIN.get(kind)
    if plain is None:
        raise MalformedFrameError(f"frame kind {kind} is unknown")
    message, form = plain
    return message(*_unpack_whole(form, frame)[1:])


def _encode_append(message: Append) -> bytes:
    head = _APPEND_FORM.pack(
        _APPEND,
        message.term,
        message.read_round,
        message.prev_index,
        message.prev_term,
        message.commit_index,
        message.safe_index,
        len(message.entries),
    )
    parts = [head]
    for term, data in message.entries:
        parts.append(_ENTRY_FORM.pack(term, len(data)))
        parts.append(data)
    if message.syncs:
        parts.append(_encode_syncs(message.syncs))
    return b"".join(parts)


def _encode_append_reply(reply: AppendReply) -> bytes:
    flags = reply.success | (not reply.voter) << 1 | reply.room << 2
    frame = _APPEND_REPLY_FORM.pack(
        _APPEND_REPLY, reply.term, reply.read_round, reply.prev_index, flags, reply.match_index, reply.sync_us
    )
    return frame + _encode_syncs(reply.syncs) if reply.syncs else frame


def _decode_append(frame: bytes) -> Append:
    _, term, read_round, prev_index, prev_term, commit_index, safe_index, count = _unpack(_APPEND_FORM, frame)
    entries: list[tuple[int, bytes]] = []
    at, end = _APPEND_FORM.size, len(frame)
    for _ in range(count):
        if at + _ENTRY_FORM.size > end:
            raise MalformedFrameError("append ends inside an entry's header")
        entry_term, length = _ENTRY_FORM.unpack_from(frame, at)
        at += _ENTRY_FORM.size
        if at + length > end:
            raise MalformedFrameError("append ends inside an entry")
        entries.append((entry_term, frame[at : at + length]))
        at += length
    syncs = _decode_syncs(frame[at:]) if at < end else None
    return Append(term, read_round, prev_index, prev_term, commit_index, safe_index, entries, syncs)


def _encode_syncs(message: Syncs) -> bytes:
    parts = [_SYNCS_FORM.pack(_SYNCS, message.term, len(message.counts))]
    for node, *numbers in message.counts:
        parts += [_COUNT_FORM.pack(len(node.encode()), *numbers), node.encode()]
    return b"".join(parts)


def _decode_syncs(frame: bytes) -> Syncs:
    kind, term, count = _unpack(_SYNCS_FORM, frame)
    if kind != _SYNCS:
        raise MalformedFrameError(f"only sync counts may follow a message, not kind {kind}")
    counts = []
    at = _SYNCS_FORM.size
    for _ in range(count):
        length, since, starts, syncs = _unpack(_COUNT_FORM, frame[at : at + _COUNT_FORM.size])
        at += _COUNT_FORM.size + length
        counts.append((_name(frame[at - length : at]), since, starts, syncs))
    if at != len(frame):
        raise MalformedFrameError("sync counts do not match the length of their frame")
    return Syncs(term, tuple(counts))


def _name(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise MalformedFrameError("a node's or cluster's id is not UTF-8") from error


def _unpack(form: struct.Struct, frame: bytes) -> tuple[Any, ...]:
    if len(frame) < form.size:
        raise MalformedFrameError(f"frame of {len(frame)} bytes is shorter than its header")
    return form.unpack_from(frame)


def _unpack_whole(form: struct.Struct, frame: bytes) -> tuple[Any, ...]:
    if len(frame) != form.size:
        raise MalformedFrameError(f"frame of {len(frame)} bytes should have {form.size}")
    return form.unpack(frame)
