"""Describes payments that are already in the ledger: the outcome for a retry, and look-ups by ID or receipt."""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.payments.v1 import payments_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.records import Records, TransferFlag, asked_id
from node.ledger.statuses import PaymentKind, PaymentStatus, Status, TransferCode
from node.payments.kinds import BUSINESS_KEYS, KINDS, Agent, KindTerms, Signer, terms_of
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.plan import funding_id
from node.payments.receipts import ParsedReceipt
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments import protection, waits
from node.service.payments.extensions import ORIGINAL_FINDERS
from node.service.payments.history import id_of, original_of, reference_text, whole_reference
from node.service.payments.named_taxes import add_paid_taxes
from node.service.payments.order import Order
from node.service.payments.parties import outside_party
from node.service.payments.repeats import RECORDED_AS, REPEATED
from node.service.payments.stages.outcome import (
    Legs,
    add_details,
    add_question,
    add_receipt,
    add_stop_time,
    add_wait,
    judge_by_legs,
    model_name,
    refusal,
)
from node.service.payments.stops import PaymentStops
from node.service.payments.usage import LIMITS, add_limit
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

_ENDS = {
    0: payments_pb2.PAYMENT_END_UNSPECIFIED,
    layout.ACTIVE: payments_pb2.PAYMENT_END_WAITS,
    layout.POSTED: payments_pb2.PAYMENT_END_POSTED,
    layout.VOIDED: payments_pb2.PAYMENT_END_VOIDED,
    layout.EXPIRED: payments_pb2.PAYMENT_END_EXPIRED,
}

_SOMEBODY_WAS_PAID = {  # The kind of the payment that came first, or None if it ended a reservation.
    PaymentStatus.VOUCHER_ALREADY_REDEEMED: None,
    PaymentStatus.REQUEST_ALREADY_PAID: PaymentKind.PAY_REQUEST,
}
# The statuses that `outcome_in` corrects or adds details to. The feed builds other refusals without it.
EXPLAINED_STATUSES = frozenset({RECORDED_AS, PaymentStatus.PAYMENT_CHALLENGED, *_SOMEBODY_WAS_PAID, *LIMITS})
_WENT_BACK = frozenset({Status.PENDING_TRANSFER_ALREADY_VOIDED, Status.PENDING_TRANSFER_EXPIRED})
WITH_PAYEE_FEE = frozenset({PaymentKind.PAY_BILL, PaymentKind.PAY_TILL, PaymentKind.PAY_REQUEST})
_VOID = int(TransferFlag.VOID)


class StoredPayments:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._history = view.history
        self._parties = view.parties
        self._tariffs = view.tariffs
        self._stops = PaymentStops(view)
        self._view = view

    def known(self, orders: Iterable[Order]) -> set[int]:
        """Return the IDs of these orders that the ledger already has."""
        ids = [order.payment_id for order in orders]
        references = self._store.payment_references(ids)
        return {number for number, reference in zip(ids, references, strict=True) if reference}

    def outcome_of(self, order: Order) -> payments_pb2.Outcome | None:
        """Return the original outcome of the order's ID, a refusal if its details differ, or None for a new ID."""
        stored = self._store.lookup_payment(order.payment_id)
        if stored is None:
            return None
        if int(stored.record["content_hash"]) != order.content_hash:
            return refusal(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
        outcome = self.outcome_in(stored)
        outcome.duplicate = True
        add_details(outcome, order)
        has_overdraft = self._view.cached(SubAccounts).of(order.payer_account, AccountKind.DEBT)
        if (has_overdraft or order.promise.borrowing[0]) and not outcome.gsma_code:
            funding = self._store.lookup_transfer(funding_id(id_of(stored), 0))
            if funding is not None and funding.position == stored.position:
                outcome.borrowed_minor = int(funding.record["amount_minor"])
        self.explain_refusal(outcome, order)
        return outcome

    def explain_refusal(self, outcome: payments_pb2.Outcome, order: Order) -> None:
        """Add the earlier duplicate, the allowance during cooling-off, or the payer's current balance.

        An answer to a challenge has no PIN, so gets no balance.
        """
        has_shown_pin = order.terms.signer is Signer.PAYER and not order.signing.answer
        if outcome.status == REPEATED:
            self._view.repeats.add_earlier(outcome, order)
        elif outcome.status == protection.EXCEEDED:
            protection.add_allowance(self._view, outcome, order)
        elif outcome.status == protection.OVER_OWN_LIMIT:
            protection.add_own_limit(self._view, outcome, order)
        elif outcome.status == PaymentStatus.INSUFFICIENT_FUNDS and has_shown_pin:
            source = order.payee_account if order.terms.moves_to_payer else order.payer_account
            outcome.payer_has_minor = max(self._history.available_minor(source), 0)
            waits.add_waiting(self._store, source, outcome.waiting)

    def outcome_in(self, stored: StoredPayment) -> payments_pb2.Outcome:
        """Return the outcome that the payment's record and legs show."""
        record = stored.record
        terms = terms_of(int(record["kind"]), int(record["signer"]))
        payer_account, payee_account = int(record["payer_account"]), int(record["payee_account"])
        signer_account = payee_account if terms.signer else payer_account
        outcome = payments_pb2.Outcome(
            position=stored.position,
            timestamp_ns=stored.timestamp_ns,
            amount_minor=int(record["amount_minor"]),
            fee_minor=int(record["fee_minor"]),
            excise_minor=int(record["excise_minor"]),
            payee_name=reference_text(stored) if terms.reference_is_payee else self._parties.name_of(payee_account),
            decision=int(record["decision"]),
            score_ppm=int(record["score_ppm"]),
            model_version=model_name(int(record["model_version"])),
            pin_tries_left=max(0, PIN_TRIES_MAX - self._store.columns.item(signer_account, Column.PIN_TRIES)),
        )
        if len(stored.legs):
            if terms.agent is not Agent.NEITHER:  # A reversal's commission leg goes back to the operator.
                outcome.commission_minor = _sum_minor(stored.transfers, TransferCode.COMMISSION)
            outcome.payee_fee_minor = payee_fee_minor_in(stored.transfers, outcome.excise_minor, terms)
            add_paid_taxes(outcome, stored.transfers)
            if terms.ends_abroad:
                last = stored.transfers[-1]
                outcome.payee_amount_minor = int(last["amount_minor"])
                outcome.payee_currency = BY_NUMBER[int(last["ledger"])].letters
            if terms.has_outside_party and (outside := outside_party(self._store, stored)) is not None:
                outside.add_to(outcome)
        status = REPEATED if int(record["status"]) == RECORDED_AS else PaymentStatus(int(record["status"]))
        judge_by_legs(
            outcome, status, Legs(stored.legs, stored.transfers, self._history),
            slice(0, len(stored.legs)), terms, payer_account, signer_account,
        )  # fmt: skip
        self.correct_already_paid(outcome, id_of(stored))
        if question := int(record["question"]):
            add_question(outcome, question, [int(record[f"reason_{at}"]) for at in (1, 2, 3)])
        add_receipt(outcome, self._store.receipts, stored.offset, int(record["ledger"]))
        add_stop_time(outcome, int(record["stop_s"]))
        add_wait(outcome, waits.wait_s_of(stored.transfers))
        if outcome.gsma_code:
            add_limit(outcome, self._store.columns[payer_account], self._store.tiers, stored.timestamp_ns)
        return outcome

    def correct_already_paid(self, outcome: payments_pb2.Outcome, payment_id: int) -> None:
        """Correct an "already paid" status if the transfer that came first was refused, or returned the money."""
        stored = self._store.lookup_payment(payment_id) if outcome.status in _SOMEBODY_WAS_PAID else None
        if stored is None:
            return
        first = self._history.who_was_first(stored)
        if first is not None and not self._history.succeeded(first, _SOMEBODY_WAS_PAID[PaymentStatus(outcome.status)]):
            status = PaymentStatus.REFUSED_BY_LEDGER  # Both were refused, so it can be tried again.
        elif outcome.transfer_status in _WENT_BACK or (first is not None and int(first.record["flags"]) & _VOID):
            status = PaymentStatus.VOUCHER_EXPIRED
        else:
            return
        outcome.MergeFrom(refusal(status))

    def lookup(self, payment_id: int) -> payments_pb2.LookupPaymentResponse:
        stored = self._store.lookup_payment(payment_id)
        return payments_pb2.LookupPaymentResponse(found=False) if stored is None else self.described(stored)

    def parties_of(self, payment_id: bytes) -> tuple[int, int]:
        """Return the accounts of the payer and the payee, or zeros for an unknown payment."""
        stored = self._store.lookup_payment(int.from_bytes(payment_id, "big"))
        return (int(stored.record["payer_account"]), int(stored.record["payee_account"])) if stored else (0, 0)

    def lookup_receipt(self, place: ParsedReceipt, receipt: str) -> payments_pb2.LookupPaymentResponse:
        """Find the payment with this receipt among the candidates at `place`."""
        for stored in self._store.payments_at(place):
            found = self.described(stored)
            if found.outcome.receipt == receipt:
                return found
        return payments_pb2.LookupPaymentResponse(found=False)

    def described(self, stored: StoredPayment) -> payments_pb2.LookupPaymentResponse:
        record = stored.record
        payment_id = asked_id(record)
        kind, payer_account = int(record["kind"]), int(record["payer_account"])
        ledger = int(record["ledger"])  # A remittance is reversed in the payee's currency, which may have no tariff.
        terms, reference = KINDS.get(kind), whole_reference(self._store, stored)
        if (find_original := ORIGINAL_FINDERS.get(kind)) is not None:
            original = find_original(self._view, stored)
        else:
            is_about_another = terms is not None and terms.reference_is_payment
            original = original_of(self._store, reference.encode()) if is_about_another else b""
            reference = "" if original else reference
        to_number = terms is not None and terms.reference_is_payee
        payee_key = terms.payee_key if terms is not None else ""
        payment = payments_pb2.Payment(
            payment_id=payment_id.to_bytes(16, "big"),
            kind=kind if terms is not None else 0,  # type: ignore[arg-type]
            payer_msisdn=self._parties.handle_of(payer_account, "msisdn"),
            payer=self._parties.handle_of(payer_account, *terms.payer_keys) if terms is not None else "",
            payee=reference if to_number else self._parties.handle_of(int(record["payee_account"]), payee_key),
            amount_minor=int(record["amount_minor"]),
            currency=self._tariffs.currency_of(ledger) or (BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ""),
            reference="" if to_number else reference,
            original_payment_id=original,
        )
        if (outside := outside_party(self._store, stored)) is not None:
            payment.institution, payment.reference = outside.institution, outside.note
            payment.payer = (
                outside.number if outside.is_payer else self._parties.handle_of(payer_account, *BUSINESS_KEYS)
            )
        outcome = self.outcome_in(stored)
        payment.payee_currency = outcome.payee_currency
        return payments_pb2.LookupPaymentResponse(
            found=True, payment=payment, outcome=outcome, end=_ENDS[self._history.end(stored)],
            stop_left_ms=self._stops.left_ms(stored),
        )  # fmt: skip


def _sum_minor(transfers: Records, code: TransferCode) -> int:
    legs = zip(transfers["code"].tolist(), transfers["amount_minor"].tolist(), strict=True)
    return sum([amount_minor for of_leg, amount_minor in legs if of_leg == code])


def payee_fee_minor_in(transfers: Records, excise_minor: int, terms: KindTerms) -> int:
    """Return the payee's fee including its excise duty. The excise leg holds both parties' duty."""
    if terms.kind not in WITH_PAYEE_FEE:
        return 0
    excise_of_both = _sum_minor(transfers, TransferCode.EXCISE_DUTY)
    return _sum_minor(transfers, TransferCode.PAYEE_FEE) + excise_of_both - excise_minor
