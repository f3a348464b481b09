"""Indexes an account's operations in time order.

The index is a record with one version for each batch that created operations. Each version stores how many came before
it, so a time or an offset is found by binary search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from kibubu.business.v1.operations_pb2 import AccountOperationsPage as Page

from node.service.operations.draft import Draft
from node.service.records.codecs import TEXT_KEY, plain_proto
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

_PAGES = RecordType("operations-of-account", TEXT_KEY, plain_proto(Page))


def _total(page: Page) -> int:
    return page.earlier + len(page.operation_ids)


def add(draft: Draft, business: str, account: int, operation_ids: Sequence[bytes]) -> None:
    key = f"{business}/{account}"
    last = draft.read_or_empty(_PAGES, key)
    time_ns = max(draft.now_ns, last.create_time_ns)  # a new leader's clock may be a little behind
    page = Page(operation_ids=operation_ids, earlier=_total(last), create_time_ns=time_ns)
    draft.append(_PAGES, key, page)


class Listing:
    def __init__(self, store: LedgerStore, business: str, account: int) -> None:
        self._store, self._key = store, f"{business}/{account}"
        self._versions = range(1, _PAGES.version(store, self._key) + 1)

    def between(self, from_ns: int, to_ns: int, offset: int, count: int) -> tuple[list[bytes], int]:
        """Return a page of the operation IDs in this period, newest first, and the period's total count."""
        first, end = self._count_before(from_ns), self._count_before(to_ns)
        high = end - offset
        low, ids = max(first, high - count), list[bytes]()
        if low < high:
            version = bisect_left(self._versions, high, key=lambda one: self._page(one).earlier)
            while len(ids) < high - low:
                page = self._page(version)
                ids += reversed(page.operation_ids[max(low - page.earlier, 0) : high - page.earlier])
                version -= 1
        return ids, max(end - first, 0)

    def _count_before(self, time_ns: int) -> int:
        version = bisect_left(self._versions, time_ns, key=lambda one: self._page(one).create_time_ns)
        return _total(self._page(version)) if version else 0

    def _page(self, version: int) -> Page:
        return _PAGES.at(self._store, self._key, version).value
