"""Reads a profile, and compiles it and its enabled products into the processes' settings and the ledger's documents.

The tables of the documents and of the menu keep their own syntax, and files.py runs their own validators.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta

from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import REFERENCE_AMOUNTS
from kibubu_client.operator import Operator, OperatorError, operator_of
from kibubu_shared.process.config import ConfigError, Table, table_of
from kibubu_shared.process.saved_text import text_of
from kibubu_shared.process.settings import CustomerCare, Text, between, one_of

Documents = Mapping[str, dict[str, Any]]  # by kind
TARIFF_TABLES = {
    "airtime": ("buy_airtime",),
    "vouchers": ("send_to_unregistered", "redeem_voucher"),
    "remittances": ("remittance",),
    "utilities": ("pay_utility",),
    "other_wallets": ("send_to_wallet",),
    "bank_transfers": ("send_to_bank",),
    "bulk_payments": ("bulk_payout",),
}
# The products that have a document of their own, with the settings that close it to new business.
_CLOSING: Documents = {
    "savings": {"balance_max_minor": 0, "tiers": []},
    "overdraft": {"limit_max_minor": 0},
    "standing_orders": {"orders_max": 0},
}
PRODUCTS = (*TARIFF_TABLES, *_CLOSING)
_REDEEM = "redeem_voucher"
Content = dict[str, Any]
DATE_FIELDS = {"tariff": "effective_date"} | dict.fromkeys(
    ("savings", "overdraft", "standing_orders", "qr", "protection"), "effective"
)
_FRAUD = ("fraud_rules", "fraud_thresholds")
_KINDS = ("customers", "statements", *_FRAUD, *DATE_FIELDS)  # The limits are stored before the prices.
# The validators' messages that speak of Python's types and values, and their wording in a profile's errors.
_REWORDED = {
    r"Expected `(?:int|float)` <= ": "must be at most ",
    r"Expected `(?:int|float)` >= ": "must be at least ",
    r"Expected `int`, got `str`": "must be a whole number without quotes",
    r"Expected `int`, got `\w+`": "must be a whole number",
    r"Expected `bool`, got `\w+`": "must be true or false",
    r"(must .*), is None\Z": r"missing, \1",
}
_Names = Annotated[tuple[str, ...], Meta(title="a list of texts")]


def check_products(products: Collection[str], documents: Documents) -> None:
    """Raise ConfigError if a product is unknown, or if the documents lack its prices or terms."""
    for name in products:
        if name not in PRODUCTS:
            raise ConfigError(f"products: {name[:40]!r} is unknown; there are {', '.join(PRODUCTS)}")
        if name in _CLOSING and name not in documents:
            raise ConfigError(f"products: {name} needs the table [{name}]")
        for table in TARIFF_TABLES.get(name, ()):
            if table not in documents.get("tariff", {}):
                raise ConfigError(f"products: {name} needs the table [tariff.{table}]")


def for_products(
    products: Collection[str], documents: Documents, in_force: Documents | None = None
) -> dict[str, dict[str, Any]]:
    """Return the documents without the disabled products. `in_force` holds the documents that the cluster has now.

    A product that the cluster has offered is only closed to new business, because customers may still have savings,
    debts, standing orders or vouchers.
    """
    result, in_force = dict(documents), in_force or {}
    for name in _CLOSING.keys() - products:
        result.pop(name, None)
        if name in in_force:
            result[name] = _without(in_force[name], ("effective",)) | _CLOSING[name]
    if "tariff" in result:
        unpriced = {table for name, tables in TARIFF_TABLES.items() if name not in products for table in tables}
        tariff, before = _without(result["tariff"], unpriced), in_force.get("tariff", {})
        if _REDEEM in before:
            tariff.setdefault(_REDEEM, before[_REDEEM])
        if isinstance(taxes := tariff.get("taxes"), list):
            tariff["taxes"] = list(_taxes_without(taxes, unpriced))
        result["tariff"] = tariff
    return result


def _taxes_without(taxes: list[Any], unpriced: Collection[str]) -> Iterator[Any]:
    """Yield the taxes without the unpriced kinds of payment, and omit a tax that lists no other kind.

    A tax that lists no kinds is unchanged. So is a malformed tax, which the tariff's validator reports.
    """
    for tax in taxes:
        kinds = tax.get("kinds") if isinstance(tax, dict) else None
        if not (isinstance(kinds, list) and kinds):
            yield tax
        elif priced := [kind for kind in kinds if str(kind) not in unpriced]:
            yield tax | {"kinds": priced}


def _without(table: dict[str, Any], keys: Collection[str]) -> dict[str, Any]:
    return {key: value for key, value in table.items() if key not in keys}


class ProfileError(ConfigError):
    """The profile is invalid, or does not fit the cluster. The message names the line, the field and the rule."""


class _Head(Table, frozen=True, forbid_unknown_fields=True):
    brand: Text
    country: Text
    currency: Text
    time_zone: Text
    languages: _Names
    service_code: Annotated[str, Meta(pattern=r"\A\*[0-9]{1,8}(\*[0-9]{1,8}){0,3}#\Z", title="a code such as *123#")]
    products: _Names
    launch_products: _Names = ()
    customer_care: CustomerCare = ""
    menu_numbering: Annotated[str, one_of(("standard", "classic"))] = "standard"
    reference_amount: Annotated[int, between(1, 10**8)] = 0


@dataclass(frozen=True, slots=True)
class Profile:
    path: Path
    text: str
    operator: Operator
    products: tuple[str, ...]
    phone_settings: Content  # The keys that the USSD edge and the SMS outbox share.
    documents: dict[str, Content]  # By kind, in the order in which they are stored.

    def settings(self, service: str) -> Content:
        """Return the keys of a service's configuration file that the profile determines."""
        currency = {"currency": self.operator.currency}
        # Two released defaults are unsafe, and remain only for the clusters without a profile.
        own: dict[str, Content] = {
            "node": {"vouchers": {"needs_number": True}},
            "sms": self.phone_settings | {"mask_payer_numbers": True},
            "edge": currency | self.phone_settings,
            "review": currency,
        }
        return own.get(service, {}) | {"operator": self.operator.table()}

    def check_place(self, country: str, currency: str) -> None:
        """Raise ProfileError unless the profile has an existing ledger's country and currency, where they are known."""
        for name, value in ("country", country), ("currency", currency):
            if value not in ("", getattr(self.operator, name)):
                rule = f"must stay {value}, as in the existing ledger; another {name} needs a new cluster (--home)"
                raise self.error(f"{name}: {rule}")

    def check_operator(self, running: Operator) -> None:
        """Raise ProfileError unless the profile has an existing cluster's country, currency and UTC offset."""
        self.check_place(running.country, running.currency)
        if self.operator.offset_minutes != running.offset_minutes:
            raise self.error(f"time_zone: must keep the offset of {running.time_zone}, where the ledger's days end")

    def error(self, message: str) -> ProfileError:
        return _located(self.path, self.text, message)

    def error_in(self, kind: str, message: str) -> ProfileError:
        """Convert the message of a document's validator, whose fields are relative to the document."""
        message = re.sub(rf"\A(invalid.argument: )?({kind.replace('_', '.')}[:.] ?)?", "", message)
        if named := re.match(r"(.*) - at `\$\.(.*?)`", message) or re.match(r"(.* field) `(\w+)`", message):
            message = f"{named[2]}: {named[1]}"  # msgspec's form
        for pattern, wording in _REWORDED.items():
            message = re.sub(pattern, wording, message)
        has_field = re.match(r"\S+: ", message)
        if kind == "tiers":
            return self.error(message if has_field else f"tier: {message}")
        return self.error(f"{kind}{'.' if has_field else ': '}{message}")


def read_profile(path: Path) -> Profile:
    """Raises ProfileError."""
    try:
        return profile_of(unicodedata.normalize("NFC", text_of(path.read_bytes())), path)
    except OSError as error:
        raise ProfileError(f"{path}: {error.strerror}; `kibubu init` writes a profile") from error
    except UnicodeDecodeError as error:
        raise ProfileError(f"{path}: line {len(error.object[: error.end].splitlines())}: {error.reason}") from error


def profile_of(text: str, path: Path) -> Profile:
    """Compile the text of the profile at `path`. Raises ProfileError."""
    try:
        content = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        lines, place = text.split("\n"), re.search(r"at line (\d+)", str(error))
        number = int(place[1]) if place else len(lines)
        raise ProfileError(f"{path}: line {number}: {lines[number - 1][:40]!r}: must be TOML: {error}") from error
    try:
        head = table_of({name: one for name, one in content.items() if name not in ("menu", "tier", *_KINDS)}, _Head)
        amounts = {head.currency: head.reference_amount} if head.reference_amount else {}
        operator = operator_of(head.brand, head.country, head.currency, head.time_zone, reference_amounts=amounts)
        if not amounts and head.currency not in REFERENCE_AMOUNTS:
            raise ConfigError(f"reference_amount: missing, must be the whole {head.currency} that about USD 8 buy")
        documents = _documents(content, operator)
        check_products(head.products, documents)
    except (ConfigError, OperatorError) as error:
        raise _located(path, text, str(error)) from error
    shared = "languages", "service_code", "customer_care", "launch_products", "menu"
    phone = {name: content[name] for name in shared if name in content}
    return Profile(path, text, operator, head.products, phone | {"menu_numbering": head.menu_numbering}, documents)


def _documents(content: Content, operator: Operator) -> dict[str, Content]:
    """Complete the documents with the profile's currency and time zone."""
    currency, clock = {"currency": operator.currency}, {"utc_offset_minutes": operator.offset_minutes}
    tiers = content.get("tier")
    if not (isinstance(tiers, list) and all(isinstance(one, dict) for one in tiers)):
        raise ConfigError("tier: must be one [[tier]] table for each KYC tier")
    documents: dict[str, Content] = {"tiers": {"tier": [currency | clock | one for one in tiers]}}
    implied: dict[str, Content] = {kind: {} for kind in ("statements", *_FRAUD)}
    implied["tariff"] = currency | clock | {"ledger": CURRENCIES[operator.currency].number}
    implied["qr"] = currency | {"country": operator.country, "ussd_code": content["service_code"]}
    for kind in (one for one in _KINDS if one in content or one in ("customers", "tariff", *_FRAUD)):
        if not isinstance(table := content.get(kind), dict):
            raise ConfigError(f"{kind}: must be a table")
        for name, value in implied.get(kind, currency).items():
            if table.setdefault(name, value) != value:
                raise ConfigError(f"{kind}.{name}: must be {value}, as the top of the profile says, or be left out")
        _check_additional_rules(kind, table, operator.currency)
        documents[kind] = table
    return documents


def _check_additional_rules(kind: str, table: Content, currency: str) -> None:
    """Check the dates, which become keys, and the rules in which a profile is stricter than its documents."""
    if kind == "tariff" and type(table.get("effective_date")) is not date:
        raise ConfigError("tariff.effective_date: must be a date without quotes, such as 2027-01-01")
    if DATE_FIELDS.get(kind) == "effective" and not (isinstance(at := table.get("effective"), datetime) and at.tzinfo):
        raise ConfigError(f"{kind}.effective: must be a time with its offset, such as 2027-01-01T00:00:00+03:00")
    if kind == "customers" and not table.get("default_tier"):
        raise ConfigError("customers.default_tier: must be the number of the lowest KYC tier")
    if kind in _FRAUD:
        if bare := next((name for name in table if name.endswith("_minor")), ""):
            raise ConfigError(f"{kind}.{bare}: needs a currency, so it belongs in [{kind}.currencies.{currency}]")
        if not isinstance(table.get("currencies"), dict) or currency not in table["currencies"]:
            raise ConfigError(f"{kind}.currencies: must have a table for {currency}")
        if "lists" in table:
            raise ConfigError(f"{kind}.lists: must be left out, because staff maintain the lists in the ledger")


def _located(path: Path, text: str, message: str) -> ProfileError:
    """Add the line of the field with which the message begins. A missing field gets the line of its table.

    tomllib reports no positions, so this finds the shortest beginning of the file that contains the field.
    """
    field, lines = re.findall(r"[^.\[\]]+", message.partition(": ")[0]), text.split("\n")
    depth = _depth(tomllib.loads(text), field)
    for number in range(1, len(lines) + 1):
        for end in ("\n", "\n]"):
            with suppress(tomllib.TOMLDecodeError):
                if _depth(tomllib.loads("\n".join(lines[:number]) + end), field) == depth:
                    return ProfileError(f"{path}: line {number}: {message}")
    raise AssertionError("the whole file contains the field")


def _depth(content: Any, field: list[str]) -> int:
    """Return how many leading parts of a field's path exist."""
    for depth, part in enumerate(field):
        try:
            content = content[int(part) if isinstance(content, list) else part]
        except LookupError, TypeError, ValueError:
            return depth
    return len(field)
