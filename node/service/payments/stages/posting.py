"""Posting: builds a micro-batch's part of the log entry, with each payment's linked transfers, record and commands."""

from __future__ import annotations

import struct
from collections.abc import Sequence

import numpy as np
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_PIN_LOCKED
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.history import Int64s
from node.ledger.records import PAYMENT, TRANSFER, split_id
from node.ledger.statuses import Answer, PaymentStatus, PinVerdict, TransferCode
from node.payments.fast_path import FIRST_TRANSFER
from node.payments.kinds import Agent
from node.payments.plan import HOLD_TIMEOUT_S, Leg, Parties, derived_id, pack_chain, pack_legs
from node.payments.tariffs import Fee
from node.protection import REPORTERS_MAX, REPORTERS_REASON
from node.service.accounts.customer_records import note_of_pin_change, notice_command
from node.service.fraud.rules import WHILE_COOLING
from node.service.payments import challenges, waits
from node.service.payments.extensions import AllMerchantNotes
from node.service.payments.order import OK, Order
from node.service.payments.parties import PaymentParties
from node.service.payments.repeats import RECORDED_AS, REPEATED
from node.service.payments.rules import StagedPayment
from node.storage.books.ledger_store import LedgerStore

_PAYMENT = struct.Struct("<QQQQqqqQIHHHBBIIBBBBII20sIHBBI")  # The layout of records.PAYMENT.
_HELD, _NOW_LOCKED, _YES = PaymentStatus.HELD_FOR_REVIEW, PaymentStatus.PIN_WRONG_AND_NOW_LOCKED, Answer.YES
_STOPPABLE = PaymentStatus.MAY_STILL_BE_STOPPED

NOT_LOGGED = frozenset({
    PaymentStatus.KIND_UNKNOWN, PaymentStatus.AMOUNT_MUST_BE_POSITIVE, PaymentStatus.REFERENCE_MALFORMED,
    PaymentStatus.PAYER_IS_PAYEE, PaymentStatus.PIN_MALFORMED, PaymentStatus.PAYEE_IS_ABROAD,
})  # fmt: skip
"""The same request would get these refusals at any time. All others are logged, so that an ID keeps its outcome."""


def build_legs(parties: PaymentParties, payment: StagedPayment) -> None:
    """Set the payment's status and its packed transfers, which are empty if it is refused or moves no money."""
    order, status, transfers = payment.order, payment.refusal or payment.risk.status, b""
    if status is _HELD:  # An analyst ends the hold, so it gets no stop window.
        transfers = _transfers(parties, order, payment.fee, max(HOLD_TIMEOUT_S, order.posting.waits_s), waits=False)
    elif status is OK and order.terms.moves_money:
        status = _STOPPABLE if payment.stop_s and order.posting.waits_as is not _HELD else order.posting.waits_as
        transfers = _transfers(parties, order, payment.fee, order.posting.waits_s, waits=status is not OK)
    elif order.promise.hides_amount:
        payment.order, payment.fee = replace(order, amount_minor=0), Fee(0, 0)
    payment.status, payment.transfers = status, transfers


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
    if taxes := fee.payee_taxes + fee.taxes:
        accounts = accounts._replace(taxes=[parties.system(order.ledger, tax.account) for tax in taxes])
    return pack_legs(
        order.payment_id, int(order.terms.code), order.amount_minor, fee, accounts, reference=order.reference,
        waits=waits, hold_s=hold_s, first_id=posting.first_id, more=posting.more_legs,
    )  # fmt: skip


def record_of(payment: StagedPayment) -> bytes:
    order, fee, risk, legs, status = payment.order, payment.fee, payment.risk, payment.legs, payment.status
    id_lo, id_hi = split_id(order.payment_id)
    reason_1, reason_2, reason_3 = (*risk.reasons, 0, 0, 0)[:3]
    if payment.is_cooling and payment.transfers:
        reason_2, reason_3 = WHILE_COOLING, reason_2
    if payment.reporters:
        reason_3 = REPORTERS_REASON + min(payment.reporters, REPORTERS_MAX)
    return _PAYMENT.pack(
        id_lo, id_hi, order.payer_account, order.payee_account, order.amount_minor, fee.fee_minor, fee.excise_minor,
        order.content_hash, legs.start, order.terms.kind, legs.stop - legs.start,
        RECORDED_AS if status is REPEATED else status, risk.decision, payment.pin_verdict, risk.score_ppm,
        risk.model_version, reason_1, reason_2, reason_3, order.terms.signer, payment.tariff_version, order.ledger,
        order.reference, risk.thresholds_version, payment.stop_s if status is _STOPPABLE else 0,
        risk.question or order.signing.question, order.signing.answer, risk.sight,
    )  # fmt: skip


class Proposal:
    """Collects the records, transfers and commands of one micro-batch, in the order of the payments' places."""

    def __init__(self, store: LedgerStore, merchant_notes: AllMerchantNotes) -> None:
        self._store, self._merchant_notes = store, merchant_notes
        self.records, self.transfers = bytearray(), bytearray()
        self.commands: list[raft_pb2.Command] = []

    def add(self, payment: StagedPayment) -> None:
        if payment.status in NOT_LOGGED:
            return
        if payment.funding is not None and payment.transfers:
            self.transfers += payment.funding.transfers
            self.commands += filter(None, [payment.funding.command])
        if packed := payment.transfers or b"":
            self.transfers += payment.order.posting.freed.transfers
        first = len(self.transfers) // TRANSFER.itemsize
        payment.record_number = len(self.records) // PAYMENT.itemsize
        payment.legs = slice(first, first + len(packed) // TRANSFER.itemsize)
        if payment.wait_s and payment.status is OK:
            packed = waits.with_reservation(self._store, packed, np.frombuffer(packed, TRANSFER))
        self.transfers += packed
        self.records += record_of(payment)
        self._add_commands(payment)

    def _add_commands(self, payment: StagedPayment) -> None:
        order, signing, commands = payment.order, payment.order.signing, self.commands
        if signing.if_right is not None and payment.pin_verdict is PinVerdict.RIGHT:
            commands.append(signing.if_right)
            if signing.if_right.HasField("set_pin_verifier"):
                commands.append(note_of_pin_change(self._store, order.payer_account))
        elif signing.if_wrong is not None and payment.refusal is PaymentStatus.PIN_WRONG:
            commands.append(signing.if_wrong)
        elif signing.answer is _YES:
            commands.append(challenges.fraud_report(order))
        if payment.refusal is _NOW_LOCKED:
            number = derived_id(order.payment_id, "pin-locked")
            commands.append(notice_command(number, ACCOUNT_CHANGE_PIN_LOCKED, order.signer_account, order.ledger))
        if signing.with_refusal is not None and payment.status is signing.refusal:
            commands += signing.with_refusal()
        if not payment.transfers:
            if signing.if_refused is not None:
                commands += filter(None, [signing.if_refused(payment.status)])
            return
        if order.posting.command is not None:
            commands.append(order.posting.command)
        if order.terms.payee_key == "paybill":
            commands += self._merchant_notes.of(order)

    def add_mixed(
        self, staged: Sequence[StagedPayment], places: Int64s, records: Int64s, legs: Int64s, firsts: Int64s
    ) -> Int64s:
        """Interleave staged payments with the fast-path rows at `places`. Return the record number of each row."""
        numbers, start = np.arange(len(places)), 0
        ends = np.searchsorted(places, [one.place for one in staged]).tolist() if staged else []
        for one, end in zip([*staged, None], [*ends, len(places)], strict=True):
            if start < end:
                numbers[start:end] += len(self.records) // PAYMENT.itemsize - start
                records[start:end, FIRST_TRANSFER] += len(self.transfers) // TRANSFER.itemsize - firsts[start]
                self.records += records[start:end].tobytes()
                self.transfers += legs[firsts[start] : firsts[end]].tobytes()
            if one is not None:
                self.add(one)
            start = end
        return numbers
