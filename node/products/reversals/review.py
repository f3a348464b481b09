"""Lists the reversals that await approval, and applies the decisions."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

from kibubu.review.v1 import review_pb2

from node.ledger import layout
from node.ledger.records import Records, TransferFlag
from node.ledger.statuses import PaymentStatus, TransferCode
from node.products.reversals import disputes
from node.products.reversals.orders import decide_by_ns
from node.products.reversals.sent_back import sent_back
from node.service.accounts.sub_accounts import owner_of
from node.service.approvals import allowances
from node.service.approvals.maker_checker import ApprovalRequest, Decision, MakerChecker, Objection, Policy, id_in
from node.service.approvals.reservations import (
    REVIEW_STATES,
    end_reservation,
    letters_of,
    reserved_payment,
    review_party,
    state_of,
)
from node.service.approvals.summaries import payment_text
from node.service.payments import waits
from node.service.payments.history import PaymentHistory, id_of, original_of, receipt_text, reference_as_id
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, ID_KEY
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import CARE, FINANCE, STAFF
from node.storage.books.ledger_store import LedgerStore, StoredPayment

FIRST_APPROVAL = RecordType("reversal_approval", ID_KEY, BYTES)  # by reversal ID; its author is the approver
_FEES_RETURNED = (TransferCode.FEE_RETURNED, TransferCode.EXCISE_RETURNED)


class ReversalPolicy(Policy):
    name, roles = "reversal", frozenset({CARE, FINANCE})

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = _reversal(store, id_in(request_id))
        return _request_of(store, stored) if stored is not None else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        return (_request_of(store, one) for one in _reversals_at(store, _pending_references(store)))


REVERSAL = ReversalPolicy()


def _request_of(store: LedgerStore, stored: StoredPayment) -> ApprovalRequest:
    """A payer who asks for a reversal is not a second approver, because the phone may be the checker's own."""
    record, past, maker = stored.record, PaymentHistory(store), _maker_of(stored)
    ledger, first = int(record["ledger"]), FIRST_APPROVAL.newest(store, id_of(stored))
    use = allowances.Use(
        allowances.REVERSAL, ledger, int(stored.transfers["amount_minor"].sum()), id_of(stored).to_bytes(16, "big")
    )
    money = payment_text(
        store, ledger, *(int(record[name]) for name in ("amount_minor", "payer_account", "payee_account"))
    )
    return ApprovalRequest(
        request_id=ID_KEY(id_of(stored)), summary=f"Return {money}", maker=maker, create_time_ns=stored.timestamp_ns,
        expire_time_ns=decide_by_ns(stored), state=state_of(store, stored),
        allowance_use=use if (stored.transfers["ledger"] == ledger).all() else None,  # an allowance has one currency
        approvers=(first.author,) if first is not None else (), approvers_needed=1 if maker else 2,
        checker=_checker_of(past, stored), decision=past.ending(stored),
    )  # fmt: skip


class ReversalDecisions:
    def __init__(self, view: LedgerView, admission: Admission) -> None:
        self._view, self._store, self._admission = view, view.store, admission
        self._rules = MakerChecker(view.store, admission, view.time_ns)

    def find(self, payment_id: int) -> StoredPayment:
        """Return the reversal that has this ID or reverses this payment. Raise InvalidRequestError if none or several
        do.

        Given a payment, this returns its pending reversal, or else its last one, so that a retry gets the original
        result.
        """
        if (stored := _reversal(self._store, payment_id)) is not None:
            return stored
        past = self._view.past
        original = past.payment(payment_id)
        reserved = (
            [one for one in past.reversals_of(past.paid_out(original)) if past.end(one)] if original is not None else []
        )
        pending = [one for one in reserved if past.end(one) == layout.ACTIVE]
        if len(pending) > 1:
            receipts = ", ".join(receipt_text(self._store, one) for one in pending)
            raise InvalidRequestError(f"payment_id: this payment has several pending reversals; name one of {receipts}")
        if not reserved:
            raise InvalidRequestError(
                "payment_id: must be the ID of a reversal that reserved money, or of a payment that has such a reversal"
            )
        return (pending or reserved)[-1]

    async def decide(self, stored: StoredPayment, decision: Decision) -> Records | None:
        """Approve or reject a reversal. Return the ledger's reply, or None if another approver is needed.

        The ledger itself refuses a reversal that has expired or was already decided. Raises a ServiceError if the
        decision is not allowed or cannot be logged.
        """
        request = _request_of(self._store, stored)
        if decision.role not in STAFF:  # one operator is enough for a payer's request
            request = replace(request, approvers_needed=1)
        found = await self._rules.check(REVERSAL, request, decision)
        if Objection.OWN_REQUEST in found:
            raise InvalidRequestError("approver: must not be who proposed the reversal")
        if Objection.NEEDS_ANOTHER_APPROVER in found:
            if request.approvers:
                return None
            transaction = Transaction(self._store, self._view.time_ns(), decision.person)
            transaction.put(FIRST_APPROVAL, id_of(stored), b"")
            if await transaction.commit(self._admission) or not FIRST_APPROVAL.version(self._store, id_of(stored)):
                return None
            return await self.decide(stored, decision)  # another first approval was written at the same time
        verb, end = (b"approve:", TransferFlag.POST) if decision.approve else (b"refuse:", TransferFlag.VOID)
        packed = self._view.past.pack_end(stored, verb + decision.person.encode(), end, TransferCode.REVERSAL_END)
        if not decision.approve:
            packed = waits.with_waits_resumed(self._store, id_of(stored), packed, self._view.time_ns())
        return await end_reservation(self._store, self._admission, packed)


def pending_reversals(
    store: LedgerStore, limit: int, only_id: int = 0, skip: int = 0
) -> tuple[list[review_pb2.Reversal], int]:
    """Return the oldest pending reversals, or only the given one, and the total number of pending reversals."""
    references = _pending_references(store)
    if only_id:
        stored = _reversal(store, only_id)
        found = [stored] if stored is not None and PaymentHistory(store).end(stored) == layout.ACTIVE else []
    else:
        found = [*_reversals_at(store, references[skip : skip + limit])]
    return [_described(store, one) for one in found], len(references)


def _pending_references(store: LedgerStore) -> list[int]:
    """Return the first leg of each pending reversal. A reversal may reserve several adjacent legs."""

    def is_first_leg(reference: int) -> bool:
        leg = store.transfer_at(reference)
        stored = PaymentHistory(store).payment_of(leg)
        return stored is None or int(stored.record["first_transfer"]) == leg.offset

    legs = store.waiting_references((TransferCode.REVERSAL,))
    return [one for before, one in pairwise([0, *legs]) if one != before + 1 or is_first_leg(one)]


def _reversals_at(store: LedgerStore, references: list[int]) -> Iterator[StoredPayment]:
    for leg in map(store.transfer_at, references):
        if (
            stored := _reversal(store, int(leg.record["group_id_hi"]) << 64 | int(leg.record["group_id_lo"]))
        ) is not None:
            yield stored


def _reversal(store: LedgerStore, payment_id: int) -> StoredPayment | None:
    return reserved_payment(store, payment_id, PaymentStatus.REVERSAL_IS_RESERVED)


def _described(store: LedgerStore, stored: StoredPayment) -> review_pb2.Reversal:
    """Describe a reversal, with the payment's earlier reversals and the money that its receiver has sent back."""
    past, record = PaymentHistory(store), stored.record
    principals = stored.transfers[stored.transfers["code"] == TransferCode.REVERSAL]
    reversal = review_pb2.Reversal(
        payment_id=id_of(stored).to_bytes(16, "big"),
        original_payment_id=original_of(store, record["reference"]),
        receiver=review_party(store, int(record["payer_account"])),
        payer=review_party(store, int(record["payee_account"])),
        amount_minor=int(record["amount_minor"]),
        currency=letters_of(int(record["ledger"])),
        asked_time_ns=stored.timestamp_ns,
        expire_time_ns=decide_by_ns(stored),
        maker=_maker_of(stored),
        dispute_time_ns=disputes.time_ns(store, stored),
        fee_minor=sum(int(leg["amount_minor"]) for leg in stored.transfers if int(leg["code"]) in _FEES_RETURNED),
        payer_amount_minor=int(
            principals["amount_minor"][principals["credit_account"] == record["payee_account"]].sum()
        ),
    )
    for account in principals["debit_account"].tolist():
        if owner_of(store, account):  # The approver sees the balance of all accounts that the money comes from.
            savings = review_party(store, account)
            reversal.receiver.balance_minor += savings.balance_minor
            reversal.receiver.available_minor += savings.available_minor
    if (original := past.named(reference_as_id(record["reference"]))) is None:
        return reversal
    for one in past.reversals_of(original):
        if id_of(one) == id_of(stored):
            break
        if past.end(one) or past.moved(one):
            reversal.earlier.add(
                receipt=receipt_text(store, one),
                amount_minor=int(one.record["amount_minor"]),
                state=REVIEW_STATES[state_of(store, one)] if past.end(one) else review_pb2.REVIEW_STATE_RELEASED,
                approver=_checker_of(past, one),
                dispute_time_ns=disputes.time_ns(store, one),
            )
    if (found := sent_back(past, original)) is None:
        reversal.sent_back_is_unknown = True
    else:
        reversal.sent_back_minor = found.amount_minor
        reversal.sent_back_receipts.extend(receipt_text(store, one) for one in found.payments)
    return reversal


def _maker_of(reversal: StoredPayment) -> str:
    """Return who proposed the reversal, or "" if the payer asked for it."""
    return bytes(reversal.transfers[0]["narrative"]).rstrip(b"\0").partition(b"maker:")[2].decode(errors="replace")


def _checker_of(past: PaymentHistory, reversal: StoredPayment) -> str:
    return past.end_narrative(reversal).partition(b":")[2].decode(errors="replace")
