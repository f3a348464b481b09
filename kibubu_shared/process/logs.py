"""Writes a process's log to stderr, with one line of text or JSON for each event.

An exception is logged with its type and stack, but without its message, which could quote a request with its PIN.
"""

from __future__ import annotations

import json
import logging
import os
import re
import sys
import threading
import traceback
from datetime import UTC, datetime
from typing import Any

FIELDS = "fields"  # `extra={FIELDS: {...}}` adds named values to a line
CAUSES_MAX = 8  # the most exceptions of one chain or group that a line describes
_QUOTE_NO_REQUEST = (OSError, ImportError, MemoryError)
_CALLBACK_ARGUMENTS = re.compile(r"(?<=\w)\(.*")
_SYSLOG_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
_SYSLOG_DEBUG = 7
_log = logging.getLogger("kibubu.process")


class TextLines(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        fields = "".join([f" {name}={value}" for name, value in _fields(record).items()])
        return one_line(f"{self.formatTime(record)} {record.levelname} {record.name} {_message(record)}{fields}")


class JsonLines(logging.Formatter):
    def __init__(self, service: str) -> None:
        super().__init__()
        self._service = service

    def format(self, record: logging.LogRecord) -> str:
        line = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "service": self._service,
            "logger": record.name,
            "message": _message(record),
        }
        return json.dumps(line | _fields(record))


class _Stderr(logging.StreamHandler):  # type: ignore[type-arg]
    def __init__(self) -> None:
        super().__init__()
        self._is_journal = _stderr_is_journal()

    def format(self, record: logging.LogRecord) -> str:
        line = super().format(record)
        return _priority_prefix(record.levelno) + line if self._is_journal else line

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802
        """Log a failure to write a record in one line. The default report is long and quotes the record's arguments."""
        if record.name != _log.name:
            _log.error("the log message from %s:%d could not be written", record.pathname, record.lineno)


def _stderr_is_journal() -> bool:
    """Return whether stderr goes to the systemd journal.

    A child process inherits JOURNAL_STREAM even with redirected output, so the device and inode must match.
    """
    try:
        stderr = os.fstat(sys.stderr.fileno())
    except OSError, ValueError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"


def _priority_prefix(level: int) -> str:
    """Return the syslog prefix for a level. journald removes it from the line and stores it as the priority."""
    return f"<{next((priority for least, priority in _SYSLOG_PRIORITIES if level >= least), _SYSLOG_DEBUG)}>"


def begin_log(service: str, *, as_json: bool) -> None:
    """Set up logging for this process, including Python warnings and uncaught exceptions."""
    handler = _Stderr()
    handler.setFormatter(JsonLines(service) if as_json else TextLines())
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    logging.getLogger("httpx2").setLevel(logging.WARNING)  # it would log every request
    logging.captureWarnings(True)
    sys.excepthook = lambda _, error, __: _log.critical(
        "the process is exiting because of an uncaught exception", exc_info=error
    )
    threading.excepthook = lambda ended: _log.error(
        "a thread ended with an uncaught exception", exc_info=ended.exc_value
    )
    sys.unraisablehook = lambda ignored: _log.warning(
        "an exception could not be raised and was ignored", exc_info=ignored.exc_value
    )


def log_refusal(service: str, error: BaseException | str) -> None:
    """Report why the process cannot start or continue. In text format, this is a bare line for the operator."""
    if any(isinstance(handler.formatter, JsonLines) for handler in logging.root.handlers):
        _log.critical("%s", error)
    else:
        prefix = _priority_prefix(logging.CRITICAL) if _stderr_is_journal() else ""
        sys.stderr.write(prefix + one_line(f"kibubu {service}: {error}") + "\n")


def one_line(text: str) -> str:
    """Escape line breaks and terminal control characters in `text`."""
    return text if text.isprintable() else "".join([one if one.isprintable() else ascii(one)[1:-1] for one in text])


def _message(record: logging.LogRecord) -> str:
    """Return a record's message without the values that asyncio and gRPC add, because they could include a PIN."""
    message = record.getMessage().rstrip()
    if record.name == "asyncio":
        return _CALLBACK_ARGUMENTS.sub("", message.partition("\n")[0])
    if record.exc_info and record.name.startswith("grpc"):
        return message.partition(": ")[0]
    return message


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    fields: dict[str, Any] = getattr(record, FIELDS, {})
    error = record.exc_info[1] if record.exc_info else None
    return fields if error is None else fields | {"error": "; from ".join(map(_described, _with_causes(error)))}


def _with_causes(error: BaseException) -> list[BaseException]:
    errors = [error]
    for one in errors:
        causes = one.exceptions if isinstance(one, BaseExceptionGroup) else [one.__cause__ or one.__context__]
        errors += [cause for cause in causes if cause is not None][: CAUSES_MAX - len(errors)]
    return errors


def _described(error: BaseException) -> str:
    """Describe an exception by its type and stack, with the innermost frame first."""
    frames = traceback.walk_tb(error.__traceback__)
    places = [f" < {frame.f_code.co_filename}:{line} {frame.f_code.co_name}" for frame, line in frames]
    message = f": {error}" if isinstance(error, _QUOTE_NO_REQUEST) else ""
    return type(error).__name__ + message + "".join(reversed(places))
