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
_INTERRUPTED = N_("The task was interrupted, because its console stopped. It is safe to start it again.")


class Progress(msgspec.Struct):
    began_s: float
    is_running: bool = True
    done: int = 0
    total: int = 0
    lines: list[str] = []
    problem: Sentence | str = ""
    has_result: bool = False
    result_type: str = ""  # the full name of the protobuf message in `result`
    result: bytes = b""

    def set_result(self, result: object) -> None:
        self.has_result = result is not None
        if isinstance(result, Message):
            self.result_type, self.result = result.DESCRIPTOR.full_name, result.SerializeToString()

    def get_result(self) -> Any:
        """Return the result if it is a protobuf message, and otherwise True, or None if there is no result."""
        if not self.result_type:
            return self.has_result or None
        descriptor = descriptor_pool.Default().FindMessageTypeByName(self.result_type)
        return message_factory.GetMessageClass(descriptor).FromString(self.result)


class SharedJobs:
    def __init__(self, records: Records) -> None:
        self._records = records

    def find(self, key: str) -> tuple[str, Progress] | None:
        """Return the ID of a job's latest run, and its progress. A run whose console is silent counts as failed."""
        with self._records.reading() as db:
            is_silent = jobs.c.renewed_ms < now_ms(db) - int(JOB_SILENCE_S * 1_000)
            row = db.execute(sa.select(jobs, is_silent.label("is_silent")).where(jobs.c.key == key)).first()
        if row is None:
            return None
        progress = msgspec.json.decode(row.progress, type=Progress)
        if row.is_running and row.is_silent:
            progress.is_running, progress.problem = False, Sentence(_INTERRUPTED)
        return row.run, progress

    def claim(self, key: str, progress: Progress) -> str:
        """Return the ID of a new run, or "" if a console is running this job."""
        with self._records.transaction("jobs") as db:
            if (found := self.find(key)) is not None and found[1].is_running:
                return ""
            db.execute(jobs.delete().where(jobs.c.renewed_ms < now_ms(db) - int(JOB_KEPT_S * 1_000)))
            run = secrets.token_hex(16)
            upsert(db, jobs, {"key": key, "run": run, "is_running": True, "renewed_ms": 0, "progress": b""})
            self.report(key, run, progress)
        return run

    def report(self, key: str, run: str, progress: Progress) -> None:
        """Store a run's progress, unless the run has ended or a later run has replaced it."""
        progress.lines = progress.lines[-_LINES_KEPT:]
        with self._records.transaction() as db:
            encoded = msgspec.json.encode(progress, enc_hook=str)
            values = {"is_running": progress.is_running, "renewed_ms": now_ms(db), "progress": encoded}
            db.execute(jobs.update().where(jobs.c.key == key, jobs.c.run == run, jobs.c.is_running).values(values))

    def forget(self, key: str) -> None:
        """Remove a job unless it is running."""
        with self._records.transaction("jobs") as db:
            if (found := self.find(key)) is not None and not found[1].is_running:
                db.execute(jobs.delete().where(jobs.c.key == key))


_log = logging.getLogger("kibubu.console")


class Job:
    def __init__(self) -> None:
        self.lines: list[str] = []
        self.done = self.total = 0
        self.result: Any = None
        self.problem: Sentence | str = ""
        self.began_s = time.time()
        self.run = ""  # identifies this run of a shared job
        self.ended = threading.Event()

    @property
    def is_running(self) -> bool:
        return not self.ended.is_set()

    def progress(self, *, is_running: bool = True) -> Progress:
        progress = Progress(self.began_s, is_running, self.done, self.total, list(self.lines), self.problem)
        progress.set_result(self.result)
        return progress

    def snapshot(self) -> Job:
        """Return the job's current state, so that a page shows either its progress or its result."""
        return Job.of(Progress(self.began_s, True, self.done, self.total, [*self.lines])) if self.is_running else self

    @classmethod
    def of(cls, progress: Progress) -> Job:
        """Return a snapshot of a job that another console runs or has run."""
        job = cls()
        job.began_s, job.done, job.total, job.lines = progress.began_s, progress.done, progress.total, progress.lines
        job.problem, job.result = progress.problem, progress.get_result()
        if not progress.is_running:
            job.ended.set()
        return job


Work = Callable[[Caller, Job], Any]


class Jobs:
    def __init__(self, records: Records) -> None:
        self._shared = SharedJobs(records)
        self._jobs: dict[str, Job] = {}
        self._turn = threading.Lock()

    def find(self, key: str) -> Job | None:
        own = self._jobs.get(key)
        if own is not None and (own.is_running or not own.run):
            return own
        if (found := self._shared.find(key)) is None:
            return None
        return own if own is not None and own.run == found[0] else Job.of(found[1])

    def snapshot(self, key: str) -> Job | None:
        return job.snapshot() if (job := self.find(key)) else None

    def forget(self, key: str) -> None:
        """Remove a finished job. A running job stays, or it could be started twice."""
        with self._turn:
            if key in self._jobs and not self._jobs[key].is_running:
                del self._jobs[key]
            self._shared.forget(key)

    def start(self, key: str, connect: Callable[[], Caller], work: Work, *, fresh_s: float = 0.0) -> Job:
        """Start a job, unless one with this key is running. Wait briefly for it to finish, and return it.

        With `fresh_s`, the job is a cache: one that started within that time and did not fail is returned instead.
        """
        with self._turn:
            job = self._jobs.get(key)
            is_fresh = job is not None and not job.problem and 0 <= time.time() - job.began_s < fresh_s
            if job is None or not (job.is_running or is_fresh):
                caller, job = self._with_room(key, connect), Job()
                while not (fresh_s or job.run):
                    job.run = self._shared.claim(key, job.progress())
                    if not job.run and (other := self.find(key)) is not None:
                        return other
                self._jobs[key] = job
                run = contextvars.copy_context().run  # the job inherits the audit reason from its form
                report = partial(self._report, key, job)
                threading.Thread(
                    target=run, args=(_run, job, caller, work, report), daemon=True, name="kibubu-job"
                ).start()
                if job.run:
                    threading.Thread(target=_keep_reporting, args=(job, report), daemon=True, name="kibubu-job").start()
        job.ended.wait(JOB_WAIT_S)
        return job

    def _report(self, key: str, job: Job, is_running: bool) -> None:
        if job.run:
            try:
                self._shared.report(key, job.run, job.progress(is_running=is_running))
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


def _keep_reporting(job: Job, report: Callable[[bool], None]) -> None:
    while not job.ended.wait(JOB_REPORT_S):
        report(True)


def _run(job: Job, caller: Caller, work: Work, report: Callable[[bool], None]) -> None:
    try:
        with caller:
            job.result = work(caller, job)
    except RefusedError as error:
        job.problem = error.sentence
    except (KibubuError, ClusterError, BatchStoppedError, TableError) as error:
        job.problem = str(error) or type(error).__name__  # an empty problem would count as success
    except Exception:
        _log.exception("a job failed")
        job.problem = Sentence(
            N_(
                "The task failed with an internal error and may be partly done. Check the result before you try again. "
                "The console's log has the details."
            )
        )
    try:
        report(False)
    finally:
        job.ended.set()
