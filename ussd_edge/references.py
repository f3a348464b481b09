"""This module decides which reference of a payment request the customer is shown, in lists and in the SMS."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from ussd_edge.limits import REQUEST_REFERENCE_SEPTETS_MAX
from ussd_edge.septets import abridged

_TO_MERCHANTS = (
    payments_pb2.PAYMENT_KIND_UNSPECIFIED, payments_pb2.PAYMENT_KIND_PAY_TILL, payments_pb2.PAYMENT_KIND_PAY_BILL,
)  # fmt: skip


def shown_reference(request: payments_pb2.PayRequest) -> str:
    """Return the account or order number of a request. A withdrawal or a transfer to a person has no reference."""
    reference = request.whole_reference or request.reference if request.kind in _TO_MERCHANTS else ""
    return abridged(reference.strip(), REQUEST_REFERENCE_SEPTETS_MAX)
