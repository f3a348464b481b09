"""The stored results of reconciliation: the days that a partner's statements cover, and the payments that differ.

A payment on which both sides agree has no record. A record lists only the days on which they disagree, and the entries
of a past day never change, so the sum of those days is the whole difference.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from kibubu_client.country_clock import clock_of, date_of_day
from node.ledger import generation
from node.payments.plan import derived_id
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.supervision import needs_recovery
from node.storage.books.ledger_store import LedgerStore


class DayAmounts(Struct, frozen=True, array_like=True, order=True):
    day: str
    ours_minor: int
    theirs_minor: int
    read_time_ns: int  # `ours_minor` is the sum of the day's entries before this time


class Difference(JsonRecord, frozen=True, kw_only=True):
    is_incoming: bool = False
    payment_id: str = ""  # in hexadecimal; empty if unknown
    reference: str = ""
    party: str = ""  # the phone number on the statement
    days: tuple[DayAmounts, ...] = ()
    settled: tuple[tuple[int, int], ...] = ()  # each settlement's account, or 0 if it moved no money, and its amount
    reason: str = ""  # of the last settlement

    @property
    def ours_minor(self) -> int:
        return sum(one.ours_minor for one in self.days)

    @property
    def theirs_minor(self) -> int:
        return sum(one.theirs_minor for one in self.days)

    @property
    def open_minor(self) -> int:
        """The difference as of the last statement."""
        return self.theirs_minor - self.ours_minor - sum(minor for _, minor in self.settled)


class ReconciledDay(JsonRecord, frozen=True, kw_only=True):
    read_time_ns: int = 0
    source: str = ""


DIFFERENCE = RecordType("partner-difference", TEXT_KEY, versioned_json(Difference), is_finished=never)
DAY = RecordType("partner-day", TEXT_KEY, versioned_json(ReconciledDay), is_finished=never)  # by account/YYYY-MM-DD


def key_of_payment(account: int, payment_id: int) -> str:
    return f"{account}-p{payment_id:032x}"


def key_of_reference(account: int, reference: str, *, is_incoming: bool) -> str:
    return f"{account}-r{derived_id(0, f'difference {reference}', is_incoming):032x}"


def account_of(key: str) -> int:
    return int(key.partition("-")[0])


def lost_days(store: LedgerStore, currency: str, account: int) -> Iterator[str]:
    """Yield the days from which a restore may have removed payments, and which have had no statement since."""
    clock = clock_of(currency)
    for document in store.document_versions(generation.KIND, generation.KEY):
        restore = generation.generation_in(document.body)
        backup_ns = store.timestamp_at(restore.behind)
        if not needs_recovery(store, restore) or store.created_ns(account) > backup_ns:
            continue
        last = clock.day_number(max(backup_ns, restore.restored_at_s * 10**9))
        for day in map(date_of_day, range(clock.day_number(backup_ns), last + 1)):
            if (found := DAY.newest(store, f"{account}/{day}")) is None or found.position < restore.position:
                yield str(day)
