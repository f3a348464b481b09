"""Tracks on whose behalf each task writes, and writes a log entry's audit records and the index that leads to them.

The records are a field of the entry's command section (`Commands.audit`). They are replicated, hashed, backed up and
archived with the change itself. Applying an entry ignores them, so they are cheap, and older nodes accept them.

The index is the history of one document. Each version is written in an entry that has records. Its body is a window:
the number of milliseconds after that entry in which further entries may have records. An isolated action points only
at its own entry, and a stream of writes costs about one version a second.

The role check (auth.py) sets the person once per call, and admission reads it when the call submits something, so no
servicer has to pass it on. It applies only to the task that set it: asyncio copies context variables into new tasks,
and a shared batch must not be attributed to the caller who happened to start it. A task that writes for several callers
names them with `write_for`, and a task that works for one call is wrapped in `for_same_actor`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import lru_cache
from typing import Any
from weakref import ref

import numpy as np
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.ledger.entry import PAYMENT_TICK_NS
from node.ledger.records import PAYMENT, TRANSFER
from node.service import sources

_NOTHING = range(0)
INDEX_KIND, INDEX_KEY = "audit_index", "all"
WINDOW_MS = 1_000
MANUAL_CODE = 1_001  # the transfer code of `kibubu transfer`; see manual_debits.py
MANUAL_METHODS = frozenset({"CreateTransfers", "DecideProposal"})  # programs send CreateTransfersPacked
_MANUAL_LEAD_NS = 1_000_000  # allows for entries that bypass admission, and for the previous leader's clock
_STREAM_GAP_NS = 100_000_000  # entries that are closer together than this open a window
_RECORD_BYTES, _INDEX_BYTES = 64, 128  # upper bounds, excluding a record's strings
_WORD_BYTES = 8
_PADDINGS = [  # Indexed by length modulo 8. The kernels would have to copy unaligned transfers.
    raft_pb2.Commands(padding=bytes((-length - 3) % _WORD_BYTES + 1)).SerializeToString() if length else b""
    for length in range(_WORD_BYTES)
]
_Spans = tuple[list[int], list[int], list[int]]  # the ranges of commands, payments and transfers


class Actor(Struct, frozen=True, gc=False, cache_hash=True):
    """The person behind a call, with the method and the stated reason. The role and name come from the certificate."""

    role: str
    person: str
    method: str
    reason: str = ""


class Share(Struct, frozen=True, gc=False):
    """The part of one submission that an actor requested, as offsets within the submission."""

    actor: Actor
    commands: range = _NOTHING
    payments: range = _NOTHING
    transfers: range = _NOTHING


Authors = Actor | Sequence[Share] | None  # one actor stands for the whole submission
Divide = Callable[[bytes | bytearray], Authors]  # takes the submission's packed payments
# The task's context holds this value, so a strong reference to the task would be a cycle for each call.
_CURRENT: ContextVar[tuple[ref[asyncio.Task[Any]], Actor | Divide] | None] = ContextVar("actor", default=None)


def write_for(who: Actor | Divide | None) -> None:
    """Attribute this task's later submissions to `who`. None means that no person requested them."""
    if who != _current():
        task = asyncio.current_task()
        _CURRENT.set(None if who is None or task is None else (ref(task), who))


def _current() -> Actor | Divide | None:
    found = _CURRENT.get()
    if found is None or (task := found[0]()) is None:
        return None
    # Without the loop argument, `current_task` makes a system call.
    return found[1] if asyncio.current_task(task.get_loop()) is task else None


def current_actor() -> Actor | None:
    """Return the person whose call this task serves, or None."""
    who = _current()
    return who if isinstance(who, Actor) else None


def for_same_actor[T](work: Callable[[], Awaitable[T]]) -> Coroutine[Any, Any, T]:
    """Wrap work for a new task, so that its submissions are attributed to the current call's person.

    `work` is called within the task, because a task that is cancelled before it starts would never await a coroutine.
    """
    actor = current_actor()

    async def run() -> T:
        write_for(actor)
        return await work()

    return run()


def authors_of(payments: bytes | bytearray) -> Authors:
    """Return who requested the submission that the current task is making with these payments."""
    who = _current()
    return who if who is None or isinstance(who, Actor) else who(payments)


def by_transfers(calls: Sequence[tuple[Actor | None, int]]) -> Actor | Divide | None:
    """Return the attribution for a batch that joins several calls, given each call's actor and number of transfers."""
    actors = [actor for actor, _ in calls]
    if actors.count(actors[0]) == len(actors):
        return actors[0]
    shares, first = list[Share](), 0
    for actor, count in calls:
        if actor is not None:
            shares.append(Share(actor, transfers=range(first, first + count)))
        first += count
    return lambda _: shares


def by_payment_id(actors: Mapping[int, Actor]) -> Divide:
    """Return a function that finds who requested each payment of a micro-batch, for the audit log.

    `actors` is keyed by payment ID. A refused payment that is not written to the log is attributed to nobody.
    """

    def divide(payments: bytes | bytearray) -> list[Share]:
        rows = np.frombuffer(payments, PAYMENT)[["id_hi", "id_lo", "first_transfer", "legs"]].tolist()
        return [
            Share(actor, payments=range(at, at + 1), transfers=range(first, first + legs))
            for at, (high, low, first, legs) in enumerate(rows)
            if (actor := actors.get(high << 64 | low)) is not None
        ]

    return divide


def jointly(actors: Iterable[Actor | None]) -> Divide:
    """Return an attribution to all of these actors, for a writer that merges their changes into shared records."""
    shares = [Share(actor) for actor in dict.fromkeys(actors) if actor is not None]
    return lambda _: shares


@dataclass(slots=True)
class Submission:
    """The part of one caller's submission that its audit records describe."""

    authors: Authors  # the people who requested it
    commands: Sequence[raft_pb2.Command]
    transfers: bytes
    payment_count: int
    transfer_count: int


def bytes_max(authors: Actor | Sequence[Share]) -> int:
    """Return an upper bound on the bytes that a submission's audit records add to an entry's command section."""
    if isinstance(authors, Actor):
        return _INDEX_BYTES + _RECORD_BYTES + _text_bytes(authors)
    return _INDEX_BYTES + _RECORD_BYTES * len(authors) + sum(map(_text_bytes, {share.actor for share in authors}))


@lru_cache(maxsize=256)
def _text_bytes(actor: Actor) -> int:
    return len((actor.role + actor.person + actor.method + actor.reason).encode())


class AuditWriter:
    """Adds audit records, and versions of their index, to the log entries that this leader proposes."""

    def __init__(self, ready_term: Callable[[], int]) -> None:
        self._ready_term = ready_term
        self._latest_ns = 0  # the ledger's time after the last entry; it never goes backwards
        self._last_ns = 0  # the time of the last entry with records
        self._proposed_until_ns = 0  # the end of the last window that was proposed
        self._open_until_ns = self._open_term = 0  # the last window that is known to be in the log
        self._proposed: dict[int, tuple[int, int]] = {}  # each proposed window's end and term, by its entry's identity

    def add_records(self, items: Sequence[Submission], commands: bytes, stamp_ns: int) -> tuple[bytes, int]:
        """Return an entry's command section with the audit records appended, and the entry's timestamp.

        Each receipt code is derived from a tick of the ledger's time. Applying an entry reserves ticks only for its
        payments, so an entry with manual debits is stamped late enough to have ticks for them too.
        """
        records, has_manual, ticks = _records_of(items)
        if has_manual and (manual := _manual_count(items)):
            stamp_ns = max(stamp_ns + _MANUAL_LEAD_NS, self._latest_ns) + (ticks + manual) * PAYMENT_TICK_NS
        now_ns = self._latest_ns = max(stamp_ns, self._latest_ns + ticks * PAYMENT_TICK_NS)
        if not records:
            return commands, stamp_ns
        term = self._ready_term()
        if now_ns >= self._open_until_ns or term != self._open_term:
            commands += raft_pb2.Commands(commands=[self._index_command(id(items), now_ns, term)]).SerializeToString()
        self._last_ns = now_ns
        section = commands + records  # protobuf joins the fields of concatenated messages
        return section + _PADDINGS[len(section) % _WORD_BYTES], stamp_ns

    def _index_command(self, entry: int, now_ns: int, term: int) -> raft_pb2.Command:
        """Return the command that writes the next index version.

        A reader follows a window only up to the next version, so a version inside a window must open a new window.
        """
        self._open_until_ns = window_ms = 0
        if now_ns - self._last_ns < _STREAM_GAP_NS or now_ns < self._proposed_until_ns:
            window_ms, self._proposed_until_ns = WINDOW_MS, now_ns + WINDOW_MS * 1_000_000
            self._proposed[entry] = self._proposed_until_ns, term
        put = raft_pb2.PutDocument(kind=INDEX_KIND, key=INDEX_KEY, body=b"%d" % window_ms, author="audit")
        return raft_pb2.Command(request_id=now_ns.to_bytes(8, "big") + sources.random_bytes(8), put_document=put)

    def settled(self, items: Sequence[Submission], *, is_applied: bool) -> None:
        """Record an entry's outcome. Later entries may rely on its window only if it was applied."""
        window = self._proposed.pop(id(items), None)
        if window is not None and is_applied:
            self._open_until_ns, self._open_term = window


def _manual_count(items: Iterable[Submission]) -> int:
    codes = (np.frombuffer(item.transfers, TRANSFER)["code"] for item in items if item.authors)
    return sum(int(np.count_nonzero(one == MANUAL_CODE)) for one in codes)


def _records_of(items: Sequence[Submission]) -> tuple[bytes, bool, int]:
    """Return the serialised records, whether their methods can make manual debits, and the number of payments."""
    only, commands, payments, transfers = items[0].authors, 0, 0, 0
    for item in items:
        if item.authors != only:
            only = ()
        commands += len(item.commands)
        payments += item.payment_count
        transfers += item.transfer_count
    if only is None:
        return b"", False, payments
    if isinstance(only, Actor):  # a program that sends a stream of calls, such as a benchmark
        return _record_of_all(only, commands, payments, transfers), only.method in MANUAL_METHODS, payments
    spans = _spans_by_actor(items)
    records = b"".join([_record(actor, one) for actor, one in spans.items()])
    return records, any(actor.method in MANUAL_METHODS for actor in spans), payments


@lru_cache(maxsize=1_024)
def _record_of_all(actor: Actor, *counts: int) -> bytes:
    commands, payments, transfers = ([0, count] if count else [] for count in counts)
    return _record(actor, (commands, payments, transfers))


def _record(actor: Actor, spans: _Spans) -> bytes:
    record = raft_pb2.AuditRecord(
        role=actor.role, person=actor.person, method=actor.method, reason=actor.reason,
        commands=spans[0], payments=spans[1], transfers=spans[2],
    )  # fmt: skip
    return raft_pb2.Commands(audit=[record]).SerializeToString()


def _spans_by_actor(items: Iterable[Submission]) -> dict[Actor, _Spans]:
    spans: dict[Actor, _Spans] = {}
    commands = payments = transfers = 0
    for item in items:
        shares = item.authors or ()
        if isinstance(shares, Actor):
            shares = [Share(shares, range(len(item.commands)), range(item.payment_count), range(item.transfer_count))]
        for share in shares:
            of_commands, of_payments, of_transfers = spans.setdefault(share.actor, ([], [], []))
            _extend(of_commands, commands, share.commands)
            _extend(of_payments, payments, share.payments)
            _extend(of_transfers, transfers, share.transfers)
        commands += len(item.commands)
        payments += item.payment_count
        transfers += item.transfer_count
    return spans


def _extend(bounds: list[int], base: int, offsets: range) -> None:
    if not offsets:
        return
    if bounds and bounds[-1] == base + offsets.start:
        bounds[-1] = base + offsets.stop
    else:
        bounds += base + offsets.start, base + offsets.stop
