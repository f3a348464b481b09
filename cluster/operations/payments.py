"""Implements the commands that pay, reverse, and issue or redeem float (once for each bank reference)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import Any

from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from kibubu.rails.v1 import rails_pb2, rails_pb2_grpc
from kibubu.review.v1 import review_pb2, review_pb2_grpc
from kibubu.staff.v1 import staff_pb2

from cluster.errors import CommandError, refused
from cluster.operations import proposals
from cluster.operations.accounts import handle_of
from cluster.output import Report, fields_of
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of, currency_of_ledger
from kibubu_client.errors import KibubuError
from kibubu_client.taxes import fee_text
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import id_of, new_id
from kibubu_shared.admin.money import money, parse_amount_minor
from kibubu_shared.admin.status_texts import StatusKind, refusal_text
from kibubu_shared.admin.vocabulary import PAYMENT_KINDS, AccountKind

_P = payments_pb2
_OUTGOING = (
    _P.PAYMENT_KIND_PAY_UTILITY, _P.PAYMENT_KIND_SEND_TO_WALLET, _P.PAYMENT_KIND_SEND_TO_BANK,
    _P.PAYMENT_KIND_SETTLE_TO_BANK,
)  # fmt: skip
_NOT_FOUND_OUTSIDE = "check --institution, the number, or for settle the registered bank account"
_WARNINGS = {
    _P.FRAUD_WARNING_SCAM: "warning: this may be a scam; ",
    _P.FRAUD_WARNING_REPORTED: "warning: this recipient was reported for fraud; ",
}
QUESTIONS = {
    _P.QUESTION_STRANGER: 'did a stranger, or "customer care", tell you to pay this? 1 yes, 2 no, 9 check it',
    _P.QUESTION_MONEY_BACK: "did somebody say that money came by mistake, and ask for it? 1 yes, 2 no, 9 check it",
    _P.QUESTION_RECEIVER_DIGITS: "the last three digits of the number that is paid, or 9 to have it checked",
    _P.QUESTION_RECENT_DIGITS: "the last three digits of a number paid long ago; 1 a stranger told me to, 9 check it",
    _P.QUESTION_ID_DIGITS: "the last three digits of the payer's ID; 1 a stranger told me to pay, 9 check it",
}


class RefusedError(KibubuError):
    """A node refused the request. The message gives the status, its meaning and its remedy."""

    def __init__(
        self, status: str, detail: str = "", kind: StatusKind = "PaymentStatus", *, moves_money: bool = False
    ) -> None:
        super().__init__(refusal_text(status, kind, detail, moves_money=moves_money))
        self.fields = {"status": status}


def payment_of(
    kind: str, payment_id: bytes, payer: str, payee: str, currency: str, amount_minor: int, reference: str,
    original: str, to: str,
) -> payments_pb2.Payment:  # fmt: skip
    """Build a payment from the command's arguments. Raises KibubuError or AccountNameError."""
    handle = handle_of(payer, currency)
    payment = _P.Payment(
        payment_id=payment_id, kind=_P.PaymentKind.Value(PAYMENT_KINDS[kind]), payee=payee, amount_minor=amount_minor,
        currency=currency, reference=reference, payee_currency=to,
    )  # fmt: skip
    if handle.key == "msisdn":
        payment.payer_msisdn = handle.value
    else:
        payment.payer = handle.value
    if len(original) == 32:
        payment.original_payment_id = _id_of(original, "--original")
    elif original:
        payment.original_receipt = original
    return payment


def _id_of(text: str, name: str) -> bytes:
    try:
        return id_of(text)
    except ValueError as error:
        raise KibubuError(f"{name}: {error}") from error


def quote(caller: Caller, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse:
    """Return a payment's quote. Raises KibubuError if the payment would be refused."""
    if payment.kind in _OUTGOING:
        outgoing = rails_pb2.QuoteOutgoingPaymentRequest(payment=payment)
        answer = caller.leader(lambda c: rails_pb2_grpc.DestinationsServiceStub(c).QuoteOutgoingPayment, outgoing).quote
        if answer.status_name == "payee_not_found":
            raise RefusedError(answer.status_name, _NOT_FOUND_OUTSIDE)
    else:
        request = _P.QuotePaymentRequest(payment=payment)
        answer = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).QuotePayment, request)
    if answer.gsma_code:
        raise RefusedError(answer.status_name)
    return answer


def quote_for_retry(caller: Caller, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse | None:
    """Return the quote for a retried payment, or None if the quote is refused but this ID was already decided.

    The first attempt may itself have used up the limit or the voucher.
    """
    try:
        return quote(caller, payment)
    except RefusedError:
        if _looked_up(caller, payment_id=payment.payment_id).found:
            return None
        raise


def quote_line(answer: payments_pb2.QuotePaymentResponse, payment: payments_pb2.Payment) -> str:
    amount_minor = answer.amount_minor or payment.amount_minor
    text = currency_of(payment.currency).plain
    parts = [f"{money(payment.currency, amount_minor)} to {answer.payee_name or payment.payee}"]
    if not amount_minor and payment.kind == payments_pb2.PAYMENT_KIND_REDEEM_VOUCHER:
        parts = [f"the voucher's amount to {answer.payee_name}"]
    if answer.institution_name:
        parts[0] += f" ({answer.institution_name} {answer.payee_number})"
    if reference := answer.request_reference or payment.reference:
        parts[0] += f" for {reference}"
    parts.append(f"fee {fee_text(answer.fee_minor, answer.taxes, currency_of(payment.currency))}")
    if answer.payee_fee_minor:
        fee = fee_text(answer.payee_fee_minor, answer.payee_taxes, currency_of(payment.currency))
        parts.append(f"the business pays a fee of {fee} out of the amount")
    if answer.stop_s:
        parts.append(f"may be stopped for {answer.stop_s} s")
    if answer.commission_minor:
        parts.append(f"commission {text(answer.commission_minor)}")
    if answer.payee_currency and (answer.payee_currency, answer.payee_amount_minor) != (payment.currency, amount_minor):
        parts.append(f"arrives as {money(answer.payee_currency, answer.payee_amount_minor)}")
    if answer.HasField("earlier"):
        parts.append(_earlier_text(answer.earlier, payment.currency))
    return ", ".join(parts)


def loan_text(quote: payments_pb2.QuotePaymentResponse, currency: str) -> str:
    text = currency_of(currency).plain
    line = f"{money(currency, quote.borrow_minor)} for {text(quote.borrow_fee_minor)}"
    line += f" plus up to {text(quote.borrow_daily_fee_minor)} a day"
    if quote.borrow_terms_number:  # A node of release 0.3.0 quotes no more.
        due = clock_of(currency).date_of(quote.borrow_due_time_ns - 1)
        line += f" (at most {text(quote.borrow_cap_minor)} in all) from {quote.borrow_lender_name}, due {due}"
    return line


def _earlier_text(earlier: payments_pb2.EarlierPayment, currency: str) -> str:
    return f"the same was paid at {clock_of(currency).local(earlier.pay_time_ns):%H:%M}, receipt {earlier.receipt}"


def pay(
    caller: Caller, payment: payments_pb2.Payment, pin: str, secret: str, answer: str, ask: Callable[[str], str]
) -> Report:
    """Make a payment and report the result.

    `ask` puts a step-up challenge to the payer. Raises KibubuError if refused.
    """
    request = _P.MakePaymentRequest(payment=payment, pin=pin, secret=secret, answer=answer)
    request.payment.question_max = _P.QUESTION_ID_DIGITS
    outcome = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).MakePayment, request).outcome
    if outcome.question:
        question = QUESTIONS.get(outcome.question, "9 = have it checked")
        request.answer = ask(_WARNINGS.get(outcome.warning, "") + question)
        outcome = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).MakePayment, request).outcome
    if payment.kind == _P.PAYMENT_KIND_REMITTANCE and outcome.status_name == "payment_id_used_for_another_payment":
        outcome = _first_remittance(caller, payment) or outcome
    if outcome.gsma_code:
        why = outcome.transfer_status_name
        if outcome.HasField("earlier"):
            why = f"{_earlier_text(outcome.earlier, payment.currency)}; --again, without --id, pays once more"
        raise RefusedError(outcome.status_name, why, moves_money=True)
    text = currency_of(payment.currency).plain
    fee = fee_text(outcome.fee_minor, outcome.taxes, currency_of(payment.currency))
    line = f"{outcome.status_name}: {money(payment.currency, outcome.amount_minor)}, fee {fee}"
    line += f"; available {text(outcome.payer_available_minor)}; receipt {outcome.receipt or '-'}"
    if outcome.borrowed_minor:
        line += f"; borrowed {text(outcome.borrowed_minor)}"
    if outcome.stop_until_ns:
        until = clock_of(payment.currency).local(outcome.stop_until_ns)
        line += f"; `kibubu stop-payment` takes it back until {until:%H:%M:%S}"
    if outcome.wait_until_ns:
        line += f"; the money waits until {clock_of(payment.currency).local(outcome.wait_until_ns):%Y-%m-%d %H:%M:%S}"
        line += ", and `kibubu stop-payment` cancels it" if payment.kind in _OUTGOING else ""
    elif outcome.status_name == "provider_has_not_answered" and payment.kind in _OUTGOING:
        line += f"; the money is reserved until the partner answers: `kibubu rails show {outcome.receipt}`"
    if outcome.voucher_secret:
        line += f"; secret {outcome.voucher_secret}"
    return Report(line, currency=payment.currency, **fields_of(outcome))


def _first_remittance(caller: Caller, payment: payments_pb2.Payment) -> payments_pb2.Outcome | None:
    """Return the outcome of the earlier remittance with this ID if its details match, and otherwise None.

    Each run of the command gets a new quote, so the ledger sees a retry as a different payment.
    """
    from kibubu_client.phones import normalised  # slow to import

    found = _looked_up(caller, payment_id=payment.payment_id)
    first, fields = found.payment, ("kind", "payer_msisdn", "amount_minor", "currency", "payee_currency")
    if any(getattr(first, name) != getattr(payment, name) for name in fields):
        return None
    found.outcome.duplicate = True
    return found.outcome if first.payee == normalised(payment.payee, payment.payee_currency) else None


def stop(caller: Caller, payer: str, named: str, currency: str) -> Report:
    """Cancel a waiting payment, identified by receipt or ID. Raises KibubuError if that is refused."""
    request = _P.StopPaymentRequest(payer_msisdn=payer, currency=currency)
    if len(named) == 32:
        request.payment_id = _id_of(named, "PAYMENT")
    else:
        request.receipt = named
    answer = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).StopPayment, request)
    if answer.gsma_code:
        raise RefusedError(answer.status_name)
    before = " before" if answer.duplicate else ""
    amount = f"{money(currency, answer.payment.amount_minor)} to {answer.payment.payee_name}"
    available = currency_of(currency).plain(answer.payer_available_minor)
    return Report(f"stopped{before}: {amount}; available {available}", currency=currency, **fields_of(answer))


def set_repeat_rule(caller: Caller, business: str, currency: str, minutes: int) -> Report:
    """Set a business's duplicate-payment window and report it. Raises KibubuError or AccountNameError."""
    handle = handle_of(business, currency)
    if handle.key not in ("till", "paybill", "agent"):
        raise KibubuError(f"BUSINESS: must be till:..., paybill:... or agent:..., is {business!r}")
    request = _P.SetRepeatRuleRequest(
        request_id=new_id(), business=handle.value, handle_key=handle.key, currency=currency, window_s=60 * minutes
    )
    answer = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).SetRepeatRule, request)
    if answer.status:
        raise RefusedError(answer.status_name, kind="CommandStatus")
    rule = f"the same payment within {minutes} min is refused" if minutes else "no rule"
    return Report(f"{business}: {rule}", business=business, currency=currency, window_s=request.window_s)


def check_id(caller: Caller, agent: str, customer: str, currency: str, id_number: str, pin: str) -> Report:
    """Check a customer's ID number as an agent. Raises KibubuError or AccountNameError."""
    handle = handle_of(agent, currency)
    if handle.key not in ("agent", "msisdn"):
        raise KibubuError(f"AGENT: must be agent:... or a phone number, is {agent!r}")
    request = _P.CheckIdentityRequest(
        request_id=new_id(), currency=currency, pin=pin, msisdn=customer, id_number=id_number
    )
    request.agent, request.agent_msisdn = (handle.value, "") if handle.key == "agent" else ("", handle.value)
    answer = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).CheckIdentity, request)
    if answer.status:
        raise RefusedError(answer.status_name)
    return Report("the ID matches; nothing is paid until the customer withdraws again", **fields_of(answer))


def own_limit(caller: Caller, customer: str, currency: str, limit_minor: int | None, pin: str) -> Report:
    """Report a customer's own limit, after changing it unless `limit_minor` is None. Raises KibubuError."""
    request = _P.ManageOwnLimitRequest(
        request_id=new_id(), msisdn=customer, currency=currency, pin=pin, limit_minor=limit_minor
    )
    answer = caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).ManageOwnLimit, request)
    if answer.status_name == "tariff_missing":
        raise KibubuError("own limits need a customer's wallet, and own_limit_raise_h in the `protection` document")
    if answer.status:
        raise RefusedError(answer.status_name)
    own = answer.limit
    line, later = (money(currency, one) if one else "no limit" for one in (own.limit_minor, own.next_limit_minor))
    if own.next_time_ns:
        line += f"; {later} after {clock_of(currency).local(own.next_time_ns):%Y-%m-%d %H:%M}"
    return Report(line, currency=currency, **fields_of(own))


def _waiting_reversals(caller: Caller) -> review_pb2.ListReversalsResponse:
    request = review_pb2.ListReversalsRequest(page_size=500)
    return caller.leader(lambda c: review_pb2_grpc.ReviewServiceStub(c).ListReversals, request)


def reversals(caller: Caller) -> Report:
    from rich.table import Column, Table
    from rich.text import Text

    answer = _waiting_reversals(caller)
    # Never truncated.
    reversal, original, amount = (Column(name, no_wrap=True) for name in ("reversal", "of", "amount"))
    table = Table(reversal, original, "from", "back to", amount, "asked by", "left", title_justify="left")
    receipts = {one: _looked_up(caller, payment_id=one).outcome.receipt for one in _ids_of(answer.reversals)}
    now_ns = datetime.now(UTC).timestamp() * 1e9
    for one in answer.reversals:
        table.add_row(
            receipts[one.payment_id], receipts[one.original_payment_id], Text(one.receiver.name), Text(one.payer.name),
            money(one.currency, one.amount_minor), one.maker or "the payer",
            f"{(one.expire_time_ns - now_ns) / 3.6e12:.1f} h",
        )  # fmt: skip
    notes = [f"{receipts[one.payment_id]}: {note}" for one in answer.reversals for note in _notes(one)]
    table.caption, table.caption_justify, table.caption_style = "\n".join(notes), "left", "bold"
    listed = [
        fields_of(one) | {"receipt": receipts[one.payment_id], "original_receipt": receipts[one.original_payment_id]}
        for one in answer.reversals
    ]
    return Report(table, reversals=listed)


def _notes(reversal: review_pb2.Reversal) -> Iterable[str]:
    if reversal.dispute_time_ns:
        disputed_at = clock_of(reversal.currency).local(reversal.dispute_time_ns)
        yield f'the receiver says "No, it is mine" ({disputed_at:%Y-%m-%d %H:%M})'
    payer_currency = reversal.payer.currency or reversal.currency
    if payer_currency != reversal.currency:
        yield f"the payer gets {money(payer_currency, reversal.payer_amount_minor)}"
    if reversal.fee_minor:
        yield f"the fee of {money(payer_currency, reversal.fee_minor)} goes back too"
    if reversal.sent_back_minor:
        receipts = ", ".join(reversal.sent_back_receipts)
        yield f"the receiver has already sent back {money(reversal.currency, reversal.sent_back_minor)} ({receipts})"
    if reversal.sent_back_is_unknown:
        yield "check the receiver's statement for money that was already sent back"
    for one in reversal.earlier:
        state = review_pb2.ReviewState.Name(one.state).removeprefix("REVIEW_STATE_").lower()
        approver = f" by {one.approver}" if one.approver else ""
        dispute = ', after the receiver said "No, it is mine"' if one.dispute_time_ns else ""
        amount = money(reversal.currency, one.amount_minor)
        yield f"earlier reversal {one.receipt} of {amount}: {state}{approver}{dispute}"


def _ids_of(reversals: Iterable[review_pb2.Reversal]) -> set[bytes]:
    return {payment_id for one in reversals for payment_id in (one.payment_id, one.original_payment_id)}


def _looked_up(caller: Caller, **named: Any) -> payments_pb2.LookupPaymentResponse:
    request = _P.LookupPaymentRequest(**named)
    return caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).LookupPayment, request)


def find_payment(caller: Caller, payment: str) -> payments_pb2.Payment:
    """Return the payment with this receipt or ID. Raises KibubuError if it does not exist."""
    if len(payment) == 32:
        found = _looked_up(caller, payment_id=_id_of(payment, "the payment's id"))
    else:
        found = _looked_up(caller, receipt=payment)
    if not found.found:
        raise KibubuError(f"no payment has the {'id' if len(payment) == 32 else 'receipt'} {payment}")
    return found.payment


def propose(caller: Caller, payment_id: bytes, original: str, amount: str, *, return_fee: bool) -> Report:
    """Propose a reversal. `amount` is in the receiver's currency; empty means everything not yet reversed."""
    payment = find_payment(caller, original)
    currency = payment.payee_currency or payment.currency
    amount_minor = parse_amount_minor(amount, currency_of(currency)) if amount else 0
    request = review_pb2.ProposeReversalRequest(
        payment_id=payment_id, original_payment_id=payment.payment_id, amount_minor=amount_minor, return_fee=return_fee
    )
    outcome = caller.leader(lambda c: review_pb2_grpc.ReviewServiceStub(c).ProposeReversal, request).outcome
    if outcome.gsma_code:
        raise RefusedError(outcome.status_name)
    reserved = money(currency, outcome.amount_minor)
    line = f"{reserved} are reserved; another person must approve or reject {outcome.receipt}"
    return Report(line, id=payment_id, currency=currency, **fields_of(outcome))


def decision_plan(caller: Caller, payment: str, *, release: bool) -> tuple[str, bytes]:
    """Return the confirmation text for deciding a reversal, and the ID of the reversal that it describes.

    Decide by that ID: another reversal of the same payment may be pending by the time the user answers.
    """
    payment_id = find_payment(caller, payment).payment_id
    waiting = [one for one in _waiting_reversals(caller).reversals if payment_id in _ids_of([one])]
    if len(waiting) != 1:
        verb = "approves" if release else "rejects"
        return f"This {verb} the reversal of {payment}, if exactly one is pending.", payment_id
    (one,) = waiting
    amount, receiver, payer = money(one.currency, one.amount_minor), one.receiver.name, one.payer.name
    plan = f"leaves {amount} with {receiver}; nothing goes back to"
    if release:
        plan = f"takes {amount} from {receiver} and gives it back to"
    return "; ".join([f"This {plan} {payer}", *_notes(one)]) + ".", one.payment_id


def decide(caller: Caller, payment_id: bytes, *, release: bool) -> Report:
    verdict = review_pb2.VERDICT_RELEASE if release else review_pb2.VERDICT_REFUSE
    answer = ask_leader(caller, review_pb2.DecideReversalRequest(payment_id=payment_id, verdict=verdict))
    if answer.status:
        raise RefusedError(answer.status_name, kind="Status")
    line = f"{'given back' if release else 'left with the receiver'}, position {answer.position}"
    return Report(line, given_back=release, **fields_of(answer))


def move_float(
    caller: Caller, transfer_id: bytes, debit: ledger_pb2.Account, credit: ledger_pb2.Account, amount_minor: int,
    reference: str,
) -> Report:  # fmt: skip
    is_issue = debit.kind == AccountKind.ISSUANCE
    if is_issue == (credit.kind == AccountKind.ISSUANCE) or debit.ledger != credit.ledger:
        raise CommandError("With --bank-reference, DEBIT or CREDIT must be the other account's issuance account.")
    if not reference.strip():
        raise CommandError("--bank-reference must not be empty.")
    request = staff_pb2.MoveFloatRequest(
        transfer_id=transfer_id, account_number=(credit if is_issue else debit).account_number,
        amount_minor=amount_minor if is_issue else -amount_minor, reference=reference,
    )  # fmt: skip
    answer = ask_leader(caller, request)
    amount, status = money(currency_of_ledger(debit.ledger).letters, amount_minor), answer.status_name
    if status == "waits_for_another_person":
        return proposals.pending_report(amount, answer.proposal_id)
    if status == "bank_reference_already_used":
        raise CommandError(f"The bank reference {reference} has already been used. No money moved.", status=status)
    if status == "bank_reference_is_pending":
        other = f"Proposal {answer.proposal_id}" if answer.proposal_id else "Another request"
        raise CommandError(f"{other} already has the bank reference {reference}. No money moved.", status=status)
    if status != "ok":
        raise refused(status, "Status", moves_money=True)
    return Report(f"{amount} {'issued' if is_issue else 'redeemed'} for the bank reference {reference}.", status=status)
