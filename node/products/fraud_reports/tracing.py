"""Finds the payments that a report disputes, where their money went, and how much of it is still lost."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb

from kibubu_client.phones import normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.records import asked_id
from node.ledger.statuses import TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import KindTerms, terms_of
from node.payments.plan import derived_id
from node.products.rails.public import refund_claim
from node.products.reversals.public import sent_back
from node.protection import DAY_NS
from node.service.approvals.reservations import letters_of
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.history import REVERSALS_OF_A_PAYMENT_MAX, PaymentHistory, id_of, receipt_text
from node.service.payments.mini_statement import counterparty
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore, StoredPayment

REPORTER_WALK_MAX = 1_000  # transfers
_PRINCIPALS = (TransferCode.PRINCIPAL, TransferCode.AIRTIME, TransferCode.VOUCHER)
_HOLDERS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL)


class Loss(NamedTuple):
    """What a payment's payer has not got back in any way.

    A transfer that repays it must have the ID `claim_id`. The payment's next reversal or refund needs the same ID, so
    the ledger accepts only one of the two, and the other then sees a smaller loss.
    """

    amount_minor: int = 0
    claim_id: int = 0


def key_of(stored: StoredPayment) -> str:
    return f"{id_of(stored):032x}"


def payment_at(store: LedgerStore, key: str) -> StoredPayment:
    if (stored := store.lookup_payment(int(key, 16))) is None:
        raise LookupError(f"the reported payment {key} is not in the ledger")
    return stored


def amount_of(stored: StoredPayment) -> int:
    return int(stored.record["amount_minor"])


def _terms(stored: StoredPayment) -> KindTerms:
    return terms_of(int(stored.record["kind"]), int(stored.record["signer"]))


def loss_of(store: LedgerStore, stored: StoredPayment) -> Loss:
    past = PaymentHistory(store)
    if not past.moved(stored := past.paid_out(stored)):
        return Loss()
    if (claim := refund_claim(store, stored)) is not None:
        return Loss(*claim)
    number, taken_minor = past.reversals(id_of(stored))
    if number == REVERSALS_OF_A_PAYMENT_MAX:
        return Loss()
    if _terms(stored).is_reversible and (back := sent_back(past, stored)) is not None:
        taken_minor += back.amount_minor
    received_minor = past.received(stored).amount_minor  # A remittance's reversals count in the other currency.
    left_minor = max(received_minor - taken_minor, 0) * amount_of(stored) // received_minor
    return Loss(left_minor, derived_id(id_of(stored), "reversal", number))


def holder_of(view: LedgerView, stored: StoredPayment) -> int:
    """Return the recipient, or 0 if the money went to an agent, to a partner or abroad."""
    stored = view.past.paid_out(stored)
    terms, payee = _terms(stored), int(stored.record["payee_account"])
    return payee if terms.stays_as_money and not terms.ends_abroad and view.parties.kind_of(payee) in _HOLDERS else 0


def _payments_of(view: LedgerView, account: int, transfers_max: int) -> Iterator[StoredPayment]:
    """Yield the account's payments that moved or reserved money, newest first."""
    store = view.store
    for debit in store.debits(account, store.newest_move(account)[1], transfers_max):
        if debit.code in _PRINCIPALS and (stored := view.past.payment_of(store.transfer_at(debit.reference))):
            yield stored


def payments_after(view: LedgerView, holder: int, received: StoredPayment) -> list[StoredPayment]:
    """Return the holder's payments since receiving this one, oldest first."""
    place, payments = (received.position, received.offset), _payments_of(view, holder, RECENT_WALK_MAX)
    return [*takewhile(lambda one: (one.position, one.offset) > place, payments)][::-1]


def disputed_in(view: LedgerView, account: int, request: pb.ReportFraudRequest, since_ns: int) -> list[StoredPayment]:
    """Return the account's payments from `since_ns` on that the request names, newest first."""
    found = [*takewhile(lambda one: one.timestamp_ns >= since_ns, _payments_of(view, account, REPORTER_WALK_MAX))]
    match request.WhichOneof("disputed"):
        case "since_s":
            return [one for one in found if one.timestamp_ns >= view.time_ns() - request.since_s * NS]
        case "receipt":
            return [one for one in found if receipt_text(view.store, one) == request.receipt.strip().upper()]
        case "payment_id":
            return [one for one in found if asked_id(one.record).to_bytes(16) == request.payment_id]
        case "payee":
            typed, currency = (
                "".join(request.payee.split()),
                letters_of(view.store.columns.item(account, Column.LEDGER)),
            )
            numbers = {typed, typed.upper().replace("-", ""), typed.removeprefix("+"), normalised(typed, currency)} - {
                ""
            }
            paid = [one for one in found if counterparty(view, account, one)[1] in numbers]
            # A phone asks for either in one field, and an outside account number can look like a receipt.
            return paid or [one for one in found if receipt_text(view.store, one) in numbers]
    of_day = (one for one in found if one.timestamp_ns > found[0].timestamp_ns - DAY_NS)
    return [one for one in of_day if counterparty(view, account, one) == counterparty(view, account, found[0])]
