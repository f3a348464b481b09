"""What became of payments of the past, for payments that are about another: whether its money moved, what has been
taken back of it, how what it reserved ended, and how it can be ended.

What may succeed once has an id that follows from the other payment's. The ledger keeps the ids of what it refuses, too,
so each try has a number: as many as it refused before. One that is still on its way is not counted. Whoever tries
beside it has the same number, and the ledger takes one of the two.
"""

from __future__ import annotations

from base64 import b85decode, b85encode
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from node.ledger import layout
from node.ledger.records import Records, TransferFlag, asked_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus, Status, TransferCode
from node.ledger.usage import TIER, TIER_MASK
from node.payments.kinds import Signer
from node.payments.limits import available_minor
from node.payments.plan import LEGS_MAX, Leg, derived_id, pack_chain
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

REVERSALS_OF_A_PAYMENT_MAX = 64
_PENDING = int(TransferFlag.PENDING)
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_GONE = (layout.VOIDED, layout.EXPIRED)


class Received(NamedTuple):
    """Who got how much by a payment. Reversals are counted in this currency."""

    account: int
    ledger: int
    amount_minor: int


def id_of(stored: StoredPayment) -> int:
    return int(stored.record["id_hi"]) << 64 | int(stored.record["id_lo"])


def payment_id_of(transfer: StoredTransfer) -> int:
    """The id of the payment that it is a leg of."""
    return int(transfer.record["group_id_hi"]) << 64 | int(transfer.record["group_id_lo"])


def reference_text(stored: StoredPayment) -> str:
    return bytes(stored.record["reference"]).rstrip(b"\0").decode("utf-8", "replace")


def receipt_text(store: LedgerStore, stored: StoredPayment) -> str:
    return store.receipts.of(stored.position, stored.offset, stored.timestamp_ns, int(stored.record["ledger"]))


def id_as_reference(payment_id: int) -> bytes:
    """A payment's id as the reference of another: 16 bytes as 20 printable ones."""
    return b85encode(payment_id.to_bytes(16, "big"))


def reference_as_id(reference: Any) -> bytes:
    """The 16 bytes of the other payment's id; empty = it is none."""
    try:
        raw = b85decode(bytes(reference))
    except ValueError:
        raw = b""
    return raw if len(raw) == 16 else b""


def registered_id(voucher_id: int, refused: int) -> int:
    """The ID under which releases up to 0.2.0 paid a voucher to a new account, after so many refusals."""
    return derived_id(voucher_id, "registered", refused)


def original_of(store: LedgerStore, reference: Any) -> bytes:
    """The 16 bytes of the id by which everybody knows the payment that another is about; empty = it is about none. What
    followed from an answer has an id of its own in the ledger, which only the ledger needs (records.answered_id)."""
    raw = reference_as_id(reference)
    stored = store.lookup_payment(int.from_bytes(raw, "big")) if raw else None
    return asked_id(stored.record).to_bytes(16, "big") if stored is not None else raw


class PaymentHistory:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store

    def payment(self, payment_id: int) -> StoredPayment | None:
        return self._store.lookup_payment(payment_id) if payment_id else None

    def payment_of(self, leg: StoredTransfer) -> StoredPayment | None:
        """None = it is no payment's own leg: what ends a reservation, and any raw transfer, may name a payment too."""
        stored = self.payment(payment_id_of(leg))
        if stored is None or stored.position != leg.position:
            return None
        return stored if 0 <= leg.offset - int(stored.record["first_transfer"]) < len(stored.legs) else None

    def transfers(self, account: int) -> Iterator[StoredTransfer]:
        """Newest first, without an end but the account's first."""
        return self._store.history(account, self._store.newest_move(account)[1])

    def named(self, raw: bytes) -> StoredPayment | None:
        """By an id as requests carry it; anything but 16 bytes is nobody's."""
        return self.payment(int.from_bytes(raw, "big")) if len(raw) == 16 else None

    def paid_out(self, stored: StoredPayment) -> StoredPayment:
        """Of a voucher whose number got an account the payment to that account; else the payment itself."""
        if int(stored.record["status"]) == PaymentStatus.VOUCHER_WAITS and self.end(stored) == layout.POSTED:
            number = 0
            while (out := self.payment(registered_id(id_of(stored), number))) is not None:
                if self.moved(out):
                    return out
                number += 1
            end = self.ending(stored)
            out = self.payment_of(end) if end is not None else None
            if out is not None and int(out.record["signer"]) == Signer.NOBODY:  # else an agent paid it out in cash
                return out
        return stored

    def paid_by(self, stored: StoredPayment) -> StoredPayment:
        """Whose money it was: of a voucher that went to an account, the voucher's sender."""
        if int(stored.record["kind"]) == PaymentKind.REDEEM_VOUCHER:
            return self.named(reference_as_id(stored.record["reference"])) or stored
        return stored

    def received(self, stored: StoredPayment) -> Received:
        """The record of a remittance names the operator's liquidity account, so its last leg is read instead."""
        record = stored.record
        if int(record["kind"]) == PaymentKind.REMITTANCE and len(stored.transfers):
            last = stored.transfers[-1]
            return Received(int(last["credit_account"]), int(last["ledger"]), int(last["amount_minor"]))
        return Received(int(record["payee_account"]), int(record["ledger"]), int(record["amount_minor"]))

    def end(self, stored: StoredPayment) -> int:
        """How what it reserved ended: layout.POSTED, VOIDED, EXPIRED; ACTIVE = it still waits; 0 = it reserved nothing,
        or was refused."""
        if not len(stored.legs) or int(stored.legs["status"][0]) or not int(stored.transfers["flags"][0]) & _PENDING:
            return 0
        reference = reference_of(stored.position, int(stored.record["first_transfer"]))
        return self._store.pending_end(reference) or layout.ACTIVE

    def moved(self, stored: StoredPayment) -> bool:
        """Its money is where it was sent."""
        if not len(stored.legs) or any(stored.legs["status"].tolist()):
            return False
        if int(stored.record["status"]) == PaymentStatus.OK:
            return True
        return self.end(stored) == layout.POSTED

    def accounts(self, transfers: Records) -> list[tuple[int, int]]:
        """Debit and credit of each; what ends a reservation names none, and has the accounts of what it ends."""
        sides = list(zip(transfers["debit_account"].tolist(), transfers["credit_account"].tolist(), strict=True))
        for at, (debit, _) in enumerate(sides):
            if not debit:
                ended = int(transfers["pending_id_hi"][at]) << 64 | int(transfers["pending_id_lo"][at])
                pending = self._store.lookup_transfer(ended)
                if pending is not None:
                    sides[at] = int(pending.record["debit_account"]), int(pending.record["credit_account"])
        return sides

    def tries(self, id_of_try: Callable[[int], int], kind: PaymentKind | None = None) -> int:
        """The number of the next try, so many the ledger has refused; or of the one that succeeded."""
        number = 0
        while (tried := self._store.lookup_transfer(id_of_try(number))) is not None and not self.succeeded(tried, kind):
            number += 1
        return number

    def succeeded(self, transfer: StoredTransfer, kind: PaymentKind | None) -> bool:
        """As a leg of a payment of this kind; None = by ending a reservation. Ids of payments are chosen by who makes
        them: one that was taken for something else is used up, and says nothing."""
        if int(transfer.outcome["status"]):
            return False
        if kind is None:
            return bool(int(transfer.record["flags"]) & _ENDS)
        payment = self.payment(payment_id_of(transfer))
        return payment is not None and int(payment.record["kind"]) == kind

    def ending_legs(self, stored: StoredPayment, narrative: bytes, end: TransferFlag, code: TransferCode) -> list[Leg]:
        """All that a payment reserved posted, or all voided. Whatever the ids, it ends once: so is the ledger."""
        payment_id = id_of(stored)
        tries = self.tries(lambda number: derived_id(payment_id, "end", LEGS_MAX * number))
        reserved = zip(stored.transfers["id_hi"].tolist(), stored.transfers["id_lo"].tolist(), strict=True)
        return [
            Leg(0, 0, 0, code, 0, ends=high << 64 | low, end=end, narrative=narrative,
                transfer_id=derived_id(payment_id, "end", LEGS_MAX * tries + leg))
            for leg, (high, low) in enumerate(reserved)
        ]  # fmt: skip

    def end_narrative(self, stored: StoredPayment) -> bytes:
        """Returns the narrative that `ending_legs` gave the end of a reservation; empty if it did not end that way."""
        end = self.ending(stored)
        return bytes(end.record["narrative"]).rstrip(b"\0") if end is not None else b""

    def ending(self, stored: StoredPayment) -> StoredTransfer | None:
        """Returns the first of the `ending_legs` that ended this payment's reservation, if any did."""
        payment_id = id_of(stored)
        tries = self.tries(lambda number: derived_id(payment_id, "end", LEGS_MAX * number))
        return self._store.lookup_transfer(derived_id(payment_id, "end", LEGS_MAX * tries))

    def pack_end(self, stored: StoredPayment, narrative: bytes, end: TransferFlag, code: TransferCode) -> bytes:
        return pack_chain(id_of(stored), self.ending_legs(stored, narrative, end, code))

    def who_was_first(self, stored: StoredPayment) -> StoredTransfer | None:
        """What had the id already for which the ledger refused this payment. It may have been refused itself."""
        for leg, status in zip(stored.transfers, stored.legs["status"].tolist(), strict=True):
            if status == Status.ID_USED_FOR_ANOTHER_TRANSFER:
                return self._store.lookup_transfer(int(leg["id_hi"]) << 64 | int(leg["id_lo"]))
        return None

    def reversals(self, payment_id: int) -> tuple[int, int]:
        """(how many there were, the sum of those that took or reserved money). The next has that number, and the ledger
        takes each number once, so the sum is what it was when the next is applied."""
        sum_minor = 0
        for number in range(REVERSALS_OF_A_PAYMENT_MAX):
            transfer = self._store.lookup_transfer(derived_id(payment_id, "reversal", number))
            if transfer is None:
                return number, sum_minor
            sum_minor += self._taken_minor(transfer, TransferCode.REVERSAL)
        return REVERSALS_OF_A_PAYMENT_MAX, sum_minor

    def reversals_of(self, original: StoredPayment) -> Iterator[StoredPayment]:
        """Those that came as far as the ledger, oldest first, whatever became of them; no refunds."""
        for number in range(REVERSALS_OF_A_PAYMENT_MAX):
            transfer = self._store.lookup_transfer(derived_id(id_of(original), "reversal", number))
            if transfer is None:
                return
            stored = self.payment_of(transfer)
            if stored is not None and int(stored.record["kind"]) == PaymentKind.REVERSAL:
                yield stored

    def was_left_with_receiver(self, original: StoredPayment) -> bool:
        """Returns whether a reversal of this payment was refused by an operator, or has expired."""
        return any(self.end(one) in _GONE for one in self.reversals_of(original))

    def asked_back_ns(self, original: StoredPayment) -> int:
        """When it was first asked or given back, 0 = never."""
        return next((one.timestamp_ns for one in self.reversals_of(original)), 0)

    def returned_minor(self, payment_id: int) -> int:
        """What has gone back of it for good: a reservation may still be voided."""
        ids = (derived_id(payment_id, "reversal", number) for number in range(self.reversals(payment_id)[0]))
        found = [one for one in map(self._store.lookup_transfer, ids) if one is not None]
        return sum(self._taken_minor(one, TransferCode.REVERSAL) for one in found if self._end_of(one) != layout.ACTIVE)

    def commissions_returned_minor(self, payment_id: int, reversals: int) -> int:
        return self._beside_minor(payment_id, reversals, "commission-returned", TransferCode.COMMISSION)

    def converted_back_minor(self, payment_id: int, reversals: int) -> int:
        """Returns what the reversals of a remittance give its payer, in the payer's currency."""
        return self._beside_minor(payment_id, reversals, "converted-back", TransferCode.REVERSAL)

    def fees_returned_minor(self, payment_id: int, reversals: int) -> int:
        return self._beside_minor(payment_id, reversals, "fee-returned", TransferCode.FEE_RETURNED)

    def _beside_minor(self, payment_id: int, reversals: int, purpose: str, code: TransferCode) -> int:
        ids = (derived_id(payment_id, purpose, number) for number in range(reversals))
        found = map(self._store.lookup_transfer, ids)
        return sum(self._taken_minor(one, code) for one in found if one is not None)

    def _taken_minor(self, transfer: StoredTransfer, code: TransferCode) -> int:
        """0 = it was refused, or what it reserved is free again, or it is something else."""
        if int(transfer.outcome["status"]) or int(transfer.record["code"]) != code:
            return 0
        return 0 if self._end_of(transfer) in _GONE else int(transfer.record["amount_minor"])

    def _end_of(self, transfer: StoredTransfer) -> int:
        if not int(transfer.record["flags"]) & _PENDING:
            return layout.POSTED
        return self._store.pending_end(reference_of(transfer.position, transfer.offset)) or layout.ACTIVE

    def row_of(self, account: int) -> Any:
        return self._store.columns[account]

    def available_minor(self, account: int) -> int:
        return available_minor(self.row_of(account).tolist())

    def counted_day(self, stored: StoredPayment) -> int:
        """The payer's local day on which it counted against the limits of a tier, as days since 1970 + 1; 0 = the payer
        has no tier."""
        number = int(self._store.columns[int(stored.record["payer_account"]), TIER]) & TIER_MASK
        tier = self._store.tiers.by_number.get(number)
        return tier.clock.day_number(stored.timestamp_ns) + 1 if tier is not None else 0
