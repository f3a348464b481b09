"""Parses the `statements` setting, which controls how all customers' statements look."""

from __future__ import annotations

import msgspec

from kibubu_client.operator import current_operator
from node.payments.document_rules import check_only_key, parse_toml
from node.service.limits import STATEMENT_ISSUER_CHARACTERS_MAX
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "statements", "all"


class StatementStyle(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The issuer's name and the masking options. Only individuals are masked, as businesses' details are public."""

    issuer: str = msgspec.field(default_factory=lambda: current_operator().brand)
    shorten_numbers: bool = False
    shorten_names: bool = False


def style_of(body: bytes) -> StatementStyle:
    """Parse a `statements` document. Raise ValueError, naming the field and the rule, if it is invalid."""
    try:
        style = msgspec.convert(parse_toml(body), StatementStyle)
    except msgspec.ValidationError as error:
        raise ValueError(f"{error}; the fields are {', '.join(StatementStyle.__struct_fields__)}") from error
    if not 0 < len(style.issuer) <= STATEMENT_ISSUER_CHARACTERS_MAX:
        raise ValueError(f"issuer: must be 1 to {STATEMENT_ISSUER_CHARACTERS_MAX} characters, not {len(style.issuer)}")
    return style


def check_document(key: str, body: bytes) -> str:
    """Validate a `statements` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, KEY)
    style_of(body)
    return KEY


def style_in_force(store: LedgerStore) -> InForce[StatementStyle]:
    return InForce(store, KIND, KEY, lambda one: style_of(one.body), StatementStyle())
