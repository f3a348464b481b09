"""Starts and stops processes, and never signals a process that it did not start.

The system reuses PIDs, so the PID file also records when the process started, and both must match before a signal is
sent. The start time is measured from boot, because the wall-clock start time changes when the clock is set.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import psutil

STOP_GRACE_S = 10.0
_KILL_WAIT_S = 10.0
_START_TIME_TOLERANCE_S = 0.02  # psutil reads it in clock ticks of 10 ms
_START_TICKS_FIELD = 19  # `starttime` is field 22 of /proc/PID/stat, and the name is field 2
_POLL_S = 0.02


class ProcessError(Exception):
    """A process cannot be started or stopped as asked; the message says which and why."""


@dataclass(frozen=True, slots=True)
class PidRecord:
    """The contents of a PID file."""

    name: str
    pid: int
    create_time_s: float
    command: tuple[str, ...]
    boot_and_ticks: str = ""  # empty in files of release 0.2.0 and earlier, and on systems without /proc


def read_pid_file(path: Path) -> PidRecord | None:
    try:
        raw = json.loads(path.read_text(encoding="utf-8"))
        fields = str(raw["name"]), int(raw["pid"]), float(raw["create_time_s"]), tuple(raw["command"])
        return PidRecord(*fields, str(raw.get("boot_and_ticks", "")))
    except OSError, ValueError, KeyError, TypeError:
        return None


def find_process(path: Path) -> psutil.Process | None:
    """Return the running process of this PID file, or None if it has ended, even if its PID has been reused."""
    started = read_pid_file(path)
    if started is None:
        return None
    try:
        process = psutil.Process(started.pid)
        return process if _is_same(process, started) and not _is_dead(process) else None
    except psutil.NoSuchProcess, ProcessLookupError:
        return None


def _is_same(process: psutil.Process, started: PidRecord) -> bool:
    if started.boot_and_ticks:
        return _boot_and_ticks(process.pid) == started.boot_and_ticks
    if abs(process.create_time() - started.create_time_s) <= _START_TIME_TOLERANCE_S:
        return True
    # The clock may have been set. The command names this cluster's own files, and `start` gave it its own session.
    with contextlib.suppress(psutil.AccessDenied):
        is_our_command = bool(started.command) and tuple(process.cmdline()) == started.command
        return is_our_command and os.getsid(process.pid) == process.pid
    return False


def _boot_and_ticks(pid: int) -> str:
    """Return this boot's ID and the process's start time in clock ticks, or "" if /proc does not provide them."""
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        fields_after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return ""
    return f"{boot_id} {int(fields_after_name[_START_TICKS_FIELD])}"


def _is_dead(process: psutil.Process) -> bool:
    """Return whether the process is a zombie without other threads.

    While threads remain, it still holds its sockets.
    """
    return process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1


def start(
    name: str,
    command: Sequence[str],
    *,
    pid_file: Path,
    log_file: Path,
    cwd: Path,
    environment: Mapping[str, str] | None = None,
) -> bool:
    """Start a process in its own process group, appending its output to the log. Return False if it already runs."""
    if find_process(pid_file) is not None:
        return False
    for folder in (pid_file.parent, log_file.parent):
        folder.mkdir(parents=True, exist_ok=True)
    with log_file.open("ab") as log:
        try:
            child = subprocess.Popen(
                list(command),
                cwd=cwd,
                env=dict(environment) if environment is not None else None,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        except OSError as error:
            raise ProcessError(f"{name}: {command[0]} cannot be started: {error}") from error
    create_time_s = psutil.Process(child.pid).create_time()
    _write_pid_file(pid_file, PidRecord(name, child.pid, create_time_s, tuple(command), _boot_and_ticks(child.pid)))
    # The process outlives this object on purpose; without this the interpreter would warn about it.
    child.returncode = 0
    return True


def _write_pid_file(path: Path, started: PidRecord) -> None:
    temporary = path.with_suffix(".tmp")
    temporary.write_text(json.dumps(asdict(started)), encoding="utf-8")
    temporary.replace(path)


def stop(pid_file: Path, *, grace_s: float = STOP_GRACE_S) -> bool:
    """Send SIGTERM, then SIGKILL after the grace period, and delete the PID file.

    Return False if it was not running.
    """
    process = find_process(pid_file)
    if process is None:
        pid_file.unlink(missing_ok=True)
        return False
    _signal(process, signal.SIGCONT)  # A suspended process would not handle SIGTERM.
    _signal(process, signal.SIGTERM)
    if not wait_ended(process, grace_s):
        kill_group(process)
        if not wait_ended(process, _KILL_WAIT_S):
            raise ProcessError(f"process {process.pid} does not end, not even by SIGKILL")
    pid_file.unlink(missing_ok=True)
    return True


def kill(pid_file: Path) -> bool:
    """Kill the process with SIGKILL, to simulate a crash. Return False if it was not running."""
    process = find_process(pid_file)
    if process is None:
        return False
    kill_group(process)
    wait_ended(process, _KILL_WAIT_S)
    pid_file.unlink(missing_ok=True)
    return True


def pause(pid_file: Path) -> bool:
    process = find_process(pid_file)
    return process is not None and _signal(process, signal.SIGSTOP)


def is_paused(pid_file: Path) -> bool:
    process = find_process(pid_file)
    return process is not None and process.status() == psutil.STATUS_STOPPED


def resume(pid_file: Path) -> bool:
    process = find_process(pid_file)
    return process is not None and _signal(process, signal.SIGCONT)


def _signal(process: psutil.Process, number: signal.Signals) -> bool:
    try:
        process.send_signal(number)  # psutil checks the start time once more
    except psutil.NoSuchProcess:
        return False
    return True


def kill_group(process: psutil.Process) -> None:
    """Send SIGKILL to the process and, if it leads a process group, to that whole group."""
    try:
        if process.is_running() and os.getpgid(process.pid) == process.pid:
            os.killpg(process.pid, signal.SIGKILL)
            return
    except ProcessLookupError:
        return
    _signal(process, signal.SIGKILL)


def wait_ended(process: psutil.Process, timeout_s: float) -> bool:
    """Wait for the process to end, and return whether it did. A child of this process is reaped."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        try:
            if not process.is_running():
                return True
            if _is_dead(process):
                with contextlib.suppress(ChildProcessError):  # Not our child, so its own parent reaps it.
                    os.waitpid(process.pid, os.WNOHANG)
                return True
        except psutil.NoSuchProcess:
            return True
        if time.monotonic() >= deadline_s:
            return False
        time.sleep(_POLL_S)


def log_tail(log_file: Path, lines: int = 15) -> str:
    try:
        return "\n".join(log_file.read_text(encoding="utf-8", errors="replace").splitlines()[-lines:])
    except OSError:
        return "(no log)"
