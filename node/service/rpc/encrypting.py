"""Encrypts the personal data in commands as they are admitted to the log.

Services build commands in plain text, and the store's reader decrypts, so no other code handles a key. A command is
encrypted to the same bytes whenever it is retried.
"""

from __future__ import annotations

from collections.abc import Sequence
from weakref import WeakValueDictionary

from kibubu.raft.v1 import raft_pb2

from node.ledger import encrypted_text
from node.ledger.commands import content_of
from node.service import sources
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.storage.books.ledger_reader import LedgerReader
from node.storage.books.personal_data import CONVERTERS, KEY_BYTES, Fields, LedgerKeys, encrypt

_WITH_NAME = frozenset({"create_account", "set_name", "encrypt_name"})
_NEEDS_ENCRYPTION = frozenset({"encrypt_name", "erase_account", "destroy_key"})


class NewKey:
    """A customer key that is not in the ledger store yet. Each submission that uses it also carries it."""

    def __init__(self, key_id: bytes) -> None:
        self.key_id, self.key = key_id, sources.random_bytes(KEY_BYTES)
        self.wrapped = b""


def has_personal_fields(command: raft_pb2.Command) -> bool:
    kind = command.put_document.kind or command.put_documents.kind
    return kind in CONVERTERS if kind else command.WhichOneof("action") in _WITH_NAME


def convert_command(fields: Fields, command: raft_pb2.Command) -> None:
    """Encrypt or decrypt a command's personal fields in place."""
    action = command.WhichOneof("action") or ""
    if action == "create_account":
        command.create_account.name = fields.of_registration(command.request_id, command.create_account.name)
    elif action in _WITH_NAME:
        named = getattr(command, action)
        named.name = fields.of_account(named.account_number, named.name)
    elif (convert := CONVERTERS.get(command.put_document.kind)) is not None:
        put = command.put_document
        put.body = convert(fields, put.key, put.body)
    elif (convert := CONVERTERS.get(command.put_documents.kind)) is not None:
        many = command.put_documents
        many.bodies[:] = [convert(fields, key, body) for key, body in zip(many.keys, many.bodies, strict=True)]


class CommandEncryption:
    """The leader's encryption of commands. Use it only on the service's event loop."""

    def __init__(self, store: LedgerReader) -> None:
        self._store = store
        # A new key is shared by all submissions that are on their way, and is forgotten with the last of them.
        self._new_keys = WeakValueDictionary[bytes, NewKey]()

    def encrypted(self, commands: Sequence[raft_pb2.Command]) -> tuple[Sequence[raft_pb2.Command], list[NewKey]]:
        """Return the commands as they are to be logged, and the new keys that must travel with them."""
        keys = self._store.personal.keys
        if keys is None:
            if self._store.personal.ledger_fingerprint and any(map(has_personal_fields, commands)):
                raise NotAppliedError("not every node has the new master key yet; nothing was applied", "")
            if any(command.WhichOneof("action") in _NEEDS_ENCRYPTION for command in commands):
                raise InvalidRequestError(
                    "personal data cannot be erased until the cluster encrypts it: upgrade every node, and give each "
                    "the master key"
                )
            return commands, []
        fields = _Encrypting(self._store, keys, self._new_keys)
        logged = [
            command if (kind := command.put_document.kind) and kind not in CONVERTERS else self._one(fields, command)
            for command in commands
        ]
        return logged, list(fields.new_keys.values())

    def _one(self, fields: _Encrypting, command: raft_pb2.Command) -> raft_pb2.Command:
        is_erasure = command.HasField("erase_account")
        if not (is_erasure or has_personal_fields(command)) or self._was_logged_in_plain_text(command):
            return command
        copy = raft_pb2.Command()
        copy.CopyFrom(command)
        if is_erasure:
            copy.erase_account.key_id = fields.key_id_of_account(command.erase_account.account_number)
        elif command.HasField("set_name") and not command.set_name.name:  # The name must keep leading to the key.
            copy.set_name.name = fields.encrypt(fields.key_id_of_account(command.set_name.account_number), "")
        else:
            convert_command(fields, copy)
        return copy

    def _was_logged_in_plain_text(self, command: raft_pb2.Command) -> bool:
        """Return whether this is a retry of a command from before encryption, which must keep its bytes to match."""
        first = self._store.remembered(command.request_id) if len(command.request_id) == 16 else None
        return first is not None and first.content_hash == content_of(command.SerializeToString())


class _Encrypting:
    """The `Fields` that encrypt one submission, and collect its new keys."""

    def __init__(self, store: LedgerReader, keys: LedgerKeys, unapplied: WeakValueDictionary[bytes, NewKey]) -> None:
        self._personal, self._keys, self._unapplied = store.personal, keys, unapplied
        self.new_keys: dict[bytes, NewKey] = {}
        self._of_accounts: dict[int, tuple[bytes, bytes | None]] = {}  # A record often has several texts of one person.

    def key_id_of_account(self, account_number: int) -> bytes:
        return self._personal.key_id_of_account(self._keys, account_number)

    def of_account(self, account_number: int, text: str) -> str:
        if not text:
            return ""
        if account_number not in self._of_accounts:
            key_id, key = self._personal.key_of_account(self._keys, account_number)
            self._of_accounts[account_number] = key_id, key or self._key(key_id)
        return _encrypted(*self._of_accounts[account_number], text)

    def of_registration(self, request_id: bytes, text: str) -> str:
        if account_number := self._personal.account_opened_by(request_id) if text else 0:
            return self.of_account(account_number, text)
        return self.encrypt(self._personal.key_id_of_registration(self._keys, request_id), text) if text else ""

    def encrypt(self, key_id: bytes, text: str) -> str:
        return _encrypted(key_id, self._key(key_id), text)

    def _key(self, key_id: bytes) -> bytes | None:
        """Return the key with this ID, which is created if it is new, or None if it is destroyed or lost."""
        wrapped = self._personal.wrapped_key(key_id)
        if wrapped is None:
            new = self._unapplied.get(key_id) or NewKey(key_id)
            new.wrapped = self._keys.wrap(new.key)  # The master key may have been rotated since the key's first use.
            self._unapplied[key_id] = self.new_keys[key_id] = new
            return new.key
        return self._keys.unwrap(wrapped)


def _encrypted(key_id: bytes, key: bytes | None, text: str) -> str:
    return encrypt(key_id, key, text) if key is not None else encrypted_text.pack(key_id)
