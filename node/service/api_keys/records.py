"""The records that the ledger keeps about API keys. ConfigService cannot write them."""

from __future__ import annotations

import hashlib

from msgspec import Struct

from node.service.records.codecs import NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType


class BoundAccount(Struct, frozen=True):
    kind: str
    number: str
    currency: str
    account_number: int


class StoredKey(JsonRecord, frozen=True):
    """By key id."""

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


class SecretOwner(JsonRecord, frozen=True):
    """By the hash of a secret, so that a secret alone finds its key. Whether it still counts, the key says."""

    key_id: str


class BusinessAccount(JsonRecord, frozen=True):
    """By account number, so that an account has one business."""

    account: BoundAccount
    business: str
    approval_above_minor: int | None = None
    # Whether a registered validation URL is called. None is an account that release 0.2.0 stored: the URL is called,
    # and it may equal the confirmation URL.
    has_validation: bool | None = None


API_KEY = RecordType("api_key", TEXT_KEY, versioned_json(StoredKey, indented=True, sorts_maps=True))
SECRET_OWNER = RecordType("api_secret", TEXT_KEY, versioned_json(SecretOwner, indented=True))
BUSINESS_ACCOUNT = RecordType("api_account", NUMBER_KEY, versioned_json(BusinessAccount, indented=True))


def hash_of(secret: str) -> str:
    """Secrets are long and random, so a slow hash would add nothing."""
    return hashlib.sha256(b"kibubu api key\x1f" + secret.encode()).hexdigest()
