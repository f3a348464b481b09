"""Caches a parsed setting that every payment reads, and parses it again only when a document of its kind changes."""

from __future__ import annotations

import logging
from collections.abc import Callable

from node.ledger.history import Document
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")


class InForce[Setting]:
    """A callable that returns a setting's current value, by calling `parse` on its newest document.

    `default` applies while no document exists. If `parse` raises ValueError, the previous value stays in force, so that
    payments continue.
    """

    def __init__(
        self, store: LedgerStore, kind: str, key: str, parse: Callable[[Document], Setting], default: Setting
    ) -> None:
        self._store, self._kind, self._key, self._parse = store, kind, key, parse
        self._default = self._now = default
        self._seen = -1
        self._document: Document | None = None

    def __call__(self) -> Setting:
        if self._seen != (version := self._store.kind_version(self._kind)):
            self._seen = version
            document = self._store.document(self._kind, self._key)
            if document == self._document:  # another key has changed
                return self._now
            self._document = document
            try:
                self._now = self._default if document is None else self._parse(document)
            except ValueError as error:
                _log.error(
                    "document %s %s is invalid, so the previous setting stays in force: %s",
                    self._kind,
                    self._key,
                    error,
                )
        return self._now
