"""Interest on the trust account, shared among the holders. The list of shares is too long for a document, so two
persons agree on its sum and on a digest of each page. The key is currency and first day, as KES/2026-10-01:

    last_day = 2026-12-31
    earned_minor = 100000       what the banks have paid
    holders_percent = 90
    holders = 2
    pages = [["9f2c...", 90000]]   the first 16 digits of the page's SHA-256, and its sum
"""

from __future__ import annotations

import hashlib
import tomllib
from datetime import date
from typing import Annotated

import msgspec
import numpy as np

from kibubu_client.currencies import CURRENCIES
from node.ledger.records import TRANSFER, Records
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

KIND = "interest"
_INTEREST = RecordType(KIND, TEXT_KEY, BYTES)  # staff write it through ConfigService
CODE = 1_004
HOLDERS_PERCENT_MIN = {"GHS": 90}
SHARE = np.dtype([("account", "<u8"), ("amount_minor", "<i8")])
_Positive = Annotated[int, msgspec.Meta(gt=0, le=10**14)]


class Interest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    last_day: date
    earned_minor: _Positive
    holders_percent: Annotated[int, msgspec.Meta(ge=1, le=100)]
    holders: _Positive
    pages: list[tuple[str, _Positive]]


def interest_from(body: bytes) -> Interest:
    """Raises ValueError with field and rule."""
    try:
        return msgspec.convert(tomllib.loads(body.decode()), Interest)
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise ValueError(f"body: {error}") from error


def check_document(key: str, body: bytes) -> str:
    interest, (letters, _, first_day) = interest_from(body), key.partition("/")
    if letters not in CURRENCIES or str(date.fromisoformat(first_day)) != first_day:
        raise ValueError(f"key: must be a currency and the first day, as KES/2026-10-01, is {key[:40]!r}")
    if str(interest.last_day) < first_day:
        raise ValueError("last_day: must not be before the first")
    if interest.holders_percent < HOLDERS_PERCENT_MIN.get(letters, 0):
        raise ValueError(f"holders_percent: in {letters} the law gives holders {HOLDERS_PERCENT_MIN[letters]} or more")
    if sum(total for _, total in interest.pages) != -(-interest.earned_minor * interest.holders_percent // 100):
        raise ValueError("pages: their sums must be the holders' percent of earned_minor, rounded up")
    return key


def paying_key(store: LedgerStore, key: str, interest: Interest) -> str:
    """Of a document that pays for one of these days, "" = none. Two that overlap may have waited at the same time and
    both have been approved: the later one pays nothing, and so keeps nobody from paying for its other days."""
    letters = key.partition("/")[0]
    documents = [one for page in _INTEREST.pages(store) for one in page if one.key.startswith(f"{letters}/")]
    paying: dict[str, str] = {}  # first and last day, written as keys are, which sort as the days do
    for one in sorted(documents, key=lambda one: (one.position, one.key)):
        last = f"{letters}/{interest_from(one.body).last_day}"
        if not _overlapped(paying, one.key, last):
            paying[one.key] = last
    return _overlapped(paying, key, f"{letters}/{interest.last_day}")


def _overlapped(periods: dict[str, str], first: str, last: str) -> str:
    return next((begin for begin, end in periods.items() if begin <= last and first <= end), "")


def digest_of(shares: bytes) -> str:
    return hashlib.sha256(shares).hexdigest()[:16]


def transfers_of(key: str, interest: Interest, shares: Records, issuance: int, attempt: int) -> Records:
    """Ids follow from the period, the account and the attempt alone."""
    period = hashlib.blake2b(f"interest {key} {attempt}".encode(), digest_size=8).digest()
    transfers = np.zeros(len(shares), TRANSFER)
    transfers["id_hi"], transfers["id_lo"] = int.from_bytes(period, "big"), shares["account"]
    transfers["debit_account"], transfers["credit_account"] = issuance, shares["account"]
    transfers["amount_minor"], transfers["code"] = shares["amount_minor"], CODE
    transfers["ledger"] = CURRENCIES[key.partition("/")[0]].number
    transfers["narrative"] = np.void(f"Interest to {interest.last_day}".encode().ljust(32, b"\0"))
    return transfers
