"""Manual debits: transfers by which an operator takes money out of a customer's, an agent's or a business's account.

They are not payments, but they get a receipt, and both parties get an SMS. Their receipts continue the numbering of the
entry's payments, and the leader advances the entry's timestamp far enough to keep these receipts unique. A transfer
without an audit record is not a manual debit, so old statements do not change.

The proposer chooses a transfer's code, so an approved debit is reported whatever its code. Only code 1001 gets a
receipt, because statements would otherwise have to read the whole entry of every raw transfer.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountKind, Column
from node.ledger.entry import BATCH_PAYMENTS_MAX, PAYMENT_TICK_NS
from node.ledger.records import TransferFlag
from node.ledger.statuses import TransferCode
from node.payments.receipts import POSITIONS, ParsedReceipt
from node.service.accounts.sub_accounts import owner_of
from node.service.payments.holdings import FUNDS
from node.service.payments.view import LedgerView
from node.service.rpc.audit import MANUAL_CODE, MANUAL_METHODS
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import LedgerStore, StoredTransfer
from node.storage.books.replies import stored_transfer

_HOLDERS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)
_OF_SAVINGS = (AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS)
_NUMBERS = ("till", "paybill", "agent", "msisdn")
_RESERVES_OR_ENDS = int(TransferFlag.PENDING | TransferFlag.POST | TransferFlag.VOID)
_STATUS_AND_FLAGS = 0xFFFF_FFFF  # These bits of an outcome are zero unless the transfer was refused, held or a retry.


class ManualDebit(NamedTuple):
    transfer: StoredTransfer
    receipt: str  # Empty for another code, or if the entry has no receipt number left.
    earlier_parts: tuple[StoredTransfer, ...] = ()  # from the same person's other accounts


def debits_in(store: LedgerStore, opened: OpenBatch) -> list[ManualDebit]:
    """Return the manual debits of one entry that moved money, in order, and then its payouts of court holds."""
    entry, batch = opened.entry, opened.batch
    codes, is_manual = entry.transfers["code"], np.zeros(len(entry.transfers), np.bool_)
    for record in raft_pb2.Commands.FromString(entry.commands).audit:
        if record.method in MANUAL_METHODS:
            for first, end in zip(record.transfers[::2], record.transfers[1::2], strict=True):
                is_manual[first:end] = record.method == "DecideProposal" or codes[first:end] == MANUAL_CODE
    if not is_manual.any():
        return []
    is_manual &= batch.outcomes[:, 0] & _STATUS_AND_FLAGS == 0
    to_court = is_manual & (codes == TransferCode.COURT_HOLD) & (entry.transfers["flags"] & TransferFlag.POST > 0)
    is_manual &= entry.transfers["flags"] & _RESERVES_OR_ENDS == 0
    offsets = np.flatnonzero(is_manual)
    debited = entry.transfers["debit_account"][offsets].astype(np.int64)
    kinds = store.columns[debited, Column.KIND]
    for at in np.flatnonzero(np.isin(kinds, _OF_SAVINGS)).tolist():
        if owner_of(store, debited.item(at)):
            kinds[at] = AccountKind.CUSTOMER
    previous_ns = store.timestamp_at(store.stored_up_to(batch.position - 1))
    end = min(batch.timestamp_ns // PAYMENT_TICK_NS - previous_ns // PAYMENT_TICK_NS, BATCH_PAYMENTS_MAX)
    is_float = (codes[offsets] == TransferCode.ISSUE) & (kinds != AccountKind.CUSTOMER)  # Redeemed by MoveFloat.
    debits, number = [], len(entry.payments)
    for offset in offsets[np.isin(kinds, _HOLDERS) & ~is_float].tolist():
        ledger, receipt = int(entry.transfers["ledger"][offset]), ""
        if codes[offset] == MANUAL_CODE and number < end:
            receipt = store.receipts.of(batch.position, number, batch.timestamp_ns, ledger)
            number += 1
        debits.append(ManualDebit(stored_transfer(opened, offset), receipt))
    payouts: dict[int, ManualDebit] = {}
    for part in (store.filled(stored_transfer(opened, at)) for at in np.flatnonzero(to_court).tolist()):
        holder = owner_of(store, account := int(part.record["debit_account"])) or account
        before = payouts.get(holder)
        payouts[holder] = ManualDebit(part, "", (*before.earlier_parts, before.transfer) if before else ())
    return [*debits, *payouts.values()]


def _debits_at(store: LedgerStore, position: int) -> list[ManualDebit]:
    batches = store.export(position, position, 1) if position <= store.applied_position else []
    return debits_in(store, open_batch(batches[0])) if batches and batches[0].entry else []


class ManualReceipts:
    """Looks up the receipts of manual debits, and caches those of the last entry that it read."""

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._position, self._receipts = 0, dict[int, str]()

    def at(self, code: int, position: int, offset: int) -> str:
        """Return the receipt of a transfer, or an empty string if it is not a manual debit."""
        if code != MANUAL_CODE or not position:
            return ""
        if position != self._position:
            debits = _debits_at(self._store, position)
            self._position, self._receipts = position, {one.transfer.offset: one.receipt for one in debits}
        return self._receipts.get(offset, "")

    def of(self, transfer: StoredTransfer) -> str:
        return self.at(int(transfer.record["code"]), transfer.position, transfer.offset)


def lookup_receipt(view: LedgerView, place: ParsedReceipt, receipt: str) -> payments_pb2.LookupPaymentResponse:
    """Find the manual debit with this receipt, in either format, and describe it as a payment without a kind."""
    store = view.store
    first, end = (store.position_at(time_ns) for time_ns in place.span_ns)
    positions = [*range(place.first_position_from(max(first, 1)), end, POSITIONS)]
    if (tick := store.receipts.tick_of(place)) is not None:
        positions.append(store.position_at(tick * PAYMENT_TICK_NS))
    for debit in (one for position in positions for one in _debits_at(store, position) if one.receipt == receipt):
        event = event_of(view, debit)
        return payments_pb2.LookupPaymentResponse(found=True, payment=event.payment, outcome=event.outcome)
    return payments_pb2.LookupPaymentResponse()


def event_of(view: LedgerView, debit: ManualDebit) -> feed_pb2.PaymentEvent:
    stored, parties = debit.transfer, view.parties
    record, parts = stored.record, [one.record for one in (*debit.earlier_parts, stored)]
    amount_minor = sum(int(one["amount_minor"]) for one in parts)
    saved_minor = sum(int(one["amount_minor"]) for one in parts if parties.kind_of(int(one["debit_account"])) in FUNDS)
    payer, payee = int(record["debit_account"]), int(record["credit_account"])
    currency = BY_NUMBER.get(int(record["ledger"]))
    from_owner, to_owner = (owner_of(view.store, account) or account for account in (payer, payee))
    available_minor = int(stored.outcome["debit_available_minor"])
    if saved_minor:
        _, available_minor = view.history.balances_at(from_owner, stored.position)
    if debit.earlier_parts or record["code"] == TransferCode.COURT_HOLD:
        payer = from_owner
    payment = payments_pb2.Payment(
        payment_id=(int(record["id_hi"]) << 64 | int(record["id_lo"])).to_bytes(16, "big"),
        payer_msisdn=parties.handle_of(from_owner, "msisdn"), payer=parties.handle_of(payer, *_NUMBERS),
        payee=parties.handle_of(payee, *_NUMBERS), amount_minor=amount_minor,
        currency=currency.letters if currency is not None else "",
    )  # fmt: skip
    outcome = payments_pb2.Outcome(
        status_name="ok", receipt=debit.receipt, position=stored.position, timestamp_ns=stored.timestamp_ns,
        amount_minor=amount_minor, payee_name=parties.name_of(payee),
    )  # fmt: skip
    return feed_pb2.PaymentEvent(
        state=feed_pb2.PAYMENT_STATE_DONE, payment=payment, outcome=outcome, payer_account=payer, payee_account=payee,
        payer_name=parties.name_of(payer), payer_language=parties.language_of(from_owner),
        payee_msisdn=parties.handle_of(to_owner, "msisdn"), payee_language=parties.language_of(to_owner),
        payer_available_minor=available_minor, from_savings_minor=saved_minor,
        payee_balance_minor=int(stored.outcome["credit_balance_minor"]),
        payee_available_minor=int(stored.outcome["credit_available_minor"]),
        payee_amount_minor=amount_minor, payee_currency=payment.currency,
    )  # fmt: skip
