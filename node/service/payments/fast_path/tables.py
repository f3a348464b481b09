"""What the payments of a round share that have one kind, currency and bearer: terms, prices, operator's accounts."""

from __future__ import annotations

import numpy as np
from msgspec import Struct

from node.ledger.columns import AccountKind
from node.ledger.history import Int64s
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.by_column import bands_of
from node.payments.kinds import AIRTIME_BY_PROVIDER, KINDS, KindTerms
from node.payments.tariffs import Tariff
from node.service.payments.order import Posting
from node.service.payments.plain_orders import RESERVED_AIRTIME
from node.service.payments.view import LedgerView

_K = PaymentKind
EVERYDAY = frozenset({_K.SEND_MONEY, _K.PAY_TILL, _K.PAY_BILL, _K.CASH_OUT, _K.BUY_AIRTIME})
_ANY_KIND, _CUSTOMERS = -1, 1 << AccountKind.CUSTOMER


class Table(Struct, frozen=True, gc=False):
    number: int  # within its round
    terms: KindTerms
    posting: Posting
    tariff: Tariff
    status: PaymentStatus  # of a payment that goes through
    stop_s: int


class Bands:
    """Remembered for as long as their tariff is in force."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, PaymentKind, str], tuple[Tariff, Int64s]] = {}

    def of(self, tariff: Tariff, kind: PaymentKind, bearer: str) -> Int64s:
        known = self._known.get((tariff.ledger, kind, bearer))
        if known is None or known[0] is not tariff:
            known = self._known[tariff.ledger, kind, bearer] = tariff, bands_of(tariff, kind, bearer)
        return known[1]


class Tables(dict[tuple[int, str, str], Table | None]):
    """By kind, currency and bearer; None = such payments are for the stages."""

    def __init__(self, view: LedgerView, bands: Bands, now_ns: int) -> None:
        self._view, self._known, self.now_ns = view, bands, now_ns
        self.in_order: list[Table] = []
        self._words: list[tuple[int, ...]] = []
        self._bands: list[Int64s] = []

    def __missing__(self, key: tuple[int, str, str]) -> Table | None:
        kind, currency, bearer = key
        table = self[key] = self.add(KINDS[kind], currency, bearer) if kind in EVERYDAY else None
        return table

    def add(self, terms: KindTerms, currency: str, bearer: str = "") -> Table | None:
        tariff = self._view.tariffs.in_force(self._view.tariffs.ledger_of(currency), self.now_ns)
        if tariff is None or terms.kind not in tariff.tables:
            return None
        parties, prices, posting = self._view.parties, tariff.tables[terms.kind], Posting()
        bands = self._known.of(tariff, terms.kind, bearer)
        if not len(bands) or (terms.kind in tariff.commissions and terms.kind is not _K.CASH_OUT):
            return None  # only a withdrawal's commission goes to the payee
        if terms.kind is _K.BUY_AIRTIME and self._view.airtime_waits:
            terms, posting = AIRTIME_BY_PROVIDER, RESERVED_AIRTIME
        stop_s = 0 if terms.only_in_batch else prices.stop_s
        status = PaymentStatus.MAY_STILL_BE_STOPPED if stop_s else posting.waits_as
        first = sum(map(len, self._bands))
        self._bands.append(bands)
        self._words.append((
            terms.kind, terms.scored_as, terms.code, tariff.ledger, *parties.operators(tariff.ledger),
            parties.system(tariff.ledger, "commissions") if terms.kind in tariff.commissions else 0, tariff.version,
            stop_s, posting.waits_s, status, _bits(terms.payer_kinds) or _CUSTOMERS,
            _bits(terms.payee_kinds) or _ANY_KIND, prices.minimum_minor, first, first + len(bands), terms.signer,
        ))  # fmt: skip
        self.in_order.append(Table(len(self.in_order), terms, posting, tariff, status, stop_s))
        return self.in_order[-1]

    def arrays(self) -> tuple[Int64s, Int64s]:
        """Tables and bands as node/payments/by_column.py reads them."""
        return np.array(self._words, np.int64), np.concatenate(self._bands)


def _bits(kinds: frozenset[int]) -> int:
    return sum([1 << kind for kind in kinds])
