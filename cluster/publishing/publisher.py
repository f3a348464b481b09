"""Copies the change feed to a broker page by page, and keeps its place in a file.

The place advances only after the broker has stored a whole page, so a crash repeats events and never skips one.
"""

from __future__ import annotations

import asyncio
import fcntl
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import msgspec
from kibubu.feed.v1 import feed_pb2
from msgspec.structs import replace

from cluster.publishing.broker import Broker, PublishingError
from cluster.publishing.cloud_events import EventWriter
from kibubu_admin.access.certificate_authority import write_atomically
from kibubu_client import AheadOfLogError, Client

Place = tuple[int, int]  # a log position, and an offset within it
_log = logging.getLogger("kibubu.publisher")


class Progress(msgspec.Struct, frozen=True):
    """The content of the state file."""

    format: Literal[1]
    source: str
    destination: str
    stored_to: Place  # the broker has every event before this place
    sent_to: Place  # it has no event from this place on; a restore must withdraw even unconfirmed events


@dataclass(frozen=True, slots=True)
class Task:
    state_file: Path
    destination: str  # such as "kafka:kibubu.events"
    first_position: int = 1  # applies only while there is no state file
    has_transfers: bool = False
    has_personal_data: bool = False
    only_stored: bool = False


class Publisher:
    def __init__(self, client: Client, broker: Broker, task: Task) -> None:
        self._client, self._broker, self._task = client, broker, task
        self._progress: Progress
        self.published = 0

    async def run(self) -> None:
        """Publish until cancelled, or with `only_stored` up to the log's end. Raises PublishingError, KibubuError."""
        with _locked(self._task.state_file):
            saved = _read(self._task.state_file)
            if (source := await self._source()) is None:
                return None
            self._progress = self._resumed(saved, source)
            writer = EventWriter(source, self._task.has_personal_data)
            _log.info("publishing to %s from position %d", self._task.destination, self._progress.stored_to[0])
            while True:
                try:
                    return await self._copy(writer)
                except AheadOfLogError as error:
                    await self._withdraw_lost_events(writer, error)

    def _pages(
        self, place: Place, **wanted: Any
    ) -> AbstractAsyncContextManager[AsyncIterator[feed_pb2.FollowResponse]]:
        feed = self._client.pages(*place, spares_leader=True, **wanted)
        return aclosing(aiter(feed))  # type: ignore[type-var]

    async def _source(self) -> str | None:
        """Return a name that survives a restore: the time of the ledger's first event. None for an empty ledger."""
        async with self._pages((1, 0), brief=True, only_stored=self._task.only_stored) as pages:
            async for page in pages:
                if page.events:
                    return f"/kibubu/{page.events[0].timestamp_ns}"
        return None

    def _resumed(self, saved: Progress | None, source: str) -> Progress:
        task, start = self._task, (self._task.first_position, 0)
        if saved is None:
            return Progress(1, source, task.destination, start, (0, 0))
        if saved.source != source:
            raise PublishingError(f"--state: {task.state_file} belongs to another ledger; use a new file")
        if saved.destination != task.destination:
            raise PublishingError(f"--state: {task.state_file} belongs to {saved.destination}; use a new file")
        return saved

    async def _copy(self, writer: EventWriter) -> None:
        if self._progress.sent_to > self._progress.stored_to:
            # The last run ended within a page. The node refuses this place if a restore has removed that page.
            async with self._pages(self._progress.sent_to, brief=True) as pages:
                await anext(pages)
        wanted = {"transfers": self._task.has_transfers, "notices": True, "only_stored": self._task.only_stored}
        async with self._pages(self._progress.stored_to, **wanted) as pages:
            async for page in pages:
                if messages := [one for event in page.events for one in writer.messages_of(event)]:
                    end = page.next_position, page.next_offset
                    await self._save(sent_to=max(end, self._progress.sent_to))
                    await self._broker.publish(messages)
                    await self._save(stored_to=end)
                    self.published += len(messages)

    async def _withdraw_lost_events(self, writer: EventWriter, error: AheadOfLogError) -> None:
        if not error.next_position:
            raise PublishingError(f"{error}; check --from, or use a new state file") from error
        resume_at, (position, offset) = (error.next_position, 0), self._progress.sent_to
        if (position, offset) > resume_at:
            last = position if offset else position - 1
            _log.warning("the ledger was restored: withdrawing the events of positions %d to %d", resume_at[0], last)
            await self._broker.publish([writer.restore_message(resume_at[0], last)])
            self.published += 1
        await self._save(
            stored_to=min(self._progress.stored_to, resume_at), sent_to=min(self._progress.sent_to, resume_at)
        )

    async def _save(self, **places: Place) -> None:
        self._progress, path = replace(self._progress, **places), self._task.state_file
        try:
            await asyncio.to_thread(write_atomically, path, msgspec.json.encode(self._progress), 0o600)
        except OSError as error:
            raise PublishingError(f"--state: {path}: {error.strerror}") from error


def _read(path: Path) -> Progress | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Progress)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as error:
        raise PublishingError(f"--state: {path} is not a state file of this release: {error}") from error


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    try:
        lock = path.with_name(f"{path.name}.lock").open("ab")
    except OSError as error:
        raise PublishingError(f"--state: {path}: {error.strerror}") from error
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise PublishingError(f"--state: another publisher is using {path}") from error
        yield
