"""Traces each transfer in an account's history back to the payment of which it is a leg."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

from node.ledger.records import TransferFlag, reference_of
from node.service.payments.history import payment_id_of
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

_ENDS = int(TransferFlag.POST | TransferFlag.VOID)


@dataclass(frozen=True, slots=True)
class Move:
    """One transfer in an account's history, with the payment that it belongs to, if any."""

    transfer: StoredTransfer
    leg: StoredTransfer  # the transfer itself or, for a post or void, the reservation, which records the purpose
    payment: StoredPayment | None

    @property
    def flags(self) -> int:
        return int(self.transfer.record["flags"]) & ~int(TransferFlag.LINKED)

    @property
    def code(self) -> int:
        return int(self.leg.record["code"])

    @property
    def first_leg(self) -> int:
        """The reference of the payment's first leg, which identifies the whole payment."""
        offset = self.leg.offset if self.payment is None else int(self.payment.record["first_transfer"])
        return reference_of(self.leg.position, offset)

    def line_key(self) -> tuple[int, int, int]:
        """Return a key that is equal for adjacent moves that belong on one statement line."""
        return self.first_leg, self.transfer.position, self.flags

    def debits(self, account: int) -> bool:
        return int(self.leg.record["debit_account"]) == account

    def gain_minor(self, account: int) -> int:
        amount_minor = int(self.transfer.record["amount_minor"])
        return -amount_minor if self.debits(account) else amount_minor

    def balance_minor(self, account: int) -> int:
        return int(self.transfer.outcome["debit_balance_minor" if self.debits(account) else "credit_balance_minor"])


class Moves:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._payment = lru_cache(maxsize=1)(store.lookup_payment)  # A payment's legs are consecutive.

    def of(self, transfer: StoredTransfer) -> Move:
        is_end = int(transfer.record["flags"]) & _ENDS
        leg = self._store.transfer_at(int(transfer.outcome["original"])) if is_end else transfer
        payment_id = payment_id_of(leg)
        payment = self._payment(payment_id) if payment_id else None
        return Move(transfer, leg, payment if payment is not None and _is_leg_of(payment, leg) else None)


def _is_leg_of(payment: StoredPayment, transfer: StoredTransfer) -> bool:
    """Return whether the transfer really is a leg of the payment. A raw ledger client can use any group ID."""
    number = transfer.offset - int(payment.record["first_transfer"])
    return transfer.position == payment.position and 0 <= number < len(payment.transfers)
