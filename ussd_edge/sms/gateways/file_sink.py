"""This module is an SMS gateway for development, which writes each message to a file as a line of JSON. It skips IDs
that are already in the file, so a message that is sent again after a crash appears once.

Several shards may write to one file.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections import OrderedDict
from collections.abc import Iterable, Set
from contextlib import suppress
from json.encoder import encode_basestring_ascii as quoted
from pathlib import Path
from typing import Any

from ussd_edge.sms.interface import OnPart, Sms, SmsFailedError, ignore
from ussd_edge.sms.limits import FILE_BYTES_MAX, FILE_IDS_REMEMBERED_MAX, FILE_TAIL_BYTES, SHOWN_MAX


class FileSink:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._ids: OrderedDict[str, None] = OrderedDict()
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        for file in (_rotated(path), path):
            self._remember(str(line["id"]) for line in _whole_lines(file))
        self._file = self._open()

    def _open(self) -> Any:
        file = os.fdopen(os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab")
        os.fchmod(file.fileno(), 0o600)  # in case the file already existed
        fcntl.flock(file, fcntl.LOCK_EX)
        kept = self._path.read_bytes()
        file.truncate(kept.rfind(b"\n") + 1)  # a line that a crash cut short was never acknowledged
        fcntl.flock(file, fcntl.LOCK_UN)
        return file

    def _remember(self, sms_ids: Iterable[str]) -> None:
        for sms_id in sms_ids:
            self._ids[sms_id] = None
        for _ in range(len(self._ids) - FILE_IDS_REMEMBERED_MAX):
            self._ids.popitem(last=False)

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        self.send_all([sms])

    def send_all(self, texts: Iterable[Sms]) -> None:
        """Store the messages with one write and one sync. Raises SmsFailedError, and then none counts as sent."""
        if not (messages := {sms.id: sms for sms in texts if sms.id not in self._ids}):
            return
        try:
            if os.fstat(self._file.fileno()).st_size >= FILE_BYTES_MAX:
                self._rotate()
            fcntl.flock(self._file, fcntl.LOCK_EX)
            try:
                self._file.write("".join(map(_line, messages.values())).encode())
                self._file.flush()
            finally:
                fcntl.flock(self._file, fcntl.LOCK_UN)
            os.fsync(self._file.fileno())
        except OSError as error:
            raise SmsFailedError(f"the file cannot be written: {error.strerror}") from error
        self._remember(messages)

    def erase(self, accounts: Set[int]) -> None:
        """Blank the messages of these accounts. Their IDs stay, so that they are not written again."""
        for path in (self._path, _rotated(self._path)):
            with suppress(FileNotFoundError), path.open("r+b") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                position = 0
                for line in file.read().split(b"\n")[:-1]:
                    sms = json.loads(line)
                    if not accounts.isdisjoint(sms.get("accounts", ())):
                        blank = json.dumps(sms | {"msisdn": "", "text": "", "accounts": []}).encode()
                        os.pwrite(file.fileno(), blank.ljust(len(line)), position)  # Other shards keep appending.
                    position += len(line) + 1
                os.fsync(file.fileno())

    def _rotate(self) -> None:
        """Rotate the full file, unless another shard has already done so."""
        with self._file as full:
            fcntl.flock(full, fcntl.LOCK_EX)
            if self._path.exists() and os.path.samestat(os.fstat(full.fileno()), self._path.stat()):
                self._path.replace(_rotated(self._path))
        self._file = self._open()

    async def close(self) -> None:
        self._file.close()


def _line(sms: Sms) -> str:
    """Return a line of JSON. Encoding only the strings is several times as fast as encoding a dictionary."""
    texts = f'"id": {quoted(sms.id)}, "msisdn": {quoted(sms.msisdn)}, "text": {quoted(sms.text)}'
    return f'{{{texts}, "made_ns": {sms.made_ns}, "accounts": {[*sms.accounts]}}}\n'


def newest_for(path: Path, msisdn: str) -> list[dict[str, Any]]:
    """Return the last messages to a phone, newest first. Only the end of the file is searched."""
    found = [line for line in _whole_lines(path, FILE_TAIL_BYTES) if line.get("msisdn") == msisdn]
    return found[: -SHOWN_MAX - 1 : -1]


def _rotated(path: Path) -> Path:
    return path.with_name(f"{path.name}.1")


def _whole_lines(path: Path, bytes_max: int = 2 * FILE_BYTES_MAX) -> list[dict[str, Any]]:
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(size - bytes_max, 0))
            lines = file.read().split(b"\n")
    except FileNotFoundError:
        return []
    whole = lines[1 if size > bytes_max else 0 : -1]  # the first line may be partial, and the last is empty or torn
    return [json.loads(line) for line in whole]
