"""Declares the business payments product."""

from __future__ import annotations

from node.products.business_payments.api import NoticeKind, PayKind, QuotationKind, RefusedKind, ReverseKind
from node.products.business_payments.orders import OutsidePayees
from node.products.business_payments.rules import OperationPayer
from node.products.mandates.public import ConsentPayments
from node.service.operations import stored
from node.service.operations.kinds import OrderKind
from node.service.operations.reading import OperationReader
from node.service.payments.holdings import Holdings
from node.service.product import NodeParts, Product
from node.storage.books.ledger_store import LedgerStore, StoredPayment


def _api_orders(parts: NodeParts) -> dict[str, OrderKind]:
    view, outside = parts.view, parts.shared(OutsidePayees)
    paying = OperationPayer(view, parts.pipeline, parts.keys)
    return {
        "pay": PayKind(view, paying, parts.keys, ConsentPayments(view), outside),
        "reverse": ReverseKind(view, paying, OperationReader(view)),
        "quotation": QuotationKind(view, outside),
        "notice": NoticeKind(),
        "refused": RefusedKind(),
    }


def _whole_reference(store: LedgerStore, payment: StoredPayment) -> str:
    operation = stored.of_payment(store, payment)
    is_own = operation is not None and not operation.transaction.payee.institution  # else it is the payee's number
    return operation.transaction.reference if operation is not None and is_own else ""


PRODUCT = Product(
    holdings=Holdings(none_because="an operation that waits for a customer is a request to pay"),
    api_orders=_api_orders,
    reference_finders=[_whole_reference],
)
