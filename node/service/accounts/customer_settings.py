"""Parses and validates the `customers` setting: who may register, and whether PINs can be reset by phone.

Each currency has its own setting; cluster/samples/customers.toml is an example. Without one, neither registration nor
PIN reset is offered.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Annotated

import msgspec

from kibubu_client.currencies import CURRENCIES, currency_of_ledger
from kibubu_shared.process.config import ConfigError, Table, table_of
from kibubu_shared.process.settings import IS_CURRENCY, between
from node.ledger.tiers import Tiers
from node.ledger.usage import TIERS_MAX
from node.payments.document_rules import parse_toml
from node.service.accounts.identity import ID_KINDS, skeleton
from node.storage.books.ledger_store import LedgerStore

KIND = "customers"
MARK_CHARACTERS_MAX = 12
_LIMITS = ("payment_maximum_minor", "day_minor", "week_minor", "month_minor", "balance_maximum_minor")


class CustomerSettings(Table, frozen=True, forbid_unknown_fields=True):
    """One currency's rules for registration and PIN reset."""

    currency: Annotated[str, IS_CURRENCY]
    tier_by_id: dict[str, Annotated[int, between(1, TIERS_MAX - 1)]] = msgspec.field(default_factory=dict)
    age_years_min: Annotated[int, between(0, 25)] = 18
    agent_registrations_day_max: Annotated[int, between(0, 1_000)] = 50
    self_registration_tier: Annotated[int, between(0, TIERS_MAX - 1)] = 0  # 0 disables self-registration
    default_tier: Annotated[int, between(0, TIERS_MAX - 1)] = 0  # for a customer who is registered without a tier
    self_registrations_day_max: Annotated[int, between(1, 1_000_000)] = 1_000
    pin_reset_wait_h: Annotated[int, between(0, 720)] = 0  # 0 disables PIN reset by phone
    reserved_names: tuple[str, ...] = ("Customer Care", "Customer Service")  # forbidden within names, like the brand
    unverified_mark: str = ""  # appended to the name of a customer whose ID has not been verified
    id_forms: dict[str, str] = msgspec.field(default_factory=dict)  # a regular expression for each kind of ID
    # If true, deposits to unproven accounts earn commission as one pooled deposit (payments/stages/pricing.py).
    pool_deposit_commissions: bool = False
    # How long personal data is retained after an account is closed. If it is omitted, no account can be erased.
    retention_years: Annotated[int, between(0, 100)] | None = None

    def has_id_form(self, id_kind: str, id_number: str) -> bool:
        """Return whether a normalised ID number matches the pattern of its kind. Without a pattern, any number does."""
        return re.fullmatch(self.id_forms.get(id_kind, ".+"), id_number) is not None

    @property
    def usual_id_kind(self) -> str:
        return next(iter(self.tier_by_id), ID_KINDS[0])

    def offers_registration(self, *, by_agent: bool) -> bool:
        return bool(self.tier_by_id and (self.agent_registrations_day_max if by_agent else self.self_registration_tier))


NOTHING_OFFERED = CustomerSettings("")  # applies if the currency has no `customers` setting


@lru_cache(maxsize=8)
def settings_from(body: bytes) -> CustomerSettings:
    """Parse a `customers` setting. Raise ValueError, naming the field and the rule, if it is invalid."""
    try:
        settings = table_of(parse_toml(body), CustomerSettings)
    except ConfigError as error:
        raise ValueError(str(error)) from error
    if unknown := settings.tier_by_id.keys() - ID_KINDS:
        raise ValueError(f"tier_by_id.{min(unknown)[:40]}: unknown kind of ID; must be one of {', '.join(ID_KINDS)}")
    if settings.self_registration_tier and not settings.tier_by_id:
        raise ValueError("self_registration_tier: requires at least one kind of ID in tier_by_id")
    if not all(map(skeleton, settings.reserved_names)):
        raise ValueError("reserved_names: each must contain a letter")
    mark = settings.unverified_mark
    if len(mark) > MARK_CHARACTERS_MAX or not (mark.isascii() and mark.isprintable()):
        raise ValueError(f"unverified_mark: must be at most {MARK_CHARACTERS_MAX} printable ASCII characters")
    for kind, form in settings.id_forms.items():
        if kind not in ID_KINDS:
            raise ValueError(f"id_forms.{kind[:40]}: unknown kind of ID; must be one of {', '.join(ID_KINDS)}")
        try:
            re.compile(form)
        except (re.error, OverflowError, RecursionError) as error:
            raise ValueError(f"id_forms.{kind}: must be a regular expression: {error}") from error
    return settings


def check_document(key: str, body: bytes) -> str:
    """Validate a `customers` setting and return its key, which is its currency. Raise ValueError if it is invalid."""
    currency = settings_from(body).currency
    if key not in ("", currency):
        raise ValueError(f"key: must be the document's currency, {currency}, not {key[:40]!r}")
    return currency


def check_tiers(settings: CustomerSettings, tiers: Tiers) -> None:
    """Raise ValueError unless every named KYC tier exists and customers without a verified ID get the lowest limits.

    Tiers are never deleted, so a tier that exists now will still exist when an account is opened.
    """
    named = {f"tier_by_id.{kind}": number for kind, number in settings.tier_by_id.items()}
    own = {number: one for number, one in tiers.by_number.items() if one.ledger == CURRENCIES[settings.currency].number}
    unverified = {"self_registration_tier": settings.self_registration_tier, "default_tier": settings.default_tier}
    for field, number in (named | unverified).items():
        if number and number not in own:
            raise ValueError(f"{field}: there is no tier {number} in {settings.currency}")
    for name, lowest in unverified.items():
        if not lowest:
            continue
        for field, number in named.items():
            if any(getattr(own[lowest], limit) > getattr(own[number], limit) for limit in _LIMITS):
                raise ValueError(f"{name}: must be the lowest tier, but has a higher limit than the tier of {field}")
        named[name] = lowest


def default_tier(store: LedgerStore, ledger: int, request_id: bytes) -> int:
    """Return the tier for a new customer who has none. A retry gets the tier that applied to the first request."""
    currency, first = currency_of_ledger(ledger).letters, store.remembered(request_id)
    if first is None:
        document = store.document(KIND, currency)
    else:
        earlier = (one for one in store.document_versions(KIND, currency) if one.position < first.outcome.position)
        document = next(earlier, None)
    return settings_from(document.body).default_tier if document is not None else 0
