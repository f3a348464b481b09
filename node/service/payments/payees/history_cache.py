"""Most people pay fewer payees or tills than a list holds, so their list is read to the end of the history's window.
What such a walk found is remembered, and the next one stops where it began."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from node.service.limits import TRAIL_DEBITS_MAX, TRAILS_MAX
from node.storage.books.debits import Step

ListKey = tuple[int, int]  # account and kind of payment


class Trails:
    """From any thread. Only places in the history are kept: whether a payment still stands is read each time."""

    def __init__(self) -> None:
        self._kept: dict[ListKey, tuple[int, tuple[Step, ...]]] = {}

    def shortened(self, key: ListKey, debits: Iterator[Step]) -> Iterator[Step]:
        began, found = self._kept.get(key, (0, ()))
        for debit in debits:
            if debit.reference <= began:
                yield from found
                return
            yield debit

    def keep(self, key: ListKey, began: int, found: Sequence[Step]) -> None:
        if len(self._kept) >= TRAILS_MAX:
            self._kept.clear()
        if len(found) <= TRAIL_DEBITS_MAX:
            self._kept[key] = began, tuple(found)
