"""What the fast-path payments of one kind, currency and fee bearer share: terms, fee bands and operator accounts.

This is also the fast path's only gate. A kind gets no table if a rule that the fast path does not check may concern it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence

import numpy as np
import numpy.typing as npt
from kibubu.payments.v1.payments_pb2 import Payment
from msgspec import Struct

from node.ledger.columns import AccountKind
from node.ledger.history import Int64s
from node.ledger.records import TRANSFER
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.payments import fast_path as c
from node.payments.kinds import AIRTIME_BY_PROVIDER, KINDS, KindTerms
from node.payments.prices import TAX_MARK, Tax, TaxDue
from node.payments.tariffs import Fee, Tariff
from node.service.limits import REPEAT_WINDOW_S
from node.service.payments.extensions import ORDER_MAKERS, PayeeFinder, RoutedOrders
from node.service.payments.order import Order, Posting
from node.service.payments.plain_orders import RESERVED_AIRTIME, buy_airtime
from node.service.payments.rules import FastRows, Funding, RowCheck
from node.service.payments.stages.pricing import BEARER_IS_CHOSEN
from node.service.payments.stages.validation import rules_of
from node.service.payments.view import LedgerView

_K = PaymentKind
EVERYDAY = frozenset({_K.SEND_MONEY, _K.PAY_TILL, _K.PAY_BILL, _K.CASH_OUT, _K.BUY_AIRTIME})
_ANY_KIND, _CUSTOMERS = -1, 1 << AccountKind.CUSTOMER


class KindTable(Struct, frozen=True, gc=False):
    number: int  # Its index within the micro-batch.
    terms: KindTerms
    posting: Posting
    tariff: Tariff
    status: PaymentStatus  # The status of a payment that is accepted.
    stop_s: int
    find_payee: PayeeFinder | None
    taxes: Sequence[Tax]

    def fee_of(self, row: list[int]) -> Fee:
        """Return the price that `clear` has written into a row."""
        sides = [
            tuple([TaxDue(tax.name, tax.account, row[at]) for at, tax in enumerate(self.taxes, first) if row[at]])
            for first in (c.TAXES, c.PAYEE_TAXES)
        ]
        return Fee._make([*row[c.FEE : c.SHORTFALL], *sides])


class FeeBands:
    """Caches the fee bands of each kind as an array, for as long as their tariff is in force."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, PaymentKind, str], tuple[Tariff, Int64s]] = {}

    def of(self, tariff: Tariff, kind: PaymentKind, bearer: str) -> Int64s:
        known = self._known.get((tariff.ledger, kind, bearer))
        if known is None or known[0] is not tariff:
            known = self._known[tariff.ledger, kind, bearer] = tariff, c.bands_of(tariff, kind, bearer)
        return known[1]


class KindTables(dict[tuple[int, str, str], KindTable | None]):
    """The tables of one micro-batch by kind, currency and fee bearer. None sends such payments to the staged path."""

    def __init__(self, view: LedgerView, bands: FeeBands, *, for_quotes: bool = False) -> None:
        self._view, self._known, self._for_quotes, self.now_ns = view, bands, for_quotes, view.time_ns()
        self.in_order: list[KindTable] = []
        self._words: list[tuple[int, ...]] = []
        self._bands: list[Int64s] = []
        self._of_orders: dict[tuple[int, str, str, str], KindTable | None] = {}
        self._row_checks: dict[RowCheck, None] = {}
        self._concerns: list[tuple[int, Callable[[LedgerView, int, int], bool]]] = []  # With the table's number.

    def __missing__(self, key: tuple[int, str, str]) -> KindTable | None:
        kind, currency, bearer = key
        # A product that makes a kind's orders may add checks. `add` does the same as `buy_airtime`.
        make_order = self._view.order_makers.get(kind) or ORDER_MAKERS.get(kind)
        routed = make_order if isinstance(make_order, RoutedOrders) else None
        is_plain = kind in EVERYDAY and make_order in (None, buy_airtime, routed)
        is_plain |= (routed is not None or (kind == _K.CASH_IN and make_order is None)) and not self._for_quotes
        table = self[key] = self.add(KINDS[kind], currency, bearer, routed) if is_plain else None
        return table

    def of_order(self, order: Order, currency: str) -> KindTable | None:
        terms = order.terms
        bearer = self._view.parties.bearer(order.payee_account) if terms.priced_as in BEARER_IS_CHOSEN else ""
        if (key := (terms.kind, terms.payee_key, currency, bearer)) not in self._of_orders:
            self._of_orders[key] = self.add(terms, currency, bearer, may_stop=False)
        return self._of_orders[key]

    def add(
        self, terms: KindTerms, currency: str, bearer: str = "", routed: RoutedOrders | None = None, *,
        may_stop: bool = True,
    ) -> KindTable | None:  # fmt: skip
        priced_as = terms.priced_as or terms.kind
        tariff = self._view.tariffs.in_force(self._view.tariffs.ledger_of(currency), self.now_ns)
        if tariff is None or (terms.is_priced and priced_as not in tariff.tables):
            return None
        parties, posting = self._view.parties, Posting()
        bands, version, minimum_minor, stop_s = c.FREE, 0, 1, 0
        if terms.is_priced:
            prices = tariff.tables[priced_as]
            bands, version = self._known.of(tariff, priced_as, bearer), tariff.version
            minimum_minor, stop_s = prices.minimum_minor, prices.stop_s if may_stop and not terms.only_in_batch else 0
        if not len(bands) or (priced_as in tariff.commissions and terms.kind not in (_K.CASH_IN, _K.CASH_OUT)):
            return None
        fees, excise = parties.operators(tariff.ledger)
        taxes, of_taxes = tariff.taxes_by_kind[priced_as] if terms.is_priced else (), list[int]()
        for tax in taxes:
            name = struct.unpack("<3q", tax.name.encode().ljust(24, b"\0"))
            of_taxes += parties.tax_account(tariff.ledger, tax.account), TAX_MARK, *name
        if not all(of_taxes[:: c.TAX_WORDS]) or not self._admit_rules(terms.kind):
            return None
        if routed is not None:
            posting = routed.posting
        elif terms.kind is _K.BUY_AIRTIME and self._view.airtime_waits:
            terms, posting = AIRTIME_BY_PROVIDER, RESERVED_AIRTIME
        status = PaymentStatus.MAY_STILL_BE_STOPPED if stop_s else posting.waits_as
        first = sum(map(len, self._bands))
        self._bands.append(bands)
        self._words.append((
            terms.kind, terms.scored_as, terms.code, tariff.ledger, fees, len(taxes) or 1,
            parties.system(tariff.ledger, "commissions") if terms.kind in tariff.commissions else 0, version,
            stop_s, posting.waits_s, status, _bits(terms.payer_kinds) or _CUSTOMERS,
            _bits(terms.payee_kinds) or _ANY_KIND, minimum_minor, first, first + len(bands), terms.signer,
            *(of_taxes or (excise, 0, 0, 0, 0)),
        ))  # fmt: skip
        find_payee = routed.payee_finder(self._view, currency, self.now_ns) if routed is not None else None
        self.in_order.append(KindTable(len(self.in_order), terms, posting, tariff, status, stop_s, find_payee, taxes))
        return self.in_order[-1]

    def _admit_rules(self, kind: PaymentKind) -> bool:
        """Return whether each staged-only rule of this kind can name the payments that it may concern."""
        rules = [rule for rule in rules_of(kind).staged_only if not self._for_quotes or rule.quote_check is not None]
        self._row_checks |= {rule.check_rows: None for rule in rules if rule.check_rows is not None}
        rules = [rule for rule in rules if rule.check_rows is None]
        concerns = [(len(self.in_order), rule.may_concern) for rule in rules if rule.may_concern is not None]
        if len(concerns) == len(rules):
            self._concerns += concerns
        return len(concerns) == len(rules)

    def words(self) -> Int64s:
        width = max(map(len, self._words), default=0)
        return np.array([words + (0,) * (width - len(words)) for words in self._words], np.int64)

    def validate(
        self, rows: Int64s, words: Int64s, accounts: Int64s, requests: Sequence[Payment] = ()
    ) -> tuple[npt.NDArray[np.uint8], dict[int, Funding]]:
        """Fill in the fees of `rows`. Return whether each passes every check that needs no PIN, and their fundings.

        `accounts` holds the account rows of all payers, followed by those of all payees.
        """
        view, now_ns, passes = self._view, self.now_ns, np.empty(len(rows), np.uint8)
        since_ns, tiers = now_ns - REPEAT_WINDOW_S * NS, view.store.tiers.rows_at(now_ns)
        c.clear(rows, words, np.concatenate(self._bands), accounts, tiers, now_ns, since_ns, passes)
        if (may_repeat := passes == c.CLEARED_UNLESS_REPEATED).any():
            passes[may_repeat] = view.repeats.is_surely_first(rows[may_repeat, c.PAYER : c.AMOUNT + 1], since_ns)
        kinds = words[rows[:, c.TABLE], c.T_KIND]
        checked = FastRows(rows, kinds, accounts[: len(rows)], accounts[len(rows) :], requests, now_ns)
        for check in self._row_checks:
            passes[check(view, checked)] = 0
        if fundings := {row: one for row, one in checked.fundings.items() if one.command is None}:
            rows[[*fundings], c.BORROWED : c.TAXES] = [
                (one.amount_minor, len(one.transfers) // TRANSFER.itemsize) for one in fundings.values()
            ]
        passes[rows[:, c.SHORTFALL] > rows[:, c.BORROWED]] = 0
        for number, may_concern in self._concerns:
            for row in np.flatnonzero(passes & (rows[:, c.TABLE] == number)).tolist():
                passes[row] = not may_concern(view, rows.item(row, c.PAYER), rows.item(row, c.PAYEE))
        return passes, fundings


def _bits(kinds: frozenset[int]) -> int:
    return sum([1 << kind for kind in kinds])
