"""The terms of the payment kinds that go through a partner."""

from __future__ import annotations

from dataclasses import replace

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, NOT_AGENTS, KindTerms, Signer

BUSINESS_KINDS = frozenset(map(int, (AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)))


def _outgoing(kind: PaymentKind) -> KindTerms:
    """These cannot be held for an analyst, because releasing a hold would charge the payer without sending anything."""
    return KindTerms(
        kind, "", reference_is_payee=True, has_outside_party=True, scored_as=int(kind), hands_over_at_once=True
    )


PAY_UTILITY = _outgoing(PaymentKind.PAY_UTILITY)
SEND_TO_WALLET = _outgoing(PaymentKind.SEND_TO_WALLET)
SEND_ABROAD = replace(SEND_TO_WALLET, priced_as=PaymentKind.REMITTANCE)
SEND_TO_BANK = _outgoing(PaymentKind.SEND_TO_BANK)
# It is not scored, because two members of staff have approved its only destination. The fraud lists still apply.
SETTLE_TO_BANK = replace(
    SEND_TO_BANK, kind=PaymentKind.SETTLE_TO_BANK, scored_as=0, payer_keys=BUSINESS_KEYS, payer_kinds=BUSINESS_KINDS,
    not_of_payer_kind=PaymentStatus.PAYER_IS_NO_MERCHANT,
)  # fmt: skip
# `only_in_batch` keeps it out of MakePayment. Only incoming.py builds its orders.
RECEIVE_FROM_PARTNER = KindTerms(
    PaymentKind.RECEIVE_FROM_PARTNER, "msisdn", payee_kinds=NOT_AGENTS, signer=Signer.NOBODY, is_priced=False,
    too_little=PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY, has_outside_party=True, only_in_batch=True,
)  # fmt: skip

TO_INSTITUTIONS = frozenset({PAY_UTILITY.kind, SEND_TO_WALLET.kind, SEND_TO_BANK.kind, SETTLE_TO_BANK.kind})
OUTGOING_KINDS = TO_INSTITUTIONS | {PaymentKind.BUY_AIRTIME}
