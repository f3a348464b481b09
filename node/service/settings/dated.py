"""Settings that a product keeps as dated TOML documents: one for each currency and point in time, like tariffs."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from kibubu_client.currencies import CURRENCIES
from node.payments.document_rules import parse_toml
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore


class Dated(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of a dated document. It applies to one currency from `effective` until the next document does."""

    currency: str
    effective: Annotated[datetime, Meta(tz=True)]

    @property
    def effective_ns(self) -> int:
        return int(self.effective.timestamp()) * 10**9


class DatedSetting[Terms: Dated]:
    """A kind of dated document. `check` raises ValueError for what the struct's own types cannot express."""

    def __init__(self, record: RecordType[str, bytes], shape: type[Terms], check: Callable[[Terms], None]) -> None:
        self.record, self._shape, self._check = record, shape, check

    def parse(self, body: bytes) -> Terms:
        """Raises ValueError, naming the field and the rule."""
        try:
            terms = msgspec.convert(parse_toml(body), self._shape)
        except msgspec.ValidationError as error:
            raise ValueError(str(error)) from error
        if terms.currency not in CURRENCIES:
            raise ValueError(f"currency: must be a known currency code, is {terms.currency[:10]!r}")
        if not 2000 <= terms.effective.year < 2200:
            raise ValueError("effective: the year must be from 2000 to 2199")
        self._check(terms)
        return terms

    def check_document(self, key: str, body: bytes) -> str:
        """Validate a document and return its key. This is the `validate` of the product's `Setting`."""
        terms = self.parse(body)
        own_key = f"{terms.currency}/{terms.effective.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        if key and key != own_key:
            raise ValueError(f"key: must be the document's currency and effective time, {own_key}, is {key}")
        return own_key

    def __call__(self, store: LedgerStore) -> Timeline[Terms]:
        """Return a reader of this setting. `view.cached(setting)` gives the one that a node shares."""
        return Timeline(store, self)


class Timeline[Terms: Dated]:
    """Caches the parsed documents of one setting until one of them changes."""

    def __init__(self, store: LedgerStore, setting: DatedSetting[Terms]) -> None:
        self._store, self._setting = store, setting
        self._cached: tuple[int, list[tuple[int, int, Terms]]] = -1, []

    def _all(self) -> list[tuple[int, int, Terms]]:
        """Return each document with the times at which it takes effect and was written, newest first."""
        record = self._setting.record
        if self._cached[0] != (version := self._store.kind_version(record.name)):
            found = [
                (one.timestamp_ns, self._setting.parse(one.body)) for page in record.pages(self._store) for one in page
            ]
            self._cached = version, [(terms.effective_ns, written_ns, terms) for written_ns, terms in reversed(found)]
        return self._cached[1]

    @property
    def currencies(self) -> set[str]:
        """The currencies that have any document, including one that is not in force yet."""
        return {terms.currency for _, _, terms in self._all()}

    def in_force(self, currency: str, time_ns: int) -> Terms | None:
        return next((terms for ns, _, terms in self._all() if terms.currency == currency and ns <= time_ns), None)

    def changed_ns(self, terms: Terms) -> int:
        """Return when a document was written or took effect, whichever is later."""
        return next((max(ns, written_ns) for ns, written_ns, one in self._all() if one is terms), 0)
