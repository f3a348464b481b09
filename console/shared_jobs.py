"""This module stores the progress of jobs in the database, so that all consoles show a job and only one runs it."""

from __future__ import annotations

import secrets
from typing import Any

import msgspec
import sqlalchemy as sa
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.message import Message

from console.database.columns import upsert
from console.database.engine import now_ms
from console.database.tables.access import jobs
from console.languages import N_, Sentence
from console.limits import JOB_KEPT_S, JOB_SILENCE_S
from console.records import Records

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
