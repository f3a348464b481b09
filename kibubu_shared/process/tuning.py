"""Tunes a process that handles many small calls: the scheduler, the garbage collector and open files."""

from __future__ import annotations

import atexit
import contextlib
import gc
import os
import resource
import sys

_COLLECT_AFTER = (50_000, 20, 50)  # see gc.set_threshold


def wake_without_preempting() -> None:
    """Make this thread, and the threads that it starts later, wait for a free core or the end of a time slice.

    By default, Linux lets a woken thread take the core from the one that sent it a message. A sender that is in the
    middle of a batch then loses its CPU caches, often while it holds the GIL that the woken thread needs. The policy
    SCHED_BATCH prevents that, and keeps the share of CPU time. It replaces only the default policy.
    """
    with contextlib.suppress(OSError):  # A sandbox may forbid the call, which only costs speed.
        if os.sched_getscheduler(0) == os.SCHED_OTHER:
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def collect_seldom() -> None:
    """Make the garbage collector run less often. This also saves a fifth of the time of large module imports."""
    gc.set_threshold(*_COLLECT_AFTER)


def start_and_exit_quickly() -> None:
    """Spare a program the garbage collections during its imports and at its exit. Call this before large imports."""
    collect_seldom()
    atexit.register(gc.freeze)


def prepare_if_run_as_program() -> None:
    """Set up `python -m` before its module imports any library. A package calls this in its `__init__.py`."""
    if sys.argv[:1] == ["-m"]:  # Python sets this while it imports the packages of the module to run.
        from kibubu_shared.process.extras import advise_instead_of_traceback

        wake_without_preempting()
        start_and_exit_quickly()
        advise_instead_of_traceback()


def freeze_startup_objects() -> None:
    """Freeze the objects created at start-up, so that the garbage collector skips them, and make it run less often."""
    gc.collect()
    gc.freeze()
    collect_seldom()


def allow_files() -> int:
    """Raise the open-file limit to the system's hard limit, and return it.

    Connections count as files, so a burst of clients would exhaust the usual limit of 1,024. A node stops if its
    journal cannot open the next file.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard
