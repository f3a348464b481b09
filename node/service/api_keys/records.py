"""What the ledger keeps of keys: documents in JSON, of kinds that ConfigService does not take."""

from __future__ import annotations

import hashlib

import msgspec
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.service.accounts.customer_records import Record


class BoundAccount(Struct, frozen=True):
    kind: str
    number: str
    currency: str
    account_number: int


class StoredKey(Record, frozen=True):
    """By key id."""

    KIND = "api_key"
    business: str
    holder: str
    accounts: tuple[BoundAccount, ...]
    rights: tuple[str, ...]  # the names of keys.proto
    daily_max_minor: dict[str, int]
    requests_per_s_max: int
    secret_hash: str
    former_secret_hash: str = ""
    former_secret_lifetime_s: int = 0
    secret_version: int = 1  # the version of this document that brought the secret; the lifetime counts from it
    withdrawn: bool = False
    secret_makers: tuple[str, ...] = ()  # who has seen one of its secrets: persons, and Keys.hands_on
    # These defaults are the behaviour of keys that release 0.2.0 stored. New keys get those of `changes.key_after`.
    repeats: str = "REPEATS_RETRY"  # a name of keys.proto
    collects_from_own_accounts: bool = True


class SecretOwner(Record, frozen=True):
    """By the hash of a secret, so that a secret alone finds its key. Whether it still counts, the key says."""

    KIND = "api_secret"
    key_id: str


class BusinessAccount(Record, frozen=True):
    """By account number, so that an account has one business."""

    KIND = "api_account"
    account: BoundAccount
    business: str
    approval_above_minor: int | None = None
    # Whether a registered validation URL is called. None is an account that release 0.2.0 stored: the URL is called,
    # and it may equal the confirmation URL.
    has_validation: bool | None = None


def hash_of(secret: str) -> str:
    """Secrets are long and random, so a slow hash would add nothing."""
    return hashlib.sha256(b"kibubu api key\x1f" + secret.encode()).hexdigest()


def putting(key: str | int, record: Record, author: str, replaces_version: int) -> raft_pb2.Command:
    """The body has a line for each field, because a second person compares two versions of it."""
    body = msgspec.json.format(msgspec.json.encode(record, order="deterministic"), indent=1) + b"\n"
    put = raft_pb2.PutDocument(
        kind=record.KIND, key=str(key), body=body, author=author, replaces_version=replaces_version
    )
    request_id = hashlib.blake2b(put.SerializeToString(deterministic=True), digest_size=16).digest()
    return raft_pb2.Command(request_id=request_id, put_document=put)
