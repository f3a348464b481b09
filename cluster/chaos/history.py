"""Records every request and answer of a chaos run, and which faults were injected and when.

The history is the only state that traffic and validation share.

All clients run in one process, so one monotonic clock times everything. An unanswered request stays open permanently,
because it may take effect at any later time.
"""

from __future__ import annotations

import asyncio
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from kibubu.ledger.v1 import ledger_pb2

from cluster.chaos.checker.records import CONTENT, NEVER_NS, OPERATION, READ, RESULT, Outcome, Records
from kibubu_client import InvalidRequestError, KibubuError, NotAppliedError
from kibubu_client.records import DUPLICATE

OPERATIONS_MAX = 20_000_000  # some 2.6 GB: more than a day of ordinary chaos


class Activity(ABC):
    """A part of the load, or a check, that runs beside the faults until it is stopped."""

    def __init__(self) -> None:
        self._stopping = asyncio.Event()

    @abstractmethod
    async def run(self) -> None: ...

    def stop(self) -> None:
        self._stopping.set()

    async def pause(self, seconds: float) -> None:
        """Wait for this long, or until the activity is stopped."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), seconds)


def outcome_of(error: KibubuError) -> Outcome:
    """Return what a call's error says about its effect."""
    return Outcome.NOT_APPLIED if isinstance(error, NotAppliedError | InvalidRequestError) else Outcome.UNKNOWN


class HistoryFullError(Exception):
    """The run is too long to be checked as one history."""


class History:
    """The operations and reads so far. Traffic appends from its event loop, and other threads read the count."""

    def __init__(self) -> None:
        self._batches: list[Records] = []
        self._reads: list[tuple[int, ...]] = []
        self._lock = threading.Lock()
        self.count = 0

    def begin(self, batch: Records) -> Records:
        """Record an attempt before it is sent, and return its rows, to pass back together with the answer."""
        rows = operations_of(batch)
        rows["invoked_ns"] = time.monotonic_ns()
        rows["outcome"], rows["completed_ns"] = Outcome.UNKNOWN, NEVER_NS
        with self._lock:
            if self.count + len(rows) > OPERATIONS_MAX:
                raise HistoryFullError(f"a history has at most {OPERATIONS_MAX:,} operations")
            self._batches.append(rows)
            self.count += len(rows)
        return rows

    def acknowledged(self, rows: Records, replies: Records) -> None:
        for name in RESULT:
            rows[name] = replies[name]
        rows["term"], rows["repeated"] = replies["term"], replies["flags"] & DUPLICATE
        rows["completed_ns"] = time.monotonic_ns()
        rows["outcome"] = Outcome.ACKNOWLEDGED

    def surely_not(self, rows: Records) -> None:
        rows["completed_ns"] = time.monotonic_ns()
        rows["outcome"] = Outcome.NOT_APPLIED

    def read(self, invoked_ns: int, answer: ledger_pb2.LookupAccountsResponse) -> None:
        completed_ns = time.monotonic_ns()
        for one in answer.accounts:
            state = one.balance_minor, one.available_minor, one.last_position
            self._reads.append(
                (one.account_number, answer.as_of_position, *state, answer.term, invoked_ns, completed_ns)
            )

    def operations(self) -> Records:
        with self._lock:
            return np.concatenate(self._batches) if self._batches else np.zeros(0, OPERATION)

    def reads(self) -> Records:
        return np.array(self._reads, READ)


def operations_of(batch: Records) -> Records:
    """Return unanswered operation rows for these packed transfers."""
    rows = np.zeros(len(batch), OPERATION)
    for name in ("id_hi", "id_lo", *CONTENT):
        rows[name] = batch[name]
    return rows


def numbers_of(records: Records) -> list[int]:
    """Return the records' IDs as 128-bit integers."""
    columns: Sequence[Any] = (records["id_hi"].tolist(), records["id_lo"].tolist())
    return [high << 64 | low for high, low in zip(*columns, strict=True)]


@dataclass(slots=True)
class Event:
    """One injected fault. It ended at `healed_ns`, and every node served again at `recovered_ns`."""

    fault: str
    target: str
    started_ns: int
    healed_ns: int = 0
    recovered_ns: int = 0
    leader_changes: int = 0
    notes: dict[str, float] = field(default_factory=dict)  # Extra measurements specific to this fault.
