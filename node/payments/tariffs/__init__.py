"""Parses dated tariffs, and calculates each payment's fee, taxes and commission.

Each tariff has an effective date, and the newest one in force on the payment's local day applies. A party's fee is
everything that it is charged, so whatever checks funds or a quoted price needs no knowledge of taxes.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import date, datetime
from functools import lru_cache
from typing import Any, NamedTuple, Protocol

from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, Clock
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from node.ledger.statuses import PaymentKind
from node.payments.prices import NO_LIMIT, Table, Tax, TaxDue, parse_table, parse_taxes, taxed, taxes_of_kind

_KINDS = {
    "send_money": PaymentKind.SEND_MONEY,
    "pay_till": PaymentKind.PAY_TILL,
    "pay_bill": PaymentKind.PAY_BILL,
    "buy_airtime": PaymentKind.BUY_AIRTIME,
    "send_to_unregistered": PaymentKind.SEND_TO_UNREGISTERED,
    "cash_in": PaymentKind.CASH_IN,
    "cash_out": PaymentKind.CASH_OUT,
    "agent_float": PaymentKind.AGENT_FLOAT,
    "merchant_payout": PaymentKind.MERCHANT_PAYOUT,
    "redeem_voucher": PaymentKind.REDEEM_VOUCHER,
    "bulk_payout": PaymentKind.BULK_PAYOUT,
    "remittance": PaymentKind.REMITTANCE,
    "pay_utility": PaymentKind.PAY_UTILITY,
    "send_to_wallet": PaymentKind.SEND_TO_WALLET,
    "send_to_bank": PaymentKind.SEND_TO_BANK,
    "settle_to_bank": PaymentKind.SETTLE_TO_BANK,
}
KIND_NAMES = {kind: name for name, kind in _KINDS.items()}
_OTHER_KEYS = frozenset(
    {"name", "currency", "ledger", "effective_date", "utc_offset_minutes", "excise_percent", "commission", "taxes"}
)


def add_kind(kind: PaymentKind) -> None:
    """Lets tariffs price a product's payment kind, in a table with the kind's name in lower case."""
    _KINDS[kind.name.lower()], KIND_NAMES[kind] = kind, kind.name.lower()


class TariffError(Exception):
    """A tariff is invalid. The message names the file and the field."""


class Fee(NamedTuple):
    fee_minor: int  # everything that the payer pays in addition, including all taxes
    excise_minor: int  # the sum of the taxes within that fee
    payee_fee_minor: int = 0  # everything that is deducted from the amount, including all taxes
    payee_excise_minor: int = 0
    commission_minor: int = 0  # what the operator pays the agent
    taxes: tuple[TaxDue, ...] = ()  # the parts of `excise_minor`; empty if it comes from `excise_percent`
    payee_taxes: tuple[TaxDue, ...] = ()


@dataclass(frozen=True, slots=True)
class Tariff:
    name: str
    currency: str
    ledger: int
    effective: date
    clock: Clock
    excise_percent: int
    tables: dict[PaymentKind, Table]
    commissions: dict[PaymentKind, Table]
    # Nodes compare the `repr`, so it has only the fields of release 0.3.0.
    taxes: tuple[Tax, ...] = field(repr=False)
    taxes_by_kind: dict[PaymentKind, tuple[Tax, ...]] = field(repr=False)
    newer_field: str = field(repr=False)  # a field that release 0.3.0 would refuse or ignore, if there is one

    @property
    def version(self) -> int:
        return self.effective.year * 10_000 + self.effective.month * 100 + self.effective.day

    def fee(self, kind: PaymentKind, amount_minor: int, bearer: str = "") -> Fee | None:
        """Return the `Fee` for a kind and amount, or None if the tariff has no price for it.

        `bearer` is "customer" or "business" if the payee has chosen who bears the whole fee. Otherwise the fee is split
        as the table specifies.
        """
        table = self.tables.get(kind)
        if table is None or not table.minimum_minor <= amount_minor <= table.uppers_minor[-1]:
            return None
        fee = self._fee(kind, amount_minor, table.shares(amount_minor, bearer))
        return fee if fee.payee_fee_minor < amount_minor <= NO_LIMIT - fee.fee_minor else None

    def _fee(self, kind: PaymentKind, amount_minor: int, shares: tuple[int, int]) -> Fee:
        payer_minor, payee_minor = shares
        commission_minor = self.commission_minor(kind, amount_minor) if kind in self.commissions else 0
        if not self.taxes:
            return _with_duty(payer_minor, payee_minor, commission_minor, self.excise_percent)
        payer_minor, payers = taxed(self.taxes_by_kind[kind], amount_minor, payer_minor, is_payee=False)
        payee_minor, payees = taxed(self.taxes_by_kind[kind], amount_minor, payee_minor, is_payee=True)
        payers_minor, payees_minor = (sum(tax.amount_minor for tax in side) for side in (payers, payees))
        return Fee(payer_minor, payers_minor, payee_minor, payees_minor, commission_minor, payers, payees)

    def uppers_minor(self, kind: PaymentKind) -> list[int]:
        """Return the ends of the ranges within which a kind's fee, commission and taxes each stay in one band."""
        fees = self.tables[kind]
        tables = fees, self.commissions.get(kind, fees), *(tax.table for tax in self.taxes_by_kind[kind])
        borders = {border for table in tables for border in table.borders_minor}
        return sorted(one for one in borders if fees.minimum_minor <= one <= fees.uppers_minor[-1])

    def fees_max_minor(self, kind: PaymentKind, above_minor: int, upto_minor: int) -> tuple[int, int]:
        """Return the payer's and the payee's highest fee, including taxes, in a range of amounts."""
        table = self.tables[kind]
        ends = {min(one, upto_minor) for one in self.uppers_minor(kind) if one > above_minor}
        fees = [self._fee(kind, one, table.shares(one)) for one in ends]
        return max(fee.fee_minor for fee in fees), max(fee.payee_fee_minor for fee in fees)

    def commission_minor(self, kind: PaymentKind, amount_minor: int) -> int:
        """Return the commission that the operator pays the agent. The last band has no upper limit."""
        commissions = self.commissions.get(kind)
        return 0 if commissions is None else commissions.price_at(amount_minor).of(amount_minor)


@lru_cache(maxsize=1_024)  # Fixed bands have few different fees.
def _with_duty(payer_minor: int, payee_minor: int, commission_minor: int, percent: int) -> Fee:
    payers, payees = excise_within(payer_minor, percent), excise_within(payee_minor, percent)
    return Fee(payer_minor, payers, payee_minor, payees, commission_minor)


def excise_within(fee_minor: int, percent: int) -> int:
    """Return the excise duty within a duty-inclusive fee, rounded half up to a minor unit, using only integers."""
    return (2 * fee_minor * percent + (100 + percent)) // (2 * (100 + percent))


class Tariffs(Protocol):
    """A source of tariffs: either files (`DatedTariffs`) or the cluster's tariff documents."""

    def in_force(self, ledger: int, timestamp_ns: int) -> Tariff | None: ...

    def ledger_of(self, currency: str) -> int: ...

    @property
    def ledgers(self) -> set[int]: ...

    @property
    def has_taxes(self) -> bool: ...

    def currency_of(self, ledger: int) -> str: ...


@dataclass(frozen=True, slots=True)
class DatedTariffs:
    """All of the operator's tariffs, newest first."""

    dated: tuple[Tariff, ...]

    @classmethod
    def of(cls, tariffs: Iterable[Tariff]) -> DatedTariffs:
        return cls(tuple(sorted(tariffs, key=lambda tariff: tariff.effective, reverse=True)))

    def in_force(self, ledger: int, timestamp_ns: int) -> Tariff | None:
        for tariff in self.dated:
            if tariff.ledger == ledger and tariff.effective <= tariff.clock.date_of(timestamp_ns):
                return tariff
        return None

    def ledger_of(self, currency: str) -> int:
        """Return the ledger number of a currency code, or 0 if the operator has no tariff in that currency."""
        for tariff in self.dated:  # runs for every payment, and a generator takes three times as long
            if tariff.currency == currency:
                return tariff.ledger
        return 0

    @property
    def ledgers(self) -> set[int]:
        return {tariff.ledger for tariff in self.dated}

    @property
    def has_taxes(self) -> bool:
        return any(tariff.taxes for tariff in self.dated)

    def currency_of(self, ledger: int) -> str:
        """Return the currency code of a ledger, or "" if the operator has no tariff for it."""
        return next((tariff.currency for tariff in self.dated if tariff.ledger == ledger), "")


def tariff_of(body: bytes, name: str, *, is_stored: bool = False) -> Tariff:
    """Parse a tariff from the TOML of a file or document. Raise TariffError if it is invalid.

    A stored tariff was validated when it was loaded. It may price a product that this node does not have. Such tables
    are ignored, so that all other payments continue.
    """
    try:
        return parse_tariff(tomllib.loads(body.decode()), name, is_stored=is_stored)
    except (tomllib.TOMLDecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TariffError(f"{name}: {error}") from error


def parse_tariff(raw: dict[str, Any], name: str, *, is_stored: bool = False) -> Tariff:
    try:
        return _parse(raw, name, is_stored=is_stored)
    except ValueError as error:
        raise TariffError(f"{name}: {error}") from error


def _parse(raw: dict[str, Any], name: str, *, is_stored: bool) -> Tariff:
    def whole(key: str, low: int, high: int) -> int:
        value = raw.get(key)
        if not isinstance(value, int) or isinstance(value, bool) or not low <= value <= high:
            raise ValueError(f"{key}: must be a whole number from {low} to {high}, is {value!r}")
        return value

    unknown = sorted(set(raw) - _OTHER_KEYS - set(_KINDS))
    if unknown and not is_stored:
        raise ValueError(f"{unknown[0]}: is not a kind of payment; the kinds are {', '.join(_KINDS)}")
    currency, effective = CURRENCIES.get(str(raw.get("currency"))), raw.get("effective_date")
    if currency is None:
        raise ValueError(f"currency: must be {CURRENCY_RULE}, is {raw.get('currency')!r}")
    if whole("ledger", 1, 999) != currency.number:
        raise ValueError(f"ledger: must be {currency.number}, the number of {currency.letters}")
    if not isinstance(effective, date) or isinstance(effective, datetime):
        raise ValueError(f"effective_date: must be a date, is {effective!r}")
    tables = {kind: parse_table(raw[key], key, currency) for key, kind in _KINDS.items() if key in raw}
    if not tables and not is_stored:
        raise ValueError(f"has no table; one of {', '.join(_KINDS)} is needed")
    redeemed = tables.get(PaymentKind.REDEEM_VOUCHER)
    if redeemed is not None and any(redeemed.fees_minor + redeemed.payee_fees_minor):
        raise ValueError("redeem_voucher.bands: must be free, since the sender has paid")
    raw_commissions = raw.get("commission", {})
    if not isinstance(raw_commissions, dict):
        raise ValueError(f"commission: must be one table for each kind of payment, is {raw_commissions!r}")
    unknown = sorted(set(raw_commissions) - set(_KINDS))
    if unknown and not is_stored:
        raise ValueError(f"commission.{unknown[0]}: is not a kind of payment; the kinds are {', '.join(_KINDS)}")
    commissions = {
        _KINDS[key]: parse_table(table, f"commission.{key}", currency, bearers=("customer",))
        for key, table in raw_commissions.items()
        if key in _KINDS
    }
    priced = {KIND_NAMES[kind]: kind for kind in tables}
    taxes = parse_taxes(raw.get("taxes", []), currency, priced, is_stored=is_stored)
    if taxes and raw.get("excise_percent"):
        raise ValueError("excise_percent: cannot be combined with taxes; list the duty as a tax included in the fee")
    newer = [KIND_NAMES[kind] for kind, table in tables.items() if not table.is_plain]
    newer += [f"commission.{KIND_NAMES[kind]}" for kind, table in commissions.items() if not table.is_plain]
    return Tariff(
        name=str(raw.get("name", name)),
        currency=currency.letters,
        ledger=currency.number,
        effective=effective,
        clock=Clock(whole("utc_offset_minutes", OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX)),
        excise_percent=whole("excise_percent", 0, 100) if "excise_percent" in raw or "taxes" not in raw else 0,
        tables=tables,
        commissions=commissions,
        taxes=taxes,
        taxes_by_kind={
            kind: taxes_of_kind(taxes, kind, table, has_commission=kind in commissions)
            for kind, table in tables.items()
        },
        newer_field="taxes" if "taxes" in raw else next(iter(newer), ""),
    )
