"""Detects which quotes were followed by a payment.

An edge certificate may look up more phones for each customer who enters a correct PIN
(node/service/rpc/edge_limits.py). A follower sees no PINs. It can, however, see in its ledger that a quoted payer has
paid, which a certificate thief cannot arrange.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence

from node.ledger.history import Int64s
from node.ledger.usage import LAST_OUT
from node.service.limits import PIN_ENTRY_S, WATCHED_QUOTE_BATCHES_MAX
from node.storage.books.ledger_store import LedgerStore


class PaidQuotes:
    def __init__(self, store: LedgerStore, monotonic: Callable[[], float]) -> None:
        self._store, self._monotonic = store, monotonic
        # Each item holds the time to check, the edge, the payers, and when each of them last paid before the quote.
        self._watched: deque[tuple[float, bytes, Sequence[int], Int64s]] = deque(maxlen=WATCHED_QUOTE_BATCHES_MAX)

    def watch(self, edge: bytes, payers: Sequence[int]) -> None:
        if payers:
            self._watched.append((self._monotonic() + PIN_ENTRY_S, edge, payers, self._last_paid_ns(payers)))

    def take(self) -> Iterator[tuple[bytes, int]]:
        """Yield the edge and the payer of each watched quote that was followed by a payment in time."""
        now_s = self._monotonic()
        while self._watched and self._watched[0][0] <= now_s:
            due_s, edge, payers, before_ns = self._watched.popleft()
            if now_s - due_s <= PIN_ENTRY_S:  # after a long pause, many payers have paid for other reasons
                has_paid = (self._last_paid_ns(payers) > before_ns).tolist()
                yield from ((edge, payer) for payer, paid in zip(payers, has_paid, strict=True) if paid)

    def _last_paid_ns(self, payers: Sequence[int]) -> Int64s:
        found: Int64s = self._store.columns[payers, LAST_OUT].copy()
        return found
