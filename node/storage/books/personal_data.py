"""Stores the customer keys, and decrypts customers' personal data for the readers of the ledger store.

HKDF derives two keys from the master key and the ledger's salt. One wraps the customer keys (AES key wrap, RFC 3394),
and the other makes key IDs and look-up hashes (HMAC-SHA256). A text is encrypted under its customer's key with
AES-GCM-SIV (RFC 8452) and a fixed nonce. That is deterministic, so a retried command has the same bytes in the log.

A rotation changes only the wrapping key, because the hashes are part of the history.

The keys stay outside the hash chain, so that they can be destroyed. A new key travels through Raft in an envelope
around the log entry that first uses it. Each node removes the envelope before it applies, hashes and stores the entry,
and puts the key into the database `customer_keys`:

- key ID (16) -> the key, wrapped by the master key (40). The value is empty once the key is destroyed.
- `ERASED` and a key ID -> the erased account's number and creation time, so that erasures can be listed.

From rules version 5, a second envelope around the first can carry existing keys that a new master key has wrapped.
"""

from __future__ import annotations

import hmac
import struct
from collections.abc import Callable, Iterable, Mapping
from itertools import islice, takewhile
from typing import Any, Protocol

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap, aes_key_wrap
from msgspec.structs import replace

from kibubu_shared.process.key_formats import fingerprint_of
from node.ledger import encrypted_text
from node.ledger.encrypted_text import KEY_ID_BYTES
from node.ledger.entry import MalformedEntryError
from node.ledger.history import Document, Erasure, Profile, StoredCommand
from node.storage.books.memtable import Memtable
from node.storage.disk.checksums import verified_value

KIND = "encryption"  # the kind of the three documents below
MASTER_KEY = "master-key"  # its body is a `MasterKeyInUse`; personal data is encrypted once it exists
MIGRATION = "migration"  # its first version follows the last plain text in the log
ROTATION = "rotation"  # its body is `rotated_to` the last master key that came to wrap all customer keys
KEY_BYTES = 32
NAMES_CACHED_MAX = 65_536
_NONCE = bytes(12)
_PREFIX = encrypted_text.PREFIX.encode()

KEYS_DATABASE = "customer_keys"
ERASED = b"erased/"
_NEW, _REWRAPPED = b"KBK1", b"KBR1"  # the envelopes' magic
_ENVELOPE_HEADER = struct.Struct("<4sI")  # the magic and the number of keys
_KEY = struct.Struct(f"{KEY_ID_BYTES}s40s")
_ACCOUNT = struct.Struct("<Qq")
ENVELOPE_BYTES_PER_KEY = _ENVELOPE_HEADER.size + _KEY.size  # an upper bound
_Keys = Iterable[tuple[bytes, bytes]]  # key IDs with their wrapped keys


class MasterKeyInUse(msgspec.Struct, frozen=True):
    """Identifies the master key that wraps this ledger's customer keys."""

    fingerprint: str
    salt: bytes
    format: int = 1
    inherited: bytes = b""  # in format 2: the hashing key and the earlier wrapping keys, wrapped by the current one


def rotated_to(fingerprint: str) -> bytes:
    return f"finished {fingerprint}".encode()


class Fields(Protocol):
    """Encrypts or decrypts one personal field of a record. A field of an erased person becomes empty."""

    def of_account(self, account_number: int, text: str) -> str: ...

    def of_registration(self, request_id: bytes, text: str) -> str:
        """Convert a field of the person whose account is, or will be, opened by the command with this request ID."""
        ...


Converter = Callable[[Fields, str, bytes], bytes]  # takes a document's key and body, and returns the converted body
CONVERTERS: dict[str, Converter] = {}  # by document kind; a record type with personal fields adds its own
COMPRESSED: set[str] = set()  # the kinds whose bodies do not show whether they contain an encrypted text


class StoredData(Protocol):
    """The look-ups of the ledger store that return data as it is stored."""

    def stored_profile(self, account_number: int) -> Profile | None: ...

    def stored_document(self, kind: str, key: str) -> Document | None: ...

    def document_versions(self, kind: str, key: str, before_version: int, limit: int) -> list[Document]: ...

    def remembered(self, request_id: bytes) -> StoredCommand | None: ...

    def customer_key(self, key_id: bytes) -> bytes | None: ...

    def created_ns(self, account_number: int) -> int: ...


class LedgerKeys:
    """The keys that are derived from the master key for one ledger."""

    def __init__(self, master_key: bytes, salt: bytes, inherited: bytes = b"") -> None:
        derived = HKDF(SHA256(), 2 * KEY_BYTES, salt, b"kibubu personal data").derive(master_key)
        self._wrapping, self._hashing = derived[:KEY_BYTES], derived[KEY_BYTES:]
        self._earlier: list[bytes] = []
        if inherited:
            joined = aes_key_unwrap(self._wrapping, inherited)
            self._hashing, *self._earlier = (joined[at : at + KEY_BYTES] for at in range(0, len(joined), KEY_BYTES))

    def wrapped_for(self, successor: LedgerKeys) -> bytes:
        """Return what the next master key inherits. This master key cannot unwrap it."""
        return successor.wrap(b"".join((self._hashing, self._wrapping, *self._earlier)))

    def wrap(self, key: bytes) -> bytes:
        return aes_key_wrap(self._wrapping, key)

    def unwrap(self, wrapped: bytes) -> bytes | None:
        """Return a customer key, or None if it was destroyed or was wrapped by a master key that is lost."""
        return _unwrap((self._wrapping, *self._earlier), wrapped)

    def rewrap(self, wrapped: bytes) -> bytes | None:
        """Return a customer key wrapped by this master key, or None unless an earlier master key wraps it now."""
        key = _unwrap(self._earlier, wrapped)
        return self.wrap(key) if key is not None else None

    def hash(self, purpose: str, value: bytes) -> bytes:
        return hmac.digest(self._hashing, purpose.encode() + b"\0" + value, "sha256")[: encrypted_text.KEY_ID_BYTES]


def _unwrap(wrapping_keys: Iterable[bytes], wrapped: bytes) -> bytes | None:
    for wrapping in wrapping_keys if wrapped else ():
        try:
            return aes_key_unwrap(wrapping, wrapped)
        except InvalidUnwrap:
            continue
    return None


def encrypt(key_id: bytes, key: bytes, text: str) -> str:
    return encrypted_text.pack(key_id, AESGCMSIV(key).encrypt(_NONCE, text.encode(), key_id))


class _Name(msgspec.Struct, frozen=True, gc=False):
    """An account's decrypted name. The customer's key is kept too, because a record about them often follows."""

    stored: str
    plain: str
    key_and_id: bytes = b""  # empty if the name is not encrypted or cannot be decrypted


class PersonalData:
    """Decrypts profiles and documents, and finds the key of an account or a registration. It is thread-safe."""

    def __init__(self, stored: StoredData, master_keys: Iterable[bytes]) -> None:
        self._stored, self._master_keys = stored, {fingerprint_of(key): key for key in master_keys}
        self.own_fingerprint = next(reversed(self._master_keys), "")  # of this node's newest master key
        self.needs_rewrapping = False  # whether an earlier master key may still wrap some customer keys
        self.ledger_fingerprint = ""  # empty until the ledger encrypts personal data
        self.keys: LedgerKeys | None = None  # set if the ledger encrypts with one of this node's master keys
        self._plain_until: int | None = None  # the last position that may hold plain text, once it is known
        self._names: dict[int, _Name] = {}  # by account; replaced after each erasure and change of the master key
        # Erasures that a restore has undone. They apply to every read until they are in the log again.
        self._undone_accounts: dict[int, Erasure] = {}
        self._undone_keys: dict[bytes, Erasure] = {}

    def load(self) -> None:
        """Read the ledger's encryption documents. Call this at start-up and whenever one of them is written."""
        if (document := self._stored.stored_document(KIND, MASTER_KEY)) is not None:
            used = msgspec.json.decode(document.body, type=MasterKeyInUse)
            self.keys = self._keys_of(used)
            self._names = {}
            rotation = self._stored.stored_document(KIND, ROTATION)
            is_finished = rotation is not None and rotation.body == rotated_to(used.fingerprint)
            self.needs_rewrapping = bool(used.inherited) and not is_finished
            self.ledger_fingerprint = used.fingerprint
        if first := self._stored.document_versions(KIND, MIGRATION, 2, 1):
            self._plain_until = first[0].position

    # --- keys ---

    def is_rotating(self) -> bool:
        return self.ledger_fingerprint not in ("", self.own_fingerprint) or self.needs_rewrapping

    def successor_of(self, used: MasterKeyInUse | None, salt: bytes) -> MasterKeyInUse:
        """Return the record that puts this node's newest master key in force. A lost key passes nothing on."""
        own = self.own_fingerprint
        if used is None or (keys := self._keys_of(used)) is None:
            return MasterKeyInUse(own, salt)
        return MasterKeyInUse(own, salt, 2, keys.wrapped_for(LedgerKeys(self._master_keys[own], salt)))

    def _keys_of(self, used: MasterKeyInUse) -> LedgerKeys | None:
        master_key = self._master_keys.get(used.fingerprint)
        return LedgerKeys(master_key, used.salt, used.inherited) if master_key is not None else None

    def key_id_of_account(self, keys: LedgerKeys, account_number: int) -> bytes:
        """Return the ID of the key that encrypts the account's name, or of the key that it will get."""
        return self.key_of_account(keys, account_number)[0]

    def key_of_account(self, keys: LedgerKeys, account_number: int) -> tuple[bytes, bytes | None]:
        """Return `key_id_of_account`, and the key itself if it encrypts the account's name and may be used."""
        if (name := self._names.get(account_number)) is not None and name.key_and_id:
            return name.key_and_id[KEY_BYTES:], name.key_and_id[:KEY_BYTES]
        profile = self._stored.stored_profile(account_number)
        if profile is not None and (parts := encrypted_text.unpack(profile.name)) is not None:
            wrapped = self._stored.customer_key(parts[0])
            if (key := keys.unwrap(wrapped or b"")) or wrapped == b"":
                return parts[0], key if parts[0] not in self._undone_keys else None
        return keys.hash("account", b"%d/%d" % (account_number, self._stored.created_ns(account_number))), None

    def key_id_of_registration(self, keys: LedgerKeys, request_id: bytes) -> bytes:
        """Return the ID of the key that a registration has until it opens an account, which then keeps that key."""
        return keys.hash("registration", request_id)

    def account_opened_by(self, request_id: bytes) -> int:
        """Return the account that the command with this request ID opened, or 0 if it opened none."""
        opened = self._stored.remembered(request_id)
        if opened is None or opened.outcome.status:
            return 0
        number = opened.outcome.account_number  # Other commands put the changed account or a document's version here.
        return number if self._stored.created_ns(number) == opened.outcome.timestamp_ns else 0

    def wrapped_key(self, key_id: bytes) -> bytes | None:
        """Return a stored key, b"" if it was destroyed, or None if it never existed."""
        return b"" if key_id in self._undone_keys else self._stored.customer_key(key_id)

    # --- erasures ---

    def is_erased(self, account_number: int) -> bool:
        profile = self._stored.stored_profile(account_number) if account_number else None
        parts = encrypted_text.unpack(profile.name) if profile is not None else None
        return (parts is not None and not parts[1]) or account_number in self._undone_accounts

    def note_earlier(self, erasures: Iterable[Erasure]) -> None:
        """Hide the data that these erasures removed, if this ledger has it because an older backup was restored."""
        for one in erasures:
            if one.account_number and self._stored.created_ns(one.account_number) == one.created_ns:
                if not self.is_erased(one.account_number):
                    self._undone_accounts[one.account_number] = one
            # A registration from before encryption may have no key, and is hidden by the mark of its destruction.
            elif (wrapped := self._stored.customer_key(one.key_id)) or (wrapped is None and not one.account_number):
                self._undone_keys[one.key_id] = one
        self._names = {}

    def note_applied(self, erasure: Erasure) -> None:
        self._undone_accounts.pop(erasure.account_number, None)
        self._undone_keys.pop(erasure.key_id, None)
        self._names = {}

    @property
    def undone(self) -> tuple[list[int], list[bytes]]:
        """The accounts and the keys that must be erased again."""
        return list(self._undone_accounts), list(self._undone_keys)

    # --- decrypting ---

    def decrypt(self, text: str) -> str:
        """Return a text in plain form. It is empty if its key is destroyed or unavailable."""
        return self._decrypted(text)[0]

    def _decrypted(self, text: str) -> tuple[str, bytes]:
        """Return the result of `decrypt`, and the key that was used followed by its ID."""
        if (parts := encrypted_text.unpack(text)) is None:
            return text, b""
        key_id, ciphertext = parts
        wrapped = self.wrapped_key(key_id) or b""  # Read it first, so that it is never newer than `keys`.
        if self.keys is None or not ciphertext or (key := self.keys.unwrap(wrapped)) is None:
            return "", b""
        try:
            return AESGCMSIV(key).decrypt(_NONCE, ciphertext, key_id).decode(), key + key_id
        except InvalidTag:
            return "", b""

    def of_account(self, account_number: int, text: str) -> str:
        return "" if not text or self.is_erased(account_number) else self.decrypt(text)

    def of_registration(self, request_id: bytes, text: str) -> str:
        account_number = self.account_opened_by(request_id) if text else 0
        is_plain = not account_number and text and encrypted_text.unpack(text) is None
        if is_plain and self.keys and self.wrapped_key(self.key_id_of_registration(self.keys, request_id)) == b"":
            return ""  # The text is from before encryption, and its registration has been erased since.
        return self.of_account(account_number, text)

    def name(self, account_number: int, stored_name: str) -> str:
        """Return the plain form of the name in a stored profile."""
        if account_number in self._undone_accounts:
            return ""
        names = self._names  # A name that is read during an erasure goes into the discarded cache.
        if (name := names.get(account_number)) is None or name.stored != stored_name:
            if len(names) >= NAMES_CACHED_MAX:
                names.clear()
            name = names[account_number] = _Name(stored_name, *self._decrypted(stored_name))
        return name.plain

    def profile(self, account_number: int, stored: Profile) -> Profile:
        name = self.name(account_number, stored.name)
        is_erased = not name and self.is_erased(account_number)
        return Profile(name, stored.handles, stored.language, is_erased)

    def body(self, kind: str, key: str, body: bytes, position: int) -> bytes:
        """Return a document's body with its personal fields decrypted, and those of erased people empty."""
        if (convert := CONVERTERS.get(kind)) is None or not (self.ledger_fingerprint or self._undone_accounts):
            return body
        may_be_plain = self._plain_until is None or position <= self._plain_until
        return convert(self, key, body) if may_be_plain or kind in COMPRESSED or _PREFIX in body else body

    def document(self, stored: Document) -> Document:
        if stored.kind not in CONVERTERS:
            return stored
        return replace(stored, body=self.body(stored.kind, stored.key, stored.body, stored.position))


def with_keys(entry: bytes, new_keys: Mapping[bytes, bytes], rewrapped_keys: Mapping[bytes, bytes]) -> bytes:
    """Put a log entry into envelopes with these keys, by ID."""
    return _enclose(_REWRAPPED, _enclose(_NEW, entry, new_keys), rewrapped_keys)


def split_keys(data: bytes) -> tuple[bytes, _Keys, _Keys]:
    """Return a log entry without its envelopes, its new keys and its rewrapped keys."""
    if not data.startswith((_NEW, _REWRAPPED)):
        return data, (), ()
    data, rewrapped_keys = _open_envelope(_REWRAPPED, data)
    return *_open_envelope(_NEW, data), rewrapped_keys


def _enclose(magic: bytes, entry: bytes, wrapped_keys: Mapping[bytes, bytes]) -> bytes:
    if not wrapped_keys:
        return entry
    keys = (_KEY.pack(*item) for item in wrapped_keys.items())
    return b"".join((_ENVELOPE_HEADER.pack(magic, len(wrapped_keys)), *keys, entry))


def _open_envelope(magic: bytes, data: bytes) -> tuple[bytes, _Keys]:
    if not data.startswith(magic):
        return data, ()
    end = _ENVELOPE_HEADER.size + int.from_bytes(data[len(magic) : _ENVELOPE_HEADER.size], "little") * _KEY.size
    if len(data) <= end:
        raise MalformedEntryError(f"an envelope of {len(data)} bytes is too short for its keys and an entry")
    return data[end:], _KEY.iter_unpack(data[_ENVELOPE_HEADER.size : end])


def key_items(memtable: Memtable) -> list[tuple[bytes, bytes]]:
    """Encode a memtable's keys and erasures as (key, value) pairs in key order."""
    erased = {ERASED + one.key_id: _ACCOUNT.pack(one.account_number, one.created_ns) for one in memtable.erasures}
    return sorted((memtable.customer_keys | erased).items())


def key_ids_in(txn: Any, database: Any, after: bytes, count: int) -> list[bytes]:
    with txn.cursor(database) as cursor:
        later = cursor.iternext(values=False) if cursor.set_range(after + b"\0") else ()
        return list(islice((key for key in later if len(key) == KEY_ID_BYTES), count))


def erasures_in(txn: Any, database: Any) -> list[Erasure]:
    with txn.cursor(database) as cursor:
        listed = takewhile(lambda item: item[0].startswith(ERASED), cursor if cursor.set_range(ERASED) else ())
        return [
            Erasure(key[len(ERASED) :], *_ACCOUNT.unpack(verified_value(KEYS_DATABASE, key, value)))
            for key, value in listed
            if len(key) > KEY_ID_BYTES
        ]
