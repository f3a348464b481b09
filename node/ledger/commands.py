"""Applies the ledger commands that change accounts. All functions here are deterministic and do no I/O.

The commands create accounts, change their handles, flags, limits, PIN verifiers, names and languages, and erase
their personal data.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from typing import Any, Protocol

import numpy as np
from blake3 import blake3
from google.protobuf.unknown_fields import UnknownFieldSet
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import encrypted_text
from node.ledger.columns import HANDLE_KEYS, OWNER_COLUMN, SUB_ACCOUNT_KINDS, AccountFlag, AccountKind, Column
from node.ledger.history import Erasure, Facts, History, Profile
from node.ledger.ruleset import ATOMIC_GROUPS, RETURNS_AND_NUMBERS, SAFEGUARDS, UnknownRulesError
from node.ledger.statuses import CommandStatus as C
from node.ledger.tiers import Tiers
from node.ledger.usage import BELOW_SIM, SIM_SHIFT, TIER_MASK

HANDLES_MAX = 8  # the most handles that an account has at once
# An encoded Command begins with its request ID, which is field 1 with 16 bytes. The tag of its action follows.
_REQUEST_ID_HEAD, _ACTION_AT, _PUT_DOCUMENTS_TAG = b"\n\x10", 18, b"\x92\x02"
PHONE = "msisdn"
OWNER = "owner"  # the key of a sub-account's only handle, which the ledger itself adds
FORMER = "former-"  # prefixes a removed handle's key in the account's profile
NAME_BYTES_MAX = 64
ACCOUNTS_MAX = 100_000_000
LEDGER_MAX = 999  # ISO 4217 numbers
_LANGUAGE = re.compile(r"[a-z]{2,3}", re.ASCII)
PIN_VERIFIER_BYTES = 16
_ALSO_WHEN_CLOSED = frozenset({"remove_handle", "encrypt_name", "erase_account"})
_HANDLE_VALUE = re.compile(r"[0-9A-Za-z/_.-]{1,32}", re.ASCII)
# A plain int, because the complement of an IntFlag contains only known members and would hide unknown flags.
_SETTABLE_FLAGS = int(
    AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.FROZEN | AccountFlag.CLOSED | AccountFlag.PIN_LOCKED
)
_FLAGS_AT_FIRST = _SETTABLE_FLAGS & ~int(AccountFlag.CLOSED)
_KINDS, _OTHER = frozenset(map(int, AccountKind)), int(AccountKind.OTHER)
# Plain ints, because enums would take a fifth of the time to create accounts, which every `verify` repeats.
_LEDGER, _TIER, _FLAGS, _KIND = map(int, (Column.LEDGER, Column.TIER, Column.FLAGS, Column.KIND))
_OVERDRAFT_LIMIT, _CREATED_NS, _OK = int(Column.OVERDRAFT_LIMIT), int(Column.CREATED_NS), C.OK


class Accounts(Protocol):
    """The part of the ledger state that commands change."""

    tiers: Tiers

    @property
    def accounts_total(self) -> int: ...

    def row(self, account_number: int) -> Any: ...

    def new_row(self) -> int:
        """Add an account row, mark it as changed, and return the account number."""
        ...

    def touch(self, account_number: int) -> None: ...


def content_of(written: bytes) -> bytes:
    """Return the hash by which a retry is matched with the original command.

    It covers the command's bytes in the log, which are the same on all nodes. A re-encoding could differ between
    protobuf versions.

    `put_documents` uses BLAKE3, which is faster. Other commands keep BLAKE2b, because earlier releases stored that.
    """
    if written.startswith(_PUT_DOCUMENTS_TAG, _ACTION_AT) and written.startswith(_REQUEST_ID_HEAD):
        return blake3(written).digest(16)
    return hashlib.blake2b(written, digest_size=16).digest()


def is_request_id(request_id: bytes) -> bool:
    return len(request_id) == 16 and any(request_id)


def apply_command(
    accounts: Accounts, history: History, facts: Facts, command: raft_pb2.Command, kind: str | None, timestamp_ns: int
) -> tuple[C, int]:
    """Apply a command that writes no document. Return its status and its account's number."""
    if kind == "create_account":
        return _create(accounts, history, facts, command.create_account, timestamp_ns)
    if kind in ("note_wrong_secret", "note_declined"):
        return C.OK, 0  # their only effect is that the request ID is stored
    if kind == "destroy_key":
        facts.destroy_key(Erasure(command.destroy_key.key_id))
        return C.OK, 0
    if kind is None:
        if len(UnknownFieldSet(command)):
            raise UnknownRulesError("the log has a command that this release does not support: install a newer release")
        return C.COMMAND_UNKNOWN, 0
    action = getattr(command, kind)
    number = action.account_number
    if not 0 < number <= accounts.accounts_total:
        return C.ACCOUNT_NOT_FOUND, 0
    if kind not in _ALSO_WHEN_CLOSED and int(accounts.row(number)[Column.FLAGS]) & AccountFlag.CLOSED:
        return C.ACCOUNT_CLOSED, number
    status = CHANGES[kind](accounts, history, facts, action, timestamp_ns)
    if status is C.OK:
        accounts.touch(number)
    return status, number


def _create(
    accounts: Accounts, history: History, facts: Facts, new: raft_pb2.CreateAccount, timestamp_ns: int
) -> tuple[C, int]:
    ledger, name, verifier = new.ledger, new.name, new.pin_verifier
    handles = tuple([(handle.key, handle.value) for handle in new.handles])
    if not 0 < ledger <= LEDGER_MAX:
        return C.LEDGER_UNKNOWN, 0
    if new.kind not in _KINDS or (new.kind > _OTHER and accounts.tiers.rules < SAFEGUARDS):
        return C.KIND_UNKNOWN, 0
    if new.kind > _OTHER and new.tier and accounts.tiers.rules >= ATOMIC_GROUPS:
        return C.KIND_TAKES_NO_TIER, 0
    if new.flags & ~_FLAGS_AT_FIRST:
        return C.FLAGS_UNKNOWN, 0
    if new.overdraft_limit_minor < 0:
        return C.OVERDRAFT_LIMIT_MUST_NOT_BE_NEGATIVE, 0
    if len(handles) > HANDLES_MAX:
        return C.HANDLES_TOO_MANY, 0
    if _is_too_long(accounts, name):
        return C.NAME_TOO_LONG, 0
    if len(verifier) not in (0, PIN_VERIFIER_BYTES):
        return C.PIN_VERIFIER_MALFORMED, 0
    if accounts.accounts_total >= ACCOUNTS_MAX:
        return C.ACCOUNTS_TOO_MANY, 0
    problem = _tier_problem(accounts, new.tier, ledger)
    if problem is not _OK:
        return problem, 0
    for at, handle in enumerate(handles):
        problem = _handle_problem(history, ledger, *handle)
        if problem is not _OK:
            return problem, 0
        if handle in handles[:at]:
            return C.HANDLE_USED_BY_ANOTHER_ACCOUNT, 0
    if owner := new.owner_account:
        if (problem := _owner_problem(accounts, history, new)) is not _OK:
            return problem, 0
        handles = ((OWNER, _owner_handle(owner, new.kind)),)
    # Nothing may fail after this point.
    number = accounts.new_row()
    row = accounts.row(number)
    if owner:
        row[OWNER_COLUMN] = owner
    row[_LEDGER], row[_KIND], row[_FLAGS], row[_TIER] = ledger, new.kind, new.flags, new.tier
    row[_OVERDRAFT_LIMIT], row[_CREATED_NS] = new.overdraft_limit_minor, timestamp_ns
    if verifier:
        _write_verifier(row, verifier, timestamp_ns)
    for key, value in handles:
        facts.set_handle(ledger, key, value, number)
    facts.set_profile(number, Profile(name, handles))
    return _OK, number


def _is_too_long(accounts: Accounts, name: str) -> bool:
    if len(name.encode()) <= NAME_BYTES_MAX:
        return False
    return accounts.tiers.rules < SAFEGUARDS or encrypted_text.plain_bytes(name) > NAME_BYTES_MAX


def _owner_handle(owner: int, kind: int) -> str:
    return f"{owner}/{kind:d}"


def owner_in(profile: Profile | None) -> int:
    """Return the wallet for which an account was opened, or 0.

    Before ATOMIC_GROUPS, the handle could be removed. It then stays in the profile as `former-owner`.
    """
    key, value = profile.handles[0] if profile is not None and profile.handles else ("", "")
    return int(value.partition("/")[0]) if key.endswith(OWNER) else 0


def _owner_problem(accounts: Accounts, history: History, new: raft_pb2.CreateAccount) -> C:
    """Check that a wallet can get this sub-account."""
    owner = new.owner_account
    if new.kind not in SUB_ACCOUNT_KINDS or new.tier or new.handles:
        return C.KIND_UNKNOWN
    if owner > accounts.accounts_total or accounts.row(owner)[_LEDGER] != new.ledger:
        return C.ACCOUNT_NOT_FOUND
    if int(accounts.row(owner)[_FLAGS]) & AccountFlag.CLOSED:
        return C.ACCOUNT_CLOSED
    is_taken = history.account_by_handle(new.ledger, OWNER, _owner_handle(owner, new.kind))
    return C.HANDLE_USED_BY_ANOTHER_ACCOUNT if is_taken else _OK


def _has_balance(row: Any) -> bool:
    is_reserved = row[Column.DEBITS_PENDING] or row[Column.CREDITS_PENDING]
    return bool(is_reserved or row[Column.DEBITS_POSTED] != row[Column.CREDITS_POSTED])


def _tier_problem(accounts: Accounts, number: int, ledger: int) -> C:
    tier = accounts.tiers.by_number.get(number)
    if number == 0:
        return C.OK
    if tier is None:
        return C.TIER_UNKNOWN
    return C.OK if tier.ledger == ledger else C.TIER_HAS_ANOTHER_CURRENCY


def _set_tier(accounts: Accounts, _h: History, _f: Facts, action: raft_pb2.SetTier, _: int) -> C:
    """Change an account's KYC tier. Usage under the old tier's limits counts against the new tier's."""
    row = accounts.row(action.account_number)
    if row[_KIND] > _OTHER:  # A tier's usage would overwrite the owner.
        return C.KIND_UNKNOWN
    problem = _tier_problem(accounts, action.tier, int(row[Column.LEDGER]))
    if problem is C.OK:
        row[Column.TIER] = int(row[Column.TIER]) & ~TIER_MASK | action.tier
    return problem


def _handle_problem(history: History, ledger: int, key: str, value: str) -> C:
    if key not in HANDLE_KEYS:
        return C.HANDLE_KEY_UNKNOWN
    if not _HANDLE_VALUE.fullmatch(value):
        return C.HANDLE_VALUE_MALFORMED
    if history.account_by_handle(ledger, key, value):
        return C.HANDLE_USED_BY_ANOTHER_ACCOUNT
    return C.OK


def _add_handle(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.AddHandle, _: int) -> C:
    number, handle = action.account_number, action.handle
    ledger = int(accounts.row(number)[Column.LEDGER])
    profile = history.profile(number) or Profile("", ())
    if sum(not key.startswith(FORMER) for key, _ in profile.handles) >= HANDLES_MAX:
        return C.HANDLES_TOO_MANY
    problem = _handle_problem(history, ledger, handle.key, handle.value)
    if problem is not C.OK:
        return problem
    facts.set_handle(ledger, handle.key, handle.value, number)
    facts.set_profile(number, replace(profile, handles=(*profile.handles, (handle.key, handle.value))))
    return C.OK


def _remove_handle(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.RemoveHandle, _: int) -> C:
    number = action.account_number
    handle = (action.handle.key, action.handle.value)
    profile = history.profile(number) or Profile("", ())
    if handle not in profile.handles:
        return C.HANDLE_IS_NOT_OF_THIS_ACCOUNT
    if handle[0] == OWNER and accounts.tiers.rules >= ATOMIC_GROUPS:
        return C.HANDLE_KEY_UNKNOWN
    _drop_handles(accounts, facts, number, profile, [handle])
    return C.OK


def _drop_handles(
    accounts: Accounts, facts: Facts, number: int, profile: Profile, dropped: Sequence[tuple[str, str]]
) -> None:
    """Remove handles from an account. Its profile keeps them as `former-` handles, to show who had a number."""
    ledger = int(accounts.row(number)[Column.LEDGER])
    kept = tuple((FORMER + key, value) if (key, value) in dropped else (key, value) for key, value in profile.handles)
    for key, value in dropped:
        facts.drop_handle(ledger, key, value)
    facts.set_profile(number, replace(profile, handles=kept))


def _set_flags(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.SetFlags, _: int) -> C:
    flags = action.flags
    if flags & ~_SETTABLE_FLAGS:
        return C.FLAGS_UNKNOWN
    return _write_flags(accounts, history, facts, action.account_number, flags)


def _change_flags(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.ChangeFlags, _: int) -> C:
    before = int(accounts.row(action.account_number)[Column.FLAGS])
    if (action.add | action.remove) & ~_SETTABLE_FLAGS or action.add & action.remove:
        return C.FLAGS_UNKNOWN
    return _write_flags(accounts, history, facts, action.account_number, before & ~action.remove | action.add)


def _write_flags(accounts: Accounts, history: History, facts: Facts, number: int, flags: int) -> C:
    """Set an account's flags, and return the status. Closing releases the phone numbers.

    It requires a zero balance, also in the account's sub-accounts.

    The wrong-PIN count is reset only if this unlocks the account. Under the first rules version, it is reset whenever
    the account ends up unlocked, and closing keeps the phone numbers.
    """
    row = accounts.row(number)
    before, has_new_rules = int(row[Column.FLAGS]), accounts.tiers.rules >= RETURNS_AND_NUMBERS
    if flags & AccountFlag.CLOSED:
        own = (
            history.account_by_handle(int(row[_LEDGER]), OWNER, _owner_handle(number, kind))
            for kind in SUB_ACCOUNT_KINDS
        )
        if any(_has_balance(accounts.row(one)) for one in (number, *filter(None, own))):
            return C.ACCOUNT_HAS_BALANCE
        profile = history.profile(number)
        phones = [handle for handle in profile.handles if handle[0] == PHONE] if profile is not None else []
        if profile is not None and phones and has_new_rules:
            _drop_handles(accounts, facts, number, profile, phones)
    if not flags & AccountFlag.PIN_LOCKED and (before & AccountFlag.PIN_LOCKED or not has_new_rules):
        row[Column.PIN_TRIES] = 0
    row[Column.FLAGS] = flags & _SETTABLE_FLAGS | before & AccountFlag.PIN_TEMPORARY
    return C.OK


def _set_overdraft_limit(accounts: Accounts, _h: History, _f: Facts, action: raft_pb2.SetOverdraftLimit, _: int) -> C:
    if action.overdraft_limit_minor < 0:
        return C.OVERDRAFT_LIMIT_MUST_NOT_BE_NEGATIVE
    accounts.row(action.account_number)[Column.OVERDRAFT_LIMIT] = action.overdraft_limit_minor
    return C.OK


def _set_pin_verifier(
    accounts: Accounts, _h: History, _f: Facts, action: raft_pb2.SetPinVerifier, timestamp_ns: int
) -> C:
    if len(action.pin_verifier) != PIN_VERIFIER_BYTES:
        return C.PIN_VERIFIER_MALFORMED
    row = accounts.row(action.account_number)
    _write_verifier(row, action.pin_verifier, timestamp_ns)
    if action.temporary:
        row[Column.FLAGS] |= int(AccountFlag.PIN_TEMPORARY)
    return C.OK


def _set_sim_swap_time(
    accounts: Accounts, _h: History, _f: Facts, action: raft_pb2.SetSimSwapTime, timestamp_ns: int
) -> C:
    if not 0 <= action.swapped_s <= timestamp_ns // 1_000_000_000:
        return C.SIM_SWAP_TIME_MALFORMED
    row = accounts.row(action.account_number)
    row[Column.TIER] = int(row[Column.TIER]) & BELOW_SIM | action.swapped_s << SIM_SHIFT
    return C.OK


def _block_account(accounts: Accounts, _h: History, _f: Facts, action: raft_pb2.BlockAccount, _: int) -> C:
    accounts.row(action.account_number)[Column.FLAGS] |= int(AccountFlag.PIN_LOCKED)
    return C.OK


def _set_name(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.SetName, _: int) -> C:
    if _is_too_long(accounts, action.name):
        return C.NAME_TOO_LONG
    profile = history.profile(action.account_number) or Profile("", ())
    facts.set_profile(action.account_number, replace(profile, name=action.name))
    return C.OK


def _encrypt_name(_a: Accounts, history: History, facts: Facts, action: raft_pb2.EncryptName, _: int) -> C:
    """Replace a plain name. An encrypted name stays, because it was set after this command was built."""
    profile = history.profile(action.account_number)
    if profile is not None and encrypted_text.unpack(profile.name) is None:
        facts.set_profile(action.account_number, replace(profile, name=action.name))
    return C.OK


def _erase_account(accounts: Accounts, history: History, facts: Facts, action: raft_pb2.EraseAccount, _: int) -> C:
    number = action.account_number
    profile = history.profile(number) or Profile("", ())
    facts.set_profile(number, replace(profile, name=encrypted_text.pack(action.key_id)))
    facts.destroy_key(Erasure(action.key_id, number, int(accounts.row(number)[_CREATED_NS])))
    return C.OK


def _set_language(_a: Accounts, history: History, facts: Facts, action: raft_pb2.SetLanguage, _: int) -> C:
    if not _LANGUAGE.fullmatch(action.language):
        return C.LANGUAGE_MALFORMED
    profile = history.profile(action.account_number) or Profile("", ())
    facts.set_profile(action.account_number, replace(profile, language=action.language))
    return C.OK


def _write_verifier(row: Any, verifier: bytes, timestamp_ns: int) -> None:
    row[Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1] = np.frombuffer(verifier, dtype="<i8")
    row[Column.PIN_TRIES] = 0
    row[Column.PIN_SET_NS] = timestamp_ns
    row[Column.FLAGS] &= ~int(AccountFlag.PIN_LOCKED | AccountFlag.PIN_TEMPORARY)


CHANGES: dict[str, Any] = {
    "add_handle": _add_handle,
    "remove_handle": _remove_handle,
    "set_flags": _set_flags,
    "change_flags": _change_flags,
    "set_overdraft_limit": _set_overdraft_limit,
    "set_pin_verifier": _set_pin_verifier,
    "set_name": _set_name,
    "encrypt_name": _encrypt_name,
    "erase_account": _erase_account,
    "set_language": _set_language,
    "set_tier": _set_tier,
    "set_sim_swap_time": _set_sim_swap_time,
    "block_account": _block_account,
}
