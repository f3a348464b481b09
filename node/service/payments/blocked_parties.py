"""Knows the outside parties that compliance officers have blocked, for every product that pays or is paid by one.

A block is a set of marks. A mark is the hash of a number or a name, so it compares equal on every rail.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Iterable

from kibubu_client.phones import national, normalised
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

MARK = re.compile(r"[0-9a-f]{32}")
MARKS_MAX = 64  # in one block
_ACCENTS = re.compile("['’\u0300-\u036f]")
_IBAN = re.compile(r"[A-Z]{2}[0-9]{2}[0-9A-Z]{11,30}")
_SHORT_FORM_CHARACTERS_MIN = 8  # with the zeros that pad it
_WITH_CHECK_DIGITS = "AO BE BF BI BJ CF CG CI CM CV DJ DZ FR GA GQ GW KM MA MC MG ML MR MZ NE PT SN ST TD TG TN"
_CHARACTERS_AFTER_ACCOUNT = dict.fromkeys(_WITH_CHECK_DIGITS.split(), 2) | {"MU": 6, "SC": 3}


class Block(JsonRecord, frozen=True):
    marks: tuple[str, ...] = ()  # empty once the block is lifted


BLOCK = RecordType("party-block", TEXT_KEY, versioned_json(Block))  # by the ID that the caller chose


def number_marks(number: str, sender_currency: str = "") -> set[str]:
    """Return the marks of a phone, meter or account number. Incoming payments name no bank, so marks have none.

    A partner may give its sender's phone number in the national form of `sender_currency`.
    """
    forms = (number, normalised(number, sender_currency)) if sender_currency else (number,)
    return _marks("number", forms) | _marks("in iban", _short_forms(number))


def _marks(kind: str, numbers: Iterable[str]) -> set[str]:
    compact = (_compact(one).lstrip("0") for one in numbers)
    return {_mark(kind, one) for one in compact if one and not one.isalpha()}  # Banks write NOTPROVIDED.


def _compact(number: str) -> str:
    return "".join(filter(str.isalnum, number)).upper()


def _short_forms(number: str) -> list[str]:
    """Return the account numbers that an IBAN may stand for, with and without the bank's and the branch's code."""
    if not _IBAN.fullmatch(iban := _compact(number)):
        return []
    ends = {len(iban), len(iban) - _CHARACTERS_AFTER_ACCOUNT.get(iban[:2], 0)}
    return [iban[start:end] for end in ends for start in range(4, end - _SHORT_FORM_CHARACTERS_MIN + 1)]


def marks_to_block(number: str, currency: str) -> set[str]:
    """Return the marks of every form of a number. Some banks and billers take a phone number as the account number.

    An IBAN and its short form block each other, but two IBANs that end alike do not.
    """
    msisdn = normalised(number, currency)
    forms = (number, msisdn, msisdn and national(msisdn, currency), *_short_forms(number))
    return _marks("number", forms) | _marks("in iban", [number])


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
