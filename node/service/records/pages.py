"""Walks all documents of a kind, a page at a time."""

from __future__ import annotations

from collections.abc import Iterator

from node.ledger.history import Document
from node.storage.books.ledger_store import LedgerStore


def pages_of(store: LedgerStore, kind: str) -> Iterator[list[Document]]:
    after_key = ""
    while page := store.documents(kind, after_key):
        yield page
        after_key = page[-1].key
