"""Describes a payment to a connector, for a send, a status query or a look-up."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.statuses import PaymentKind
from node.payments.kinds import BUSINESS_KEYS
from node.products.rails.destinations import Destination
from node.products.rails.schedule import LEASE_NS
from node.products.rails.states import Standing
from node.service.payments.view import LedgerView


def claim_of(view: LedgerView, standing: Standing, action: pb.Action.ValueType) -> pb.Claim:
    payment, progress = standing.payment, standing.progress
    claim = pb.Claim(
        payment_id=payment.payment_id.to_bytes(16, "big"),
        partner=payment.partner,
        action=action,
        lease_ms=LEASE_NS // 10**6,
        amount_minor=payment.amount_minor,
        currency=payment.currency,
        provider_reference=progress.provider_reference,
        send_time_ns=progress.send_time_ns,
        memo=progress.memo,
        payer_account=payment.payer_account,
        create_time_ns=standing.due_ns,  # Some partners refuse a request whose ID has an earlier day.
    )
    if payment.destination is None:
        claim.airtime.msisdn = payment.recipient
    else:
        claim.receipt = payment.receipt
        add_parties(claim, view, payment.kind, payment.payer_account, payment.destination)
    return claim


def add_parties(claim: pb.Claim, view: LedgerView, kind: int, payer_account: int, destination: Destination) -> None:
    fields = {int(PaymentKind.PAY_UTILITY): claim.bill, int(PaymentKind.SEND_TO_WALLET): claim.wallet}
    fields.get(kind, claim.bank).CopyFrom(pb.Destination(
        code=destination.code, account=destination.account, name=destination.name, note=destination.note,
        receive_minor=destination.receive_minor, receive_currency=destination.receive_currency,
    ))  # fmt: skip
    business = view.parties.handle_of(payer_account, *BUSINESS_KEYS)
    claim.sender.name, claim.sender.is_business = view.parties.name_of(payer_account), bool(business)
    claim.sender.number = business or view.parties.handle_of(payer_account, "msisdn")
