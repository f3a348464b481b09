"""Records the bank references and lines for which float was issued, so that no deposit becomes e-money twice.

Before a transfer is proposed or submitted, its ID is written to the reference's record, by compare-and-set. The record
passes to another transfer only after the ledger has refused the first one, which is permanent. If the first transfer
never reached the ledger, its ID is used up first. At most one transfer can therefore succeed for each reference,
whatever the order of callers, retries and leaders.

Deposits and withdrawals have separate references, so that a deposit that the bank recalls can be redeemed under the
same reference. Float from a release that wrote no such records is found in the issuance account's history.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Callable, Iterator
from datetime import date
from typing import NamedTuple

import numpy as np
from kibubu.staff.v1 import staff_pb2

from kibubu_client.bank_references import is_same_account, narrative_of, normalise
from kibubu_client.country_clock import date_of_day, day_of_date
from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountKind
from node.ledger.layout import O_STATUS
from node.ledger.records import OFFSET_BITS, TRANSFER, Records, reference_of
from node.ledger.statuses import Status, TransferCode
from node.service.approvals.proposals import ids_used_up, pending_transfers
from node.service.approvals.staff_rules import kind_of
from node.service.records.codecs import DECIMAL, ID_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.replies import NOT_APPLIED

# Where a line's reference is from: ISO 20022's AcctSvcrRef, another statement, a person, or an earlier release.
ISO, STATEMENT, TYPED, UNKNOWN = "iso", "statement", "typed", ""
DEBIT = "debit"  # a notified reversal, which has no transfer under its own ID
NEAR_DAYS = 7  # One format may give a line's booking date, and another its value date.
_ACCOUNT_LENGTH_MAX = 64
_NUMBER = re.compile(r"[0-9]+")
USED, PENDING = "bank_reference_already_used", "bank_reference_is_pending"
_HOLDER = RecordType("bank-reference", TEXT_KEY, DECIMAL)  # the ID of the transfer that may use the reference
# The newest scanned transfer, by issuance account. Release 0.3.0 had no register, and wrote keys without the prefix.
_SCANNED: RecordType[int, int] = RecordType("bank-reference-scan", "lines/{}".format, DECIMAL)
_IN_FLIGHT_NS = 60 * 10**9  # how long a claim is respected while neither its transfer nor its proposal is in the log
_SCAN_WAIT_S = 2.0
_SCAN_ENTRIES = 200  # log entries in one step of a scan; a shorter scan is repeated instead of being recorded
_SCAN_WRITES = 300  # transfers whose records are in one log entry


class FloatLine(JsonRecord, frozen=True, kw_only=True):
    """A bank line for which float was issued, whichever file, message or person brought it.

    A bank reference is used once, but the formats give one line different references, and banks reuse them. The
    register therefore finds lines by amount and day. A line is entered before it looks for its rivals, so of two
    concurrent requests at least one sees the other.
    """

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


# By the ID of the float's transfer.
LINES = RecordType("bank-line", ID_KEY, versioned_json(FloatLine), is_finished=always)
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


class Conflict(NamedTuple):
    """The transfer that already has a bank reference."""

    status_name: str  # USED or PENDING
    transfer_id: int
    proposal_id: str = ""  # set if the transfer is pending approval


class BankReferences:
    """Gives each bank reference to one transfer. Only the leader may use it, after a read barrier."""

    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._store, self._admission, self._time_ns = store, admission, time_ns
        self._scans: dict[int, asyncio.Task[None]] = {}

    async def claim(
        self, ledger: int, reference: str, transfer_id: int, *, is_deposit: bool = True, is_approval: bool = False
    ) -> Conflict | None:
        """Give the reference to this transfer and return None, or return the transfer that has it.

        A retry with the same transfer ID returns None again. `is_approval` ignores other pending proposals, so that
        of two duplicates from an earlier release the first to be approved wins. Raises a ServiceError.
        """
        if not (key := _reference_key(ledger, reference, is_deposit)):
            raise InvalidRequestError("reference: must contain a letter or a digit")
        if self._store.lookup_transfer(transfer_id) is not None:
            return None  # The ledger will only repeat its first answer.
        await self._catch_up(ledger)
        pending = None if is_approval else await asyncio.to_thread(self._pending, key, transfer_id)
        held = _HOLDER.newest(self._store, key)
        if held is not None and held.value == transfer_id:
            return None
        if held is not None and self._has_succeeded(held.value):
            return Conflict(USED, held.value)
        if pending is not None:
            return pending
        if held is not None and self._store.lookup_transfer(held.value) is None:
            if self._time_ns() - held.timestamp_ns < _IN_FLIGHT_NS:
                return Conflict(PENDING, held.value)
            abandoned = np.zeros(1, TRANSFER)
            abandoned["id_hi"], abandoned["id_lo"] = divmod(held.value, 1 << 64)
            await self._admission.submit(transfers=ids_used_up(abandoned.tobytes()))
            if self._has_succeeded(held.value):
                return Conflict(USED, held.value)
        command = _HOLDER.put(key, transfer_id, replaces_version=held.version if held is not None else 0)
        await self._admission.submit(commands=[command])
        if (holder := _HOLDER.read(self._store, key)) is None:
            raise NotAppliedError("the bank reference could not be recorded; nothing was applied, so try again")
        return None if holder == transfer_id else Conflict(PENDING, holder)

    async def rivals(self, transfer_id: int, line: FloatLine) -> dict[int, FloatLine]:
        """Enter a line in the register after `claim`, and return the other float that may be for it, by transfer ID."""
        if LINES.read(self._store, transfer_id) != line:
            transaction = Transaction(self._store, self._time_ns(), LINES.author)
            enter(transaction, transfer_id, line)
            if not await transaction.commit(self._admission):
                raise NotAppliedError("the bank line could not be recorded; nothing was applied, so try again")
        found = await asyncio.to_thread(lambda: [*self._unregistered(line), *near(self._store, line)])
        return {number: other for number, other in found if number != transfer_id and line.may_repeat(other)}

    async def has_moved(self, line: FloatLine) -> bool:
        """Return whether float has certainly been issued or redeemed for this line."""
        await self._catch_up(line.ledger)
        key = _reference_key(line.ledger, line.reference, line.amount_minor > 0)
        holder = _HOLDER.read_or_empty(self._store, key) if key and self._is_used(key) else 0
        return line.repeats(LINES.read_or_empty(self._store, holder))

    def _unregistered(self, line: FloatLine) -> Iterator[tuple[int, FloatLine]]:
        """Yield the pending float that an earlier release or a raw transfer proposed."""
        for _, transfers in pending_transfers(self._store, self._time_ns()):
            for _, one in self._keyed(transfers[transfers["ledger"] == line.ledger]):
                if not LINES.version(self._store, _id_of(one)):
                    yield _id_of(one), self._line_in(one)

    def _line_in(self, transfer: Records) -> FloatLine:
        """Return what a transfer shows of its line, for float that was requested without the register."""
        stored = self._store.lookup_transfer(_id_of(transfer))
        ledger, is_deposit = int(transfer["ledger"]), self._is_issuance(transfer["debit_account"])
        account = int(transfer["credit_account" if is_deposit else "debit_account"])
        return FloatLine(
            ledger=ledger,
            amount_minor=int(transfer["amount_minor"]) * (1 if is_deposit else -1),
            reference=_narrative(transfer),
            day=BY_NUMBER[ledger].clock.day_number(self._time_ns() if stored is None else stored.timestamp_ns),
            account=0 if kind_of(self._store, account) == AccountKind.SUSPENSE else account,
        )

    async def check_approval(self, transfers: bytes) -> None:
        """Raise InvalidRequestError if a proposal moves float under a bank reference that another transfer has."""
        records = np.frombuffer(transfers, TRANSFER)
        if len(records) != 1 or not self._key_of(one := records[0]):
            return
        ledger, reference, is_deposit = int(one["ledger"]), _narrative(one), self._is_issuance(one["debit_account"])
        if await self.claim(ledger, reference, _id_of(one), is_deposit=is_deposit, is_approval=True):
            raise InvalidRequestError(
                f"proposal_id: another transfer has already used the bank reference {reference}; reject this proposal"
            )

    def _has_succeeded(self, transfer_id: int) -> bool:
        found = self._store.lookup_transfer(transfer_id)
        return found is not None and int(found.outcome["status"]) == Status.OK

    def _is_used(self, key: str) -> bool:
        return (holder := _HOLDER.read(self._store, key)) is not None and self._has_succeeded(holder)

    def _is_issuance(self, account: Records) -> bool:
        return kind_of(self._store, int(account)) == AccountKind.ISSUANCE

    def _key_of(self, transfer: Records) -> str:
        """Return the record key of a transfer's bank reference, or "" if it is not float with a reference."""
        is_deposit = self._is_issuance(transfer["debit_account"])
        if transfer["code"] != TransferCode.ISSUE or not (is_deposit or self._is_issuance(transfer["credit_account"])):
            return ""
        if kind_of(self._store, int(transfer["debit_account"])) == AccountKind.SUSPENSE:
            return ""  # Deposits in suspense may share a reference, and each leaves it only once.
        return _reference_key(int(transfer["ledger"]), _narrative(transfer), is_deposit)

    def _pending(self, key: str, transfer_id: int) -> Conflict | None:
        for proposal_id, transfers in pending_transfers(self._store, self._time_ns()):
            for one in transfers[transfers["code"] == TransferCode.ISSUE]:
                other = _id_of(one)
                if other != transfer_id and self._key_of(one) == key and self._store.lookup_transfer(other) is None:
                    return Conflict(PENDING, other, proposal_id)
        return None

    async def _catch_up(self, ledger: int) -> None:
        """Record the references of float that was moved without a claim. A long scan continues in the background."""
        issuance = self._store.account_by_handle(ledger, "system", f"{BY_NUMBER[ledger].letters}/issuance")
        if not issuance:
            return
        scan = self._scans.get(issuance)
        if scan is None or scan.done():
            scan = self._scans[issuance] = asyncio.create_task(self._scan(issuance))
        if not (await asyncio.wait([scan], timeout=_SCAN_WAIT_S))[0]:
            raise NotAppliedError("earlier bank references are still being read; nothing was applied, so try again")
        scan.result()

    async def _scan(self, issuance: int) -> None:
        _, newest = self._store.newest_move(issuance)
        steps = 0
        at, scanned = newest, _SCANNED.read(self._store, issuance) or 0
        while at > scanned:
            found, at = await asyncio.to_thread(self._unrecorded, issuance, at, scanned)
            for first in range(0, len(found), _SCAN_WRITES):
                transaction = Transaction(self._store, self._time_ns(), _HOLDER.author)
                for key, one in found[first : first + _SCAN_WRITES]:
                    if not self._is_used(key):
                        transaction.overwrite(_HOLDER, key, _id_of(one))
                    if not LINES.version(self._store, _id_of(one)):
                        enter(transaction, _id_of(one), self._line_in(one))
                await transaction.commit(self._admission)
            steps += 1
        if steps > 1:
            await self._admission.submit(commands=[_SCANNED.put(issuance, newest)])

    def _unrecorded(self, issuance: int, at: int, scanned: int) -> tuple[list[tuple[str, Records]], int]:
        """Read one step of the history backwards. Return the float that lacks a record, and where to go on."""
        found = []
        for _ in range(_SCAN_ENTRIES):
            if at <= scanned:
                break
            position = at >> OFFSET_BITS
            first, transfers = self._moves_at(position, issuance)
            for key, one in self._keyed(transfers):
                holder = _HOLDER.read(self._store, key)
                is_held = holder == _id_of(one) or self._is_used(key)
                if not (is_held and LINES.version(self._store, _id_of(one))) and self._has_succeeded(_id_of(one)):
                    found.append((key, one))
            at = self._store.behind(at if first is None else min(at, reference_of(position, first)), issuance)
        return found, at

    def _moves_at(self, position: int, issuance: int) -> tuple[int | None, Records]:
        """Return the offset of the account's first transfer in a log entry, and all of its transfers there."""
        (batch,) = self._store.export(position, position, 1)
        transfers = open_batch(batch).entry.transfers
        is_own = (transfers["debit_account"] == issuance) | (transfers["credit_account"] == issuance)
        offsets = np.flatnonzero(is_own & (batch.outcomes[:, O_STATUS] & NOT_APPLIED == 0))
        return int(offsets[0]) if len(offsets) else None, transfers[offsets]

    def _keyed(self, transfers: Records) -> Iterator[tuple[str, Records]]:
        """Yield the key and a transfer for each different reference. An entry may hold thousands with one."""
        floats = transfers[transfers["code"] == TransferCode.ISSUE]
        for of_direction in (floats[floats["debit_account"] == debit] for debit in np.unique(floats["debit_account"])):
            for one in of_direction[np.unique(of_direction["narrative"], return_index=True)[1]]:
                if key := self._key_of(one):
                    yield key, one


def _reference_key(ledger: int, reference: str, is_deposit: bool) -> str:
    normal = normalise(reference)
    digest = hashlib.blake2b(normal.encode(), digest_size=16).hexdigest()
    return f"{ledger}/{'in' if is_deposit else 'out'}/{digest}" if normal and ledger in BY_NUMBER else ""


def _narrative(transfer: Records) -> str:
    return bytes(transfer["narrative"]).rstrip(b"\0").decode(errors="replace")


def _id_of(transfer: Records) -> int:
    return int(transfer["id_hi"]) << 64 | int(transfer["id_lo"])
