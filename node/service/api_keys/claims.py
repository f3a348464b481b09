"""Reserves an API key's secret for that key, and its accounts for its business, when the key takes effect."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.raft.v1 import raft_pb2

from node.service.api_keys.records import (
    API_KEY,
    BUSINESS_ACCOUNT,
    SECRET_OWNER,
    BusinessAccount,
    SecretOwner,
    StoredKey,
)
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore


def claims_for(store: LedgerStore, key_id: str, key: StoredKey, author: str) -> Iterator[raft_pb2.Command]:
    """Yield the missing claims. Raises InvalidRequestError if the secret or an account is already taken."""
    owner = SECRET_OWNER.read(store, key.secret_hash)
    if owner is None:
        yield SECRET_OWNER.put(key.secret_hash, SecretOwner(key_id), author=author, replaces_version=0)
    elif owner.key_id != key_id:
        raise InvalidRequestError("secret: must not have been used for any other key")
    for account in key.accounts:
        owned = BUSINESS_ACCOUNT.read(store, account.account_number)
        if owned is None:
            owned = BusinessAccount(account, key.business, has_validation=False)
            yield BUSINESS_ACCOUNT.put(account.account_number, owned, author=author, replaces_version=0)
        elif owned.business != key.business:
            raise InvalidRequestError(f"account: {account.kind} {account.number} belongs to {owned.business}")


def claims_on_approval(store: LedgerStore, proposed: raft_pb2.Proposed) -> Iterator[raft_pb2.Command]:
    """Yield the claims of a proposed key, unless the key has changed since, so that the ledger will refuse it."""
    for command in proposed.commands:
        put, key = command.put_document, API_KEY.written_by(command)
        if key is not None and put.replaces_version == API_KEY.version(store, put.key):
            yield from claims_for(store, put.key, key, put.author)
