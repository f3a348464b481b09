"""Follows the log and queues a delivery for each event that causes a callback.

The processed position is written together with those deliveries, so each event gets exactly one, on any leader.
"""

from __future__ import annotations

from functools import partial

from node.service.api_keys.records import API_KEY, BUSINESS_ACCOUNT
from node.service.outputs.callbacks.causes import Cause, Causes
from node.service.outputs.callbacks.draft import Draft
from node.service.outputs.callbacks.limits import LOOK_BYTES_MAX, LOOK_ENTRIES_MAX, UNMARKED_ENTRIES_MAX
from node.service.outputs.callbacks.records import MARK, MARK_KEY
from node.service.outputs.callbacks.schedule import Schedule
from node.service.outputs.callbacks.writer import DeliveryWriter
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore


class Intake:
    def __init__(self, store: LedgerStore, causes: Causes, schedule: Schedule, writer: DeliveryWriter) -> None:
        self._store, self._causes, self._schedule, self._writer = store, causes, schedule, writer
        mark = MARK.read_or_empty(store, MARK_KEY)
        self.position, self._offset = mark.position, mark.offset  # where to read next; 0 until a business exists
        self._unmarked = 0

    def look(self) -> None:
        self.position = self.position or self._first_position()
        if not self.position:
            return
        last = min(self._store.applied_position, self._store.stored_from(self.position) + LOOK_ENTRIES_MAX - 1)
        for batch in self._store.export(self.position, last, LOOK_BYTES_MAX):
            if self._writer.is_behind:
                break
            self._unmarked += 1
            for cause in self._causes.within(open_batch(batch)) if batch.entry else ():
                if cause.offset >= self._offset:
                    self._writer.add(partial(self._queue, batch.position, cause))
                    self._unmarked = 0
            self.position, self._offset = batch.position + 1, 0
        if self._unmarked > UNMARKED_ENTRIES_MAX:
            self._writer.add(partial(Draft.mark, position=self.position))
            self._unmarked = 0

    def _queue(self, position: int, cause: Cause, draft: Draft) -> None:
        draft.add(self._schedule.outbox(cause.business), cause.delivery)
        draft.mark(position, cause.offset + 1)

    def _first_position(self) -> int:
        """Return the position of the first API key or business account, or 0. No earlier entry can cause a callback."""
        accounts = (one for page in BUSINESS_ACCOUNT.pages(self._store) for one in page)
        firsts = (
            *(API_KEY.at(self._store, one.key, 1).position for page in API_KEY.pages(self._store) for one in page),
            *(BUSINESS_ACCOUNT.at(self._store, int(one.key), 1).position for one in accounts),
        )
        return min(firsts, default=0)
