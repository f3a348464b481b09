"""Generates load from concurrent callers, each with one call open, and records their results in a `Tally`.

Calls are scheduled closed-loop or open-loop. Transfers are packed in NumPy blocks, at well under a microsecond each.
"""

from __future__ import annotations

import asyncio
import random
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Self

import numpy as np

from cluster.bench.workloads import JOINED_BATCH_MAX, Workload
from cluster.harness.customers import payment_request
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client import Client, KibubuError
from kibubu_client.records import HELD_FOR_REVIEW, REFUSED_BY_FRAUD_CHECK, REPLY, TRANSFER, Records, replies_from_bytes
from kibubu_shared.admin.vocabulary import CODE_BENCH, CODE_PRINCIPAL, LEDGER_KES

BLOCK_TRANSFERS = 4_096  # Transfers built at a time, unless one batch is larger.
AMOUNT_MINOR = 1
PEOPLES_MEDIAN_MINOR = 1_500  # KES 15
PEOPLES_SPREAD = 0.6  # standard deviation of the logarithm
PEOPLES_MINOR_MAX = 1_000_000

STEP_BITS = 7  # 128 steps for each doubling
MICROSECONDS_MAX = 1 << 36  # 19 hours; longer latencies count as this.
_STEPS = 1 << STEP_BITS
BUCKETS = (36 - STEP_BITS + 1) * _STEPS + 1

Send = tuple[str, str] | tuple[str, str, int]  # The payer, the payee, and the amount if it is not the usual one.
Call = Callable[[Counter[str]], Awaitable[int]]  # Returns the number of successes, and counts other results by name.


class ArrivalSchedule:
    """Schedules calls for `seconds` from now: at random at `per_second` if given, and otherwise back to back.

    A closed-loop caller waits for each answer before it calls again, so a stall affects only a few calls and no
    percentile shows it. Real people do not wait for each other. In an open-loop load, calls fall due at random times
    whatever the cluster does, and each latency is measured from the due time.
    """

    def __init__(self, seconds: float, per_second: float = 0.0) -> None:
        self._per_second = per_second
        self._due_s = time.perf_counter()
        self.end_s = self._due_s + seconds

    def next_due_s(self) -> float | None:
        """Return the next call's due time, or None when the run is over. A past time means that no caller was free."""
        if self._per_second:
            self._due_s += random.expovariate(self._per_second)
        else:
            self._due_s = time.perf_counter()
        return self._due_s if self._due_s < self.end_s else None

    async def turn(self) -> float | None:
        """Wait until the next call is due, and return its due time, or None when the run is over."""
        due_s = self.next_due_s()
        if due_s is None or not self._per_second or (early_s := due_s - time.perf_counter()) <= 0:
            return due_s
        await asyncio.sleep(early_s)
        return min(due_s, time.perf_counter())  # Timers have millisecond resolution and may fire early.

    @property
    def behind_s(self) -> float:
        """How long the next call has waited for a free caller. It stays near 0 while the load keeps its rate."""
        return max(time.perf_counter() - self._due_s, 0.0) if self._per_second else 0.0

    def counts(self, answered_s: float) -> bool:
        """Return whether an answer at this time counts for this run. In an open-loop run, every answer counts."""
        return bool(self._per_second) or answered_s <= self.end_s


class TransferFeed:
    """An endless source of packed transfer batches. Raises ValueError if there are fewer than two accounts.

    IDs are new and increasing, and the two accounts are random and different. Transfers that will be scored for fraud
    have small amounts in whole shillings: every account is minutes old and pays several times a second, so a good model
    would hold most larger amounts. population.py sends realistic amounts.
    """

    def __init__(
        self, accounts: list[int], batch: int, *, seed: int = 1, ids: IdSource | None = None, scored: bool = False,
        pack: Callable[[Records], bytes] = np.ndarray.tobytes,
    ) -> None:  # fmt: skip
        """Create the feed. `pack` can convert the records into another database's format, of the same size."""
        if len(accounts) < 2:
            raise ValueError(f"accounts: at least two, is {len(accounts)}")
        self._accounts = np.array(accounts, dtype=np.uint64)
        self._rng = np.random.default_rng(seed)
        self._pack = pack
        self._ids = ids or IdSource()
        self._bytes = batch * TRANSFER.itemsize
        count = batch * max(1, BLOCK_TRANSFERS // batch)
        code = CODE_PRINCIPAL if scored else CODE_BENCH
        self._form = template(count, amount_minor=AMOUNT_MINOR, ledger=LEDGER_KES, code=code)
        if scored:
            shillings = self._rng.lognormal(np.log(PEOPLES_MEDIAN_MINOR / 100), PEOPLES_SPREAD, count)
            self._form["amount_minor"] = np.clip(np.ceil(shillings) * 100, 100, PEOPLES_MINOR_MAX)
        self._block = b""
        self._at = 0

    def take(self) -> bytes:
        """Return the next batch."""
        if self._at >= len(self._block):
            self._block, self._at = self._pack(self._next_block()), 0
        at = self._at
        self._at = end = at + self._bytes
        return self._block[at:end]

    def _next_block(self) -> Records:
        count, many = len(self._form), len(self._accounts)
        at = self._rng.integers(0, many, count)
        other = (at + self._rng.integers(1, many, count)) % many
        return fresh_batch(self._form, self._ids, self._accounts[at], self._accounts[other])


def bucket_of(us: int) -> int:
    shift = max(us.bit_length() - STEP_BITS - 1, 0)
    return (shift << STEP_BITS) + (us >> shift)


def highest_us(bucket: int) -> int:
    """Return the largest value that this bucket counts."""
    if bucket < 2 * _STEPS:
        return bucket
    shift = (bucket >> STEP_BITS) - 1
    return ((bucket - (shift << STEP_BITS) + 1) << shift) - 1


class Histogram:
    """Counts latencies in a fixed number of buckets, so that memory does not grow with the length of a run.

    The layout is that of HdrHistogram: linear below 256 us, then 128 steps per doubling. A quantile is at most 1/128
    too high.
    """

    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        self.counts = [0] * BUCKETS
        self.total = 0

    def record(self, seconds: float) -> None:
        us = int(seconds * 1e6)
        shift = us.bit_length() - 8  # `bucket_of`, inlined because this runs for every call.
        self.counts[us if shift <= 0 else (shift << 7) + (us >> shift) if us < MICROSECONDS_MAX else -1] += 1
        self.total += 1

    def add_counts(self, counts: Iterable[tuple[int, int]]) -> None:
        """Add the (bucket, count) pairs of another process's histogram."""
        for bucket, count in counts:
            self.counts[bucket] += count
            self.total += count

    def quantile_ms(self, share: float) -> float:
        """Return the latency that this share of the calls did not exceed, or 0 if there were no calls."""
        wanted, seen = share * self.total, 0
        for bucket, count in self.nonzero():
            seen += count
            if seen >= wanted:
                return highest_us(bucket) / 1_000
        return 0.0

    def nonzero(self) -> Iterator[tuple[int, int]]:
        return ((bucket, count) for bucket, count in enumerate(self.counts) if count)


@dataclass(slots=True)
class Tally:
    """The results of one run. `done` counts successful operations, and `others` counts all other answers by name."""

    done: int = 0
    others: Counter[str] = field(default_factory=Counter)
    latencies: Histogram = field(default_factory=Histogram)  # As seen by the caller.
    silence_s: float = 0.0  # The longest stall: time without any answer.
    # The time of the last answer, or of the start.
    answered_s: float = field(default_factory=lambda: time.perf_counter())

    def note_answer(self, due_s: float) -> float:
        """Record an answer's latency, and return the current time."""
        now_s = time.perf_counter()
        self.latencies.record(now_s - due_s)
        self.silence_s, self.answered_s = max(self.silence_s, now_s - self.answered_s), now_s
        return now_s

    def note_failure(self, name: str, due_s: float) -> None:
        """Record a failed call. Its latency counts, but it does not end a stall."""
        now_s = time.perf_counter()
        self.others[name] += 1
        self.latencies.record(now_s - due_s)
        self.silence_s = max(self.silence_s, now_s - self.answered_s)

    def add(self, later: Tally) -> None:
        """Add the results of the run that followed this one."""
        self.done += later.done
        self.others.update(later.others)
        self.latencies.add_counts(later.latencies.nonzero())
        self.silence_s = max(self.silence_s, later.silence_s)


class Load(ABC):
    """A load generator. As a context manager, it closes its connections and processes after the block."""

    @abstractmethod
    async def run(self, seconds: float) -> Tally:
        """Run the load for this long. Calls still open at the end are awaited, and their latency counts."""

    async def close(self) -> None:  # noqa: B027 - most loads hold nothing between runs
        """Release whatever the load holds between runs."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


@dataclass
class CallLoad(Load):
    """Runs callers in this process: open-loop if `per_second` is set, and otherwise back to back."""

    call: Call
    clients: int
    per_second: float = 0.0

    async def run(self, seconds: float) -> Tally:
        return await self.follow(ArrivalSchedule(seconds, self.per_second))

    async def follow(self, schedule: ArrivalSchedule) -> Tally:
        tally = Tally()
        await asyncio.gather(*(self._caller(tally, schedule) for _ in range(self.clients)))
        return tally

    async def _caller(self, tally: Tally, schedule: ArrivalSchedule) -> None:
        while (due_s := await schedule.turn()) is not None:
            try:
                done = await self.call(tally.others)
            except KibubuError as error:  # refused, or unanswered until its deadline
                tally.note_failure(type(error).__name__, due_s)
                continue
            if schedule.counts(tally.note_answer(due_s)):
                tally.done += done


def transfer_call(client: Client, setting: Workload, feed: TransferFeed) -> Call:
    """Return a call that sends one batch.

    Small batches share an RPC with other callers. Held transfers count as done.
    """
    send = client.transfer if setting.batch <= JOINED_BATCH_MAX else client.create_transfers
    size, every_ok = REPLY.itemsize, bytes(setting.batch)

    async def call(others: Counter[str]) -> int:
        replies = (await send(feed.take())).tobytes()
        if replies[0::size] == every_ok == replies[1::size]:
            return setting.batch
        statuses = replies_from_bytes(replies)["status"]
        held, by_fraud = (int(np.count_nonzero(statuses == one)) for one in (HELD_FOR_REVIEW, REFUSED_BY_FRAUD_CHECK))
        refused = int(np.count_nonzero(statuses)) - held - by_fraud
        for name, count in (("held (done)", held), ("refused by fraud check", by_fraud), ("refused", refused)):
            if count:
                others[name] += count
        return setting.batch - refused - by_fraud

    return call


class Payers:
    """Rotates through the customers, each paying the one seven places before, so that nobody pays twice at once."""

    def __init__(self, msisdns: list[str]) -> None:
        self._msisdns = msisdns
        self._at = 0

    def take(self) -> tuple[str, str]:
        """Return the next payer and payee."""
        at = self._at
        self._at = (at + 1) % len(self._msisdns)
        return self._msisdns[at], self._msisdns[at - 7]


def payment_call(client: Client, take: Callable[[], Send], *, scored: bool = True) -> Call:
    """Return a call that makes the next payment that `take` returns.

    A held payment counts as done, because its money is reserved and the payer has an answer. With `scored`, only
    payments that a model has scored count.
    """
    done_names = frozenset({"ok", "held_for_review"})

    async def call(others: Counter[str]) -> int:
        outcome = await client.pay(payment_request(*take()))
        name = outcome.status_name
        if (outcome.model_version or not scored) and name in done_names:
            if name != "ok":
                others[f"{name} (done)"] += 1
            return 1
        others[name if outcome.model_version else f"{name} unscored"] += 1
        return 0

    return call
