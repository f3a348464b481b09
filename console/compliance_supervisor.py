"""This module keeps the compliance worker running as a child process of the console, and reports its progress.

A separate process has its own interpreter lock, so the checks do not delay the console's pages.
"""

from __future__ import annotations

import asyncio
import logging
import subprocess
import sys
from pathlib import Path

import sqlalchemy as sa
from sqlalchemy.exc import SQLAlchemyError

from console.database.tables.compliance import compliance_cursor
from console.records import Records

RESTART_S = 5.0
_POLL_S, _STOP_S = 0.5, 2.0
_log = logging.getLogger("kibubu.console")


async def keep_worker_running(config_path: Path, delay_s: float) -> None:
    """Start the worker after `delay_s`, and again whenever it ends, until cancelled."""
    await asyncio.sleep(delay_s)
    while True:
        try:
            _log.warning("the compliance worker ended with the status %s", await _run_worker(config_path))
        except OSError as error:
            _log.warning("the compliance worker cannot be started: %s", error)
        await asyncio.sleep(RESTART_S)


async def _run_worker(config_path: Path) -> int:
    command = [sys.executable, "-m", "console.compliance", str(config_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as child:
        try:
            while (status := child.poll()) is None:
                await asyncio.sleep(_POLL_S)
            return status
        finally:
            child.terminate()
            try:
                await asyncio.to_thread(child.wait, _STOP_S)
            except subprocess.TimeoutExpired:
                child.kill()


def checked_until_ns(records: Records) -> int:
    """Return the time up to which the worker has checked every payment, or 0 if that is unknown."""
    try:
        return records.scalar(sa.select(compliance_cursor.c.as_of_ns)) or 0
    except SQLAlchemyError:
        return 0
