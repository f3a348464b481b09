"""Defines the terms of sending a voucher and of redeeming it."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments.kinds import AGENTS, NOT_AGENTS, Agent, KindTerms, Signer


def _redemption(signer: Signer) -> KindTerms:
    """Return terms that pay out of the operator's voucher account. The sender has already paid the fee."""
    at_agent = signer is Signer.PAYEE
    return KindTerms(
        PaymentKind.REDEEM_VOUCHER, "agent", payer_kinds=AGENTS, not_of_payer_kind=PaymentStatus.PAYER_IS_NO_AGENT,
        payee_kinds=AGENTS if at_agent else NOT_AGENTS, signer=signer, agent=Agent.PAYEE if at_agent else Agent.NEITHER,
        is_priced=at_agent, too_little=PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY,
        id_is_used=PaymentStatus.VOUCHER_ALREADY_REDEEMED, reference_is_payment=True, hands_over_at_once=at_agent,
        stays_as_money=not at_agent,
    )  # fmt: skip


VOUCHER = KindTerms(
    PaymentKind.SEND_TO_UNREGISTERED, "", payee_system="vouchers", payee_is_number=True, reference_is_payee=True,
    code=TransferCode.VOUCHER, scored_as=int(PaymentKind.SEND_MONEY), waits=True,
)  # fmt: skip
VOUCHER_TO_CASH = _redemption(Signer.PAYEE)
VOUCHER_TO_ACCOUNT = _redemption(Signer.NOBODY)
