"""Knows the outside parties that compliance officers have blocked, for every product that pays or is paid by one.

A block is a set of marks. A mark is the hash of a number or a name, so it compares equal on every rail.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata

from kibubu_client.phones import national, normalised
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

MARK = re.compile(r"[0-9a-f]{32}")
MARKS_MAX = 16  # in one block
_ACCENTS = re.compile("['’\u0300-\u036f]")


class Block(JsonRecord, frozen=True):
    marks: tuple[str, ...] = ()  # empty once the block is lifted


BLOCK = RecordType("party-block", TEXT_KEY, versioned_json(Block))  # by the ID that the caller chose


def number_marks(number: str, sender_currency: str = "") -> set[str]:
    """Return the marks of a phone, meter or account number. Incoming payments name no bank, so marks have none.

    A partner may give its sender's phone number in the national form of `sender_currency`.
    """
    forms = (number, normalised(number, sender_currency)) if sender_currency else (number,)
    compact = ("".join(filter(str.isalnum, one)).upper().lstrip("0") for one in forms)
    return {_mark("number", one) for one in compact if one and not one.isalpha()}  # Banks write NOTPROVIDED.


def marks_to_block(number: str, currency: str) -> set[str]:
    """Return the marks of every form of a number. Some banks and billers take a phone number as the account number."""
    msisdn = normalised(number, currency)
    return number_marks(number, currency) | number_marks(msisdn and national(msisdn, currency))


def name_marks(name: str) -> set[str]:
    """Return the mark of a name's words, whatever their order, case, accents and punctuation are."""
    words = re.findall(r"\w+", _ACCENTS.sub("", unicodedata.normalize("NFKD", name).casefold()))
    return {_mark("name", *sorted(words))} if words else set()


def _mark(*parts: str) -> str:
    return hashlib.blake2b(" ".join(parts).encode(), digest_size=16, person=b"party").hexdigest()


class BlockedParties:
    """The blocks in force. They are few, so all of them are read again when one changes."""

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._version, self._marks = store, -1, frozenset[str]()

    @property
    def marks(self) -> frozenset[str]:
        if self._version != (version := self._store.kind_version(BLOCK.name)):
            blocks = (one.value for page in BLOCK.pages(self._store) for one in page)
            self._marks, self._version = frozenset(mark for one in blocks for mark in one.marks), version
        return self._marks

    def has(self, number: str = "", name: str = "", sender_currency: str = "") -> bool:
        if not (marks := self.marks):
            return False
        return bool(marks & number_marks(number, sender_currency) or (name and marks & name_marks(name)))
