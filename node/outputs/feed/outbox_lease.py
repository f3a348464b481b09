"""Implements OutboxService, which leases each shard of the SMS traffic to one outbox and stores its progress.

The lease holder is recorded in the log. The time of its last call is kept only in the leader's memory, so a renewal
writes nothing. A new leader treats every lease as renewed when it took over, which is later than any real renewal.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc
from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse, OutboxProgress

from node.ledger.documents import AUTHOR_BYTES_MAX
from node.outputs.feed.shards import WHOLE, Shard, shard_of
from node.service import sources
from node.service.limits import OUTBOX_HEARD_S, OUTBOX_LEASE_S, OUTBOX_SHARDS_MAX, OUTBOX_WAITING_MAX
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType, RecordVersion
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.storage.books.ledger_store import LedgerStore

# Leases, progress and the start share this stored name. Their keys tell them apart.
SMS_OUTBOX = RecordType("outbox", TEXT_KEY, BYTES)
PROGRESS_KEY = "progress-1"  # the number is the format version
IDS_IN_VERSION_MAX = 700  # per list, so that a version fits in one record
_VERSION_WEIGHT = 20  # reading a version costs about as much as reading this many IDs
_VERSIONS_IN_READ = 32
_LEASE_KEY = "holder"  # The record's body is the holder's ID in hex, or empty if the lease was released.
_START_KEY = "start"  # The record is empty. Its log position is "now" for a shard without any progress.
_LEASES_MAX = sum(range(OUTBOX_SHARDS_MAX + 1))  # all shards of every possible shard count
_TEXT_ID = re.compile(r"[0-9]{1,15}\.[0-9]{1,7}\.[a-z_]{1,12}")
Holders = Mapping[Shard, bytes]  # the holder of each shard that was ever held; empty if released


class _Change(msgspec.Struct, frozen=True, array_like=True):
    position: int
    offset: int
    is_full_state: bool
    added: list[str]
    ended: list[str]


class StoredProgress:
    """Stores the progress of one shard of the SMS outbox as successive versions of a record.

    The record contains message IDs, but no phone numbers or message text. A version holds only the changes, so a
    message that is unsent for a day is not rewritten every second. Once the changes outweigh the unsent messages, the
    full state is written again, and readers need not look further back.
    """

    def __init__(self, store: LedgerStore, shard: Shard = WHOLE) -> None:
        self._store, self.key = store, shard.key(PROGRESS_KEY)
        self._version = self._weight = 0
        self._place = (0, 0)
        self._waiting: set[str] = set()

    def read(self) -> OutboxProgress | None:
        self._catch_up()
        if not self._version:
            return None
        return OutboxProgress(next_position=self._place[0], next_offset=self._place[1], waiting_ids=self._waiting)

    def versions_for(self, progress: OutboxProgress) -> list[bytes]:
        """Return the bodies that one log entry must append to store this progress."""
        self._catch_up()
        place, waiting = (progress.next_position, progress.next_offset), set(progress.waiting_ids)
        if (place, waiting) == (self._place, self._waiting):
            return []
        added, ended = list(waiting - self._waiting), list(self._waiting - waiting)
        changes = len(added) + len(ended)
        is_full_state = changes >= len(waiting) or self._weight + changes > 2 * len(waiting)
        if is_full_state:
            added, ended = list(waiting), []
        starts = range(0, max(len(added), len(ended), 1), IDS_IN_VERSION_MAX)
        parts = [slice(start, start + IDS_IN_VERSION_MAX) for start in starts]
        versions = [_Change(*place, is_full_state and not part.start, added[part], ended[part]) for part in parts]
        return [msgspec.json.encode(one) for one in versions]

    def _catch_up(self) -> None:
        for version, change in reversed(self._unread()):
            if change.is_full_state:
                self._waiting, self._weight = set(), 0
            self._waiting.update(change.added)
            self._waiting.difference_update(change.ended)
            self._weight += _VERSION_WEIGHT + len(change.added) + len(change.ended)
            self._version, self._place = version, (change.position, change.offset)

    def _unread(self) -> list[tuple[int, _Change]]:
        """Return the unread versions, newest first, going back no further than the last full state."""
        unread: list[tuple[int, _Change]] = []
        while page := SMS_OUTBOX.versions(self._store, self.key, unread[-1][0] if unread else 0, _VERSIONS_IN_READ):
            for record in page:
                if record.version <= self._version or (unread and unread[-1][1].is_full_state):
                    return unread
                unread.append((record.version, msgspec.json.decode(record.body, type=_Change)))
        return unread


class OutboxServicer(Servicer, feed_pb2_grpc.OutboxServiceServicer):
    def __init__(
        self, store: LedgerStore, admission: Admission, barrier: ReadBarrier, guard: Guard,
        monotonic: Callable[[], float] = sources.monotonic,
    ) -> None:  # fmt: skip
        self._store, self._admission, self._barrier, self._guard = store, admission, barrier, guard
        self._monotonic = monotonic
        self._progress: dict[Shard, StoredProgress] = {}
        self._lock = asyncio.Lock()
        self._writing: asyncio.Task[Any] | None = None
        self._term, self._shares = 0, ShardBalancer(monotonic())
        self._sequences: dict[Shard, int] = {}

    @leader_only
    async def HoldLease(self, request: HoldLeaseRequest, context: Any) -> HoldLeaseResponse:
        async with self._lock:
            _check(request)
            shard = shard_of(request.shard)
            if self._writing is not None:
                # A write whose caller has disconnected may still change the holder.
                await asyncio.wait([self._writing])
            term = self._admission.ready_term
            await self._barrier()
            if term != self._barrier.term:
                raise NotAppliedError("the leader has changed; nothing was applied")
            if term != self._term:
                self._term, self._shares, self._sequences = term, ShardBalancer(self._monotonic()), {}
            name = person_of(context.auth_context()).encode()[:AUTHOR_BYTES_MAX].decode(errors="ignore")
            return await self._answer(request, shard, name)

    @leader_only
    async def GetProgress(self, request: feed_pb2.GetProgressRequest, context: Any) -> feed_pb2.GetProgressResponse:
        shard = shard_of(request.shard)
        await self._barrier()
        return feed_pb2.GetProgressResponse(progress=StoredProgress(self._store, shard).read())

    async def _answer(self, request: HoldLeaseRequest, shard: Shard, name: str) -> HoldLeaseResponse:
        leases, caller, now_s = self._leases(), request.holder_id.hex().encode(), self._monotonic()
        holders = {one: lease.body for one, lease in leases.items()}
        transaction = Transaction(self._store, self._store.last_timestamp_ns, name)
        self._shares.hear(caller, shard.count, now_s)
        if request.takes and not leases:
            transaction.put_if_changed(SMS_OUTBOX, _START_KEY, b"")
        if holders.get(shard) == caller:
            if request.sequence < self._sequences.get(shard, 0):
                raise NotAppliedError("a later HoldLease call has superseded this one; nothing was applied")
            self._add_changes(transaction, request, shard)
        elif request.takes and self._shares.may_take(caller, shard, holders, now_s, has_begun=request.has_begun):
            transaction.overwrite(SMS_OUTBOX, shard.key(_LEASE_KEY), caller)
        else:
            await self._write(transaction)  # The first request stores the start, even if it gets no lease.
            return HoldLeaseResponse(holder_name=leases[shard].author if holders.get(shard) else "")
        if request.takes:
            # End the leases of other shard counts. Their holders must not renew, because their files are now out of
            # date.
            for other in (one for one, holder in holders.items() if holder and one.count != shard.count):
                transaction.overwrite(SMS_OUTBOX, other.key(_LEASE_KEY), b"")
        self._shares.renew(shard, now_s)
        self._sequences[shard] = 0 if request.takes else request.sequence
        await self._write(transaction)
        if request.gives_up:
            self._shares.forget(caller)
            return HoldLeaseResponse()
        response = HoldLeaseResponse(lease_ms=int(OUTBOX_LEASE_S * 1_000), holder_name=name)
        if not request.takes:
            response.is_wanted_by_another = self._shares.holds_too_many(caller, shard, holders, now_s)
            return response
        if (progress := self._progress_of(shard).read()) is not None:
            response.progress.CopyFrom(progress)
        if (start := SMS_OUTBOX.newest(self._store, _START_KEY)) is not None:
            response.start_position = start.position
        response.of_other_counts.extend(self._further([one for one in leases if one.count != shard.count], progress))
        return response

    def _leases(self) -> dict[Shard, RecordVersion[bytes]]:
        """Return the lease record of every shard that was ever held. Lease keys sort before progress keys."""
        records = SMS_OUTBOX.page(self._store, limit=_LEASES_MAX)
        return {Shard.of_key(one.key): one for one in records if one.key.startswith(_LEASE_KEY)}

    def _progress_of(self, shard: Shard) -> StoredProgress:
        return self._progress.setdefault(shard, StoredProgress(self._store, shard))

    def _further(self, others: list[Shard], own: OutboxProgress | None) -> list[feed_pb2.Shard]:
        """Return those of the other shards whose progress has reached the oldest message that this shard must send."""
        positions = [own.next_position, *(int(one.partition(".")[0]) for one in own.waiting_ids)] if own else [0]
        first = min(positions)
        return [
            shard.message()
            for shard in others
            if (progress := StoredProgress(self._store, shard).read()) is not None and progress.next_position >= first
        ]

    def _add_changes(self, transaction: Transaction, request: HoldLeaseRequest, shard: Shard) -> None:
        if request.HasField("progress"):
            stored = self._progress_of(shard)
            for body in stored.versions_for(request.progress):
                transaction.append(SMS_OUTBOX, stored.key, body)
        if request.gives_up:
            transaction.overwrite(SMS_OUTBOX, shard.key(_LEASE_KEY), b"")

    async def _write(self, transaction: Transaction) -> None:
        if not (commands := transaction.commands()):
            return
        submitting = self._admission.submit(
            commands=commands, groups=[(len(commands), 0)], wait_s=None, term=self._term
        )
        self._writing = asyncio.create_task(submitting)
        applied = await asyncio.shield(self._writing)
        if any(outcome.status for outcome in applied.commands):
            raise UnknownOutcomeError(
                "the ledger refused one of the outbox's records, and others may have been stored; retry the call"
            )


def _check(request: HoldLeaseRequest) -> None:
    id_from_bytes(request.holder_id, "holder_id")
    ids = request.progress.waiting_ids
    if request.takes and (request.gives_up or request.HasField("progress")):
        raise InvalidRequestError("takes: cannot be combined with progress or gives_up")
    if len(ids) > OUTBOX_WAITING_MAX:
        raise InvalidRequestError(f"progress.waiting_ids: must have at most {OUTBOX_WAITING_MAX} IDs, not {len(ids)}")
    if not all(map(_TEXT_ID.fullmatch, ids)):
        raise InvalidRequestError("progress.waiting_ids: each ID must have the form position.offset.party")


@dataclass(slots=True)
class _LiveOutbox:
    count: int  # the outbox's configured number of shards
    first_s: float
    last_s: float


class ShardBalancer:
    """Tracks, in the leader's memory, when the SMS outbox leases expire and which outboxes are alive.

    The leader uses this to spread the shards evenly over the outboxes. It reads no clock; time is an argument.
    """

    def __init__(self, began_s: float) -> None:
        self._first_ends_s = began_s + OUTBOX_LEASE_S  # the expiry of leases that this leader has not renewed
        self._ends_s: dict[Shard, float] = {}
        self._heard: dict[bytes, _LiveOutbox] = {}

    def hear(self, caller: bytes, count: int, now_s: float) -> None:
        known = self._heard.get(caller)
        self._heard = {one: heard for one, heard in self._heard.items() if now_s - heard.last_s <= OUTBOX_HEARD_S}
        self._heard[caller] = _LiveOutbox(count, known.first_s if known else now_s, now_s)

    def forget(self, caller: bytes) -> None:
        """Stop counting an outbox that may be shutting down, so that the others' share of shards grows at once."""
        del self._heard[caller]

    def renew(self, shard: Shard, now_s: float) -> None:
        self._ends_s[shard] = now_s + OUTBOX_LEASE_S

    def may_take(self, caller: bytes, shard: Shard, holders: Holders, now_s: float, *, has_begun: bool) -> bool:
        """Return whether the caller may take the shard's lease.

        For one lease period, a cluster's first lease is reserved for an outbox that has sent messages before.
        """
        if not holders:
            return has_begun or now_s >= self._first_ends_s
        held = self._held(holders, now_s)
        if shard in held or any(one.count != shard.count for one in held):
            return False
        own = list(held.values()).count(caller)
        # Outboxes that start together get one shard each. Otherwise the fastest would take all and then hand them over.
        is_known = now_s - self._heard[caller].first_s >= OUTBOX_HEARD_S
        return not own or (is_known and own < self._share(shard.count))

    def holds_too_many(self, caller: bytes, shard: Shard, holders: Holders, now_s: float) -> bool:
        own = sorted(one for one, holder in self._held(holders, now_s).items() if holder == caller)
        return shard in own[self._share(shard.count) :]

    def _held(self, holders: Holders, now_s: float) -> Holders:
        return {
            shard: holder
            for shard, holder in holders.items()
            if holder and now_s < self._ends_s.get(shard, self._first_ends_s)
        }

    def _share(self, count: int) -> int:
        """Return an outbox's fair share of the shards, rounded up. The caller always counts as a live outbox."""
        return -(-count // sum(heard.count == count for heard in self._heard.values()))
