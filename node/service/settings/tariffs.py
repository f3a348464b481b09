"""Provides the tariffs in force, from the ledger's `tariff` documents, of which there is one per currency and date.

Until a currency's first document takes effect, the tariff files installed on the node apply.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.history import Document
from node.payments.tariffs import DatedTariffs, Tariff, tariff_of
from node.storage.books.ledger_store import LedgerStore

KIND = "tariff"
_SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)


def usable_tax_account(store: LedgerStore, account: int) -> int:
    """Return the account, or 0 if it is missing, frozen, closed or not an account for taxes."""
    is_for_taxes = store.columns.item(account, Column.KIND) == AccountKind.EXCISE_DUTY
    return account if is_for_taxes and not store.columns.item(account, Column.FLAGS) & _SHUT else 0


class TariffsInForce:
    """Implements `tariffs.Tariffs` from the ledger's documents and the installed files, reloading after a change."""

    def __init__(self, store: LedgerStore, files: DatedTariffs) -> None:
        self._store = store
        self._files = files
        self._version = -1
        self._current, self._agreed = files, list[Tariff]()
        self._sources: dict[tuple[int, int], str] = {}  # each tariff's origin, by ledger and tariff version

    def _now(self) -> DatedTariffs:
        version = self._store.kind_version(KIND)
        if version != self._version:
            if documents := self._stored():
                self._current = self._read(documents)
            self._version = version
        return self._current

    def _stored(self) -> list[Document]:
        documents: list[Document] = []
        while page := self._store.documents(KIND, documents[-1].key if documents else ""):
            documents += page
        return documents

    def _read(self, documents: Sequence[Document]) -> DatedTariffs:
        found: list[Tariff] = []
        self._sources.clear()
        for document in documents:
            tariff = tariff_of(document.body, f"tariff {document.key} version {document.version}", is_stored=True)
            source = f"document {document.key}, version {document.version} by {document.author}"
            self._sources[tariff.ledger, tariff.version] = source
            found.append(tariff)
        self._agreed = found
        return self._with_files(found)

    def _with_files(self, agreed: Sequence[Tariff]) -> DatedTariffs:
        """Combine the documents with the tariff files.

        A currency's files are ignored from its first document's date on.
        """
        first = dict[int, date]()
        for one in agreed:
            first[one.ledger] = min(one.effective, first.get(one.ledger, one.effective))
        earlier = (one for one in self._files.dated if one.effective < first.get(one.ledger, date.max))
        return DatedTariffs.of([*agreed, *earlier])

    def with_document(self, tariff: Tariff) -> DatedTariffs:
        """Return all tariffs as they would be if this one were stored too."""
        self._now()
        own = (tariff.ledger, tariff.version)
        return self._with_files([tariff, *[one for one in self._agreed if (one.ledger, one.version) != own]])

    def is_agreed(self, tariff: Tariff) -> bool:
        """Return whether the tariff comes from a document in the ledger, rather than from an installed file."""
        return any(one is tariff for one in self._agreed)

    def source_of(self, tariff: Tariff) -> str:
        return self._sources.get((tariff.ledger, tariff.version), "file of this installation")

    def in_force(self, ledger: int, timestamp_ns: int) -> Tariff | None:
        return self._now().in_force(ledger, timestamp_ns)

    def ledger_of(self, currency: str) -> int:
        return self._now().ledger_of(currency)

    @property
    def ledgers(self) -> set[int]:
        return self._now().ledgers

    @property
    def has_taxes(self) -> bool:
        return self._now().has_taxes

    def currency_of(self, ledger: int) -> str:
        return self._now().currency_of(ledger)
