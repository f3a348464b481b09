"""Runs background jobs so that their own failures do not stop the node, and lets operators pause them.

A job only proposes log entries, so its failure leaves the ledger intact. If a stored record caused the failure and the
node stopped, every next leader would stop too. Damaged storage and a broken history do stop the node,
because another node's copy is sound.
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple, ParamSpec, TypeVar

from kibubu.admin.v1 import admin_pb2
from kibubu.raft.v1 import raft_pb2
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from node.ledger import generation, ruleset
from node.ledger.history import BrokenHistoryError
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.tiers import DAY_S, NS
from node.payments.document_rules import parse_toml
from node.payments.tariff_changes import Changes
from node.service import background, sources
from node.service.rpc.errors import NotAppliedError, ServiceError
from node.service.settings.documents import DocumentChanges
from node.storage.archive.catalog import ArchiveError
from node.storage.books.ledger_store import LedgerStore
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
KIND = "job"  # the configuration document that pauses the job which its key names
PAUSABLE = {"callbacks"}  # Products add their jobs when they are installed.
PAUSED_BY_RESTORE: dict[str, str] = {}  # by job: the kind of setting that puts it in use
RESTART_S, SET_ASIDE_S = 10.0, 300.0
SET_ASIDE_MAX, ITEMS_SHOWN_MAX = 10_000, 20
P = ParamSpec("P")
T = TypeVar("T")


class Job(NamedTuple):
    """A step that is repeated for the life of the node, and the approximate time between two steps."""

    poll: Callable[[], Awaitable[object]]
    poll_s: float
    polls_while_paused: bool = False  # The step itself leaves out what a pause stops.


class JobState:
    """One job's replicated pause, and its failures on this node."""

    def __init__(self, store: LedgerStore, name: str) -> None:
        self.name, self.failures, self._last_error = name, 0, ""
        self._store, self._seen, self._was_paused = store, (-1, -1, -1), False
        self._retry_at: dict[str, float] = {}  # by item, oldest first
        self.due_ns: dict[str, int] = {}  # of a daily job, by currency: when its first unfinished run should start
        self.step_began_s: float | None = None  # of the step in progress, including its failed attempts

    def is_paused(self) -> bool:
        store = self._store
        time_ns = store.last_timestamp_ns if store.rules < ATOMIC_GROUPS else 0  # See `needs_recovery`.
        if self._seen != (seen := (store.kind_version(KIND), store.kind_version(generation.KIND), time_ns)):
            self._seen, self._was_paused = seen, _is_paused_in(store, self.name)
        return self._was_paused

    def require_running(self) -> None:
        """End a long step early, as a change of leader would. Raises NotAppliedError."""
        if self.is_paused():
            raise NotAppliedError(f"the job {self.name} is paused")

    def attempt(self, item: str, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
        """Return the result of one item's work, or None if the item has failed in the last SET_ASIDE_S seconds."""
        if self._retry_at and self._retry_at.get(item, 0.0) > sources.monotonic():
            return None
        try:
            return work(*args, **kwargs)
        except Exception as error:
            self.set_aside(item, error)
            return None

    def set_aside(self, item: str, error: Exception) -> None:
        """Report an item's failure. The error is raised again if it is not the item's fault."""
        if isinstance(error, ServiceError):
            raise error
        self.report(f"set {item} aside", error)
        self._retry_at.pop(item, None)
        self._retry_at[item] = sources.monotonic() + SET_ASIDE_S
        if len(self._retry_at) > SET_ASIDE_MAX:
            del self._retry_at[next(iter(self._retry_at))]

    async def run(self, build: Callable[[], Job | None]) -> None:
        """Run the job until cancelled. After a failure `build` is called again, so that it can start afresh."""

        async def repeat() -> None:
            self.step_began_s = self.step_began_s or sources.monotonic()
            job = build()
            while job is not None:
                if job.polls_while_paused or not self.is_paused():
                    await job.poll()
                self.step_began_s = None
                await background.pause(job.poll_s)
                self.step_began_s = sources.monotonic()
            self.step_began_s = None

        await self.restart(repeat)

    async def restart(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run work that has its own loop, and start it again after each failure."""
        while True:
            try:
                return await work()
            except Exception as error:
                self.report("failed and will restart", error)
            await asyncio.sleep(RESTART_S)

    def count_failure(self, error: Exception) -> None:
        self.failures, self._last_error = self.failures + 1, type(error).__name__

    def described(self) -> admin_pb2.Job:
        now = sources.monotonic()
        items = [item for item, retry_at in self._retry_at.items() if retry_at > now]
        return admin_pb2.Job(
            name=self.name, can_pause=self.name in PAUSABLE, is_paused=self.is_paused(), failures=self.failures,
            last_error=self._last_error, set_aside=items[:ITEMS_SHOWN_MAX],
        )  # fmt: skip

    def report(self, what: str, error: Exception) -> None:
        """Log the error's traceback but not its message, which may quote personal data. Raise storage failures."""
        if isinstance(error, (*STORAGE_FAILURES, BrokenHistoryError)) and not isinstance(error, ArchiveError):
            raise error
        self.count_failure(error)
        where = "".join(traceback.format_tb(error.__traceback__))
        _log.error("the job %s %s: %s\n%s", self.name, what, self._last_error, where)


class Jobs:
    """The states of a node's jobs by name, and their metrics. Get it with `view.cached(Jobs)`."""

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._states = store, dict[str, JobState]()

    def __getitem__(self, name: str) -> JobState:
        if name not in self._states:
            self._states[name] = JobState(self._store, name)
        return self._states[name]

    def described(self) -> list[admin_pb2.Job]:
        return [self._states[name].described() for name in sorted(self._states)]

    def collect(self) -> Iterator[Metric]:
        failures = CounterMetricFamily(
            "kibubu_job_failures", "Failures of a background job or of one of its items", labels=["name"]
        )
        paused = GaugeMetricFamily("kibubu_job_paused", "1 while an operator has paused a job", labels=["name"])
        due = GaugeMetricFamily(
            "kibubu_job_due_timestamp_seconds",
            "When a daily job's first unfinished run should start, as this node last saw it as the leader",
            labels=["name", "currency"],
        )
        step = GaugeMetricFamily(
            "kibubu_job_step_seconds", "How long a job has been trying to finish its current step", labels=["name"]
        )
        for state in [*self._states.values()]:  # This runs in another thread, so it leaves `is_paused`'s cache alone.
            failures.add_metric([state.name], state.failures)
            paused.add_metric([state.name], state.name in PAUSABLE and _is_paused_in(self._store, state.name))
            began_s = state.step_began_s
            step.add_metric([state.name], 0 if began_s is None else sources.monotonic() - began_s)
            for currency, due_ns in state.due_ns.copy().items():
                due.add_metric([state.name, currency], due_ns / 1e9)
        yield from (failures, paused, due, step)


def needs_recovery(store: LedgerStore, restore: generation.Generation) -> bool:
    """Return False if release 0.3.0 or earlier ran for a day after this restore. An upgrade must pause nothing then."""
    versions = store.document_versions(ruleset.KIND, ruleset.KEY)
    upgrades_ns = (one.timestamp_ns for one in versions if ruleset.parse_version(one.body) >= ATOMIC_GROUPS)
    return min(upgrades_ns, default=store.last_timestamp_ns) < (restore.restored_at_s + DAY_S) * NS


def _is_paused_in(store: LedgerStore, job: str) -> bool:
    """A restore pauses some jobs until an operator resumes them, because it revives what was cancelled or done."""
    document = store.document(KIND, job)
    restore = store.document(generation.KIND, generation.KEY) if job in PAUSED_BY_RESTORE else None
    if restore is not None and (document is None or document.position < restore.position):
        kind = PAUSED_BY_RESTORE[job]
        firsts = (store.document_versions(kind, one.key, 2, 1)[0] for one in store.documents(kind))
        was_in_use = any(one.position < restore.position for one in firsts)
        if was_in_use and needs_recovery(store, generation.generation_in(restore.body)):
            return True
    return document is not None and _is_paused(document.body)


def _is_paused(body: bytes) -> bool:
    table = parse_toml(body)
    if table.keys() != {"paused"} or not isinstance(table["paused"], bool):
        raise ValueError("paused: must be true or false, and must be the only field")
    return table["paused"]


def check_document(key: str, body: bytes) -> str:
    if key not in PAUSABLE:
        raise ValueError(f"key: must be a job that can be paused: {', '.join(sorted(PAUSABLE))}")
    _is_paused(body)
    return key


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    if present.store.accounts_total and present.store.rules < ATOMIC_GROUPS:
        raise ValueError("kind: some node still runs an older release, which cannot pause jobs; upgrade it first")
    return present.of_table(put)
