"""Defines the formats, limits and records of API keys, and authenticates credentials against the applied records.

ConfigService cannot write these records.

Tokens are not stored. A token contains its key ID and expiry time, and is signed together with the hash of the secret
for which it was issued. Every node can therefore verify it, and it stops working when that secret or the key does.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import msgspec
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, Repeats, Right
from msgspec import Struct

from kibubu_client.currencies import CURRENCIES
from node.service.records.codecs import NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, RecordVersion
from node.service.settings.key_ring import PIN_KEY_FINGERPRINT, KeyRing, KeySource
from node.storage.books.ledger_store import LedgerStore

KEY_ID_FORM = re.compile(r"[0-9A-Za-z_-]{8,64}")
BUSINESS_FORM = re.compile(r"[a-z0-9][a-z0-9-]{1,31}")
SECRET_FORM = re.compile(r"[!-~]{16,128}")
HOLDER_BYTES_MAX = 64
KEY_ACCOUNTS_MAX = 100
REQUESTS_PER_S_DEFAULT = 100
REQUESTS_PER_S_MAX = 1_000_000
FORMER_SECRET_LIFETIME_S_MAX = 30 * 86_400
TOKEN_LIFETIME_S = 3_600
KEYS_PAGE = 100
CREDENTIALS_REMEMBERED_MAX = 10_000
_TOKEN = re.compile(rf"({KEY_ID_FORM.pattern})\.([0-9]{{1,12}})\.[0-9a-f]{{40}}")
_OF_KEY = "key/"  # cannot collide with a name in a certificate, which never contains a slash
_NS = 1_000_000_000
_NEVER_NS = 1 << 63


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
    secret_makers: tuple[str, ...] = ()  # everyone who has seen one of its secrets; see `Keys.secret_holders`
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


class OwnAccount(BoundAccount, frozen=True):
    """An account that an API key may use now."""

    approval_above_minor: int | None


class ApiKey(Struct, frozen=True):
    """An API key's accounts, rights and limits. Each order reads them often, which is slow in a protobuf message."""

    message: Key  # the same key, for responses
    key_id: str
    business: str
    holder: str
    accounts: tuple[OwnAccount, ...]
    by_account_number: Mapping[int, OwnAccount]  # An account with two short codes has the first.
    rights: frozenset[Right.ValueType]
    daily_max_minor: Mapping[str, int]
    repeats: Repeats.ValueType
    collects_from_own_accounts: bool

    @classmethod
    def of(cls, key: Key) -> ApiKey:
        accounts = tuple(
            OwnAccount(
                one.kind, one.number, one.currency, one.account_number,
                one.approval_above_minor if one.HasField("approval_above_minor") else None,
            )
            for one in key.accounts
        )  # fmt: skip
        return cls(
            key, key.key_id, key.business, key.holder, accounts,
            {one.account_number: one for one in accounts[::-1]}, frozenset(key.rights), dict(key.daily_max_minor),
            key.repeats, key.collects_from_own_accounts,
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class _Proof:
    key: ApiKey
    end_ns: int


class Keys:
    """Looks up and authenticates API keys. The returned keys are cached and shared, so callers must not modify them."""

    def __init__(self, store: LedgerStore, pin_key: KeySource | bytes, time_ns: Callable[[], int]) -> None:
        self._store, self._time_ns = store, time_ns
        self.key_ring = KeyRing(store, pin_key)
        self._proofs: dict[tuple[str, str, str], _Proof] = {}
        self._keys: dict[str, ApiKey] = {}
        self._versions = (-1, -1)  # Both caches are valid until a key, a business account or an account handle changes.

    def check(self, credential: Credential) -> ApiKey | None:
        """Return the key that the credential authenticates, or None if it is wrong, expired or revoked."""
        self._forget_if_stale()
        shown = (credential.key_id, credential.secret, credential.token)
        proof = self._proofs.get(shown)
        if proof is None:
            proof = self._of_token(credential.token) if credential.token else self._of_secret(credential)
            if proof is None:
                return None
            self._proofs[shown] = proof
        return proof.key if self._time_ns() < proof.end_ns else None

    def find(self, key_id: str) -> ApiKey | None:
        """Return the key with this ID, or None if it does not exist or is revoked."""
        self._forget_if_stale()
        key = self._keys.get(key_id)
        if key is None:
            record = self.record(key_id)
            if record is None:
                return None
            key = self._keys[key_id] = ApiKey.of(self.described(record))
        return None if key.message.withdrawn else key

    def business_of(self, account_number: int) -> str:
        """Return the name of the business that owns the account, or "" if no business does."""
        owned = self.business_account(account_number)
        return owned.business if owned is not None else ""

    def business_account(self, account_number: int) -> BusinessAccount | None:
        return BUSINESS_ACCOUNT.read(self._store, account_number)

    def secret_makers(self, key_id: str) -> tuple[str, ...]:
        stored = API_KEY.read(self._store, key_id)
        return stored.secret_makers if stored is not None else ()

    def secret_holders(self, key_id: str) -> set[str]:
        """Return the identities of this key and of the API keys that generated one of its secrets.

        If these sets overlap for two keys, one person can use both keys, whoever their named holders are.
        """
        return {_OF_KEY + key_id, *(one for one in self.secret_makers(key_id) if one.startswith(_OF_KEY))}

    def new_token(self, key_id: str, secret: str) -> str:
        """Issue an access token. The caller must already have verified the secret with `check`."""
        return _token(self.key_ring.current, key_id, self._time_ns() // _NS + TOKEN_LIFETIME_S, hash_of(secret))

    def record(self, key_id: str) -> RecordVersion[StoredKey] | None:
        return API_KEY.newest(self._store, key_id) if KEY_ID_FORM.fullmatch(key_id) else None

    def described(self, record: RecordVersion[StoredKey]) -> Key:
        """Convert a stored key to its proto form, omitting accounts that have changed business or lost their number."""
        stored = record.value
        key = Key(
            key_id=record.key, business=stored.business, holder=stored.holder, withdrawn=stored.withdrawn,
            rights=[right for name, right in Right.items() if name in stored.rights],
            daily_max_minor=stored.daily_max_minor, requests_per_s_max=stored.requests_per_s_max,
            version=record.version, author=record.author, update_time_ns=record.timestamp_ns,
            repeats=Repeats.Value(stored.repeats), collects_from_own_accounts=stored.collects_from_own_accounts,
        )  # fmt: skip
        for bound in stored.accounts:
            owned = BUSINESS_ACCOUNT.read(self._store, bound.account_number)
            numbered = self._store.account_by_handle(CURRENCIES[bound.currency].number, bound.kind, bound.number)
            if owned is not None and owned.business == stored.business and numbered == bound.account_number:
                key.accounts.add(**msgspec.structs.asdict(bound), approval_above_minor=owned.approval_above_minor)
        return key

    def _forget_if_stale(self) -> None:
        of_kind = self._store.kind_version
        versions = (
            of_kind(API_KEY.name) + of_kind(BUSINESS_ACCOUNT.name) + of_kind(PIN_KEY_FINGERPRINT.name),
            self._store.handles_version,
        )
        if versions != self._versions or len(self._proofs) + len(self._keys) >= CREDENTIALS_REMEMBERED_MAX:
            self._versions, self._proofs, self._keys = versions, {}, {}

    def _of_secret(self, credential: Credential) -> _Proof | None:
        secret_hash = hash_of(credential.secret)
        owner = SECRET_OWNER.read(self._store, secret_hash)
        if owner is None or credential.key_id not in ("", owner.key_id) or (key := self.find(owner.key_id)) is None:
            return None
        return _Proof(key, self._secret_ends_ns(key.key_id).get(secret_hash, 0))

    def _of_token(self, token: str) -> _Proof | None:
        parts = _TOKEN.fullmatch(token)
        if parts is None or (key := self.find(parts[1])) is None:
            return None
        end_s = int(parts[2])
        for secret_hash, end_ns in self._secret_ends_ns(key.key_id).items():
            for pin_key, key_end_ns in self.key_ring.ends_ns(TOKEN_LIFETIME_S).items():
                if hmac.compare_digest(token, _token(pin_key, key.key_id, end_s, secret_hash)):
                    return _Proof(key, min(end_ns, end_s * _NS, key_end_ns))
        return None

    def _secret_ends_ns(self, key_id: str) -> dict[str, int]:
        """Return the expiry time of the key's current and previous secret, keyed by the secret's hash."""
        stored = API_KEY.read(self._store, key_id)
        if stored is None:
            return {}
        ends_ns = {stored.secret_hash: _NEVER_NS}
        if stored.former_secret_hash:
            rotation = API_KEY.at(self._store, key_id, stored.secret_version)
            ends_ns[stored.former_secret_hash] = rotation.timestamp_ns + stored.former_secret_lifetime_s * _NS
        return ends_ns


def _token(pin_key: bytes, key_id: str, end_s: int, secret_hash: str) -> str:
    token_key = hmac.digest(pin_key, b"kibubu api tokens", "sha256")
    signature = hmac.digest(token_key, f"{key_id}.{end_s}.{secret_hash}".encode(), "sha256")
    return f"{key_id}.{end_s}.{signature[:20].hex()}"
