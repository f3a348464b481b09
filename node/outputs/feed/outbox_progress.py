"""Stores the progress of one shard of the SMS outbox as successive versions of a record.

The record contains message IDs, but no phone numbers or message text. A version holds only the changes, so a message
that is unsent for a day is not rewritten every second. Once the changes outweigh the unsent messages, the full state is
written again, and readers need not look further back.
"""

from __future__ import annotations

import msgspec
from kibubu.feed.v1.feed_pb2 import OutboxProgress

from node.outputs.feed.shards import WHOLE, Shard
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

# Leases (outbox_lease.py) and progress share this stored name. Their keys tell them apart.
SMS_OUTBOX = RecordType("outbox", TEXT_KEY, BYTES)
KEY = "progress-1"  # the number is the format version
IDS_IN_VERSION_MAX = 700  # per list, so that a version fits in one record
_VERSION_WEIGHT = 20  # reading a version costs about as much as reading this many IDs
_VERSIONS_IN_READ = 32


class _Change(msgspec.Struct, frozen=True, array_like=True):
    position: int
    offset: int
    begins_anew: bool
    added: list[str]
    ended: list[str]


class StoredProgress:
    def __init__(self, store: LedgerStore, shard: Shard = WHOLE) -> None:
        self._store, self.key = store, shard.key(KEY)
        self._version = self._weight = 0
        self._place = (0, 0)
        self._waiting: set[str] = set()

    def read(self) -> OutboxProgress | None:
        self._catch_up()
        if not self._version:
            return None
        return OutboxProgress(next_position=self._place[0], next_offset=self._place[1], waiting_ids=self._waiting)

    def versions_for(self, progress: OutboxProgress) -> list[bytes]:
        """Return the bodies that one log entry must append to store this progress."""
        self._catch_up()
        place, waiting = (progress.next_position, progress.next_offset), set(progress.waiting_ids)
        if (place, waiting) == (self._place, self._waiting):
            return []
        added, ended = list(waiting - self._waiting), list(self._waiting - waiting)
        changes = len(added) + len(ended)
        begins_anew = changes >= len(waiting) or self._weight + changes > 2 * len(waiting)
        if begins_anew:
            added, ended = list(waiting), []
        starts = range(0, max(len(added), len(ended), 1), IDS_IN_VERSION_MAX)
        parts = [slice(start, start + IDS_IN_VERSION_MAX) for start in starts]
        versions = [_Change(*place, begins_anew and not part.start, added[part], ended[part]) for part in parts]
        return [msgspec.json.encode(one) for one in versions]

    def _catch_up(self) -> None:
        for version, change in reversed(self._unread()):
            if change.begins_anew:
                self._waiting, self._weight = set(), 0
            self._waiting.update(change.added)
            self._waiting.difference_update(change.ended)
            self._weight += _VERSION_WEIGHT + len(change.added) + len(change.ended)
            self._version, self._place = version, (change.position, change.offset)

    def _unread(self) -> list[tuple[int, _Change]]:
        """Return the versions that have not been read yet, newest first, going back no further than the last full
        state.
        """
        unread: list[tuple[int, _Change]] = []
        while page := SMS_OUTBOX.versions(self._store, self.key, unread[-1][0] if unread else 0, _VERSIONS_IN_READ):
            for record in page:
                if record.version <= self._version or (unread and unread[-1][1].begins_anew):
                    return unread
                unread.append((record.version, msgspec.json.decode(record.body, type=_Change)))
        return unread
