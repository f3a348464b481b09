"""Whether the model decides or only watches, as a document of the ledger. A new cluster begins with one that says
watch; without any, as in a cluster that an earlier release began, the model decides."""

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
    is_upgraded: bool = True  # the ledger had accounts before it had a mode


def mode_of(store: LedgerStore, document: Document) -> Mode:
    """Raises ValueError."""
    (first,) = store.document_versions(KIND, KEY, before_version=2)
    is_upgraded = store.accounts_total > 0 and int(store.columns[1, Column.CREATED_NS]) < first.timestamp_ns
    return Mode(is_watching(document.body), is_upgraded)


def is_watching(body: bytes) -> bool:
    """Raises ValueError with field and rule."""
    table = parse_toml(body)
    if table not in ({"mode": "watch"}, {"mode": "decide"}):
        raise ValueError("mode: must be watch or decide, and the only field")
    return bool(table["mode"] == "watch")


def check_document(key: str, body: bytes) -> str:
    """The rule of this kind of document: its key. Raises ValueError."""
    check_only_key(key, KEY)
    is_watching(body)
    return KEY
