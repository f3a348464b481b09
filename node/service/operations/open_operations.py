"""Tracks the open operations, so that a new leader finds them without reading the whole history.

Each batch appends a page that lists what it opened and ended. A long-lived operation is listed again in a later page,
so the pages that a new leader must read hold only a small multiple of the open operations.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterator, Sequence

from kibubu.business.v1.operations_pb2 import OpenOperationsPage

from node.service.operations.draft import Draft
from node.service.records.codecs import TEXT_KEY, plain_proto
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

_PAGES = RecordType("operations-open", TEXT_KEY, plain_proto(OpenOperationsPage))
KEY = "all"
SPAN_FACTOR, SPAN_MIN = 4, 1_024  # the pages to read hold about this many IDs per open operation, plus this many
_PAGES_READ_AT_ONCE = 256


class OpenOperations:
    def __init__(self) -> None:
        # For each open operation, oldest first: the last page that lists it, and the total IDs in all pages up to then.
        self._named: OrderedDict[bytes, tuple[int, int]] = OrderedDict()
        self._version = self._ids_total = 0

    @classmethod
    def load(cls, store: LedgerStore) -> OpenOperations:
        loaded, newest = cls(), _PAGES.newest(store, KEY)
        if newest is not None:
            loaded._version = newest.value.first_version - 1
            while count := min(newest.version - loaded._version, _PAGES_READ_AT_ONCE):
                for page in reversed(_PAGES.versions(store, KEY, loaded._version + count + 1, count)):
                    loaded.apply(page.value)
        return loaded

    def __contains__(self, operation_id: object) -> bool:
        return operation_id in self._named

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._named)

    def write(self, draft: Draft, opened: Sequence[bytes], ended: Collection[bytes]) -> OpenOperationsPage:
        """Write and return the next page. Pass it to `apply` once it has been logged."""
        page = OpenOperationsPage(opened_ids=opened, ended_ids=ended, first_version=self._version + 1)
        stale_before = self._ids_total - SPAN_FACTOR * len(self._named) - SPAN_MIN
        room = len(opened) + len(ended)
        for operation_id, (version, ids_total) in self._named.items():
            if operation_id in ended:
                continue
            if ids_total >= stale_before or not room:
                page.first_version = version
                break
            page.opened_ids.append(operation_id)
            room -= 1
        draft.put(_PAGES, KEY, page)
        return page

    def apply(self, page: OpenOperationsPage) -> None:
        self._version += 1
        self._ids_total += len(page.opened_ids) + len(page.ended_ids)
        place = self._version, self._ids_total
        for operation_id in page.opened_ids:
            self._named[operation_id] = place
            self._named.move_to_end(operation_id)
        for operation_id in page.ended_ids:
            self._named.pop(operation_id, None)
