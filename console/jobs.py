"""This module runs work that takes too long for a request, each job in a thread and under a key.

Jobs end with the process. Those that move money can be started again, and resume where they stopped.
"""

from __future__ import annotations

import contextvars
import logging
import threading
import time
from collections.abc import Callable
from typing import Any

from console.errors import RefusedError
from console.languages import N_, Sentence
from console.limits import JOB_WAIT_S, JOBS_MAX, JOBS_RUNNING_MAX
from kibubu_admin.bulk.batches import BatchStoppedError
from kibubu_admin.calls import Caller
from kibubu_admin.nodes.services import ClusterError
from kibubu_client.errors import KibubuError
from kibubu_tables.problems import TableError

_log = logging.getLogger("kibubu.console")


class Job:
    def __init__(self) -> None:
        self.lines: list[str] = []
        self.done = self.total = 0
        self.result: Any = None
        self.problem: Sentence | str = ""
        self.began_s = time.monotonic()
        self.ended = threading.Event()

    @property
    def is_running(self) -> bool:
        return not self.ended.is_set()


Work = Callable[[Caller, Job], Any]


class Jobs:
    def __init__(self) -> None:
        self._jobs: dict[str, Job] = {}
        self._turn = threading.Lock()

    def find(self, key: str) -> Job | None:
        return self._jobs.get(key)

    def forget(self, key: str) -> None:
        """Remove a finished job. A running job stays, or it could be started twice."""
        with self._turn:
            if key in self._jobs and not self._jobs[key].is_running:
                del self._jobs[key]

    def start(self, key: str, connect: Callable[[], Caller], work: Work, *, fresh_s: float = 0.0) -> Job:
        """Start a job, unless one with this key is running, or started within `fresh_s` and did not fail.

        Wait briefly for it to finish, and return it.
        """
        with self._turn:
            job = self._jobs.get(key)
            is_fresh = job is not None and not job.problem and time.monotonic() - job.began_s < fresh_s
            if job is None or not (job.is_running or is_fresh):
                caller = self._with_room(key, connect)
                job = self._jobs[key] = Job()
                run = contextvars.copy_context().run  # the job inherits the audit reason from its form
                threading.Thread(target=run, args=(_run, job, caller, work), daemon=True, name="kibubu-job").start()
        job.ended.wait(JOB_WAIT_S)
        return job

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


def _run(job: Job, caller: Caller, work: Work) -> None:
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
    finally:
        job.ended.set()
