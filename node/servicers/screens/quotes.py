"""Produces the quotes that a node may return without a quorum: those that accept the payment without a warning.

Everyday payments are priced and validated together by the vectorised fast path. Other kinds go through the stages one
by one. Any other quote is left empty, and the edge requests it from the leader.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence

import numpy as np
from kibubu.payments.v1 import payments_pb2
from kibubu.screens.v1 import screens_pb2

from node.ledger import usage
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.usage import LAST_OUT
from node.payments import fast_path as c
from node.service.limits import PIN_ENTRY_S, WATCHED_QUOTE_BATCHES_MAX
from node.service.payments.fast_path.tables import EVERYDAY, FeeBands, KindTables
from node.service.payments.fast_path.validation import find_parties
from node.service.payments.name_lookups import names_a_person
from node.service.payments.named_taxes import add_taxes
from node.service.payments.quotes import quote_of
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore

_ENOUGH_MINOR = 1 << 62
_FROM_ANY_NODE = EVERYDAY | {payments_pb2.PAYMENT_KIND_CASH_IN, payments_pb2.PAYMENT_KIND_MERCHANT_PAYOUT}


class Quotes:
    def __init__(self, view: LedgerView) -> None:
        self._view, self._bands = view, FeeBands()

    def answer(self, payments: Sequence[payments_pb2.Payment], response: screens_pb2.ReadResponse) -> list[int]:
        """Add one quote for each payment to the response, and return the payers of the vectorised ones."""
        quotes = [response.quotes.add() for _ in payments]
        payers = self._vectorised(payments, quotes) if payments else []
        for payment, quote in zip(payments, quotes, strict=True):
            if not quote.status_name and payment.kind in _FROM_ANY_NODE:
                self._staged(payment, quote)
        return payers

    def _vectorised(
        self, payments: Sequence[payments_pb2.Payment], quotes: Sequence[payments_pb2.QuotePaymentResponse]
    ) -> list[int]:
        view = self._view
        parties, tables = view.parties, KindTables(view, self._bands, for_quotes=True)
        found = [(at, one) for at, payment in enumerate(payments) if (one := find_parties(parties, tables, payment))]
        if not found:
            return []
        rows = np.zeros((len(found), c.ROW_WORDS), np.int64)
        rows[:, [c.PAYER, c.PAYEE, c.AMOUNT, c.TABLE]] = [
            (payer, payee, payments[at].amount_minor, table.number) for at, (table, _, _, payer, payee) in found
        ]
        verdicts, last_paid_ns = self._validate(rows, tables)
        payers = []
        for (at, (table, _, number, payer, payee)), verdict, row, paid_ns in zip(
            found, verdicts, rows.tolist(), last_paid_ns, strict=True
        ):
            amount_minor, terms = row[c.AMOUNT], table.terms
            if not verdict or (names_a_person(terms) and not view.name_lookups.is_free(payer, number, paid_ns)):
                continue
            quote = quotes[at]
            quote.status_name, quote.amount_minor, quote.fee_minor = "ok", amount_minor, row[c.FEE]
            quote.payee_name = number if terms.reference_is_payee else parties.name_of(payee)
            quote.payee_number, quote.stop_s = number, table.stop_s
            quote.payee_account = payee if terms.payee_key else 0
            if table.taxes:
                add_taxes(quote, table.fee_of(row))
            payers.append(payer)
        return payers

    def _validate(self, rows: np.ndarray, tables: KindTables) -> tuple[list[int], list[int]]:
        """Fill in the fees. Return the verdicts, and when each payer last paid."""
        store, count = self._view.store, len(rows)
        rows[:, c.FEE_MAX], rows[:, c.REFUSES_REPEAT] = c.NO_FEE_MAX, 1
        accounts = store.columns[rows[:, c.PAYER : c.PAYEE + 1].T.flatten()]
        # No response before the PIN may depend on a balance, so these copies hide the payer's funds and the payee's
        # cap.
        accounts[:count, Column.CREDITS_POSTED], accounts[count:, usage.TIER] = _ENOUGH_MINOR, 0
        return tables.validate(rows, tables.words(), accounts)[0].tolist(), accounts[:count, usage.LAST_OUT].tolist()

    def _staged(self, payment: payments_pb2.Payment, quote: payments_pb2.QuotePaymentResponse) -> None:
        staged = quote_of(self._view, payment)
        if not staged.status and not staged.HasField("earlier") and self._view.name_lookups.needs_no_record(payment):
            quote.CopyFrom(staged)
            quote.ClearField("payer_name")


class PaidQuotes:
    """Detects which quotes were followed by a payment.

    An edge certificate may look up more phones for each customer who enters a correct PIN
    (node/service/rpc/edge_limits.py). A follower sees no PINs. It can, however, see in its ledger that a quoted
    payer has paid, which a certificate thief cannot arrange.
    """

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
