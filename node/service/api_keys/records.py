"""The records that the ledger keeps about API keys. ConfigService cannot write them."""

from __future__ import annotations

import hashlib

from msgspec import Struct

from node.service.records.codecs import NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType


class BoundAccount(Struct, frozen=True):
    """An account that an API key may use, by its short code and its account number."""

    kind: str
    number: str
    currency: str
    account_number: int


class StoredKey(JsonRecord, frozen=True):
    """An API key as it is stored, keyed by key ID."""

    business: str
    holder: str
    accounts: tuple[BoundAccount, ...]
    rights: tuple[str, ...]  # names of the enum Right in keys.proto
    daily_max_minor: dict[str, int]
    requests_per_s_max: int
    secret_hash: str
    former_secret_hash: str = ""
    former_secret_lifetime_s: int = 0
    # The version of this record that introduced the current secret. The previous secret's lifetime starts there.
    secret_version: int = 1
    withdrawn: bool = False
    secret_makers: tuple[str, ...] = ()  # everyone who has seen one of its secrets; see `Keys.hands_on`
    # These defaults are the behaviour of keys that release 0.2.0 stored. New keys get those of `changes.key_after`.
    repeats: str = "REPEATS_RETRY"  # a name of the enum Repeats in keys.proto
    collects_from_own_accounts: bool = True


class SecretOwner(JsonRecord, frozen=True):
    """Maps the hash of a secret to its key, so that a secret alone identifies the key.

    The key's own record determines whether the secret is still valid.
    """

    key_id: str


class BusinessAccount(JsonRecord, frozen=True):
    """Assigns an account to a business. It is keyed by account number, so an account has at most one business."""

    account: BoundAccount
    business: str
    approval_above_minor: int | None = None
    # Whether a registered validation URL is called. None is an account that release 0.2.0 stored: the URL is called,
    # and it may equal the confirmation URL.
    has_validation: bool | None = None
    # Whether the approval limit also applies to batches that the operator's staff submit. It is false for a limit that
    # release 0.2.0 stored, so that an upgrade stops no payroll.
    limits_staff_batches: bool = False


API_KEY = RecordType("api_key", TEXT_KEY, versioned_json(StoredKey, indented=True, sorts_maps=True))
SECRET_OWNER = RecordType("api_secret", TEXT_KEY, versioned_json(SecretOwner, indented=True))
BUSINESS_ACCOUNT = RecordType("api_account", NUMBER_KEY, versioned_json(BusinessAccount, indented=True))


def hash_of(secret: str) -> str:
    """Return the SHA-256 hash of a secret. Secrets are long and random, so a slow hash would add no protection."""
    return hashlib.sha256(b"kibubu api key\x1f" + secret.encode()).hexdigest()
