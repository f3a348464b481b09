"""This module runs work that takes too long for a request, and stores its progress for all consoles.

Each job runs in a thread and under a key.

A job that changes something is shared: all consoles show it, and one runs it. It ends with its console's process.
Those that move money can be started again, and resume where they stopped. A job that only computes a result is a cache,
which each console keeps for itself.
"""

from __future__ import annotations

import contextvars
import logging
import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec
import sqlalchemy as sa
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.message import Message
from sqlalchemy.exc import SQLAlchemyError

from console.database.columns import upsert
from console.database.engine import now_ms
from console.database.tables.access import jobs
from console.errors import RefusedError
from console.languages import N_, Sentence
from console.limits import JOB_KEPT_S, JOB_REPORT_S, JOB_SILENCE_S, JOB_WAIT_S, JOBS_MAX, JOBS_RUNNING_MAX
from console.records import Records
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.batches import BatchStoppedError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.nodes.services import ClusterError
from kibubu_shared.tables.problems import TableError

_LINES_KEPT = 20
_Thread = partial(threading.Thread, daemon=True, name="kibubu-job")
_FAILED = N_(
    "The task failed with an internal error and may be partly done. Check the result before you try again. "
    "The console's log has the details."
)
_INTERRUPTED = N_("The task was interrupted, because its console stopped. It is safe to start it again.")
_log = logging.getLogger("kibubu.console")


class Progress(msgspec.Struct):
    """A shared job as the database stores it."""

    began_s: float
    is_running: bool = True
    done: int = 0
    total: int = 0
    lines: list[str] = []
    problem: Sentence | str = ""
    has_result: bool = False
    result_type: str = ""  # the full name of the protobuf message in `result`
    result: bytes = b""


@dataclass(slots=True, eq=False)
class Job:
    began_s: float = field(default_factory=time.time)
    done: int = 0
    total: int = 0
    lines: list[str] = field(default_factory=list)
    problem: Sentence | str = ""
    result: Any = None
    run: str = ""  # identifies this run of a shared job
    ended: threading.Event = field(default_factory=threading.Event)

    @property
    def is_running(self) -> bool:
        return not self.ended.is_set()

    def snapshot(self) -> Job:
        """Return the job's current state, so that a page shows either its progress or its result."""
        return Job(self.began_s, self.done, self.total, [*self.lines]) if self.is_running else self

    def encoded(self, *, is_running: bool) -> bytes:
        lines, result = self.lines[-_LINES_KEPT:], self.result
        progress = Progress(self.began_s, is_running, self.done, self.total, lines, self.problem, result is not None)
        if isinstance(result, Message):
            progress.result_type, progress.result = result.DESCRIPTOR.full_name, result.SerializeToString()
        return msgspec.json.encode(progress, enc_hook=str)

    @classmethod
    def decoded(cls, encoded: bytes, run: str) -> Job:
        """Return a snapshot of a stored job. A result that is not a protobuf message becomes True."""
        stored = msgspec.json.decode(encoded, type=Progress)
        job = cls(stored.began_s, stored.done, stored.total, stored.lines, stored.problem, run=run)
        job.result = stored.has_result or None
        if stored.result_type:
            descriptor = descriptor_pool.Default().FindMessageTypeByName(stored.result_type)
            job.result = message_factory.GetMessageClass(descriptor).FromString(stored.result)
        if not stored.is_running:
            job.ended.set()
        return job


Work = Callable[[Caller, Job], Any]


class Jobs:
    def __init__(self, records: Records) -> None:
        self._records = records
        self._jobs: dict[str, Job] = {}
        self._lock = threading.Lock()

    def find(self, key: str) -> Job | None:
        own = self._jobs.get(key)
        if own is not None and (own.is_running or not own.run):
            return own
        stored = self._stored(key)
        return own if own is not None and stored is not None and own.run == stored.run else stored

    def snapshot(self, key: str) -> Job | None:
        return job.snapshot() if (job := self.find(key)) else None

    def forget(self, key: str) -> None:
        """Remove a finished job. A running job stays, or it could be started twice."""
        with self._lock:
            if key in self._jobs and not self._jobs[key].is_running:
                del self._jobs[key]
            with self._records.transaction("jobs") as db:
                if (stored := self._stored(key)) is not None and not stored.is_running:
                    db.execute(jobs.delete().where(jobs.c.key == key))

    def start(self, key: str, connect: Callable[[], Caller], work: Work, *, fresh_s: float = 0.0) -> Job:
        """Start a job, unless one with this key is running. Wait briefly for it to finish, and return it.

        With `fresh_s`, the job is a cache: one that started within that time and did not fail is returned instead.
        """
        with self._lock:
            job = self._jobs.get(key)
            is_fresh = job is not None and not job.problem and 0 <= time.time() - job.began_s < fresh_s
            if job is None or not (job.is_running or is_fresh):
                caller, job = self._with_room(key, connect), Job()
                while not (fresh_s or job.run):
                    if not self._claim(key, job) and (other := self.find(key)) is not None:
                        return other
                self._jobs[key] = job
                run = contextvars.copy_context().run  # the job inherits the audit reason from its form
                _Thread(target=run, args=(self._run, key, job, caller, work)).start()
                if job.run:
                    _Thread(target=self._keep_reporting, args=(key, job)).start()
        job.ended.wait(JOB_WAIT_S)
        return job

    def _stored(self, key: str) -> Job | None:
        """Return a shared job's latest run. A run whose console is silent counts as failed."""
        with self._records.reading() as db:
            is_silent = jobs.c.renewed_ms < now_ms(db) - int(JOB_SILENCE_S * 1_000)
            row = db.execute(sa.select(jobs, is_silent.label("is_silent")).where(jobs.c.key == key)).first()
        if row is None:
            return None
        job = Job.decoded(row.progress, row.run)
        if row.is_running and row.is_silent:
            job.problem = Sentence(_INTERRUPTED)
            job.ended.set()
        return job

    def _claim(self, key: str, job: Job) -> bool:
        """Store the job as a new run. Returns False if a console is running a job with this key."""
        with self._records.transaction("jobs") as db:
            if (stored := self._stored(key)) is not None and stored.is_running:
                return False
            db.execute(jobs.delete().where(jobs.c.renewed_ms < now_ms(db) - int(JOB_KEPT_S * 1_000)))
            job.run = secrets.token_hex(16)
            upsert(db, jobs, {"key": key, "run": job.run, "is_running": True, "renewed_ms": 0, "progress": b""})
            self._store(key, job, is_running=True)
        return True

    def _store(self, key: str, job: Job, *, is_running: bool) -> None:
        """Store a run's progress, unless the run has ended or a later run has replaced it."""
        progress = job.encoded(is_running=is_running)
        with self._records.transaction() as db:
            own = jobs.update().where(jobs.c.key == key, jobs.c.run == job.run, jobs.c.is_running)
            db.execute(own.values(is_running=is_running, renewed_ms=now_ms(db), progress=progress))

    def _report(self, key: str, job: Job, *, is_running: bool) -> None:
        try:
            self._store(key, job, is_running=is_running)
        except SQLAlchemyError as error:
            _log.warning("the progress of a job cannot be stored: %s", error)

    def _with_room(self, key: str, connect: Callable[[], Caller]) -> Caller:
        ended = [other for other, job in self._jobs.items() if not job.is_running]
        if len(self._jobs) - len(ended) >= JOBS_RUNNING_MAX:
            raise RefusedError(
                N_("The console is busy with other tasks, so this one was not started. Try again in a minute."),
                status=503,
            )
        caller = connect()  # connect first, so that no job is removed if this fails
        if self._jobs.pop(key, None) is None and len(self._jobs) >= JOBS_MAX:
            del self._jobs[ended[0]]
        return caller

    def _keep_reporting(self, key: str, job: Job) -> None:
        while not job.ended.wait(JOB_REPORT_S):
            self._report(key, job, is_running=True)

    def _run(self, key: str, job: Job, caller: Caller, work: Work) -> None:
        try:
            with caller:
                job.result = work(caller, job)
        except RefusedError as error:
            job.problem = error.sentence
        except (KibubuError, ClusterError, BatchStoppedError, TableError) as error:
            job.problem = str(error) or type(error).__name__  # an empty problem would count as success
        except Exception:
            _log.exception("a job failed")
            job.problem = Sentence(_FAILED)
        try:
            if job.run:
                self._report(key, job, is_running=False)
        finally:
            job.ended.set()
