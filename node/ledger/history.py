"""Defines the interface between the pure ledger and storage: what applying an entry may look up, and what it produces.

The results of commands are msgspec structs, which are created several times faster than frozen dataclasses.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

import numpy as np
import numpy.typing as npt
from msgspec import Struct

from node.ledger.entry import Entry
from node.ledger.statuses import CommandStatus

Int64s = npt.NDArray[np.int64]


class CommandOutcome(Struct, frozen=True, gc=False):
    status: CommandStatus
    account_number: int  # for a document, its version
    position: int
    timestamp_ns: int


class Profile(Struct, frozen=True, gc=False):
    name: str
    handles: tuple[tuple[str, str], ...]
    language: str = ""  # the owner's language as an ISO 639 code; empty if none was chosen
    is_erased: bool = False  # set only by readers that decrypt the name; it is not stored


class Erasure(NamedTuple):
    """The destruction of a customer key.

    A restore can give an account number to somebody else, so the account's creation time is part of its identity.
    """

    key_id: bytes
    account_number: int = 0  # 0 for a registration that opened no account
    created_ns: int = 0


class Document(Struct, frozen=True, gc=False):
    """One version of a document. The versions of each kind and key count from 1, and are never removed."""

    kind: str
    key: str
    version: int
    body: bytes
    author: str
    position: int
    timestamp_ns: int


ByKey = dict[str, Document]  # documents of one kind


class StoredCommand(Struct, frozen=True, gc=False):
    """The stored outcome of a command, with the hash of its content for recognising retries."""

    content_hash: bytes  # 16 bytes
    outcome: CommandOutcome


class Reservation(NamedTuple):
    """The accounts and amount that a pending transfer had reserved before it ended."""

    debit: int
    credit: int
    amount_minor: int
    counted_day: int  # the day on which it counted against the payer's limits, or -1; for a reversal, see layout.py


@dataclass(slots=True)
class AppliedBatch:
    """One log entry and all results of applying it."""

    position: int
    timestamp_ns: int
    entry: bytes
    outcomes: Int64s  # (n, 8)
    expired: tuple[int, ...]  # references of the pending transfers that timed out
    chain_hash: bytes
    command_outcomes: list[CommandOutcome] = field(default_factory=list)
    pin_tries: list[int] = field(default_factory=list)
    first_seen: Int64s | None = None  # for each duplicate, the reference of the original; otherwise 0
    first_timestamps_ns: dict[int, int] = field(default_factory=dict)  # the originals' times, by reference
    recorded: Int64s | None = None  # offsets of the transfers whose ids are new
    # (reference, final state) of the pending transfers that ended
    ended: list[tuple[int, int]] = field(default_factory=list)
    released: dict[int, Reservation] = field(default_factory=dict)  # what those transfers had reserved, by reference
    decoded: Entry | None = field(default=None, init=False, repr=False, compare=False)  # kept from applying `entry`


@dataclass(frozen=True, slots=True)
class FirstSeen:
    """A stored transfer with its outcome, as needed to answer a retry or to end a pending transfer."""

    words: Int64s  # 16 words
    outcome: Int64s  # 8 words
    timestamp_ns: int
    scored: bool = False  # its entry has HeaderFlag.SCORED


class History(Protocol):
    """The look-ups of earlier data that applying an entry needs. They search memory first, then the disk."""

    def find_ids(self, words: Int64s, out: Int64s) -> None:
        """Fill the zeroed array `out` with the reference at which each transfer's ID was recorded before, if any.

        IDs in the state's own table may be left out, because the state looks there itself.
        """
        ...

    def first_seen(self, reference: int) -> FirstSeen:
        """Return the stored transfer at this reference. Raise BrokenHistoryError if it is missing."""
        ...

    def pending_end(self, reference: int) -> int:
        """Return the state in which a pending transfer ended, or 0 if it has not ended."""
        ...

    def account_by_handle(self, ledger: int, key: str, value: str) -> int: ...

    def remembered(self, request_id: bytes) -> StoredCommand | None: ...

    def may_remember_any(self, request_ids: list[bytes]) -> bool:
        """Return False only if none of these request IDs is remembered. True is always a correct answer."""
        ...

    def profile(self, account_number: int) -> Profile | None: ...

    def document_version(self, kind: str, key: str) -> int:
        """Return the current version of a document, or 0."""
        ...

    def current_versions(self, kind: str, keys: list[str]) -> list[int]:
        """Do `document_version` for many documents."""
        ...


class Facts(Protocol):
    """The store to which commands write everything that is not a column of an account's row."""

    def set_handle(self, ledger: int, key: str, value: str, account_number: int) -> None: ...

    def drop_handle(self, ledger: int, key: str, value: str) -> None:
        """Remove a handle, so that it no longer identifies any account."""
        ...

    def set_profile(self, account_number: int, profile: Profile) -> None: ...

    def set_documents(self, kind: str, documents: ByKey) -> None: ...

    def destroy_key(self, erasure: Erasure) -> None: ...

    def remember(self, request_id: bytes, remembered: StoredCommand) -> None: ...


class BrokenHistoryError(Exception):
    """The stored data is inconsistent, so the node must stop."""
