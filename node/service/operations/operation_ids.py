"""Derives an operation's ID from its idempotency key, in a way that outsiders cannot reproduce.

Daraja receivers check no signature, so only the ID keeps a forged callback out. The hash is keyed with a random secret
in the log. The PIN key is unsuitable, because it can be lost and replaced, and a retry must find its operation even
then.

Release 0.2.0 used an unkeyed hash, and its leaders would not find a keyed ID. The secret is therefore created only once
every node runs a newer release, and earlier operations keep their IDs.
"""

from __future__ import annotations

from node.ledger.ruleset import SAFEGUARDS
from node.service import sources
from node.service.operations import stored
from node.service.operations.draft import Draft
from node.service.operations.stored import OPERATION
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

KEY = "all"


class IdSecret(JsonRecord, frozen=True):
    """The secret from which operation IDs are derived. It is written once and never changed."""

    secret: bytes
    has_unkeyed_ids: bool  # if false, each new operation saves one look-up


ID_SECRET = RecordType("operation_id_secret", TEXT_KEY, versioned_json(IdSecret))


class OperationIds:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._secret: IdSecret | None = None

    def secret(self) -> IdSecret | None:
        self._secret = self._secret or ID_SECRET.read(self._store, KEY)
        return self._secret

    def of(self, business: str, dialect: str, idempotency_key: str) -> bytes:
        """Return the ID that the operation has, or that it would get now."""
        keyed = self.secret()
        if keyed is None or keyed.has_unkeyed_ids:
            unkeyed_id = stored.operation_id_of(business, dialect, idempotency_key)
            if keyed is None or OPERATION.version(self._store, unkeyed_id):
                return unkeyed_id
        return stored.operation_id_of(business, dialect, idempotency_key, keyed.secret)

    def needs_secret(self) -> bool:
        return self._secret is None and self._store.rules >= SAFEGUARDS and self.secret() is None

    def make_secret(self, draft: Draft) -> None:
        if not has_secret(draft):
            # A savepoint above zero means that this batch may already have created an operation.
            has_unkeyed_ids = bool(draft.savepoint() or OPERATION.page(self._store, limit=1))
            draft.put(ID_SECRET, KEY, IdSecret(sources.random_bytes(32), has_unkeyed_ids))


def has_secret(draft: Draft) -> bool:
    return draft.version(ID_SECRET, KEY) > 0
