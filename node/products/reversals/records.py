"""Reads what a payment's receiver has done about it: money sent back through ordinary payments, and disputes.

A fraudster sends money, persuades the receiver to send it back, and then requests a reversal as well. Everything that
the receiver has since paid the payer therefore counts as returned. Each amount counts once, against the newest earlier
payment that has arrived. A payment that is only reserved does not absorb a return, because the fraudster could cancel
it later.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from kibubu.raft.v1 import raft_pb2

from node.ledger import layout
from node.ledger.statuses import TransferCode
from node.ledger.usage import LAST_OUT
from node.payments.kinds import Agent, terms_of
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.history import PaymentHistory, id_of
from node.service.records.codecs import BYTES, ID_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

_CODES = (TransferCode.PRINCIPAL, TransferCode.CONVERTED)
DISPUTE = RecordType("reversal-dispute", ID_KEY, BYTES, author="payments")  # empty; by reversal ID


class SentBack(NamedTuple):
    amount_minor: int = 0
    payments: tuple[StoredPayment, ...] = ()  # from the receiver to the payer, newest first


def sent_back(past: PaymentHistory, original: StoredPayment) -> SentBack | None:
    """Return what the receiver has sent back, or None if both parties have too many later transfers to scan."""
    payer, receiver = parties_of(past, original)
    if int(past.row_of(receiver)[LAST_OUT]) < original.timestamp_ns:
        return SentBack()
    found = (sent_back_in(past, original, past.transfers(account)) for account in (receiver, payer))
    return next((one for one in found if one is not None), None)


def sent_back_in(past: PaymentHistory, original: StoredPayment, transfers: Iterable[StoredTransfer]) -> SentBack | None:
    """Compute `sent_back` from one party's transfers, given newest first. Return None if there are too many."""
    payer, receiver = parties_of(past, original)
    between, ledger = ((payer, receiver), (receiver, payer)), past.received(original).ledger
    is_abroad = ledger != int(original.record["ledger"])
    unmatched_minor, payments = 0, []
    for walked, transfer in enumerate(islice(transfers, RECENT_WALK_MAX + 1)):
        if transfer.position <= original.position:
            break
        if walked == RECENT_WALK_MAX:
            return None
        sides = int(transfer.record["debit_account"]), int(transfer.record["credit_account"])
        if (sides not in between and not is_abroad) or (stored := _payment(past, transfer)) is None:
            continue
        if is_abroad:  # each leg of a remittance has a liquidity account on one side
            sides = parties_of(past, stored)
        if sides == (payer, receiver) and past.moved(stored):
            unmatched_minor = max(unmatched_minor - _left_minor(past, stored, ledger), 0)
        elif sides == (receiver, payer) and (left_minor := _left_minor(past, stored, ledger)) > 0:
            unmatched_minor += left_minor
            payments.append(stored)
    amount_minor = min(unmatched_minor, past.received(original).amount_minor)
    return SentBack(amount_minor, tuple(payments)) if amount_minor else SentBack()


def _left_minor(past: PaymentHistory, stored: StoredPayment, ledger: int) -> int:
    """Return how much of a payment has not been reversed, in `ledger`, the currency of one of its two parties."""
    received = past.received(stored)
    left_minor = received.amount_minor - past.reversals(id_of(stored))[1]
    if received.ledger == ledger:
        return left_minor
    return int(stored.record["amount_minor"]) * left_minor // received.amount_minor


def parties_of(past: PaymentHistory, original: StoredPayment) -> tuple[int, int]:
    return int(past.paid_by(original).record["payer_account"]), past.received(original).account


def _payment(past: PaymentHistory, transfer: StoredTransfer) -> StoredPayment | None:
    """Return the transfer's payment if its money has moved or is reserved and no cash was exchanged, else None."""
    stored = past.payment_of(transfer) if int(transfer.record["code"]) in _CODES else None
    if stored is None or terms_of(int(stored.record["kind"]), int(stored.record["signer"])).agent is not Agent.NEITHER:
        return None
    return stored if past.moved(stored) or past.end(stored) == layout.ACTIVE else None


def dispute_command(reversal: StoredPayment, pin_key: bytes) -> raft_pb2.Command:
    """Return the command that records a dispute. Its ID is unpredictable, so the payer cannot use it up in advance.

    A dispute releases no money, because anyone who was paid by mistake could otherwise dispute and spend it. The
    deciding operator sees the dispute, and the change feed reports it.
    """
    request_id = hmac.digest(pin_key, f"{DISPUTE.name} {id_of(reversal):032x}".encode(), "sha256")[:16]
    return DISPUTE.put(id_of(reversal), b"", request_id=request_id, replaces_version=0)


def dispute_time_ns(store: LedgerStore, reversal: StoredPayment) -> int:
    """Return when the reversal was disputed, or 0 if it was not."""
    dispute = DISPUTE.newest(store, id_of(reversal))
    return dispute.timestamp_ns if dispute is not None else 0
