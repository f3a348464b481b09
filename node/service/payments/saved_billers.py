"""A customer's saved billers, in one record for each account. It is written with the first payment to a new biller.

The history is not enough, because school fees, for example, are paid only three times a year.
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.payments.plan import derived_id
from node.service.limits import SAVED_BILLERS_MAX
from node.service.payments.order import Order
from node.service.payments.repeats import bill_account
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, plain_proto
from node.service.records.record_type import RecordType

_SAVED = RecordType("saved-billers", NUMBER_KEY, plain_proto(payments_pb2.SavedBillers), author="payments")
_VERSIONS_LOOKED_AT = 2 * SAVED_BILLERS_MAX  # More than one USSD session can write.
Biller = payments_pb2.SavedBillers.Biller


def saved(view: LedgerView, account: int, as_of_ns: int) -> list[Biller]:
    versions = _SAVED.versions(view.store, account, limit=_VERSIONS_LOOKED_AT)
    return next((list(one.value.billers) for one in versions if one.timestamp_ns <= as_of_ns), [])


def saving(view: LedgerView, order: Order) -> Order:
    """Return the order with a command that saves its biller. A full list drops its oldest biller."""
    billers, reference = _SAVED.read_or_empty(view.store, order.payer_account).billers, order.reference.decode()
    same = [one for one in billers if _is(one, order.payee_account, reference)]
    if same and _was_paid(view, same[0]):
        return order
    payment_id = order.payment_id.to_bytes(16, "big")
    new = Biller(account_number=order.payee_account, reference=reference, payment_id=payment_id)
    command = _put(view, order.payer_account, [new, *(one for one in billers if one not in same)])
    return replace(order, posting=replace(order.posting, command=command))


def forgetting(view: LedgerView, account: int, biller_account: int, reference: str) -> raft_pb2.Command | None:
    """Return the command that removes a biller, or None if it is not on the list."""
    billers = list(_SAVED.read_or_empty(view.store, account).billers)
    others = [one for one in billers if not _is(one, biller_account, reference)]
    return _put(view, account, others) if others != billers else None


def _was_paid(view: LedgerView, biller: Biller) -> bool:
    """Return whether the biller's payment stands. If not, the biller is not offered until it is paid again."""
    stored = view.past.named(biller.payment_id)
    return stored is not None and view.past.moved(stored) and not view.past.asked_back_ns(stored)


def _is(biller: Biller, account: int, reference: str) -> bool:
    return biller.account_number == account and bill_account(biller.reference) == bill_account(reference)


def _put(view: LedgerView, account: int, billers: Sequence[Biller]) -> raft_pb2.Command:
    kept, version = payments_pb2.SavedBillers(billers=billers[:SAVED_BILLERS_MAX]), _SAVED.version(view.store, account)
    request_id = derived_id(account, f"{_SAVED.name} {_SAVED.encode(kept).hex()}", version)
    return _SAVED.put(account, kept, request_id=request_id, replaces_version=version)
