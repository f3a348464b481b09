"""Outcome: builds a payment's response after its entry is applied. stored.py builds the same from a stored record."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache

from kibubu.payments.v1 import payments_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.records import OutcomeFlag, Records
from node.ledger.statuses import PaymentKind, PaymentStatus, Status, TransferCode
from node.ledger.tiers import NS
from node.payments.challenges import ANSWER_S
from node.payments.kinds import KindTerms, Signer
from node.payments.limits import BY_TRANSFER_STATUS
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.receipts import Receipts
from node.payments.status_categories import gsma_error
from node.service.payments.history import PaymentHistory
from node.service.payments.named_taxes import add_taxes
from node.service.payments.order import Order
from node.service.payments.protection import warning_in
from node.service.payments.rules import StagedPayment
from node.service.rpc.admission import Applied
from node.service.rpc.codec import status_name

STATUS_NAMES = {status: status.name.lower() for status in PaymentStatus}
_OK, _CHAIN_FAILED, _NO_FUNDS = int(Status.OK), int(Status.LINKED_CHAIN_FAILED), int(Status.DEBITS_EXCEED_CREDITS)
_PAYER, _STATUS_OK, _STOPPABLE = Signer.PAYER, PaymentStatus.OK, PaymentStatus.MAY_STILL_BE_STOPPED
# Another transfer came first: the ID is taken, or the reservation has already ended.
_USED = frozenset({
    int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN),
    int(Status.PENDING_TRANSFER_ALREADY_POSTED), int(Status.PENDING_TRANSFER_ALREADY_VOIDED),
    int(Status.PENDING_TRANSFER_EXPIRED),
})  # fmt: skip
_OF_SHUT_ACCOUNT = {
    int(Status.DEBIT_ACCOUNT_FROZEN): PaymentStatus.PAYER_FROZEN,
    int(Status.DEBIT_ACCOUNT_CLOSED): PaymentStatus.PAYER_CLOSED,
    int(Status.CREDIT_ACCOUNT_FROZEN): PaymentStatus.PAYEE_FROZEN,
    int(Status.CREDIT_ACCOUNT_CLOSED): PaymentStatus.PAYEE_CLOSED,
}
_DUPLICATE = int(OutcomeFlag.DUPLICATE)


class Legs:
    """Transfers and the ledger's replies. The fields that most payments need are converted from NumPy once."""

    def __init__(self, replies: Records, transfers: Records, history: PaymentHistory) -> None:
        self.replies, self.transfers, self.history = replies, transfers, history
        self.statuses: list[int] = replies["status"].tolist()
        self.flags: list[int] = replies["flags"].tolist()
        self.debit_balances_minor: list[int] = replies["debit_balance_minor"].tolist()
        self.debit_available_minor: list[int] = replies["debit_available_minor"].tolist()


def refusal(status: PaymentStatus) -> payments_pb2.Outcome:
    outcome = payments_pb2.Outcome(status=status, status_name=STATUS_NAMES[status])
    outcome.gsma_category, outcome.gsma_code = gsma_error(status)
    return outcome


def outcome_of(payment: StagedPayment, applied: Applied, legs: Legs, receipts: Receipts) -> payments_pb2.Outcome:
    order, fee, risk, number = payment.order, payment.fee, payment.risk, payment.record_number
    outcome = payments_pb2.Outcome(
        position=applied.position,
        timestamp_ns=applied.timestamp_ns,
        amount_minor=order.amount_minor,
        fee_minor=fee.fee_minor,
        excise_minor=fee.excise_minor,
        payee_name=order.payee_name,
        decision=risk.decision,
        score_ppm=risk.score_ppm,
        model_version=model_name(risk.model_version),
        pin_tries_left=max(0, PIN_TRIES_MAX - applied.pin_tries[number]),
    )
    if fee.commission_minor or fee.payee_fee_minor:
        outcome.commission_minor, outcome.payee_fee_minor = fee.commission_minor, fee.payee_fee_minor
    if (fee.taxes or fee.payee_taxes) and payment.transfers:  # A retry reads the taxes from the legs.
        add_taxes(outcome, fee)
    judge_by_legs(outcome, payment.status, legs, payment.legs, order.terms, order.payer_account, order.signer_account)
    add_details(outcome, order)
    if payment.funding is not None and payment.transfers and not outcome.gsma_code:
        outcome.borrowed_minor = payment.funding.amount_minor
    if order.promise.outside is not None:
        order.promise.outside.add_to(outcome)
    add_question(outcome, risk.question, risk.reasons)
    if payment.status is _STOPPABLE:
        add_stop_time(outcome, payment.stop_s)
    if payment.wait_s:
        add_wait(outcome, payment.wait_s)
    add_receipt(outcome, receipts, applied.first_payment + number, order.ledger)
    return outcome


def add_question(outcome: payments_pb2.Outcome, question: int, reasons: Iterable[int]) -> None:
    """Add the step-up challenge, if the payment still waits for the answer."""
    if question and outcome.status == PaymentStatus.PAYMENT_CHALLENGED:
        outcome.question = payments_pb2.Question.ValueType(question)
        outcome.warning = warning_in(reasons)
        outcome.answer_by_time_ns = outcome.timestamp_ns + ANSWER_S * NS


def add_receipt(outcome: payments_pb2.Outcome, receipts: Receipts, offset: int, ledger: int) -> None:
    """Add the receipt code. Refused payments and orders that move no money get none."""
    if outcome.amount_minor and not outcome.gsma_code and not outcome.duplicate:
        outcome.receipt = receipts.of(outcome.position, offset, outcome.timestamp_ns, ledger)


def add_details(outcome: payments_pb2.Outcome, order: Order) -> None:
    """Add the fields that only some kinds have. A refused payment gets only those that describe its request."""
    if order.shown_as:
        outcome.request_kind, outcome.payee_name = payments_pb2.PaymentKind.ValueType(order.shown_as), order.payee_name
    if order.posting.first_id:
        add_request_kind(outcome, order)
    waits_s, quote, secret = order.posting.waits_s, order.promise.quote, order.promise.voucher_secret
    if not (waits_s or quote or secret) or outcome.gsma_code:
        return
    outcome.voucher_secret = secret
    if waits_s:
        outcome.expire_time_ns = outcome.timestamp_ns + waits_s * NS
    if quote is not None:
        outcome.payee_amount_minor = quote.payee_amount_minor
        outcome.payee_currency = BY_NUMBER[quote.to_ledger].letters


def add_request_kind(answer: payments_pb2.Outcome | payments_pb2.QuotePaymentResponse, order: Order) -> None:
    if order.terms.kind in (PaymentKind.CASH_OUT, PaymentKind.SEND_MONEY, PaymentKind.REMITTANCE):
        answer.request_kind = payments_pb2.PaymentKind.ValueType(order.terms.kind)
    elif order.terms.kind == PaymentKind.PAY_REQUEST:
        answer.request_reference = order.whole_reference or order.reference.decode()


def add_stop_time(outcome: payments_pb2.Outcome, stop_s: int) -> None:
    if stop_s and not outcome.gsma_code:
        outcome.stop_until_ns = outcome.timestamp_ns + stop_s * NS


def add_wait(outcome: payments_pb2.Outcome, wait_s: int) -> None:
    """A recipient's wait starts when the money arrives, which is not known yet for a held payment."""
    if wait_s and not outcome.gsma_code and outcome.status != PaymentStatus.HELD_FOR_REVIEW:
        outcome.wait_until_ns = (outcome.stop_until_ns or outcome.timestamp_ns) + wait_s * NS


def judge_by_legs(
    outcome: payments_pb2.Outcome, status: PaymentStatus, legs: Legs, part: slice, terms: KindTerms, payer: int,
    signer: int,
) -> None:  # fmt: skip
    """Set the outcome's status and balance. The leader's `status` stands unless the ledger refused a leg."""
    if part.start < part.stop:
        outcome.duplicate = bool(legs.flags[part.start] & _DUPLICATE)
        broken = _broken(legs.statuses[part])
        if broken:
            status = _of_broken_leg(legs, part, broken, terms, payer)
            outcome.transfer_status, outcome.transfer_status_name = broken, status_name(broken)
        elif terms.signer is _PAYER and terms.is_priced and not outcome.commission_minor and not terms.ends_abroad:
            outcome.payer_balance_minor = legs.debit_balances_minor[part.stop - 1]
            outcome.payer_available_minor = legs.debit_available_minor[part.stop - 1]
        elif terms.signer is not Signer.NOBODY:
            _add_signer_balance(outcome, legs, part, signer)
            if terms.reference_is_payment and legs.transfers["code"][part.start] == TransferCode.REVERSAL_END:
                outcome.ended_receipt = legs.history.ended_receipt(legs.transfers[part.start])
    outcome.status, outcome.status_name = status, STATUS_NAMES[status]
    if status is not _STATUS_OK:
        outcome.gsma_category, outcome.gsma_code = gsma_error(status)


def _of_broken_leg(legs: Legs, part: slice, broken: int, terms: KindTerms, payer: int) -> PaymentStatus:
    if broken == _NO_FUNDS:
        return _lacking(legs, part, terms, payer)
    if broken in _OF_SHUT_ACCOUNT:  # An account was frozen or closed after validation.
        at = legs.statuses.index(broken, part.start)
        ((debit, _),) = legs.history.accounts(legs.transfers[at : at + 1])
        if debit == payer and legs.transfers["code"][at] == terms.code:  # Otherwise it is a third party's account.
            return _OF_SHUT_ACCOUNT[broken]
    return terms.id_is_used if broken in _USED else BY_TRANSFER_STATUS.get(broken, PaymentStatus.REFUSED_BY_LEDGER)


def _lacking(legs: Legs, part: slice, terms: KindTerms, payer: int) -> PaymentStatus:
    """Return the status for missing funds. The payer must not learn about another account's balance."""
    at = legs.statuses.index(_NO_FUNDS, part.start)
    leg, first = legs.transfers[at], legs.transfers[part.start]
    is_recovered = leg["code"] == TransferCode.REVERSAL and leg["ledger"] == first["ledger"]  # possibly from savings
    if is_recovered or legs.history.accounts(legs.transfers[at : at + 1])[0][0] == payer:
        return terms.too_little
    return PaymentStatus.RATE_MISSING if terms.ends_abroad else PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY


def _add_signer_balance(outcome: payments_pb2.Outcome, legs: Legs, part: slice, signer: int) -> None:
    """Add the balance of the account whose PIN was entered, after the last leg that touched it. Others stay private."""
    for at, sides in reversed([*enumerate(legs.history.accounts(legs.transfers[part]), part.start)]):
        if signer in sides:
            side = "debit" if signer == sides[0] else "credit"
            outcome.payer_balance_minor = int(legs.replies[f"{side}_balance_minor"][at])
            outcome.payer_available_minor = int(legs.replies[f"{side}_available_minor"][at])
            return
    if legs.transfers["code"][part.start] == TransferCode.REVERSAL_END:  # The money came only from savings.
        outcome.payer_balance_minor, outcome.payer_available_minor = legs.history.balances_at(signer, outcome.position)


def _broken(statuses: Sequence[int]) -> int:
    """Return the status of the refused leg, or 0. LINKED_CHAIN_FAILED is returned only if no leg has another cause."""
    if not any(statuses):  # The usual case.
        return _OK
    return next((status for status in statuses if status not in (_OK, _CHAIN_FAILED)), statuses[0])


@lru_cache(maxsize=64)
def model_name(version: int) -> str:
    return f"{version:08x}" if version else ""
