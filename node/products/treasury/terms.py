"""Validates the documents that distribute trust account interest to e-money holders, and builds the transfers.

The list of shares is too long for a document, so the maker and the checker approve the sum and a digest of each page.
The document's key is the currency and the first day, such as KES/2026-10-01. Its fields are:
- `last_day`, such as 2026-12-31.
- `earned_minor`, the interest that the banks have paid.
- `holders_percent`, the share that goes to the holders, such as 90.
- `holders`, the number of holders.
- `pages`, such as [["9f2c...", 90000]]: the first 16 hex digits of each page's SHA-256, and the page's sum.
"""

from __future__ import annotations

import hashlib
import tomllib
from datetime import date
from typing import Annotated

import msgspec
import numpy as np
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.ledger.records import TRANSFER, Records
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

INTEREST_KIND = "interest"
_INTEREST = RecordType(INTEREST_KIND, TEXT_KEY, BYTES)  # staff write it through ConfigService
INTEREST_CODE = 1_004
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
    """Parse an `interest` document. Raise ValueError, naming the field and the rule, if it is invalid."""
    try:
        return msgspec.convert(tomllib.loads(body.decode()), Interest)
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise ValueError(f"body: {error}") from error


def check_document(key: str, body: bytes) -> str:
    interest, (letters, _, first_day) = interest_from(body), key.partition("/")
    if letters not in CURRENCIES or str(date.fromisoformat(first_day)) != first_day:
        raise ValueError(f"key: must be a currency and the first day, such as KES/2026-10-01, not {key[:40]!r}")
    if str(interest.last_day) < first_day:
        raise ValueError("last_day: must not be before the first day, which is in the key")
    if interest.holders_percent < (percent_min := HOLDERS_PERCENT_MIN.get(letters, 0)):
        raise ValueError(f"holders_percent: must be at least {percent_min} for {letters}, as the law requires")
    if sum(total for _, total in interest.pages) != -(-interest.earned_minor * interest.holders_percent // 100):
        raise ValueError("pages: the sums must add up to holders_percent of earned_minor, rounded up")
    return key


def paying_key(store: LedgerStore, key: str, interest: Interest) -> str:
    """Return the key of a document that pays interest for any day of this period, or "" if none does.

    Two overlapping documents may have been approved at the same moment, or by an earlier release. The later one then
    pays nothing, and does not block another document for its remaining days.
    """
    letters = key.partition("/")[0]
    documents = [one for page in _INTEREST.pages(store) for one in page if one.key.startswith(f"{letters}/")]
    paying: dict[str, str] = {}  # first day to last day, both in the form of keys, which sort by date
    for one in sorted(documents, key=lambda one: (one.position, one.key)):
        last = f"{letters}/{interest_from(one.body).last_day}"
        if not _overlapped(paying, one.key, last):
            paying[one.key] = last
    return _overlapped(paying, key, f"{letters}/{interest.last_day}")


def check_interest_approval(store: LedgerStore, proposed: raft_pb2.Proposed) -> None:
    """Raise InvalidRequestError if the proposal is an interest period that overlaps an approved one."""
    for put in (one.put_document for one in proposed.commands if one.put_document.kind == INTEREST_KIND):
        if other := paying_key(store, put.key, interest_from(put.body)):
            raise InvalidRequestError(
                f"proposal_id: {other} already pays interest for some of these days; reject this proposal"
            )


def _overlapped(periods: dict[str, str], first: str, last: str) -> str:
    return next((begin for begin, end in periods.items() if begin <= last and first <= end), "")


def digest_of(shares: bytes) -> str:
    return hashlib.sha256(shares).hexdigest()[:16]


def transfers_of(key: str, interest: Interest, shares: Records, issuance: int, attempt: int) -> Records:
    """Return the transfers that pay one page of shares. Their IDs depend only on the period, account and attempt."""
    period = hashlib.blake2b(f"interest {key} {attempt}".encode(), digest_size=8).digest()
    transfers = np.zeros(len(shares), TRANSFER)
    transfers["id_hi"], transfers["id_lo"] = int.from_bytes(period, "big"), shares["account"]
    transfers["debit_account"], transfers["credit_account"] = issuance, shares["account"]
    transfers["amount_minor"], transfers["code"] = shares["amount_minor"], INTEREST_CODE
    transfers["ledger"] = CURRENCIES[key.partition("/")[0]].number
    transfers["narrative"] = np.void(f"Interest to {interest.last_day}".encode().ljust(32, b"\0"))
    return transfers
