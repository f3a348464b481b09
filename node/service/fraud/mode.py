"""Parses the `fraud_mode` setting, which says whether the fraud model decides payments or only observes them.

A new cluster starts in watch (shadow) mode. Without the setting, as in a cluster that an earlier release created, the
model decides.
"""

from __future__ import annotations

from typing import NamedTuple

from node.ledger.columns import Column
from node.ledger.history import Document
from node.payments.document_rules import check_only_key, parse_toml
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "fraud_mode", "all"
WATCH = b'mode = "watch"\n'


class Mode(NamedTuple):
    is_watching: bool = False
    is_upgraded: bool = True  # true if the ledger had accounts before the mode was first set


def mode_of(store: LedgerStore, document: Document) -> Mode:
    """Return the mode that a `fraud_mode` document sets. Raise ValueError if the document is invalid."""
    (first,) = store.document_versions(KIND, KEY, before_version=2)
    is_upgraded = store.accounts_total > 0 and int(store.columns[1, Column.CREATED_NS]) < first.timestamp_ns
    return Mode(is_watching(document.body), is_upgraded)


def is_watching(body: bytes) -> bool:
    """Return whether a `fraud_mode` document selects watch mode. Raise ValueError if it is invalid."""
    table = parse_toml(body)
    if table not in ({"mode": "watch"}, {"mode": "decide"}):
        raise ValueError("mode: must be watch or decide, and must be the only field")
    return bool(table["mode"] == "watch")


def check_document(key: str, body: bytes) -> str:
    """Validate a `fraud_mode` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, KEY)
    is_watching(body)
    return KEY
