"""Reads what happened to earlier payments: whether the money moved, what was reversed, and how a reservation ended.

An action that may succeed only once, such as ending a reservation, has an ID derived from the original payment's ID and
an attempt number. The ledger keeps the IDs of refused transfers too, so the attempt number is the count of earlier
refusals. Attempts in flight are not counted, so concurrent attempts share an ID and the ledger accepts only one.
"""

from __future__ import annotations

from base64 import b85decode, b85encode
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from node.ledger import layout
from node.ledger.records import REFERENCE_BYTES_MAX, Records, TransferFlag, asked_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus, Status, TransferCode
from node.ledger.usage import TIER, TIER_MASK
from node.payments.kinds import KindTerms, Signer, terms_of
from node.payments.limits import available_minor
from node.payments.plan import LEGS_MAX, Leg, derived_id, pack_chain
from node.service.records.codecs import TEXT
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

REVERSALS_OF_A_PAYMENT_MAX = 64
_PENDING = int(TransferFlag.PENDING)
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_OF_REPORTS = (TransferCode.FRAUD_HOLD, TransferCode.REIMBURSEMENT)
GONE = (layout.VOIDED, layout.EXPIRED)  # The ends of a reservation that leave the money with the payer.
LONG_REFERENCE = RecordType("bulk-reference", "{:016x}".format, TEXT)  # Keyed by the payment's content hash.
CUT_BYTES_MIN = REFERENCE_BYTES_MAX - 3  # A UTF-8 character that did not fit has at most four bytes.
REFERENCE_FINDERS: list[Callable[[LedgerStore, StoredPayment], str]] = []
"""Products that keep a payment's whole reference in a record of their own add a function that reads it."""


class Received(NamedTuple):
    """The account that a payment credited, and the amount. Reversals are counted in this currency."""

    account: int
    ledger: int
    amount_minor: int


def id_of(stored: StoredPayment) -> int:
    return int(stored.record["id_hi"]) << 64 | int(stored.record["id_lo"])


def terms_in(stored: StoredPayment) -> KindTerms:
    return terms_of(int(stored.record["kind"]), int(stored.record["signer"]))


def leg_ids_of(stored: StoredPayment) -> tuple[int, ...]:
    words = zip(stored.transfers["id_hi"].tolist(), stored.transfers["id_lo"].tolist(), strict=True)
    return tuple([high << 64 | low for high, low in words])


def payment_id_of(transfer: StoredTransfer) -> int:
    """Return the ID of the payment that this transfer belongs to."""
    return int(transfer.record["group_id_hi"]) << 64 | int(transfer.record["group_id_lo"])


def reference_text(stored: StoredPayment) -> str:
    return bytes(stored.record["reference"]).rstrip(b"\0").decode("utf-8", "replace")


def receipt_text(store: LedgerStore, stored: StoredPayment) -> str:
    return store.receipts.of(stored.position, stored.offset, stored.timestamp_ns, int(stored.record["ledger"]))


def id_as_reference(payment_id: int) -> bytes:
    """Encode a payment's ID as 20 printable bytes, which fit into the reference of another payment."""
    return b85encode(payment_id.to_bytes(16, "big"))


def reference_as_id(reference: Any) -> bytes:
    """Decode the 16-byte payment ID in a reference. Return empty bytes if the reference holds none."""
    try:
        raw = b85decode(bytes(reference))
    except ValueError:
        raw = b""
    return raw if len(raw) == 16 else b""


def registered_id(voucher_id: int, refused: int) -> int:
    """Return the ID under which releases up to 0.2.0 paid a voucher to a new account, after `refused` refusals."""
    return derived_id(voucher_id, "registered", refused)


def original_of(store: LedgerStore, reference: Any) -> bytes:
    """Return the public ID of the payment that a reference names, or empty bytes if it names none.

    A payment that was made after a step-up challenge has a second, internal ID in the ledger (records.answered_id).
    """
    raw = reference_as_id(reference)
    stored = store.lookup_payment(int.from_bytes(raw, "big")) if raw else None
    return asked_id(stored.record).to_bytes(16, "big") if stored is not None else raw


def end_id(payment_id: int, attempt: int, leg: int = 0) -> int:
    return derived_id(payment_id, "end", LEGS_MAX * attempt + leg)


def legs_that_end(
    payment_id: int, attempt: int, leg_ids: Sequence[int], narrative: bytes, end: TransferFlag, code: TransferCode
) -> list[Leg]:
    return [
        Leg(0, 0, 0, code, 0, ends=reserved, end=end, narrative=narrative, transfer_id=end_id(payment_id, attempt, leg))
        for leg, reserved in enumerate(leg_ids)
    ]


class PaymentHistory:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store

    def payment(self, payment_id: int) -> StoredPayment | None:
        return self._store.lookup_payment(payment_id) if payment_id else None

    def payment_of(self, leg: StoredTransfer) -> StoredPayment | None:
        """Return the payment of which this is a leg. Posts, voids and raw transfers that only name one return None."""
        stored = self.payment(payment_id_of(leg))
        if stored is None or stored.position != leg.position:
            return None
        return stored if 0 <= leg.offset - int(stored.record["first_transfer"]) < len(stored.legs) else None

    def transfers(self, account: int) -> Iterator[StoredTransfer]:
        """Iterate over all transfers of an account, newest first."""
        return self._store.history(account, self._store.newest_move(account)[1])

    def balances_at(self, account: int, position: int) -> tuple[int, int]:
        """Return an account's balance and its available part, after its last transfer up to this position."""
        for one in self.transfers(account):
            if one.position <= position:
                side = "debit" if int(one.record["debit_account"]) == account else "credit"
                return int(one.outcome[f"{side}_balance_minor"]), int(one.outcome[f"{side}_available_minor"])
        return 0, 0

    def named(self, raw: bytes) -> StoredPayment | None:
        """Look up a payment by the ID bytes of a request. An ID that is not 16 bytes long finds nothing."""
        return self.payment(int.from_bytes(raw, "big")) if len(raw) == 16 else None

    def paid_out(self, stored: StoredPayment) -> StoredPayment:
        """Return the payment that moved a voucher into its recipient's new account, or else `stored` itself."""
        if int(stored.record["status"]) == PaymentStatus.VOUCHER_WAITS and self.end(stored) == layout.POSTED:
            number = 0
            while (out := self.payment(registered_id(id_of(stored), number))) is not None:
                if self.moved(out):
                    return out
                number += 1
            end = self.ending(stored)
            out = self.payment_of(end) if end is not None else None
            if out is not None and int(out.record["signer"]) == Signer.NOBODY:  # Otherwise an agent paid cash.
                return out
        return stored

    def paid_by(self, stored: StoredPayment) -> StoredPayment:
        """Return the original voucher for a redemption, or else `stored` itself. Its payer provided the money."""
        if int(stored.record["kind"]) == PaymentKind.REDEEM_VOUCHER:
            return self.named(reference_as_id(stored.record["reference"])) or stored
        return stored

    def received(self, stored: StoredPayment) -> Received:
        """Return who got how much. A remittance's record names the liquidity account, so its last leg is read."""
        record = stored.record
        if int(record["kind"]) == PaymentKind.REMITTANCE and len(stored.transfers):
            last = stored.transfers[-1]
            return Received(int(last["credit_account"]), int(last["ledger"]), int(last["amount_minor"]))
        return Received(int(record["payee_account"]), int(record["ledger"]), int(record["amount_minor"]))

    def end(self, stored: StoredPayment) -> int:
        """Return the state of the payment's reservation: layout.ACTIVE, POSTED, VOIDED or EXPIRED, or 0 if none."""
        if not len(stored.legs) or int(stored.legs["status"][0]) or not int(stored.transfers["flags"][0]) & _PENDING:
            return 0
        reference = reference_of(stored.position, int(stored.record["first_transfer"]))
        return self._store.pending_end(reference) or layout.ACTIVE

    def moved(self, stored: StoredPayment) -> bool:
        """Return whether the payment's money was posted to the payee."""
        if not len(stored.legs) or any(stored.legs["status"].tolist()):
            return False
        if int(stored.record["status"]) == PaymentStatus.OK:
            return True
        return self.end(stored) == layout.POSTED

    def accounts(self, transfers: Records) -> list[tuple[int, int]]:
        """Return each transfer's debit and credit account. A post or a void gets those of its reservation."""
        sides = list(zip(transfers["debit_account"].tolist(), transfers["credit_account"].tolist(), strict=True))
        for at, (debit, _) in enumerate(sides):
            if not debit:
                ended = int(transfers["pending_id_hi"][at]) << 64 | int(transfers["pending_id_lo"][at])
                pending = self._store.lookup_transfer(ended)
                if pending is not None:
                    sides[at] = int(pending.record["debit_account"]), int(pending.record["credit_account"])
        return sides

    def tries(self, id_of_try: Callable[[int], int], kind: PaymentKind | None = None) -> int:
        """Return the number of the attempt that succeeded, or else of the next attempt."""
        number = 0
        while (tried := self._store.lookup_transfer(id_of_try(number))) is not None and not self.succeeded(tried, kind):
            number += 1
        return number

    def succeeded(self, transfer: StoredTransfer, kind: PaymentKind | None) -> bool:
        """Return whether the transfer succeeded as a leg of this kind of payment, or as a post or void if None.

        Callers choose payment IDs, so an unrelated payment may have taken an attempt's ID. That attempt counts as
        failed.
        """
        if int(transfer.outcome["status"]):
            return False
        if kind is None:
            return bool(int(transfer.record["flags"]) & _ENDS)
        payment = self.payment(payment_id_of(transfer))
        return payment is not None and int(payment.record["kind"]) == kind

    def ending_legs(self, stored: StoredPayment, narrative: bytes, end: TransferFlag, code: TransferCode) -> list[Leg]:
        """Return the legs that post or void a payment's whole reservation. The ledger ends it only once."""
        payment_id = id_of(stored)
        return legs_that_end(payment_id, self.end_attempt(payment_id), leg_ids_of(stored), narrative, end, code)

    def end_attempt(self, payment_id: int) -> int:
        return self.tries(partial(end_id, payment_id))

    def end_narrative(self, stored: StoredPayment) -> bytes:
        """Return the narrative that `ending_legs` gave the end of a reservation, or else empty bytes."""
        end = self.ending(stored)
        return bytes(end.record["narrative"]).rstrip(b"\0") if end is not None else b""

    def ending(self, stored: StoredPayment) -> StoredTransfer | None:
        """Return the first of the `ending_legs` that ended this payment's reservation, if any did."""
        payment_id = id_of(stored)
        return self._store.lookup_transfer(end_id(payment_id, self.end_attempt(payment_id)))

    def ended_receipt(self, end: Records) -> str:
        """Return the receipt of the payment whose reservation this post or void ends."""
        leg = self._store.lookup_transfer(int(end["pending_id_hi"]) << 64 | int(end["pending_id_lo"]))
        stored = self.payment_of(leg) if leg is not None else None
        return receipt_text(self._store, stored) if stored is not None else ""

    def pack_end(self, stored: StoredPayment, narrative: bytes, end: TransferFlag, code: TransferCode) -> bytes:
        return pack_chain(id_of(stored), self.ending_legs(stored, narrative, end, code))

    def who_was_first(self, stored: StoredPayment) -> StoredTransfer | None:
        """Return the transfer that already had the ID of one of this payment's legs. It may have been refused too."""
        for leg, status in zip(stored.transfers, stored.legs["status"].tolist(), strict=True):
            if status == Status.ID_USED_FOR_ANOTHER_TRANSFER:
                return self._store.lookup_transfer(int(leg["id_hi"]) << 64 | int(leg["id_lo"]))
        return None

    def reversals(self, payment_id: int) -> tuple[int, int]:
        """Return the number of reversal attempts, and the sum that they have moved or reserved.

        The next reversal takes that number as its own. The ledger accepts each number once, so the sum cannot have
        grown by the time that reversal is applied. Returns and reimbursements after a fraud report take numbers too.
        """
        first_legs = list(self._reversal_legs(payment_id))
        return len(first_legs), sum(map(self._reversed_minor, first_legs))

    def _reversal_legs(self, payment_id: int) -> Iterator[StoredTransfer]:
        """Yield the first leg of each reversal attempt, oldest first."""
        for number in range(REVERSALS_OF_A_PAYMENT_MAX):
            if (transfer := self._store.lookup_transfer(derived_id(payment_id, "reversal", number))) is None:
                return
            yield transfer

    def reversals_of(self, original: StoredPayment) -> Iterator[StoredPayment]:
        """Yield the reversals that reached the ledger, oldest first, whatever their outcome. Refunds are left out."""
        for stored in map(self.payment_of, self._reversal_legs(id_of(original))):
            if stored is not None and int(stored.record["kind"]) == PaymentKind.REVERSAL:
                yield stored

    def has_failed_reversal(self, original: StoredPayment) -> bool:
        """Return whether a reversal of this payment was rejected by an operator or has expired."""
        return any(self.end(one) in GONE for one in self.reversals_of(original))

    def asked_back_ns(self, original: StoredPayment) -> int:
        """Return when a reversal of the payment was first requested or made, or 0 if never."""
        return next((one.timestamp_ns for one in self.reversals_of(original)), 0)

    def never_reversed(self, payment_ids: Sequence[int]) -> set[int]:
        """Return those of the payments that have no attempt at a reversal or a refund, with one look-up."""
        are_used = self._store.are_used([derived_id(one, "reversal") for one in payment_ids])
        return {one for one, is_used in zip(payment_ids, are_used, strict=True) if not is_used}

    def returned_minor(self, payment_id: int) -> int:
        """Return what the payee gave back for good. Reserved reversals are left out, because they can be voided."""
        found = self._reversal_legs(payment_id)
        by_payee = (one for one in found if int(one.record["code"]) != TransferCode.REIMBURSEMENT)
        return sum(self._reversed_minor(one) for one in by_payee if self._end_of(one) != layout.ACTIVE)

    def commissions_returned_minor(self, payment_id: int, reversals: int) -> int:
        return self._side_legs_minor(payment_id, reversals, "commission-returned", TransferCode.COMMISSION)

    def converted_back_minor(self, payment_id: int, reversals: int) -> int:
        """Return what the reversals and reimbursements of a remittance give its payer, in the payer's currency."""
        reimbursed_minor = self._side_legs_minor(payment_id, reversals, "reversal", TransferCode.REIMBURSEMENT)
        return reimbursed_minor + self._side_legs_minor(payment_id, reversals, "converted-back", TransferCode.REVERSAL)

    def was_fee_returned(self, payment_id: int, reversals: int) -> bool:
        """A fee may consist only of taxes, so the first tax is looked at too."""
        first_legs = ("fee-returned", TransferCode.FEE_RETURNED), ("excise-returned", TransferCode.EXCISE_RETURNED)
        return any(self._side_legs_minor(payment_id, reversals, *one) for one in first_legs)

    def _side_legs_minor(self, payment_id: int, reversals: int, purpose: str, code: TransferCode) -> int:
        ids = (derived_id(payment_id, purpose, number) for number in range(reversals))
        found = map(self._store.lookup_transfer, ids)
        return sum(self._taken_minor(one, code) for one in found if one is not None)

    def _reversed_minor(self, first_leg: StoredTransfer) -> int:
        """Return what a reversal has taken. Its first leg is only a part if savings supplied the rest."""
        if int(first_leg.record["code"]) in _OF_REPORTS:
            return 0 if int(first_leg.outcome["status"]) else int(first_leg.record["reference"])
        taken_minor = self._taken_minor(first_leg, TransferCode.REVERSAL)
        stored = self.payment_of(first_leg) if taken_minor else None
        return taken_minor if stored is None else int(stored.record["amount_minor"])

    def _taken_minor(self, transfer: StoredTransfer, code: TransferCode) -> int:
        """Return the transfer's amount, or 0 if it was refused, voided or expired, or has another code."""
        if int(transfer.outcome["status"]) or int(transfer.record["code"]) != code:
            return 0
        return 0 if self._end_of(transfer) in GONE else int(transfer.record["amount_minor"])

    def _end_of(self, transfer: StoredTransfer) -> int:
        if not int(transfer.record["flags"]) & _PENDING:
            return layout.POSTED
        return self._store.pending_end(reference_of(transfer.position, transfer.offset)) or layout.ACTIVE

    def row_of(self, account: int) -> Any:
        return self._store.columns[account]

    def available_minor(self, account: int) -> int:
        return available_minor(self.row_of(account).tolist())

    def counted_day(self, stored: StoredPayment) -> int:
        """Return the local day on which the payment counted against the payer's KYC limits, or 0 without a tier.

        Day 1 is the first of January 1970.
        """
        number = int(self._store.columns[int(stored.record["payer_account"]), TIER]) & TIER_MASK
        tier = self._store.tiers.by_number.get(number)
        return tier.clock.day_number(stored.timestamp_ns) + 1 if tier is not None else 0


def reference_beginning(reference: str) -> str:
    """Return as many whole characters of the reference as a payment record holds."""
    return reference.encode()[:REFERENCE_BYTES_MAX].decode(errors="ignore")


def whole_reference(store: LedgerStore, stored: StoredPayment) -> str:
    """Return the full reference of a payment of any kind. A payment record holds only its first 20 bytes.

    The full reference of a bulk row is stored under the payment's content hash before the row is paid. An API operation
    stores its own.
    """
    record = stored.record
    if int(record["kind"]) == PaymentKind.BULK_PAYOUT:
        whole = LONG_REFERENCE.read(store, int(record["content_hash"]))
        if whole is not None:
            return whole
    kept = bytes(record["reference"]).rstrip(b"\0")
    text = kept.decode("utf-8", "replace")
    if len(kept) >= CUT_BYTES_MIN:
        for find in REFERENCE_FINDERS:
            if reference_beginning(reference := find(store, stored)) == text:
                return reference
    return text
