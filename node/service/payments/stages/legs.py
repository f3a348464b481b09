"""Stage 5, legs: what goes into the log for a payment: its linked transfers, its record, and commands beside them."""

from __future__ import annotations

import struct

from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.ledger.records import split_id
from node.ledger.statuses import Answer, PaymentStatus, PinVerdict, TransferCode
from node.payments.kinds import Agent
from node.payments.plan import HOLD_TIMEOUT_S, Leg, Parties, pack_chain, pack_legs
from node.payments.tariffs import Fee
from node.service.payments import challenges
from node.service.payments.order import OK, Order
from node.service.payments.parties import PaymentParties
from node.service.payments.repeats import RECORDED_AS, REPEATED
from node.service.payments.stages.clearance import Clearance
from node.service.payments.stages.risk import Risk

_PAYMENT = struct.Struct("<QQQQqqqQIHHHBBIIBBBBII20sIHBBI")  # the layout of records.PAYMENT
_HELD, _YES = PaymentStatus.HELD_FOR_REVIEW, Answer.YES

NOT_LOGGED = frozenset({
    PaymentStatus.KIND_UNKNOWN, PaymentStatus.AMOUNT_MUST_BE_POSITIVE, PaymentStatus.REFERENCE_MALFORMED,
    PaymentStatus.PAYER_IS_PAYEE, PaymentStatus.PIN_MALFORMED, PaymentStatus.PAYEE_IS_ABROAD,
})  # fmt: skip
"""Refusals that the same request meets again at any time. All others are logged, so an id has one outcome for ever."""


class Chain(Struct, frozen=True, gc=False):
    status: PaymentStatus  # the leader's part of the outcome; the ledger may still refuse a leg
    transfers: bytes = b""  # packed
    stop_s: int = 0  # so long its payer may stop it


def chain_of(parties: PaymentParties, clearance: Clearance, risk: Risk) -> Chain:
    order, price, status = clearance.order, clearance.price, clearance.refusal or risk.status
    if status is _HELD:  # an analyst decides, not the clock
        return Chain(status, _transfers(parties, order, price.fee, HOLD_TIMEOUT_S, waits=False))
    if status is not OK or not order.terms.moves_money:
        return Chain(status)
    transfers = _transfers(parties, order, price.fee, order.posting.waits_s, waits=price.stop_s > 0)
    status = PaymentStatus.MAY_STILL_BE_STOPPED if price.stop_s else order.posting.waits_as
    return Chain(status, transfers, price.stop_s)


def _transfers(parties: PaymentParties, order: Order, fee: Fee, hold_s: int, *, waits: bool) -> bytes:
    posting = order.posting
    fees = excise = commissions = agent = 0
    if fee.fee_minor or fee.payee_fee_minor:
        fees, excise = parties.operators(order.ledger)
    if fee.commission_minor:
        commissions = parties.system(order.ledger, "commissions")
        agent = order.payer_account if order.terms.agent is Agent.PAYER else order.payee_account
    if posting.legs:
        commission = Leg(commissions, agent, fee.commission_minor, TransferCode.COMMISSION, order.ledger)
        return pack_chain(order.payment_id, [*posting.legs, commission] if fee.commission_minor else posting.legs)
    accounts = Parties(order.payer_account, order.payee_account, fees, excise, order.ledger, commissions, agent)
    return pack_legs(
        order.payment_id, int(order.terms.code), order.amount_minor, fee, accounts, reference=order.reference,
        waits=waits, hold_s=hold_s, first_id=posting.first_id, more=posting.more_legs,
    )  # fmt: skip


def record_of(clearance: Clearance, risk: Risk, chain: Chain, part: slice) -> bytes:
    """`part`: where its legs lie among the round's transfers."""
    order, price = clearance.order, clearance.price
    id_lo, id_hi = split_id(order.payment_id)
    reason_1, reason_2, reason_3 = (*risk.reasons, 0, 0, 0)[:3]
    status = RECORDED_AS if chain.status is REPEATED else chain.status
    return _PAYMENT.pack(
        id_lo, id_hi, order.payer_account, order.payee_account, order.amount_minor, price.fee.fee_minor,
        price.fee.excise_minor, order.content_hash, part.start, order.terms.kind, part.stop - part.start, status,
        risk.decision, clearance.pin_verdict, risk.score_ppm, risk.model_version, reason_1, reason_2, reason_3,
        order.terms.signer, price.tariff_version, order.ledger, order.reference, risk.thresholds_version, chain.stop_s,
        risk.question or order.signing.question, order.signing.answer, risk.sight,
    )  # fmt: skip


def command_of(clearance: Clearance) -> raft_pb2.Command | None:
    signing = clearance.order.signing
    if signing.if_right is not None and clearance.pin_verdict is PinVerdict.RIGHT:
        return signing.if_right
    if signing.if_wrong is not None and clearance.refusal is PaymentStatus.PIN_WRONG:
        return signing.if_wrong
    return challenges.fraud_report(clearance.order) if signing.answer is _YES else None
