"""The register of the bank lines for which float was issued, whichever file, message or person brought them.

A bank reference is used once (references.py), but the formats give one line different references, and banks reuse them.
The register therefore finds lines by amount and day. A line is entered before it looks for its rivals, so of two
concurrent requests at least one sees the other.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date

from kibubu.staff.v1 import staff_pb2

from kibubu_client.bank_references import is_same_account, narrative_of
from kibubu_client.country_clock import date_of_day, day_of_date
from kibubu_client.currencies import BY_NUMBER
from node.ledger.records import Records
from node.service.records.codecs import DECIMAL, ID_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

# Where a line's reference is from: ISO 20022's AcctSvcrRef, another statement, a person, or an earlier release.
ISO, STATEMENT, TYPED, UNKNOWN = "iso", "statement", "typed", ""
DEBIT = "debit"  # a notified reversal, which has no transfer under its own ID
NEAR_DAYS = 7  # One format may give a line's booking date, and another its value date.
_ACCOUNT_LENGTH_MAX = 64
_NUMBER = re.compile(r"[0-9]+")


class FloatLine(JsonRecord, frozen=True, kw_only=True):
    ledger: int = 0
    amount_minor: int = 0  # negative for a withdrawal
    reference: str = ""  # as in the transfer's narrative
    source: str = UNKNOWN
    day: int = 0  # the bank's date if `is_dated`, and otherwise the day on which the line was entered
    is_dated: bool = False
    bank_account: str = ""
    batch_minor: int = 0  # the amount of the bank's entry, if this is one of its payments
    account: int = 0  # the account that the money is meant for, or 0 if that is not known

    def __str__(self) -> str:
        return f"{self.reference} ({date_of_day(self.day)})"

    @property
    def amounts_minor(self) -> set[int]:
        return {self.amount_minor, self.batch_minor} - {0}

    def is_booked_with(self, earlier: FloatLine) -> bool:
        """Return whether the days and the bank accounts agree, as far as they are known."""
        if self.bank_account and earlier.bank_account and not is_same_account(self.bank_account, earlier.bank_account):
            return False
        return not self.is_dated or (self.day == earlier.day if earlier.is_dated else self.day <= earlier.day)

    def repeats(self, earlier: FloatLine) -> bool:
        """Return whether this is the line that has used its reference. 12/3 and 1/23 only have one normal form."""
        return (
            self.amount_minor == earlier.amount_minor
            and self.is_booked_with(earlier)
            and len({self.account, earlier.account} - {0}) < 2
            and _NUMBER.findall(self.reference) == _NUMBER.findall(earlier.reference)
        )

    def may_repeat(self, other: FloatLine) -> bool:
        """Return whether a line with another reference may be this one. An account's name proves no difference."""
        if self.source == other.source and self.source in (ISO, TYPED, DEBIT):
            return False
        is_near = self.day - NEAR_DAYS <= other.day and (not other.is_dated or other.day <= self.day + NEAR_DAYS)
        return is_near and (self.amount_minor in other.amounts_minor or other.amount_minor == self.batch_minor)


LINES = RecordType(
    "bank-line", ID_KEY, versioned_json(FloatLine), is_finished=always
)  # by the ID of the float's transfer
_INDEX = RecordType("bank-line-index", TEXT_KEY, DECIMAL, is_finished=always)  # those IDs by amount and day


def day_in(field: str, text: str) -> int:
    """Return the number of a day, or 0 for "". Raises InvalidRequestError."""
    try:
        number = day_of_date(date.fromisoformat(text)) if text else 0
    except ValueError:
        number = -1
    if not 0 <= number <= 0xFFFF:
        raise InvalidRequestError(f"bank_line.{field}: must be a day such as 2027-01-31")
    return number


def line_of(given: staff_pb2.BankLine, ledger: int, amount_minor: int, reference: str, now_ns: int) -> FloatLine:
    """Return a line as a caller describes it. Raises InvalidRequestError."""
    day = day_in("day", given.day)
    return FloatLine(
        ledger=ledger, amount_minor=amount_minor, reference=narrative_of(reference), is_dated=bool(day),
        source=ISO if given.has_iso_reference else STATEMENT if day else TYPED, batch_minor=given.batch_minor,
        day=day or BY_NUMBER[ledger].clock.day_number(now_ns),
        bank_account=given.bank_account[:_ACCOUNT_LENGTH_MAX],
    )  # fmt: skip


def line_in(transfer: Records, time_ns: int, *, is_deposit: bool) -> FloatLine:
    """Return what a transfer shows of its line, for float that was requested without the register."""
    ledger = int(transfer["ledger"])
    return FloatLine(
        ledger=ledger, amount_minor=int(transfer["amount_minor"]) * (1 if is_deposit else -1),
        reference=bytes(transfer["narrative"]).rstrip(b"\0").decode(errors="replace"),
        day=BY_NUMBER[ledger].clock.day_number(time_ns),
        account=int(transfer["credit_account" if is_deposit else "debit_account"]),
    )  # fmt: skip


def _prefix(line: FloatLine, amount_minor: int, is_iso: bool) -> str:
    """ISO lines lie apart, so that a notification does not read all the other notifications of its amount."""
    return f"{line.ledger}/{amount_minor:x}/{is_iso:d}/"


def enter(transaction: Transaction, transfer_id: int, line: FloatLine) -> None:
    transaction.overwrite(LINES, transfer_id, line)
    for amount_minor in sorted(line.amounts_minor):
        key = f"{_prefix(line, amount_minor, line.source == ISO)}{line.day:04x}{transfer_id:032x}"
        transaction.overwrite(_INDEX, key, transfer_id)


def near(store: LedgerStore, line: FloatLine) -> Iterator[tuple[int, FloatLine]]:
    """Yield the lines that could be rivals of this one, each with its transfer's ID, unless that was refused."""
    for amount_minor in sorted(line.amounts_minor):
        for is_iso in (False,) if line.source == ISO else (False, True):
            prefix = _prefix(line, amount_minor, is_iso)
            after_key = f"{prefix}{max(line.day - NEAR_DAYS, 0):04x}"
            while page := _INDEX.page(store, after_key, last_key=f"{prefix}g"):
                after_key = page[-1].key
                for transfer_id in (one.value for one in page):
                    if (found := store.lookup_transfer(transfer_id)) is None or not int(found.outcome["status"]):
                        yield transfer_id, LINES.read_or_empty(store, transfer_id)
