"""Reads the dated `overdraft` documents, which name the lender and set the fees."""

from __future__ import annotations

from itertools import pairwise
from typing import Annotated, Literal, NamedTuple

import msgspec
from kibubu.raft.v1 import raft_pb2
from msgspec import Meta, Struct

from kibubu_client.country_clock import Clock, clock_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import SAFEGUARDS
from node.payments.tariff_changes import Changes
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting
from node.service.settings.documents import DocumentChanges
from node.storage.books.ledger_store import LedgerStore

WHOLE_BPS = 10_000
BANDS_MAX = 32
CONTROL = "overdrafts"  # the system account against which all debts of a currency are recorded
Amount = Annotated[int, Meta(ge=0, le=10**15)]
Days = Annotated[int, Meta(ge=0, le=366)]
Share = Annotated[int, Meta(ge=0, le=WHOLE_BPS)]
KindName = Literal["send_money", "pay_till", "pay_bill", "buy_airtime", "cash_out"]
DOCUMENT = RecordType("overdraft", TEXT_KEY, BYTES)


class FeeBand(Struct, frozen=True, forbid_unknown_fields=True):
    """The daily fee for a debt of up to `up_to_minor`. The first `free_days` midnights of a debt cost nothing."""

    up_to_minor: Amount
    fee_minor: Amount
    free_days: Days = 0


class OverdraftTerms(Dated, frozen=True, kw_only=True):
    lender: Annotated[str, Meta(min_length=1, max_length=20)]  # a paybill number
    limit_max_minor: Amount  # 0 stops new draws
    access_fee_bps: Share
    cost_max_bps: Share  # All fees of a debt together never exceed this share of its draws.
    due_days: Annotated[int, Meta(ge=1, le=366)]
    daily_fees: Annotated[tuple[FeeBand, ...], Meta(max_length=BANDS_MAX)] = ()
    kinds: tuple[KindName, ...] = ("send_money", "pay_till", "pay_bill")
    cool_down_hours: Annotated[int, Meta(ge=0, le=24 * 30)] = 24  # no draws after a new PIN or a SIM swap

    def access_fee_minor(self, draw_minor: int) -> int:
        return draw_minor * self.access_fee_bps // WHOLE_BPS

    def fees_max_minor(self, borrowed_minor: int) -> int:
        return borrowed_minor * self.cost_max_bps // WHOLE_BPS

    def band(self, owed_minor: int) -> FeeBand:
        """Return the band of a debt. Fees can take a debt beyond the last band, which then still applies."""
        band = FeeBand(0, 0)
        for band in self.daily_fees:
            if owed_minor <= band.up_to_minor:
                break
        return band


def _check(terms: OverdraftTerms) -> None:
    if terms.access_fee_bps > terms.cost_max_bps:
        raise ValueError("access_fee_bps: must not exceed cost_max_bps")
    if any(lower.up_to_minor >= higher.up_to_minor for lower, higher in pairwise(terms.daily_fees)):
        raise ValueError("daily_fees: up_to_minor must rise from each band to the next")


TERMS = DatedSetting(DOCUMENT, OverdraftTerms, _check)


class NumberedTerms(NamedTuple):
    number: int = 0
    terms: OverdraftTerms | None = None

    def due_ns(self, clock: Clock, first_day: int) -> int:
        """Return the midnight from which a debt that began on this day is overdue."""
        return clock.day_start_ns(first_day + 1 + (self.terms.due_days if self.terms else 0))


class TermsVersions:
    """Numbers all terms in the order of their writing, from 1. Replaced ones count too, because debts keep them."""

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._cached: tuple[int, list[tuple[int, int, OverdraftTerms]]] = -1, []

    def _all(self) -> list[tuple[int, int, OverdraftTerms]]:
        """Return each version with the times at which it takes effect and was written."""
        store = self._store
        if self._cached[0] != (version := store.kind_version(DOCUMENT.name)):
            newest = [one for page in DOCUMENT.pages(store) for one in page]
            found = [DOCUMENT.at(store, one.key, at + 1) for one in newest for at in range(one.version)]
            parsed = [(one.timestamp_ns, TERMS.parse(one.body)) for one in sorted(found, key=lambda one: one.position)]
            self._cached = version, [(terms.effective_ns, written_ns, terms) for written_ns, terms in parsed]
        return self._cached[1]

    def lenders(self, currency: str) -> set[int]:
        return {lender_of(self._store, terms) for _, _, terms in self._all() if terms.currency == currency} - {0}

    def numbered(self, number: int) -> NumberedTerms | None:
        found = self._all()
        return NumberedTerms(number, found[number - 1][2]) if 0 < number <= len(found) else None

    def in_force(self, currency: str, time_ns: int, *, as_known_then: bool = False) -> NumberedTerms:
        found, from_ns = NumberedTerms(), 0
        for number, (effective_ns, written_ns, terms) in enumerate(self._all(), 1):
            is_known = not as_known_then or written_ns <= time_ns
            if is_known and terms.currency == currency and from_ns <= effective_ns <= time_ns:
                found, from_ns = NumberedTerms(number, terms), effective_ns
        return found


def terms_now(view: LedgerView, currency: str) -> OverdraftTerms | None:
    return view.cached(TERMS).in_force(currency, view.time_ns())


def lender_of(store: LedgerStore, terms: OverdraftTerms | None) -> int:
    """Return the account of the lender that these terms name, or 0."""
    return store.account_by_handle(CURRENCIES[terms.currency].number, "paybill", terms.lender) if terms else 0


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare the terms with those that they replace. Raises ValueError if the cluster cannot use them."""
    new, store = TERMS.parse(put.body), present.store
    currency, timeline = new.currency, TERMS(store)
    if store.rules < SAFEGUARDS:
        raise ValueError("kind: some node still runs an older release, which has no overdrafts; upgrade it first")
    if not lender_of(store, new):
        raise ValueError(f"lender: there is no paybill {new.lender} in {currency}")
    control = store.account_by_handle(CURRENCIES[currency].number, "system", f"{currency}/{CONTROL}")
    if control and store.columns[control, Column.KIND] != AccountKind.DEBT:
        raise ValueError(f"currency: the handle {currency}/{CONTROL} is needed, but belongs to another kind of account")
    old = timeline.in_force(currency, new.effective_ns)
    is_past = new.effective_ns < clock_of(currency).midnight_ns(store.last_timestamp_ns)
    if is_past and currency in timeline.currencies and new != old:
        raise ValueError("effective: must not be before today, because the fees of past days cannot change")
    changes, before = Changes(), msgspec.to_builtins(old) or {}
    for name, value in msgspec.to_builtins(new).items():
        if name not in ("currency", "effective") and before.get(name) != value:
            changes.add(f"{name}: {_shown(before.get(name, ()))} -> {_shown(value)}")
    return changes


def _shown(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{name} {one}" for name, one in value.items())
    return "; ".join(map(_shown, value)) or "none" if isinstance(value, tuple | list) else str(value)
