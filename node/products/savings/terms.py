"""The dated `savings` document, which holds the rates, and the two system accounts that savings need."""

from __future__ import annotations

from itertools import pairwise
from typing import Annotated, Literal

from kibubu.raft.v1 import raft_pb2
from msgspec import Meta, Struct

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS, SAFEGUARDS
from node.ledger.usage import TIERS_MAX
from node.payments.tariff_changes import Changes
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting
from node.service.settings.documents import DocumentChanges
from node.storage.books.ledger_store import LedgerStore

BANK, TAX = "savings-bank", "withholding-tax"  # the system accounts, such as KES/savings-bank
WHOLE_BPS = 10_000
# With these two limits, the interest of a whole term fits in 64 bits before it is divided.
BALANCE_MINOR_MAX, LOCK_DAYS_MAX = 10**12, 730
_Rate = Annotated[int, Meta(ge=0, le=WHOLE_BPS)]
SAVINGS = RecordType("savings", TEXT_KEY, BYTES)


class InterestBand(Struct, frozen=True, forbid_unknown_fields=True):
    from_minor: Annotated[int, Meta(ge=0, le=BALANCE_MINOR_MAX)]
    rate_bps: _Rate


class LockTerm(Struct, frozen=True, forbid_unknown_fields=True):
    days: Annotated[int, Meta(ge=1, le=LOCK_DAYS_MAX)]
    rate_bps: _Rate


class TierMaximum(Struct, frozen=True, forbid_unknown_fields=True):
    tier: Annotated[int, Meta(ge=1, lt=TIERS_MAX)]
    balance_max_minor: Annotated[int, Meta(ge=0, le=BALANCE_MINOR_MAX)]


class SavingsTerms(Dated, frozen=True, kw_only=True, forbid_unknown_fields=True):
    bank: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9][A-Za-z0-9 &.'-]{0,19}\Z")]
    bands: Annotated[tuple[InterestBand, ...], Meta(min_length=1, max_length=10)]
    withholding_tax_bps: _Rate
    balance_max_minor: Annotated[int, Meta(ge=0, le=BALANCE_MINOR_MAX)] = BALANCE_MINOR_MAX  # 0 stops new savings
    locks: Annotated[tuple[LockTerm, ...], Meta(max_length=5)] = ()
    unlock_wait_days: Annotated[int, Meta(ge=0, le=90)] = 2
    tiers: tuple[TierMaximum, ...] = ()
    interest_posting: Literal["daily", "monthly"] | None = None  # None keeps the earlier rule; see rules.py

    def balance_max_of(self, tier: int) -> int:
        """Return the largest balance that deposits from a wallet of this KYC tier may reach."""
        return next((one.balance_max_minor for one in self.tiers if one.tier == tier), self.balance_max_minor)


def _check(terms: SavingsTerms) -> None:
    if any(low.from_minor >= high.from_minor for low, high in pairwise(terms.bands)):
        raise ValueError("bands: from_minor must rise from each band to the next")
    if any(short.days >= long.days for short, long in pairwise(terms.locks)):
        raise ValueError("locks: days must rise from each term to the next")
    if len({one.tier for one in terms.tiers}) < len(terms.tiers):
        raise ValueError("tiers: each tier may be listed only once")
    if any(one.balance_max_minor > terms.balance_max_minor for one in terms.tiers):
        raise ValueError("tiers: balance_max_minor must not be above the document's own balance_max_minor")


TERMS = DatedSetting(SAVINGS, SavingsTerms, _check)


def terms_now(view: LedgerView, currency: str) -> SavingsTerms | None:
    return view.cached(TERMS).in_force(currency, view.time_ns())


def system_account(store: LedgerStore, currency: str, name: str) -> int:
    return store.account_by_handle(CURRENCIES[currency].number, "system", f"{currency}/{name}")


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare the terms with those that they replace. Raises ValueError if the cluster cannot use them."""
    terms, store = TERMS.parse(put.body), present.store
    if store.rules < SAFEGUARDS:
        raise ValueError("kind: some node still runs an older release, which has no savings; upgrade it first")
    if terms.interest_posting and store.rules < ATOMIC_GROUPS:
        raise ValueError("interest_posting: a node still runs an older release; upgrade all nodes first")
    if not terms.balance_max_minor and store.rules < ATOMIC_GROUPS:
        raise ValueError("balance_max_minor: a node still runs an older release; upgrade all nodes before you set 0")
    _check_accounts(store, terms.currency)
    timeline, currency = TERMS(store), CURRENCIES[terms.currency]
    before = timeline.in_force(terms.currency, terms.effective_ns)
    today_ns = currency.clock.midnight_ns(max(present.time_ns(), store.last_timestamp_ns))
    if terms.effective_ns < today_ns and terms != before and timeline.in_force(terms.currency, today_ns - 1):
        raise ValueError("effective: must not be before today, because the interest of earlier days is final")
    old, changes = _described(before) if before is not None else {}, Changes()
    for name, text in _described(terms).items():
        if old.get(name) != text:
            changes.add(f"{name}: {old.get(name, 'none')} -> {text}")
    return changes


def _described(terms: SavingsTerms) -> dict[str, str]:
    plain = CURRENCIES[terms.currency].plain
    by_tier = ", ".join(f"{plain(one.balance_max_minor)} for tier {one.tier}" for one in terms.tiers)
    return {
        "bank": terms.bank,
        "bands": ", ".join(f"{_percent(one.rate_bps)} above {plain(one.from_minor)}" for one in terms.bands),
        "interest posting": terms.interest_posting or "not stated",
        "withholding tax": _percent(terms.withholding_tax_bps),
        "largest balance": plain(terms.balance_max_minor),
        "largest balance by KYC tier": by_tier or "none",
        "locks": ", ".join(f"{_percent(one.rate_bps)} for {one.days} days" for one in terms.locks) or "none",
        "days to wait for an early unlock": str(terms.unlock_wait_days),
    }


def _percent(rate_bps: int) -> str:
    return f"{rate_bps // 100}.{rate_bps % 100:02d}%"


def _check_accounts(store: LedgerStore, currency: str) -> None:
    for name, kind in (BANK, AccountKind.SAVINGS), (TAX, AccountKind.OTHER):
        account = system_account(store, currency, name)
        if not account or store.columns.item(account, Column.KIND) != kind:
            raise ValueError(
                f"currency: first create an account of the kind {kind.name.lower()} with the handle {currency}/{name}"
            )
    bank_flags = store.columns.item(system_account(store, currency, BANK), Column.FLAGS)
    if bank_flags & AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS:
        raise ValueError(f"currency: the account {currency}/{BANK} must be allowed to go below zero")
