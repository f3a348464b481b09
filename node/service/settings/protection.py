"""Reads the dated `protection` documents. node/protection_settings.py defines their fields."""

from __future__ import annotations

from typing import cast

from kibubu.raft.v1 import raft_pb2
from msgspec import defstruct
from msgspec.structs import asdict, fields

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger.ruleset import ATOMIC_GROUPS
from node.payments.tariff_changes import Changes
from node.protection_settings import Protection, protection_from
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting
from node.service.settings.documents import DocumentChanges
from node.storage.books.ledger_store import LedgerStore

# An omitted field is None, because its default depends on the currency.
_FIELDS = [(one.name, one.type, None) for one in fields(Protection)]
_SHAPE = cast("type[Dated]", defstruct("ProtectionTerms", _FIELDS, bases=(Dated,), kw_only=True))
DOCUMENT = RecordType("protection", TEXT_KEY, BYTES)
TERMS = DatedSetting(DOCUMENT, _SHAPE, lambda terms: None)


def _settings_of(terms: Dated) -> Protection:
    table = {name: value for name, value in asdict(terms).items() if value is not None}
    return protection_from(table, CURRENCIES[terms.currency])


class ProtectionInForce:
    """Returns the settings of a ledger at a time, or None while the operator has not enabled the controls."""

    def __init__(self, store: LedgerStore) -> None:
        self._timeline = TERMS(store)
        self._settings: dict[Dated, Protection] = {}

    def __call__(self, ledger: int, time_ns: int) -> Protection | None:
        if ledger not in BY_NUMBER or (terms := self._timeline.in_force(BY_NUMBER[ledger].letters, time_ns)) is None:
            return None
        return self._settings.get(terms) or self._settings.setdefault(terms, _settings_of(terms))

    def by_ledger(self, time_ns: int) -> dict[int, Protection]:
        ledgers = [CURRENCIES[letters].number for letters in self._timeline.currencies]
        return {ledger: settings for ledger in ledgers if (settings := self(ledger, time_ns)) is not None}


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare all values, including defaults, with those that they replace. Raises ValueError during an upgrade."""
    if present.store.rules < ATOMIC_GROUPS:
        raise ValueError("kind: a node still runs an older release, which would ignore it; upgrade all nodes first")
    new, changes = TERMS.parse(put.body), Changes()
    old = TERMS(present.store).in_force(new.currency, max(new.effective_ns, present.time_ns()))
    if old is not None and old.effective_ns > new.effective_ns:
        return Changes([f"no effect: a later document for {new.currency} is already in force"])
    before = asdict(_settings_of(old)) if old is not None else {}
    for name, value in asdict(_settings_of(new)).items():
        if before.get(name) != value:
            changes.add(f"{name}: {before.get(name, 'not set')} -> {value}")
    return changes
