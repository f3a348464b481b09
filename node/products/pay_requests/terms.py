"""Defines the terms for paying a request, which is priced and scored like any other payment to that merchant."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import NOT_AGENTS, KindTerms


def _pay_request(priced_as: PaymentKind, payee_key: str) -> KindTerms:
    return KindTerms(
        PaymentKind.PAY_REQUEST, payee_key, priced_as=priced_as, scored_as=int(priced_as), payee_kinds=NOT_AGENTS,
        id_is_used=PaymentStatus.REQUEST_ALREADY_PAID, hands_over_at_once=priced_as is PaymentKind.PAY_TILL,
        stays_as_money=True,
    )  # fmt: skip


PAY_REQUEST_OF_TILL = _pay_request(PaymentKind.PAY_TILL, "till")
PAY_REQUEST_OF_BILLER = _pay_request(PaymentKind.PAY_BILL, "paybill")
