"""Implements ScreenReadsService, which serves the profiles, recent payees and quotes that prepare a USSD screen.

Followers serve these reads in batches from their own ledger, which leaves the leader free for payments. Without a
quorum, a node returns only the quotes that accept the payment without a warning.

These reads need no quorum. That is safe because their staleness is bounded, because they never refuse or confirm a
payment, and because the leader validates each payment again before money moves.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any

import numpy as np
from kibubu.payments.v1 import payments_pb2
from kibubu.screens.v1 import screens_pb2, screens_pb2_grpc

from kibubu_client.country_clock import home_clock
from node.consensus.contract import Consensus
from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.statuses import PaymentKind
from node.ledger.usage import LAST_OUT, TIER
from node.payments import fast_path as c
from node.products.customers.records import CustomerStates, profile_of
from node.service import sources
from node.service.limits import (
    DIAL_WALK_MAX,
    HABITS_IN_CALL_MAX,
    LAST_PAYEES_MAX,
    PAYMENTS_IN_CALL_MAX,
    PIN_ENTRY_S,
    SCREEN_READ_AGE_S_MAX,
    WATCHED_QUOTE_BATCHES_MAX,
)
from node.service.payments.fast_path.tables import EVERYDAY, FeeBands, KindTables
from node.service.payments.fast_path.validation import find_parties
from node.service.payments.named_taxes import add_taxes
from node.service.payments.probe_limits import names_a_person
from node.service.payments.quotes import quote_of
from node.service.payments.recent_payees import REPEATABLE, HistoryCache, RecentPayees
from node.service.payments.view import LedgerView, moment_ns
from node.service.rpc.auth import role_of
from node.service.rpc.codec import check_count
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.guard import Guard
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.payments_made import PaymentMade

_SEND = int(PaymentKind.SEND_MONEY)
_LAST_REFERENCE, _LEDGER = int(Column.LAST_REFERENCE), int(Column.LEDGER)
_UNDONE = (layout.VOIDED, layout.EXPIRED)
_ENOUGH_MINOR = 1 << 62
_FROM_ANY_NODE = EVERYDAY | {payments_pb2.PAYMENT_KIND_CASH_IN, payments_pb2.PAYMENT_KIND_MERCHANT_PAYOUT}


class Dials:
    """Reads the profiles and recent payees for a batch of new USSD sessions.

    Payees are included only in the simple case: a short history without stopped or reversed payments. Otherwise the
    edge requests the list when it needs it, and node/service/payments/recent_payees.py builds it.
    """

    def __init__(self, view: LedgerView) -> None:
        self._view, self._states = view, CustomerStates(view)

    def answer(self, phones: Sequence[payments_pb2.Phone], response: screens_pb2.ReadResponse) -> None:
        if not phones:
            return
        store, parties, states, as_of_ns = self._view.store, self._view.parties, self._states, moment_ns(self._view)
        found = [states.phone(one.currency, one.msisdn) for one in phones]
        accounts = [one.account for one in found]
        rows = store.applied_table(accounts).tolist()
        states.prefetched_rows = dict(zip(accounts, rows, strict=True))
        heads = [row[_LAST_REFERENCE] if row[LAST_OUT] else 0 for row in rows]
        sends = list(map(_last_sends, store.payments_made(accounts, heads, DIAL_WALK_MAX)))
        never_reversed = self._view.history.never_reversed([one.payment_id for some in sends for one in some or ()])
        # Each kind of look-up runs for the whole batch, which keeps its code in the processor's caches.
        numbers = {one.payee: parties.handle_of(one.payee, "msisdn") for some in sends for one in some or ()}
        names = {payee: parties.name_of(payee) for payee in numbers}
        are_listed = [
            some is not None
            and all(self._is_listable(one, row[_LEDGER], numbers[one.payee], never_reversed) for one in some)
            for some, row in zip(sends, rows, strict=True)
        ]
        profiles, add_dial = [profile_of(states, phone, as_of_ns) for phone in found], response.dials.add
        for profile, some, is_listed in zip(profiles, sends, are_listed, strict=True):
            dial = add_dial(profile=profile, has_payees=is_listed)
            for one in some if some and is_listed else ():
                dial.payees.add(
                    kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payee=numbers[one.payee], payee_name=names[one.payee],
                    amount_minor=one.amount_minor, pay_time_ns=one.timestamp_ns,
                )  # fmt: skip

    def _is_listable(self, send: PaymentMade, ledger: int, number: str, never_reversed: set[int]) -> bool:
        """Return False if the send was undone or the payee's number has changed hands."""
        store, parties = self._view.store, self._view.parties
        if send.payment_id not in never_reversed or (
            send.was_reserved and store.pending_end(send.reference) in _UNDONE
        ):
            return False
        return parties.account(ledger, "msisdn", number) == send.payee


def _last_sends(history: tuple[list[PaymentMade], int]) -> list[PaymentMade] | None:
    """Return the newest send to each recent payee, or None if the scanned history is too short to tell."""
    payments, unread = history
    seen, sends = set(), []
    for one in payments:
        if one.kind in REPEATABLE and one.payee not in seen:
            seen.add(one.payee)
            if one.kind == _SEND:
                sends.append(one)
    return sends[:LAST_PAYEES_MAX] if not unread or len(sends) >= LAST_PAYEES_MAX else None


class Quotes:
    """Produces the quotes that a node may return without a quorum: those that accept the payment without a warning.

    Everyday payments are priced and validated together by the vectorised fast path. Other kinds go through the stages
    one by one. Any other quote is left empty, and the edge requests it from the leader.
    """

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
        payers, day = [], home_clock().day_number(tables.now_ns)
        for (at, (table, _, number, payer, payee)), verdict, row, paid_ns in zip(
            found, verdicts, rows.tolist(), last_paid_ns, strict=True
        ):
            amount_minor, terms = row[c.AMOUNT], table.terms
            if not verdict or (names_a_person(terms) and not view.name_lookups.is_free(payer, number, paid_ns, day)):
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
        accounts[:count, Column.CREDITS_POSTED], accounts[count:, TIER] = _ENOUGH_MINOR, 0
        return tables.validate(rows, tables.words(), accounts)[0].tolist(), accounts[:count, LAST_OUT].tolist()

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


class ScreenReadsServicer(screens_pb2_grpc.ScreenReadsServiceServicer):
    def __init__(
        self, view: LedgerView, consensus: Consensus, guard: Guard, edges: EdgeLimiter,
        monotonic: Callable[[], float] = sources.monotonic,
    ) -> None:  # fmt: skip
        self._view, self._consensus, self._guard, self._edges = view, consensus, guard, edges
        self._monotonic = monotonic
        self._dials, self._quotes, self._histories = Dials(view), Quotes(view), HistoryCache()
        self._paid_quotes = PaidQuotes(view.store, monotonic)
        self._streams: set[asyncio.Task[Any]] = set()

    async def Read(
        self, requests: AsyncIterator[screens_pb2.ReadRequest], context: Any
    ) -> AsyncIterator[screens_pb2.ReadResponse]:
        task = asyncio.current_task()
        if task is not None:
            self._streams.add(task)
            task.add_done_callback(self._streams.discard)
        async for request in requests:
            yield await self.answer(request, context)

    def close(self) -> None:
        """End all streams, which would otherwise delay the node's shutdown."""
        for task in self._streams:
            task.cancel()

    async def answer(self, request: screens_pb2.ReadRequest, context: Any) -> screens_pb2.ReadResponse:
        status = self._consensus.status()
        response = screens_pb2.ReadResponse(is_leader=status.role == "leader")
        is_recent = status.ready or self._monotonic() - status.current_at <= SCREEN_READ_AGE_S_MAX
        if not is_recent or self._view.store.applied_position < request.position_min:
            response.is_lagging = True
            return response
        for name, payer in self._paid_quotes.take():
            self._edges.note_payment(name, payer)
        shown = context.auth_context()
        edge = shown["peer_uri"][0] if role_of(shown) == "edge" else b""
        is_counted = bool(edge) and await self._edges.admit(edge, request, context)
        async with self._guard.call("ScreenRead", context):
            dials, quotes, queries = list(request.dials), list(request.quotes), list(request.habits)
            check_count("dials, quotes and habits", len(dials) + len(quotes) + len(queries), PAYMENTS_IN_CALL_MAX)
            check_count("habits", len(queries), HABITS_IN_CALL_MAX)
            self._dials.answer(dials, response)
            payers = self._quotes.answer(quotes, response)
            if is_counted and not response.is_leader:
                self._paid_quotes.watch(edge, payers)
            if queries:
                response.habits.extend(await asyncio.to_thread(lambda: list(map(self._habits, queries))))
        return response

    def _habits(self, query: payments_pb2.HabitsQuery) -> payments_pb2.Habits:
        account = self._view.parties.customer(query.currency, query.msisdn)
        return RecentPayees(self._view, account, 0, self._histories).habits(query.only)
