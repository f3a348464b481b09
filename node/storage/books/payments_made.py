"""Scans an account's history for debits, payments and moves, several times faster than reading each transfer.

Every USSD dial does this, so it reads single words from stored batches instead of decoding whole records.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Callable, Sequence, Set
from typing import Any

from msgspec import Struct

from node.ledger.entry import HEADER
from node.ledger.history import BrokenHistoryError
from node.ledger.records import OFFSET_BITS, OUTCOME, PAYMENT, TRANSFER, TransferFlag
from node.ledger.statuses import TransferCode
from node.storage.batch_codec import BatchBytes

_OFFSET_MASK = (1 << OFFSET_BITS) - 1
PRINCIPALS, _PENDING = frozenset({int(TransferCode.PRINCIPAL)}), int(TransferFlag.PENDING)
_LEG = struct.Struct("<16xQQ24x16s16xHH")  # from TRANSFER: debit_account, credit_account, group ID, code, flags
_MOVE = struct.Struct("<16xQQq32xQ8xHH4x32s")  # from TRANSFER: accounts, amount, reference, code, flags, narrative
_NOT_MOVED = int(TransferFlag.PENDING | TransferFlag.VOID)
REMEMBERED_TRANSFERS_MIN = 4  # A shorter scan is cheap to repeat.
REMEMBERED_ITEMS_MAX = 200_000  # scans and their legs; about 30 MB
MOVES_IN_SCAN_MAX = 64  # Callers on the event loop can yield only between two scans.
_LINKS = struct.Struct("<40xQQQ")  # from OUTCOME: debit_previous, credit_previous, original
_RECORD = struct.Struct("<QQ16xq24xIH15xB")  # from PAYMENT: id_lo, id_hi, amount_minor, first_transfer, kind, reason_2
_LEG_BYTES, _LINKS_BYTES, _RECORD_BYTES = TRANSFER.itemsize, OUTCOME.itemsize, PAYMENT.itemsize
_FIRST_TRANSFERS = slice(16, None, _RECORD_BYTES // 4)  # among the 32-bit words of PAYMENT records


class PaymentMade(Struct, frozen=True, gc=False):
    payment_id: int
    kind: int
    payee: int
    amount_minor: int
    timestamp_ns: int
    reference: int  # the reference of its principal leg
    was_reserved: bool
    reason_2: int


class _Batch(Struct, frozen=True, gc=False):
    timestamp_ns: int
    payments: memoryview
    transfers: memoryview
    outcomes: memoryview


class Batches(dict[int, _Batch]):
    """A cache of batches by position.

    Positions up to `archived_position` are slow to read, so they count against `archived_left`.
    """

    def __init__(self, read: Callable[[int], BatchBytes], archived_position: int, archived_max: float) -> None:
        self._read, self._archived_position, self.archived_left = read, archived_position, archived_max

    def __missing__(self, position: int) -> _Batch:
        timestamp_ns, entry, outcomes = self._read(position)
        self.archived_left -= position <= self._archived_position
        commands_bytes, payments = HEADER.unpack_from(entry)[4:6]
        payments_at = HEADER.size + commands_bytes
        transfers_at = payments_at + payments * _RECORD_BYTES
        found = self[position] = _Batch(timestamp_ns, entry[payments_at:transfers_at], entry[transfers_at:], outcomes)
        return found


def payments_made(
    batches: Batches, account: int, reference: int, transfers_max: int, codes: Set[int]
) -> tuple[list[PaymentMade], int]:
    """Return the account's payments from this transfer back, newest first, and the next unread transfer or 0."""
    made = []
    for _ in range(transfers_max):
        if not reference or batches.archived_left <= 0:
            break
        batch, offset = batches[reference >> OFFSET_BITS], reference & _OFFSET_MASK
        debit, credit, group, code, flags = _LEG.unpack_from(batch.transfers, offset * _LEG_BYTES)
        debit_previous, credit_previous, original = _LINKS.unpack_from(batch.outcomes, offset * _LINKS_BYTES)
        if not debit:  # a post or void takes its accounts from the pending transfer
            debit = _fields_at(batches, original)[0]
        elif debit == account and code in codes:
            record = _record(batch.payments, group, offset)
            if record is not None:
                low, high, amount_minor, _, kind, reason = record
                was_reserved = bool(flags & _PENDING)
                made.append(
                    PaymentMade(
                        high << 64 | low,
                        kind,
                        credit,
                        amount_minor,
                        batch.timestamp_ns,
                        reference,
                        was_reserved,
                        reason,
                    )
                )
        reference = debit_previous if debit == account else credit_previous
    return made, reference


class Principal(Struct, frozen=True, gc=False):
    payment_id: int
    payee: int
    amount_minor: int


class _Scan(Struct, frozen=True, gc=False):
    newest: int = 0  # the reference of the transfer at which it began
    transfers: int = 0  # how many it has read
    found: Sequence[Principal] = ()


class PrincipalScans:
    """Finds one payer's principal legs in an account's history. It is safe on any thread.

    History never changes, so a long scan is remembered, and the next one stops where that one began.
    """

    def __init__(self) -> None:
        self._known: dict[tuple[int, int, int, int], _Scan] = {}
        self._items = 0  # remembered scans and their legs

    def find(
        self, batches: Batches, payer: int, account: int, since_ns: int, reference: int, transfers_max: int
    ) -> list[Principal] | None:
        """Return the legs from this transfer back to `since_ns`, newest first.

        Return None if that part of the history has more than `transfers_max` transfers.
        """
        key, known = (payer, account, since_ns, transfers_max), self._known
        if (before := known.get(key)) is None or before.newest > reference:
            before = _Scan()
        scan = _scan(batches, *key, reference, before)
        if scan.transfers >= REMEMBERED_TRANSFERS_MIN:
            self._items += len(scan.found) - len(before.found) + (key not in known)
            known[key] = scan
            if self._items > REMEMBERED_ITEMS_MAX:
                self._known, self._items = {}, 0
        return [*scan.found] if scan.transfers <= transfers_max else None


def _scan(
    batches: Batches, payer: int, account: int, since_ns: int, transfers_max: int, newest: int, before: _Scan
) -> _Scan:
    """Extend `before` to the transfer `newest`. A scan that exceeds `transfers_max` is incomplete."""
    found, reference, transfers = list[Principal](), newest, before.transfers
    while reference > before.newest and transfers <= transfers_max:
        batch, offset = batches[reference >> OFFSET_BITS], reference & _OFFSET_MASK
        if batch.timestamp_ns < since_ns:
            break
        debit, credit, group, code, flags = _LEG.unpack_from(batch.transfers, offset * _LEG_BYTES)
        debit_previous, credit_previous, original = _LINKS.unpack_from(batch.outcomes, offset * _LINKS_BYTES)
        pending_minor = 0
        if original:  # A post or void may omit the accounts and the amount of its pending transfer.
            debit, credit, pending_minor, *_ = _fields_at(batches, original)
        if account not in (debit, credit):
            raise BrokenHistoryError(f"the history of account {account} leads to another account's transfer")
        if debit == payer and code in PRINCIPALS:
            amount_minor = _fields_at(batches, reference)[2] or (0 if flags & _NOT_MOVED else pending_minor)
            found.append(Principal(int.from_bytes(group, "little"), credit, amount_minor))
        reference, transfers = debit_previous if debit == account else credit_previous, transfers + 1
    return _Scan(newest, transfers, [*found, *before.found] if transfers <= transfers_max else ())


class Move(Struct, frozen=True, gc=False):
    """A change of an account's posted balance."""

    amount_minor: int  # negative for a debit
    before_minor: int  # the balance before it
    code: int
    reference: int  # the transfer's own field, not its place in the log
    narrative: bytes  # padded with zeros
    timestamp_ns: int


def moves_of(batches: Batches, account: int, at: int, balance_minor: int, after: int) -> tuple[list[Move], int]:
    """Return the account's moves back from the transfer that left this balance, and the next unread transfer or 0.

    The scan stops at the transfer `after`. It also ends early after a move from or to a zero balance, because older
    ones may be archived and not needed.
    """
    moves: list[Move] = []
    while at > after and len(moves) < MOVES_IN_SCAN_MAX:
        batch, offset = batches[at >> OFFSET_BITS], at & _OFFSET_MASK
        fields = _MOVE.unpack_from(batch.transfers, offset * _LEG_BYTES)
        debit, credit, amount_minor, reference, code, flags, narrative = fields
        debit_previous, credit_previous, original = _LINKS.unpack_from(batch.outcomes, offset * _LINKS_BYTES)
        if original:  # A post or void may omit the accounts and the amount of its pending transfer.
            debit, credit, pending_minor, *_ = _fields_at(batches, original)
            amount_minor = amount_minor or pending_minor
        if account not in (debit, credit):
            raise BrokenHistoryError(f"the history of account {account} leads to another account's transfer")
        at, amount_minor = (debit_previous, -amount_minor) if debit == account else (credit_previous, amount_minor)
        if not flags & _NOT_MOVED:
            balance_minor -= amount_minor
            moves.append(Move(amount_minor, balance_minor, code, reference, narrative, batch.timestamp_ns))
            if balance_minor in (0, -amount_minor):
                break
    return moves, at


def _fields_at(batches: Batches, reference: int) -> tuple[Any, ...]:
    """Return a transfer's `_MOVE` fields, which begin with its debit account."""
    return _MOVE.unpack_from(batches[reference >> OFFSET_BITS].transfers, (reference & _OFFSET_MASK) * _LEG_BYTES)


def _record(section: memoryview, payment_id: bytes, first_transfer: int) -> tuple[int, ...] | None:
    """Return the record of the payment whose first leg is this transfer, or None for a raw transfer with its ID."""
    at = (bisect_right(section.cast("I")[_FIRST_TRANSFERS], first_transfer) - 1) * _RECORD_BYTES
    if section[at : at + 16] == payment_id and (record := _RECORD.unpack_from(section, at))[3] == first_transfer:
        return record
    records, at = bytes(section), -1  # Refused payments have no legs, so they can mislead the binary search.
    while (at := records.find(payment_id, at + 1)) >= 0:
        if at % _RECORD_BYTES == 0 and (record := _RECORD.unpack_from(records, at))[3] == first_transfer:
            return record
    return None


class Debit(Struct, frozen=True, gc=False):
    reference: int
    payee: int
    code: int


def debits_of(
    batches: Batches, account: int, reference: int, transfers_max: int, position_min: int
) -> tuple[list[Debit], int, int]:
    """Return the account's outgoing transfers from this one back, the next unread transfer or 0, and how many it read.

    The scan stops before it needs an entry before `position_min`, except for the reservation of the transfer at
    `reference`. A post or void that does not name its accounts is left out.
    """
    debits, read = [], 0
    while reference >> OFFSET_BITS >= position_min and read < transfers_max:
        batch, offset = batches[reference >> OFFSET_BITS], reference & _OFFSET_MASK
        debit, credit, _, code, _ = _LEG.unpack_from(batch.transfers, offset * _LEG_BYTES)
        debit_previous, credit_previous, original = _LINKS.unpack_from(batch.outcomes, offset * _LINKS_BYTES)
        if not (debit and credit):
            if read and original >> OFFSET_BITS < position_min:
                break
            debit, credit, *_ = _fields_at(batches, original)
        elif debit == account:
            debits.append(Debit(reference, credit, code))
        if debit != account != credit:
            raise BrokenHistoryError(f"the history of account {account} leads to another account's transfer")
        reference, read = debit_previous if debit == account else credit_previous, read + 1
    return debits, reference, read
