"""Defines the terms of reversals and refunds, which move money from the original payee to the original payer."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments.kinds import MERCHANT_KEYS, KindTerms, Signer


def _reversal(kind: PaymentKind, signer: Signer, keys: tuple[str, ...] = ()) -> KindTerms:
    return KindTerms(
        kind, "msisdn", payer_keys=keys, signer=signer, code=TransferCode.REVERSAL, is_priced=False,
        too_little=PaymentStatus.RECEIVER_HAS_NOT_THE_MONEY, id_is_used=PaymentStatus.ANOTHER_REVERSAL_CAME_BETWEEN,
        reference_is_payment=True,
    )  # fmt: skip


REVERSAL_BY_PAYEE = _reversal(PaymentKind.REVERSAL, Signer.PAYER, ("agent", "till", "paybill"))
REVERSAL_BY_PAYER = _reversal(PaymentKind.REVERSAL, Signer.PAYEE)
REVERSAL_BY_OPERATOR = _reversal(PaymentKind.REVERSAL, Signer.NOBODY)
REFUND = _reversal(PaymentKind.REFUND, Signer.PAYER, MERCHANT_KEYS)
