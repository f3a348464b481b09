"""Parses a `rails` document: the partners of one currency, and the airtime routes and institutions that they serve."""

from __future__ import annotations

import re
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from kibubu_client.currencies import CURRENCIES
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting

NAME = re.compile(r"[a-z][a-z0-9-]{0,19}", re.ASCII)  # of a partner or an institution
INSTITUTION_TABLES = ("billers", "wallets", "banks")
BACKLOG_MAX_DEFAULT = 10_000  # payments that are reserved for one partner
_PREFIX = re.compile(r"[1-9][0-9]{0,14}", re.ASCII)
_NUBAN_CODE = re.compile(r"([0-9]{3}|[0-9]{5,6})?", re.ASCII)
_Minor = Annotated[int, Meta(ge=0, le=10**15)]
_ShownName = Annotated[str, Meta(max_length=20)]  # so that it fits into a USSD menu


class _Limited(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    amount_min_minor: _Minor = 0
    amount_max_minor: _Minor = 0  # 0 means no maximum

    def nearest_minor(self, amount_minor: int) -> int:
        """Return the amount if it is within the limits, and otherwise the limit that it breaks."""
        return max(self.amount_min_minor, min(amount_minor, self.amount_max_minor or amount_minor))


class Partner(_Limited, frozen=True, kw_only=True):
    name: _ShownName = ""
    # The minimum exceeds a connector's lease, so staff cannot refund a payment that a connector may still send.
    review_after_s: Annotated[int, Meta(ge=120, le=7 * 86_400)] = 900
    backlog_max: Annotated[int, Meta(ge=1, le=1_000_000)] | None = None  # None means BACKLOG_MAX_DEFAULT
    balance_low_minor: _Minor = 0
    receives: bool = False  # may credit customers from its account
    trust_deposits: bool = False  # may report credits on the trust account
    deposit_max_minor: _Minor | None = None  # the largest deposit that becomes float without staff


class Institution(_Limited, frozen=True, kw_only=True):
    name: _ShownName
    partner: str
    code: Annotated[str, Meta(max_length=64)] = ""


class Wallet(Institution, frozen=True, kw_only=True):
    prefixes: tuple[str, ...] = ()
    currency: str = ""  # what the recipient gets, if it is not the document's currency


class Bank(Institution, frozen=True, kw_only=True):
    nuban_code: str = ""


class Plan(Dated, frozen=True, kw_only=True):
    """One `rails` document: the partners and routes of a currency from a point in time."""

    partners: dict[str, Partner] = msgspec.field(default_factory=dict)
    airtime: dict[str, str] = msgspec.field(default_factory=dict)  # the partner's name by number prefix
    billers: dict[str, Institution] = msgspec.field(default_factory=dict)
    wallets: dict[str, Wallet] = msgspec.field(default_factory=dict)
    banks: dict[str, Bank] = msgspec.field(default_factory=dict)

    @property
    def institutions(self) -> list[Institution]:
        return [*self.billers.values(), *self.wallets.values(), *self.banks.values()]

    def airtime_partner(self, msisdn: str) -> str:
        """Return the partner of the longest matching prefix, or "" if none matches."""
        return _by_prefix(self.airtime, msisdn)

    def wallet_of(self, msisdn: str) -> str:
        """Return the ID of the provider with the longest matching prefix, or "" if none matches."""
        return _by_prefix({prefix: key for key, one in self.wallets.items() for prefix in one.prefixes}, msisdn)


def _by_prefix(routes: dict[str, str], msisdn: str) -> str:
    for length in range(len(msisdn), 0, -1):
        if (prefix := msisdn[:length]) in routes:
            return routes[prefix]
    return ""


def _check(plan: Plan) -> None:
    for table in ("partners", *INSTITUTION_TABLES):
        for key, entry in getattr(plan, table).items():
            if not NAME.fullmatch(key):
                raise ValueError(f"{table}: a name must match {NAME.pattern}, is {key[:40]!r}")
            _check_entry(plan, f"{table}.{key}", entry)
    for prefix, name in plan.airtime.items():
        _check_prefix("airtime", prefix)
        _check_partner(plan, f"airtime.{prefix}", name)
    prefixes = [prefix for wallet in plan.wallets.values() for prefix in wallet.prefixes]
    if repeated := next((prefix for prefix in prefixes if prefixes.count(prefix) > 1), ""):
        raise ValueError(f"wallets: the prefix {repeated} must be listed only once")


def _check_entry(plan: Plan, field: str, entry: Partner | Institution) -> None:
    if 0 < entry.amount_max_minor < entry.amount_min_minor:
        raise ValueError(f"{field}.amount_max_minor: must not be less than amount_min_minor")
    if not entry.name.isprintable():
        raise ValueError(f"{field}.name: must have only printable characters")
    if isinstance(entry, Partner):
        return
    _check_partner(plan, f"{field}.partner", entry.partner)
    if not entry.name.strip():
        raise ValueError(f"{field}.name: must not be empty")
    if not (entry.code.isascii() and entry.code.isprintable()):
        raise ValueError(f"{field}.code: must have only printable ASCII characters")
    if isinstance(entry, Wallet):
        _check_currency(f"{field}.currency", entry.currency or plan.currency)
        for prefix in entry.prefixes:
            _check_prefix(f"{field}.prefixes", prefix)
    elif not entry.code:
        raise ValueError(f"{field}.code: is required; it is the code by which the partner knows this institution")
    if isinstance(entry, Bank) and not _NUBAN_CODE.fullmatch(entry.nuban_code):
        raise ValueError(f"{field}.nuban_code: must have 3, 5 or 6 digits, is {entry.nuban_code[:20]!r}")


def _check_currency(field: str, letters: str) -> None:
    if letters not in CURRENCIES:
        raise ValueError(f"{field}: must be a known currency code, is {letters[:10]!r}")


def _check_prefix(field: str, prefix: str) -> None:
    if not _PREFIX.fullmatch(prefix):
        raise ValueError(f"{field}: a prefix must be digits that begin with the country code, is {prefix[:20]!r}")


def _check_partner(plan: Plan, field: str, name: str) -> None:
    if name not in plan.partners:
        raise ValueError(f"{field}: must name one of the partners, is {name[:40]!r}")


RAILS = RecordType("rails", TEXT_KEY, BYTES)
PLANS = DatedSetting(RAILS, Plan, _check)
