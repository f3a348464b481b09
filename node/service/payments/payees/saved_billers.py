"""A customer's saved billers. School fees are paid three times a year, further back than a look at the history goes,
so the list is a document, one for each account. It is written with the payment that brings a new biller."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.history import Document
from node.payments.plan import derived_id
from node.service.limits import SAVED_BILLERS_MAX
from node.service.payments.order import Order
from node.service.payments.repeats import bill_account
from node.service.payments.view import LedgerView
from node.service.products.pay_requests.requests import put_command

KIND = "saved-billers"
_VERSIONS_LOOKED_AT = 2 * SAVED_BILLERS_MAX  # more than a session writes
Biller = payments_pb2.SavedBillers.Biller


def saved(view: LedgerView, account: int, as_of_ns: int) -> list[Biller]:
    versions = view.store.document_versions(KIND, str(account), 0, _VERSIONS_LOOKED_AT)
    return _billers(next((one for one in versions if one.timestamp_ns <= as_of_ns), None))


def saving(view: LedgerView, order: Order) -> Order:
    """The order of a bill, with the command that saves its biller. A full list loses the one saved first."""
    document = view.store.document(KIND, str(order.payer_account))
    billers, reference = _billers(document), order.reference.decode()
    same = [one for one in billers if _is(one, order.payee_account, reference)]
    if same and _was_paid(view, same[0]):
        return order
    payment_id = order.payment_id.to_bytes(16, "big")
    new = Biller(account_number=order.payee_account, reference=reference, payment_id=payment_id)
    command = _put(order.payer_account, document, [new, *(one for one in billers if one not in same)])
    return replace(order, posting=replace(order.posting, command=command))


def forgetting(view: LedgerView, account: int, biller_account: int, reference: str) -> raft_pb2.Command | None:
    """None = it is not on the list."""
    document = view.store.document(KIND, str(account))
    billers = _billers(document)
    others = [one for one in billers if not _is(one, biller_account, reference)]
    return _put(account, document, others) if others != billers else None


def _was_paid(view: LedgerView, biller: Biller) -> bool:
    """Else it is not offered, and the next payment saves it anew."""
    stored = view.past.named(biller.payment_id)
    return stored is not None and view.past.moved(stored) and not view.past.asked_back_ns(stored)


def _is(biller: Biller, account: int, reference: str) -> bool:
    return biller.account_number == account and bill_account(biller.reference) == bill_account(reference)


def _billers(document: Document | None) -> list[Biller]:
    return list(payments_pb2.SavedBillers.FromString(document.body).billers) if document is not None else []


def _put(account: int, before: Document | None, billers: Sequence[Biller]) -> raft_pb2.Command:
    body = payments_pb2.SavedBillers(billers=billers[:SAVED_BILLERS_MAX]).SerializeToString()
    version = before.version if before is not None else 0
    return put_command(derived_id(account, f"{KIND} {body.hex()}", version), KIND, str(account), body, version)
