"""The first quote under an id, if it was refused or told of the same payment. Edges that share no store learn from it
whether another edge asked for a PIN, a correction or a yes. A new quote cannot tell them: an agent may have got float
since. It is only in memory."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from kibubu.payments.v1.payments_pb2 import QuotePaymentResponse

from node.ledger.tiers import NS
from node.service.limits import QUOTE_REMEMBERED_S, QUOTES_REMEMBERED_MAX

_ID_BYTES = 16


class FirstQuotes:
    def __init__(self, time_ns: Callable[[], int], quotes_max: int = QUOTES_REMEMBERED_MAX) -> None:
        self._time_ns, self._quotes_max = time_ns, quotes_max
        self._kept: OrderedDict[bytes, tuple[int, bytes]] = OrderedDict()  # until when, and the quote or b""

    def note(self, quote_id: bytes, quote: QuotePaymentResponse) -> None:
        if len(quote_id) != _ID_BYTES or self._first(quote_id) is not None:
            return
        first = quote.SerializeToString() if quote.status or quote.HasField("earlier") else b""
        self._kept[quote_id] = self._time_ns() + QUOTE_REMEMBERED_S * NS, first
        self._kept.move_to_end(quote_id)
        if len(self._kept) > self._quotes_max:
            self._kept.popitem(last=False)

    def of(self, quote_id: bytes) -> QuotePaymentResponse | None:
        first = self._first(quote_id)
        return QuotePaymentResponse.FromString(first) if first else None

    def _first(self, quote_id: bytes) -> bytes | None:
        kept = self._kept.get(quote_id)
        return kept[1] if kept is not None and self._time_ns() < kept[0] else None
