"""Parses dated tariffs, and calculates each payment's fee, excise duty and commission.

Each tariff has an effective date, and the newest one in force on the payment's local day applies. Published fees
include the excise duty. The net fee is fee / (1 + rate) and the duty is the remainder, so the two always add up to the
fee.
"""

from __future__ import annotations

import tomllib
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import date, datetime
from typing import Any, NamedTuple, Protocol

from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, Clock
from kibubu_client.currencies import CURRENCIES, Currency
from node.ledger.statuses import PaymentKind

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
    {"name", "currency", "ledger", "effective_date", "utc_offset_minutes", "excise_percent", "commission"}
)
_TABLE_KEYS = frozenset({"bands", "bearer", "customer_percent", "stop_s"})
_STOPPABLE = "send_money"  # other payees hand over goods or cash at once
STOP_S_MAX = 120
_BEARERS = ("customer", "business", "shared")


def add_kind(kind: PaymentKind) -> None:
    """Lets tariffs price a product's payment kind, in a table with the kind's name in lower case."""
    _KINDS[kind.name.lower()], KIND_NAMES[kind] = kind, kind.name.lower()


class TariffError(Exception):
    """A tariff is invalid. The message names the file and the field."""


class Fee(NamedTuple):
    fee_minor: int  # everything that the payer pays in addition, including duty
    excise_minor: int  # the duty within that fee
    payee_fee_minor: int = 0  # the payee's share of the fee, including duty, deducted from the amount
    payee_excise_minor: int = 0
    commission_minor: int = 0  # what the operator pays the agent


@dataclass(frozen=True, slots=True)
class Table:
    minimum_minor: int
    uppers_minor: tuple[int, ...]
    fees_minor: tuple[int, ...]
    payee_fees_minor: tuple[int, ...] = ()  # empty if the payer bears the whole fee
    stop_s: int = 0  # how long the money stays reserved so that the payer can cancel

    def nearest_minor(self, amount_minor: int) -> int:
        """Return the nearest amount that has a price, for an amount that is outside the table's range."""
        return self.minimum_minor if amount_minor < self.minimum_minor else self.uppers_minor[-1]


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

    @property
    def version(self) -> int:
        return self.effective.year * 10_000 + self.effective.month * 100 + self.effective.day

    def fee(self, kind: PaymentKind, amount_minor: int, bearer: str = "") -> Fee | None:
        """Return the `Fee` for a kind and amount, or None if the tariff has no price for it.

        `bearer` is "customer" or "business" if the payee has chosen who bears the whole fee. Otherwise the fee is split
        as the table specifies.
        """
        table = self.tables.get(kind)
        if table is None or amount_minor < table.minimum_minor:
            return None
        at = bisect_left(table.uppers_minor, amount_minor)
        if at == len(table.uppers_minor):
            return None
        fee_minor = table.fees_minor[at]
        excise_minor = excise_within(fee_minor, self.excise_percent)
        commissions = self.commissions.get(kind)
        if not table.payee_fees_minor and commissions is None and not bearer:
            return Fee(fee_minor, excise_minor)
        payee_fee_minor = table.payee_fees_minor[at] if table.payee_fees_minor else 0
        if bearer in ("customer", "business"):
            whole_minor = fee_minor + payee_fee_minor
            fee_minor, payee_fee_minor = (whole_minor, 0) if bearer == "customer" else (0, whole_minor)
            excise_minor = excise_within(fee_minor, self.excise_percent)
        if payee_fee_minor >= amount_minor:
            return None
        payee_excise_minor = excise_within(payee_fee_minor, self.excise_percent)
        commission_minor = self.commission_minor(kind, amount_minor)
        return Fee(fee_minor, excise_minor, payee_fee_minor, payee_excise_minor, commission_minor)

    def commission_minor(self, kind: PaymentKind, amount_minor: int) -> int:
        """Return the commission that the operator pays the agent. The last band has no upper limit."""
        commissions = self.commissions.get(kind)
        if commissions is None or amount_minor < commissions.minimum_minor:
            return 0
        band = bisect_left(commissions.uppers_minor, amount_minor)
        return commissions.fees_minor[min(band, len(commissions.fees_minor) - 1)]


def excise_within(fee_minor: int, percent: int) -> int:
    """Return the excise duty within a duty-inclusive fee, rounded half up to a minor unit, using only integers."""
    return (2 * fee_minor * percent + (100 + percent)) // (2 * (100 + percent))


class Tariffs(Protocol):
    """A source of tariffs: either files (`DatedTariffs`) or the cluster's tariff documents."""

    def in_force(self, ledger: int, timestamp_ns: int) -> Tariff | None: ...

    def ledger_of(self, currency: str) -> int: ...

    @property
    def ledgers(self) -> set[int]: ...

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
    def whole(key: str, low: int, high: int) -> int:
        value = raw.get(key)
        if not isinstance(value, int) or isinstance(value, bool) or not low <= value <= high:
            raise TariffError(f"{name}: {key}: must be a whole number from {low} to {high}, is {value!r}")
        return value

    unknown = sorted(set(raw) - _OTHER_KEYS - set(_KINDS))
    if unknown and not is_stored:
        raise TariffError(f"{name}: {unknown[0]}: is not a kind of payment; the kinds are {', '.join(_KINDS)}")
    currency, effective = CURRENCIES.get(str(raw.get("currency"))), raw.get("effective_date")
    if currency is None:
        raise TariffError(f"{name}: currency: must be one of {', '.join(CURRENCIES)}, is {raw.get('currency')!r}")
    if whole("ledger", 1, 999) != currency.number:
        raise TariffError(f"{name}: ledger: must be {currency.number}, the number of {currency.letters}")
    if not isinstance(effective, date) or isinstance(effective, datetime):
        raise TariffError(f"{name}: effective_date: must be a date, is {effective!r}")
    tables = {kind: _parse_table(raw[key], f"{name}: {key}", currency) for key, kind in _KINDS.items() if key in raw}
    if not tables and not is_stored:
        raise TariffError(f"{name}: has no table; one of {', '.join(_KINDS)} is needed")
    redeemed = tables.get(PaymentKind.REDEEM_VOUCHER)
    if redeemed is not None and any(redeemed.fees_minor + redeemed.payee_fees_minor):
        raise TariffError(f"{name}: redeem_voucher.bands: must be free, since the sender has paid")
    raw_commissions = raw.get("commission", {})
    if not isinstance(raw_commissions, dict):
        raise TariffError(f"{name}: commission: must be one table for each kind of payment, is {raw_commissions!r}")
    unknown = sorted(set(raw_commissions) - set(_KINDS))
    if unknown and not is_stored:
        raise TariffError(
            f"{name}: commission.{unknown[0]}: is not a kind of payment; the kinds are {', '.join(_KINDS)}"
        )
    commissions = {
        _KINDS[key]: _parse_table(table, f"{name}: commission.{key}", currency, bearers=("customer",))
        for key, table in raw_commissions.items()
        if key in _KINDS
    }
    return Tariff(
        name=str(raw.get("name", name)),
        currency=currency.letters,
        ledger=currency.number,
        effective=effective,
        clock=Clock(whole("utc_offset_minutes", OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX)),
        excise_percent=whole("excise_percent", 0, 100),
        tables=tables,
        commissions=commissions,
    )


def _parse_table(raw: Any, where: str, currency: Currency, bearers: Sequence[str] = _BEARERS) -> Table:
    unknown = sorted(set(raw) - _TABLE_KEYS) if isinstance(raw, dict) else []
    if unknown:
        raise TariffError(f"{where}.{unknown[0]}: unknown; there are {', '.join(sorted(_TABLE_KEYS))}")
    bands: Sequence[Any] = raw.get("bands", ()) if isinstance(raw, dict) else ()
    if not bands:
        raise TariffError(f"{where}.bands: missing")
    bearer = raw.get("bearer", bearers[0])
    if bearer not in bearers:
        raise TariffError(f"{where}.bearer: must be one of {', '.join(bearers)}, is {bearer!r}")
    percent = _customer_percent(raw, bearer, where)
    columns = 4 if bearer == "shared" and percent is None else 3
    expected, fees_before = None, 0
    all_fees: list[list[int]] = []
    for number, band in enumerate(bands):
        field = f"{where}.bands[{number}]"
        if not isinstance(band, list) or len(band) != columns or not all(type(value) is int for value in band[:2]):
            shape = "[from, to, fee]" if columns == 3 else "[from, to, customer's fee, business's fee]"
            raise TariffError(f"{field}: must be {shape} in whole units, is {band!r}")
        low, high, *published = band
        if low < 1 or high < low:
            raise TariffError(f"{field}: must go up from 1, is {low} to {high}")
        if expected is not None and low != expected:
            raise TariffError(f"{field}: must begin at {expected}, where the band before ends, is {low}")
        try:
            fees = [currency.minor(fee) for fee in published]
        except ValueError as error:
            raise TariffError(f"{field}: the fee {error}") from error
        if min(fees) < 0:
            raise TariffError(f"{field}: the fee must not be negative, is {min(published)}")
        if sum(fees) < fees_before:
            raise TariffError(f"{field}: the total fee must not be less than in the previous band")
        expected, fees_before = high + 1, sum(fees)
        all_fees.append(fees)
    shares = [_shares(fees, bearer, percent) for fees in all_fees]
    # A published band "101 to 500" covers everything above 100.00, up to 500.00.
    return Table(
        stop_s=_stop_s(raw, where),
        minimum_minor=bands[0][0] * currency.minor_per_unit,
        uppers_minor=tuple(band[1] * currency.minor_per_unit for band in bands),
        fees_minor=tuple(customer for customer, _ in shares),
        payee_fees_minor=tuple(business for _, business in shares) if bearer != "customer" else (),
    )


def _customer_percent(raw: dict[str, Any], bearer: str, where: str) -> int | None:
    percent = raw.get("customer_percent")
    if percent is None:
        return None
    if bearer != "shared":
        raise TariffError(f"{where}.customer_percent: only where the bearer is shared, is {bearer}")
    if type(percent) is not int or not 0 <= percent <= 100:
        raise TariffError(f"{where}.customer_percent: must be a whole number from 0 to 100, is {percent!r}")
    return percent


def _stop_s(raw: dict[str, Any], where: str) -> int:
    stop_s = raw.get("stop_s", 0)
    if type(stop_s) is not int or not 0 <= stop_s <= STOP_S_MAX:
        raise TariffError(f"{where}.stop_s: must be a whole number of seconds from 0 to {STOP_S_MAX}, is {stop_s!r}")
    if stop_s and not where.endswith(f": {_STOPPABLE}"):
        raise TariffError(
            f"{where}.stop_s: is allowed only for {_STOPPABLE}, because other payees hand over goods or cash at once"
        )
    return stop_s


def _shares(fees: Sequence[int], bearer: str, percent: int | None) -> tuple[int, int]:
    """Return the customer's and the business's share of a fee in minor units. The customer's share is rounded up."""
    if len(fees) == 2:
        return fees[0], fees[1]
    total_minor = fees[0]
    if bearer == "customer":
        return total_minor, 0
    if bearer == "business":
        return 0, total_minor
    customer_minor = -(-total_minor * (percent or 0) // 100)
    return customer_minor, total_minor - customer_minor
