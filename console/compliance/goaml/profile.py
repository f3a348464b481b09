"""This module reads the goAML profile: the operator's registration details, and the codes of its regulator."""

from __future__ import annotations

import tomllib
from collections.abc import Collection
from pathlib import Path
from typing import Annotated

from kibubu.payments.v1 import payments_pb2
from msgspec import Meta, field

from console.compliance.cases.labels import RULES
from kibubu_shared.process.config import ConfigError, Table, table_of
from kibubu_shared.process.settings import between

SAMPLE = (Path(__file__).parent / "sample_profile.toml").read_bytes()
DEFAULT = "default"
PAYMENT_KINDS = {
    number: name.removeprefix("PAYMENT_KIND_").lower() for name, number in payments_pb2.PaymentKind.items() if number
}
ID_KINDS = ("national_id", "passport", "alien_id", "refugee_id", "voter_card", "driving_licence")
_Text = Annotated[str, Meta(pattern=r"\A[^\x00-\x1f]{1,255}\Z", title="one line of 1 to 255 characters")]
_Table = dict[str, _Text]


class Codes(Table, frozen=True, forbid_unknown_fields=True):
    submission: _Text
    suspicious_report: _Text
    activity_report: _Text
    threshold_report: _Text
    male: _Text
    female: _Text
    signatory_role: _Text
    contact_type: _Text
    communication_type: _Text
    account_active: _Text
    account_frozen: _Text
    account_closed: _Text
    has_tax_number: _Text
    has_no_tax_number: _Text


class Profile(Table, frozen=True, forbid_unknown_fields=True):
    rentity_id: Annotated[int, between(1, (1 << 31) - 1)]
    institution_name: _Text
    institution_code: _Text
    branch: _Text
    country: _Text
    codes: Codes
    transmode: _Table
    funds: _Table
    account_types: _Table
    id_types: _Table
    indicators: _Table
    ascii_names: bool = True
    reporting_person: _Table = field(default_factory=dict)
    location: _Table = field(default_factory=dict)


def read_profile(content: bytes) -> Profile:
    """Return the validated profile. Raises ConfigError."""
    try:
        profile = table_of(tomllib.loads(content.decode("utf-8-sig")), Profile)
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, RecursionError) as error:
        raise ConfigError(f"must be a TOML file in UTF-8: {error}") from error
    keys: dict[str, Collection[str]] = {
        "transmode": PAYMENT_KINDS.values(), "funds": PAYMENT_KINDS.values(), "id_types": ID_KINDS,
        "account_types": ("customer", "till", "paybill", "agent"), "indicators": RULES,
    }  # fmt: skip
    for name, known in keys.items():
        if DEFAULT not in (table := getattr(profile, name)):
            raise ConfigError(f"{name}.{DEFAULT}: missing")
        if unknown := sorted(table.keys() - {DEFAULT, *known}):
            raise ConfigError(f"{name}.{unknown[0]}: unknown; there are {', '.join(known)}")
    for name in ("reporting_person", "location"):
        if odd := [tag for tag in getattr(profile, name) if not (tag.isascii() and tag.isidentifier())]:
            raise ConfigError(f"{name}.{odd[0]}: must be the name of an XML element")
    return profile


def code_in(table: dict[str, str], key: str) -> str:
    return table.get(key, table[DEFAULT])
