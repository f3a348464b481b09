"""Implements group commit: all queued submissions, from all clients, go into the next log entry.

Use this only on the service's event loop. Entries are pipelined, so the next one fills while others are replicated. A
lone submission is proposed at once, and a thousand share one entry and one disk sync.

Committing an entry costs every node as much as tens of calls. Only two small entries are therefore in flight at a time.
When few of many recent callers are queued, they wait for the others for up to two commit times. Commits take longer on
a busy machine, so entries become fewer and larger there. Batches of operations, callback records and partner
progress also wait for the entry of the next payments, if many are on their way.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass
from itertools import chain, product

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.consensus.contract import Consensus, ProposalOutcome, ProposalStatus
from node.ledger.entry import BATCH_PAYMENTS_MAX, COMMANDS_BYTES_MAX, encode_entry
from node.ledger.history import CommandOutcome
from node.ledger.records import BATCH_TRANSFERS_MAX, PAYMENT, TRANSFER, Records, TransferFlag
from node.service import sources
from node.service.limits import (
    AWAITING_BYTES_MAX,
    CROWD_ENTRIES,
    CROWD_MIN,
    ENTRIES_IN_FLIGHT_MAX,
    LINGER_MAX_S,
    LINGER_MIN_S,
    LINGER_ROUNDS,
    OUTCOME_WAIT_S,
    PAYMENTS_AWAITED_MIN,
    PAYMENTS_AWAITED_S,
    QUEUED_COMMANDS_MAX,
    QUEUED_TRANSFERS_MAX,
    SMALL_ENTRIES_IN_FLIGHT_MAX,
    SMALL_ENTRY_MAX,
    TINY_ENTRY_MAX,
)
from node.service.rpc.audit import AuditWriter, Submission, authors_of, bytes_max
from node.service.rpc.encrypting import CommandEncryption, NewKey
from node.service.rpc.errors import InvalidRequestError, NotLeaderError, ServiceError, UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.revocations import Revocations
from node.storage.books.ledger_store import EntryResult
from node.storage.books.personal_data import ENVELOPE_BYTES_PER_KEY, with_keys

_LINKED = int(TransferFlag.LINKED)
_LAST_FLAGS_AT = 90 - TRANSFER.itemsize  # the offset of the last transfer's low flags byte, from the batch's end
_GROUP_BYTES = 20  # the most that a group adds to an entry
_ROUND_WEIGHT = 0.2  # the weight of the newest commit time in the moving average


@dataclass(frozen=True, slots=True)
class Applied:
    """The part of an applied entry's result that belongs to one submission."""

    position: int
    timestamp_ns: int
    commands: Sequence[CommandOutcome]
    replies: Records
    pin_tries: Sequence[int]
    first_payment: int = 0  # the offset of this submission's first payment within the entry


@dataclass(slots=True)
class _Item(Submission):
    written: list[bytes]  # the commands, encrypted and serialised
    command_bytes: int
    payments: bytes | bytearray
    future: asyncio.Future[Applied]
    admitted_at: float
    scored: bool
    model_version: int
    thresholds_version: int
    term: int | None
    new_keys: Sequence[NewKey] = ()
    groups: Sequence[tuple[int, int]] = ()
    rewrapped_keys: Sequence[tuple[bytes, bytes]] = ()
    revokes: Set[int] = frozenset()  # accounts; see revocations.py

    @property
    def scoring(self) -> tuple[bool, int, int] | None:
        """Whether the transfers were scored, with the model and thresholds versions. An entry has one such value.

        None means that the item fits any entry, because it has no transfers or only the legs of payments.
        """
        if self.payments or not self.transfers:
            return None
        return self.scored, self.model_version, self.thresholds_version

    @property
    def records(self) -> list[tuple[str, str]]:
        names = []
        for command in self.commands:
            if kind := (put := command.put_document).kind:
                names.append((kind, put.key))
            else:
                names.extend(product([command.put_documents.kind], command.put_documents.keys))
        return names

    @property
    def chain_is_open(self) -> bool:
        """Whether the last transfer is linked to the next one. No other caller's transfer may then follow it."""
        return bool(self.transfers and self.transfers[_LAST_FLAGS_AT] & _LINKED)


class Admission:
    """Queues submissions from all callers, and proposes them to Raft in shared log entries."""

    def __init__(
        self,
        consensus: Consensus,
        metrics: NodeMetrics,
        *,
        leader_address: Callable[[], str],
        time_ns: Callable[[], int] = sources.time_ns,
        shortage: Callable[[], str] = lambda: "its disk is nearly full",
        encryption: CommandEncryption | None = None,
    ) -> None:
        """`shortage` returns a phrase that says which storage is full, for error messages."""
        self._consensus = consensus
        self._metrics = metrics
        self._leader_address = leader_address
        self._time_ns, self._shortage = time_ns, shortage
        self._encryption = encryption
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_Item] = deque()
        self._proposed: dict[int, list[_Item]] = {}  # entries whose outcome is not known yet, by object identity
        self._queued_transfers = 0
        self._queued_commands = 0
        self._in_flight = self._callers_in_flight = 0
        self._pump_is_due = False
        self._lingering: asyncio.TimerHandle | None = None
        self._lingering_until_s = 0.0
        self._awaits_payments_until_s = 0.0  # 0 once anything urgent is queued
        self._round_s = 0.0  # the average time from proposing an entry to applying it
        self._callers: deque[int] = deque([0], CROWD_ENTRIES)  # the number of active callers at each recent entry
        self._audit = AuditWriter(lambda: self.ready_term)
        self.revocations = Revocations(lambda: [one.revokes for one in chain(*self._proposed.values(), self._waiting)])
        self.on_applied: Callable[[], None] = lambda: None  # called after each entry proposed here has been applied
        self.undecided_payments: Callable[[], int] = lambda: 0  # includes proposed and expected payments

    @property
    def queue_length(self) -> int:
        return self._queued_transfers + self._queued_commands

    @property
    def ready_term(self) -> int:
        """The current term if this node is the leader and has applied all earlier entries, otherwise 0."""
        status = self._consensus.status()
        return status.term if status.ready else 0

    @property
    def queues(self) -> dict[str, tuple[int, int]]:
        """The current and the maximum length of each queue."""
        return {
            "transfers": (self._queued_transfers, QUEUED_TRANSFERS_MAX),
            "commands": (self._queued_commands, QUEUED_COMMANDS_MAX),
        }

    def unapplied_transfers(self) -> list[tuple[Records, bool]]:
        """Return the payment legs and scored transfers that are queued or proposed, but not yet applied.

        Each array comes with a flag that is true for payment legs. Anything submitted now follows them in the log.
        """
        items = [*chain.from_iterable(self._proposed.values()), *self._waiting]
        return [
            (np.frombuffer(item.transfers, TRANSFER), bool(item.payments))
            for item in items
            if item.payments or item.scored
        ]

    def unapplied_commands(self) -> list[raft_pb2.Command]:
        """Return the commands that are queued or proposed, and whose outcome is not known yet."""
        return [command for item in chain(*self._proposed.values(), self._waiting) for command in item.commands]

    async def wait_for_commands(self, matches: Callable[[raft_pb2.Command], bool]) -> None:
        """Return once no unapplied command matches. Raises a ServiceError."""
        while any(map(matches, self.unapplied_commands())):
            await self.wait_for_earlier()

    async def wait_for_earlier(self) -> None:
        """Return once everything that was submitted so far is applied. Raises a ServiceError."""
        # An empty submission is applied after the others. In its own task, it gets no audit record.
        await asyncio.create_task(self.submit())

    async def submit(
        self,
        *,
        commands: Sequence[raft_pb2.Command] = (),
        payments: bytes | bytearray = b"",
        transfers: bytes = b"",
        groups: Sequence[tuple[int, int]] = (),
        rewrapped_keys: Sequence[tuple[bytes, bytes]] = (),
        revokes: Set[int] = frozenset(),
        scored: bool = False,
        model_version: int = 0,
        thresholds_version: int = 0,
        wait_s: float | None = OUTCOME_WAIT_S,
        term: int | None = None,
        may_wait: bool = False,
    ) -> Applied:
        """Queue a submission for the next log entry, and return its result once it has been applied.

        With `wait_s` None, this waits until Raft reports an outcome. `scored` means that the leader scored the
        transfers with this model and thresholds version. If `term` is given, the submission is proposed only while
        `ready_term` equals it. `groups` divides the submission into atomic groups, each with that number of commands
        and of transfers. `rewrapped_keys` replace stored customer keys, and must come with a command. `revokes` names
        accounts whose payments must be validated again after the commands, unless they are already submitted.
        With `may_wait`, a small submission waits up to PAYMENTS_AWAITED_S to share the entry of the next payments.

        Raises NotAppliedError, QueueFullError or UnknownOutcomeError, or InvalidRequestError if the commands are too
        large for one entry.
        """
        future: asyncio.Future[Applied] = self._loop.create_future()
        logged, new_keys = commands, list[NewKey]()
        if commands and self._encryption:
            # Until this node is ready, an earlier leader's entry can still bring another key with a new key's ID. The
            # engine applies entries meanwhile, so the term is read before the keys are looked up.
            ready_term = self.ready_term
            logged, new_keys = self._encryption.encrypted(commands)
            if new_keys and term is None:
                term = ready_term
        written = [command.SerializeToString() for command in logged]
        command_bytes = sum(map(len, written)) + 8 * len(written) + ENVELOPE_BYTES_PER_KEY * len(new_keys)
        command_bytes += _GROUP_BYTES * len(groups) + ENVELOPE_BYTES_PER_KEY * len(rewrapped_keys)
        if authors := authors_of(payments):
            command_bytes += bytes_max(authors)
        if command_bytes > COMMANDS_BYTES_MAX:
            counted = f"{command_bytes} with its audit record" if authors else command_bytes
            raise InvalidRequestError(
                f"commands: must be at most {COMMANDS_BYTES_MAX} bytes in one call, not {counted}"
            )
        n_payments, n_transfers = len(payments) // PAYMENT.itemsize, len(transfers) // TRANSFER.itemsize
        item = _Item(
            authors, commands, transfers, n_payments, n_transfers, written, command_bytes, payments, future,
            time.perf_counter(), scored, model_version, thresholds_version, term, new_keys, groups, rewrapped_keys,
        )  # fmt: skip
        self._enqueue(item, revokes, may_wait=may_wait)
        if wait_s is None:
            return await future
        limit = self._loop.call_later(wait_s, _give_up, future)
        try:
            return await future
        finally:
            limit.cancel()

    def _enqueue(self, item: _Item, revokes: Set[int], *, may_wait: bool) -> None:
        """Queue an item, and decide whether the queue may wait for payments. Raises QueueFullError."""
        if self._queued_transfers + item.transfer_count > QUEUED_TRANSFERS_MAX:
            raise self._metrics.queue_full("transfers", "the queue of this node is full; nothing was applied")
        if self._queued_commands + len(item.commands) > QUEUED_COMMANDS_MAX:
            raise self._metrics.queue_full("commands", "the queue of this node is full; nothing was applied")
        self._queued_transfers += item.transfer_count
        self._queued_commands += len(item.commands)
        if item.commands:
            item.revokes = self.revocations.note(item.commands, revokes)
        if not may_wait or item.revokes or item.command_bytes > AWAITING_BYTES_MAX:
            self._awaits_payments_until_s = 0.0
        elif not self._waiting:
            self._awaits_payments_until_s = self._loop.time() + PAYMENTS_AWAITED_S
        self._waiting.append(item)
        self.wake()

    def wake(self) -> None:
        """Propose what is queued, or set the time for that. Call this when `undecided_payments` has fallen."""
        if self._pump_is_due or not self._waiting or not self._may_propose():
            return
        if self._awaits_payments():
            self._linger(self._awaits_payments_until_s)
        elif self._awaits_more_callers():
            self._linger(self._loop.time() + min(max(self._round_s * LINGER_ROUNDS, LINGER_MIN_S), LINGER_MAX_S))
        else:
            self._pump_is_due = True
            self._loop.call_soon(self._pump)  # Wait one loop iteration, so that simultaneous calls share an entry.

    def _linger(self, until_s: float) -> None:
        if self._lingering is not None:
            if self._lingering_until_s <= until_s:
                return
            self._lingering.cancel()
        self._lingering, self._lingering_until_s = self._loop.call_at(until_s, self._pump), until_s

    def _pump(self) -> None:
        self._pump_is_due = False
        if self._lingering is not None:
            self._lingering.cancel()
            self._lingering = None
        while self._waiting and self._may_propose():
            items = self._gather()
            if items:
                self._propose(items)

    def _may_propose(self) -> bool:
        if self.queue_length > SMALL_ENTRY_MAX:
            return self._in_flight < ENTRIES_IN_FLIGHT_MAX
        return self._in_flight < (1 if self._awaits_more_callers() else SMALL_ENTRIES_IN_FLIGHT_MAX)

    def _awaits_payments(self) -> bool:
        if self._loop.time() >= self._awaits_payments_until_s:
            return False
        proposed = sum([item.payment_count for items in self._proposed.values() for item in items])
        return self.undecided_payments() - proposed >= PAYMENTS_AWAITED_MIN

    def _awaits_more_callers(self) -> bool:
        """Return whether to delay a tiny entry, because more callers were active recently and should soon return."""
        crowd = max(self._callers)
        return crowd >= CROWD_MIN and self.queue_length <= TINY_ENTRY_MAX and len(self._waiting) < crowd

    def _gather(self) -> list[_Item]:
        """Dequeue as many submissions as fit in one entry, dropping those whose callers have given up."""
        items: list[_Item] = []
        scoring: tuple[bool, int, int] | None = None
        transfers = payments = command_bytes = 0
        deferred = set[tuple[str, str]]()  # records that the ledger may write only after the transfers
        while self._waiting:
            item = self._waiting[0]
            transfers += item.transfer_count
            payments += item.payment_count
            command_bytes += item.command_bytes
            too_much = (
                transfers > BATCH_TRANSFERS_MAX or payments > BATCH_PAYMENTS_MAX or command_bytes > COMMANDS_BYTES_MAX
            )
            if items and (too_much or (scoring and item.scoring and scoring != item.scoring)):
                break
            if item.revokes and payments > item.payment_count:
                break  # An entry's commands are applied first, so this one would overtake the earlier payments.
            if deferred and not deferred.isdisjoint(item.records):
                break  # Likewise, this write would overtake an earlier group.
            self._waiting.popleft()
            self._queued_transfers -= item.transfer_count
            self._queued_commands -= len(item.commands)
            if item.term is not None and not 0 < item.term == self.ready_term and not item.future.done():
                item.future.set_exception(self.not_leader())
            if item.future.done():
                transfers -= item.transfer_count
                payments -= item.payment_count
                command_bytes -= item.command_bytes
                continue
            items.append(item)
            if item.groups and item.transfers and self._waiting:
                deferred.update(item.records)
            scoring = scoring or item.scoring
            if item.chain_is_open:
                break
        return items

    def _propose(self, items: list[_Item]) -> None:
        commands = [command for item in items for command in item.written]
        transfers = b"".join([item.transfers for item in items]) if len(items) > 1 else items[0].transfers
        scored, model, thresholds = next((item.scoring for item in items if item.scoring), (False, 0, 0))
        written = raft_pb2.WrittenCommands(commands=commands).SerializeToString() + _groups(items) if commands else b""
        written, stamp_ns = self._audit.add_records(items, written, self._time_ns())
        data = encode_entry(
            stamp_ns,
            commands=written,
            payments=_joined_payments(items),
            transfers=transfers,
            scored=scored,
            model_version=model,
            thresholds_version=thresholds,
        )
        if commands:
            new_keys = {key.key_id: key.wrapped for item in items for key in item.new_keys}
            data = with_keys(data, new_keys, dict(pair for item in items for pair in item.rewrapped_keys))
        proposed_at, proposed_s = time.perf_counter(), self._loop.time()
        self._in_flight += 1
        self._callers_in_flight += len(items)
        self._proposed[id(items)] = items
        self._callers.append(self._callers_in_flight + len(self._waiting))

        def on_engine_thread(outcome: ProposalOutcome) -> None:
            self._loop.call_soon_threadsafe(self._settle, items, outcome, proposed_at, proposed_s)

        self._consensus.propose(data, on_engine_thread)

    def _settle(self, items: list[_Item], outcome: ProposalOutcome, proposed_at: float, proposed_s: float) -> None:
        self._in_flight -= 1
        self._callers_in_flight -= len(items)
        del self._proposed[id(items)]
        self._audit.settled(items, is_applied=outcome.status is ProposalStatus.APPLIED)
        self._round_s += (self._loop.time() - proposed_s - self._round_s) * _ROUND_WEIGHT
        if outcome.status is ProposalStatus.APPLIED:
            self._set_results(items, outcome.result)  # type: ignore[arg-type]
            self.on_applied()
        else:
            for item in items:
                if not item.future.done():
                    item.future.set_exception(self._error(outcome.status))
        self.wake()
        self._loop.call_soon(self._observe, items, proposed_at, time.perf_counter())

    def _observe(self, items: list[_Item], proposed_at: float, settled_at: float) -> None:
        """Record an entry's metrics. This runs after the callers have resumed, so that it delays no response."""
        metrics = self._metrics
        metrics.batch_transfers.observe(sum([item.transfer_count for item in items]))
        metrics.stage_replicate.observe(settled_at - proposed_at)
        for item in items:
            metrics.stage_admit.observe(proposed_at - item.admitted_at)
            metrics.stage_total.observe(settled_at - item.admitted_at)

    def not_leader(self) -> NotLeaderError:
        return NotLeaderError("this node is not the leader; nothing was applied", self._leader_address())

    def _error(self, status: ProposalStatus) -> ServiceError:
        if status is ProposalStatus.REFUSED_QUEUE_FULL:
            text = "this node's log cannot accept more entries now; nothing was applied"
            return self._metrics.queue_full("log", text, self._leader_address())
        if status is ProposalStatus.REFUSED_NO_ROOM:
            text = f"this node is not accepting new work: {self._shortage()}; nothing was applied"
            return self._metrics.queue_full("storage", text, self._leader_address())
        if status is ProposalStatus.UNKNOWN:
            return UnknownOutcomeError("leadership was lost, so the outcome is unknown; retry with the same ID")
        return self.not_leader()

    @staticmethod
    def _set_results(items: list[_Item], result: EntryResult) -> None:
        command = transfer = payment = 0
        for item in items:
            commands, transfers, payments = len(item.commands), item.transfer_count, item.payment_count
            if not item.future.done():
                share = Applied(
                    result.position,
                    result.timestamp_ns,
                    result.commands[command : command + commands],
                    result.replies[transfer : transfer + transfers],
                    result.pin_tries[payment : payment + payments],
                    payment,
                )
                item.future.set_result(share)
            command, transfer, payment = command + commands, transfer + transfers, payment + payments


def _give_up(future: asyncio.Future[Applied]) -> None:
    if not future.done():
        future.set_exception(
            UnknownOutcomeError("the request timed out, so the outcome is unknown; retry with the same ID")
        )


def _groups(items: list[_Item]) -> bytes:
    """Return the part of the commands section that lists all submissions' groups.

    A lone write gets no group. Approved tiers depend on that, because the ledger refuses them inside one.
    """
    section, commands_before, transfers_before = raft_pb2.Commands(), 0, 0
    for item in items:
        command, transfer = commands_before, transfers_before
        for commands, transfers in item.groups:
            if commands and commands + transfers > 1:
                section.groups.add(
                    first_command=command, commands=commands, first_transfer=transfer, transfers=transfers
                )
            command, transfer = command + commands, transfer + transfers
        commands_before += len(item.commands)
        transfers_before += item.transfer_count
    return section.SerializeToString()


def _joined_payments(items: list[_Item]) -> bytes:
    """Concatenate all submissions' payment records, adjusting each first-leg offset to the joined transfers."""
    parts: list[bytes] = []
    base = 0
    for item in items:
        if item.payments:
            records = np.frombuffer(bytearray(item.payments), PAYMENT)
            records["first_transfer"] += base
            parts.append(records.tobytes())
        base += item.transfer_count
    return b"".join(parts)
