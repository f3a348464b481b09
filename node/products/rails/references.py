"""Finds a payment that has ended by the partner's reference, which is all that some callbacks contain.

A refunded payment gets an index record, so a late delivery finds it at any time. Settled payments are too many for
that. If a callback denies a delivery, the leader searches the partner's recent payments instead.

A callback that contradicts how a payment ended is stored, so that a new leader also asks the partner about it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import product
from math import ceil

from node.ledger.tiers import DAY_S, NS
from node.products.rails import routes, states
from node.products.rails.states import PROGRESS, Outgoing, OutgoingState, Progress
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction

SEARCHED_DAYS, WANTED_MAX, PAGE_MAX = 3, 10_000, 500


class PaymentLink(JsonRecord, frozen=True, kw_only=True):
    payment_id: str = ""  # in hexadecimal


REFUNDED = RecordType("outgoing-reference", TEXT_KEY, versioned_json(PaymentLink), is_finished=always)
DOUBTED = RecordType("outgoing-doubt", TEXT_KEY, versioned_json(PaymentLink), is_finished=always)  # by day and payment
DOUBT_NS = 3 * DAY_S * NS  # how long the partner is asked about such a callback


def _key_of(partner: str, reference: str) -> str:
    return hashlib.blake2b(f"{partner}/{reference}".encode(), digest_size=16).hexdigest()


def _utc_day(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // NS, UTC):%Y%m%d}"


def needs_index(progress: Progress) -> bool:
    return progress.state is OutgoingState.FAILED and bool(progress.provider_reference)


def keep(transaction: Transaction, payment: Outgoing, final: Progress) -> None:
    """Index a refunded payment, unless the partner has used its reference before."""
    if needs_index(final):
        key = _key_of(payment.partner, final.provider_reference)
        if not transaction.version(REFUNDED, key):
            transaction.put(REFUNDED, key, PaymentLink(payment_id=final.payment_id))


def find_refunded(view: LedgerView, partner: str, reference: str) -> Outgoing | None:
    found = REFUNDED.read(view.store, _key_of(partner, reference)) if reference else None
    return states.find(view, int(found.payment_id, 16)) if found is not None else None


def is_doubted(progress: Progress, *, denies_delivery: bool) -> bool:
    """Return whether a callback contradicts the payment's end, or staff could end the payment before the query."""
    opposite = OutgoingState.SETTLED if denies_delivery else OutgoingState.FAILED
    return progress.state in (opposite, OutgoingState.NEEDS_REVIEW)


def keep_doubt(transaction: Transaction, payment: Outgoing) -> None:
    """Write at most one record a day for a payment, because anybody can forge a callback."""
    link = PaymentLink(payment_id=f"{payment.payment_id:032x}")
    transaction.put_if_changed(DOUBTED, f"{_utc_day(transaction.now_ns)}/{link.payment_id}", link)


def recent_doubts(view: LedgerView) -> dict[int, int]:
    """Return until when to ask about each doubted payment, by its ID."""
    pages = DOUBTED.pages(view.store, _utc_day(view.time_ns() - DOUBT_NS))
    return {int(one.value.payment_id, 16): one.timestamp_ns + DOUBT_NS for page in pages for one in page}


class SettledSearch:
    """Looks for all wanted references in one pass, a page in each step, so that forged callbacks cost little."""

    def __init__(self, view: LedgerView) -> None:
        self._view, self._wanted = view, set[tuple[str, str]]()
        self._pass: Iterator[list[Outgoing]] = iter(())

    def want(self, partner: str, reference: str) -> None:
        if len(self._wanted) < WANTED_MAX:
            self._wanted.add((partner, reference))

    def step(self) -> list[Outgoing]:
        """Return the wanted payments of the next page."""
        if (found := next(self._pass, None)) is None and self._wanted:
            self._pass, self._wanted = self._pages(self._wanted), set()
            found = next(self._pass, None)
        return found or []

    def _pages(self, wanted: set[tuple[str, str]]) -> Iterator[list[Outgoing]]:
        view, today = self._view, datetime.fromtimestamp(self._view.time_ns() // 10**9, UTC)
        partners = sorted({name for name, _ in wanted})
        # A payment's key has the day on which it was made, which precedes its wait.
        settings = view.protection.by_ledger(view.time_ns()).values()
        wait_h = max((max(one.wait_h, one.reported_wait_h) for one in settings), default=0)
        for ago, partner, currency in product(
            range(SEARCHED_DAYS + ceil(wait_h / 24)), partners, view.store.currencies
        ):
            account = routes.partner_account(view.store, currency.letters, partner)
            after_key = prefix = states.day_prefix(account, today - timedelta(days=ago))
            while account and wanted and (page := PROGRESS.page(view.store, after_key, PAGE_MAX, f"{prefix}g")):
                ids = {(partner, one.provider_reference): one.payment_id for one in (each.value for each in page)}
                found = [states.find(view, int(ids[name], 16)) for name in ids if name in wanted]
                wanted.difference_update(ids)
                after_key = page[-1].key
                yield [one for one in found if one is not None]
