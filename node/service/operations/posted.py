"""Reads the payments of many operations together, from the columns of their log entries.

It covers only payments that needed no reservation, within one ledger. `Transactions.settle` handles any payment.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

import numpy as np
from kibubu.business.v1.operations_pb2 import Transaction
from msgspec import Struct

from node.ledger.layout import LINKED, O_CREDIT_AVAILABLE, O_DEBIT_AVAILABLE, O_STATUS
from node.ledger.records import OFFSET_BITS, PAYMENT, TRANSFER, Records, reference_of
from node.ledger.statuses import TransferCode
from node.payments.kinds import terms_of
from node.payments.prices import TAX_MARK
from node.service.payments.named_taxes import add_paid_taxes
from node.service.payments.stored import WITH_PAYEE_FEE
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.memtable import id_key, id_words
from node.storage.books.selections import ranges

_OF_PAYMENT = PAYMENT[[
    "id_lo", "id_hi", "amount_minor", "fee_minor", "excise_minor", "content_hash", "first_transfer", "kind", "legs",
    "status", "signer", "answer",
]]  # fmt: skip
_OF_LEG = TRANSFER[["debit_account", "credit_account", "amount_minor", "reference", "code", "flags"]]
_CHARGES = int(TransferCode.PAYEE_FEE), int(TransferCode.EXCISE_DUTY)


class Posted(Struct, frozen=True, gc=False):
    operation_id: bytes
    payment_id: int
    reference: int  # the payment's place in the log
    content_hash: int
    available_minor: dict[int, int]  # after the payment, by account
    receipt: bytes
    time_ns: int
    amount_minor: int
    fee_minor: int
    payee_fee_minor: int
    taxed_legs: Records | None  # None if the payment has no named tax

    def add_to(self, result: Transaction) -> None:
        """Set the fields that the payment adds to its operation."""
        result.payment_id, result.receipt = self.payment_id.to_bytes(16), self.receipt.decode()
        result.pay_time_ns, result.amount_minor = self.time_ns, self.amount_minor
        result.fee_minor, result.payee_fee_minor = self.fee_minor, self.payee_fee_minor
        result.ClearField("taxes")
        result.ClearField("payee_taxes")
        if self.taxed_legs is not None:
            add_paid_taxes(result, self.taxed_legs)


def posted_payments(store: LedgerStore, operation_ids: Sequence[bytes]) -> dict[bytes, Posted]:
    """Return the posted payments whose first legs have these IDs."""
    legs = store.references(id_words([id_key(int.from_bytes(one)) for one in operation_ids])).tolist()
    by_leg, found = dict(zip(legs, operation_ids, strict=True)), []
    for position in {leg >> OFFSET_BITS for leg in legs if leg}:
        found += store.from_entry(position, lambda opened: [*_posted_in(store, by_leg, opened)])
    firsts = set(store.payment_references([one.payment_id for one in found]))  # A reused ID has no effect.
    return {one.operation_id: one for one in found if one.reference in firsts}


def _posted_in(store: LedgerStore, by_leg: dict[int, bytes], opened: OpenBatch) -> Iterator[Posted]:
    batch, transfers, start = opened.batch, opened.entry.transfers, reference_of(opened.batch.position, 0)
    offsets = np.flatnonzero([start + first in by_leg for first in opened.entry.payments["first_transfer"].tolist()])
    payments = opened.entry.payments.take(offsets)
    own = ranges(payments["first_transfer"].astype(np.int64), payments["legs"].astype(np.int64))
    legs = zip(transfers.take(own).view(_OF_LEG).tolist(), batch.outcomes[own].tolist(), strict=True)
    receipts = store.receipts.of_all(batch.position, offsets, batch.timestamp_ns, payments["ledger"].tolist())
    for offset, receipt, payment in zip(offsets.tolist(), receipts, payments.view(_OF_PAYMENT).tolist(), strict=True):
        low, high, amount_minor, fee_minor, excise_minor, hashed, first, kind, count, status, signer, answer = payment
        terms, available_minor, charges_minor, has_taxes = terms_of(kind, signer), {}, 0, False
        is_plain = count and not (status or answer or terms.ends_abroad or terms.has_outside_party)
        for (debit, credit, leg_minor, mark, code, flags), outcome in islice(legs, count):
            is_plain = is_plain and not outcome[O_STATUS] and not flags & ~LINKED
            available_minor[credit], available_minor[debit] = outcome[O_CREDIT_AVAILABLE], outcome[O_DEBIT_AVAILABLE]
            charges_minor += leg_minor if code in _CHARGES else 0
            has_taxes |= mark == TAX_MARK
        if is_plain:
            yield Posted(
                by_leg[start + first], high << 64 | low, start + offset, hashed, available_minor, receipt,
                batch.timestamp_ns, amount_minor, fee_minor,
                charges_minor - excise_minor if kind in WITH_PAYEE_FEE else 0,
                transfers[first : first + count].copy() if has_taxes else None,
            )  # fmt: skip
