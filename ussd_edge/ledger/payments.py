"""This module answers the menu's queries that quote, make and stop payments."""

from __future__ import annotations

import base64
from collections.abc import Awaitable

from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from kibubu_client.taxes import taxes_of
from kibubu_shared.process.payment_tracing import ERROR, TRACER
from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu import answers, asks
from ussd_edge.menu.answers import PROCESSING, SESSION_LOST, STOPPABLE, UNKNOWN, Answer, ListItem, Loan
from ussd_edge.menu.orders import OUTGOING, Kind, Order
from ussd_edge.session_memory import ShownQuote, ShownScreens
from ussd_edge.step_ids import StepIds, purpose_of

RECEIPT_CHARACTERS = 10
_PaymentKind = payments_pb2.PaymentKind.ValueType
_ENDED = {payments_pb2.PAYMENT_END_POSTED: "ok", payments_pb2.PAYMENT_END_VOIDED: answers.WAS_STOPPED}
_DELIVERY_ENDED = {
    payments_pb2.PAYMENT_END_POSTED: "ok",
    payments_pb2.PAYMENT_END_VOIDED: answers.NOT_DELIVERED,
    payments_pb2.PAYMENT_END_EXPIRED: answers.NOT_DELIVERED,
}
# The ledger would make an outgoing payment without any quote, and so to a name that the customer may not have seen.
# With this invalid quote it returns the payment's first outcome, or refuses it.
_LOST_QUOTE = b"lost"


def _answer_of_shown(shown_quote: ShownQuote) -> Answer:
    return Answer(
        "ok", shown_quote.name, shown_quote.fee_minor, gets_minor=shown_quote.gets_minor, currency=shown_quote.currency,
        rate=shown_quote.rate, until_ns=shown_quote.until_ns, hides_name=shown_quote.hides_name,
        payee_number=shown_quote.number, institution_name=shown_quote.institution_name, taxes=shown_quote.taxes,
    )  # fmt: skip


def _quoted(quote: payments_pb2.QuotePaymentResponse) -> Answer:
    answer = Answer(quote.status_name, quote.payee_name, quote.fee_minor)
    answer.amount_minor, answer.payee_account = quote.amount_minor, quote.payee_account
    if answer.status != "ok":
        answer.limit_minor, answer.left_minor = quote.payer_limit_minor, quote.payer_left_today_minor
    answer.asked_name, answer.hides_name = quote.asked_name, quote.is_name_withheld
    answer.payee_number = quote.asked_number if answer.asked_name else quote.payee_number
    answer.taxes = taxes_of(quote.taxes)
    if quote.HasField("earlier"):
        answer.earlier_ns = quote.earlier.pay_time_ns
    answer.request_kind, answer.request_reference = quote.request_kind, quote.request_reference
    if requester_number := quote.requester_number:
        answer.requester_name, answer.requester_number = quote.requester_name, requester_number
    if borrow_minor := quote.borrow_minor:
        answer.borrow_minor, answer.borrow_fee_minor = borrow_minor, quote.borrow_fee_minor
        answer.borrow_daily_fee_minor = quote.borrow_daily_fee_minor
        answer.loan = _loan(quote) if quote.borrow_terms_number else None
    return answer


def _loan(quote: payments_pb2.QuotePaymentResponse) -> Loan:
    return Loan(quote.borrow_lender_name, quote.borrow_due_time_ns, quote.borrow_cap_minor, quote.borrow_terms_number)


def _answer_of(outcome: payments_pb2.Outcome, shown_quote: ShownQuote | None) -> Answer:
    """Convert an outcome to an answer.

    The name comes from the stored quote, if there is one, because for an earlier payment the node returns only the
    recipient's number.
    """
    answer = Answer(outcome.status_name, shown_quote.name if shown_quote else outcome.payee_name, outcome.fee_minor)
    answer.amount_minor, answer.taxes = outcome.amount_minor, taxes_of(outcome.taxes)
    answer.balance_minor, answer.hides_balance = outcome.payer_available_minor, outcome.balance_is_withheld
    answer.receipt, answer.time_ns = outcome.ended_receipt or outcome.receipt, outcome.timestamp_ns
    answer.secret, answer.institution_name = outcome.voucher_secret, outcome.institution_name
    answer.gets_minor, answer.currency = outcome.payee_amount_minor, outcome.payee_currency
    if stop_until_ns := outcome.stop_until_ns:
        answer.stop_s = answer.left_s = max(stop_until_ns - answer.time_ns, 0) // 1_000_000_000
    answer.until_ns, answer.wait_until_ns = outcome.allowance_until_ns or outcome.expire_time_ns, outcome.wait_until_ns
    answer.commission_minor, answer.borrow_minor = outcome.commission_minor, outcome.borrowed_minor
    answer.request_kind, answer.request_reference = outcome.request_kind, outcome.request_reference
    if answer.status != "ok":
        answer.tries_left, answer.question, answer.warning = outcome.pin_tries_left, outcome.question, outcome.warning
        answer.limit_minor, answer.left_minor = outcome.payer_limit_minor, outcome.payer_left_today_minor
        answer.has_minor = outcome.payer_has_minor if outcome.HasField("payer_has_minor") else None
        answer.wait_until_ns = answer.wait_until_ns or outcome.waiting.until_time_ns
        answer.waiting_minor = outcome.waiting.amount_minor
    return answer


class PaymentAnswers:
    def __init__(self, reader: PhoneReader, ids: StepIds, shown: ShownScreens) -> None:
        self._client, self._msisdn, self._currency = reader.client, reader.msisdn, reader.currency
        self._reader, self._ids, self._shown = reader, ids, shown

    def answer(self, ask: asks.AskOfPayment) -> Awaitable[Answer]:
        if isinstance(ask, asks.AskQuote):
            return self._quote(ask)
        if isinstance(ask, asks.AskPay):
            return self._pay(ask, pin=ask.pin)
        if isinstance(ask, asks.AskAnswerChallenge):
            return self._pay(ask, answer=ask.answer)
        return self._first_quote(ask) if isinstance(ask, asks.AskFirstQuote) else self._stop(ask)

    async def _first_quote(self, ask: asks.AskFirstQuote) -> Answer:
        found = await self._client.lookup_payment(self._ids.of_quote(ask.order, ask.screen), self._msisdn)
        return _quoted(found.first_quote) if found.HasField("first_quote") else Answer(answers.NOT_MADE)

    def _filled(self, payment: payments_pb2.Payment, order: Order) -> payments_pb2.Payment:
        """Fill in the payment in place, because protobuf serialises a message to copy it into another."""
        payment.kind, payment.payee, payment.amount_minor = _PaymentKind(order.kind), order.payee, order.amount_minor
        payment.payer_msisdn, payment.currency = self._msisdn, self._currency
        if order.reference or order.request or order.to_currency or order.institution:
            payment.reference, payment.pay_request_number = order.reference, order.request
            payment.payee_currency, payment.institution = order.to_currency, order.institution
        if not order.original:
            return payment
        if len(order.original) == RECEIPT_CHARACTERS:
            payment.original_receipt = order.original
        elif len(order.original) < RECEIPT_CHARACTERS:
            payment.original_number = int(order.original)
        return payment

    async def _quote(self, ask: asks.AskQuote) -> Answer:
        order, needs_quote = ask.order, ask.order.needs_quote
        payment = self._filled(payments_pb2.Payment(), order)
        if not needs_quote and (quote := await self._reader.quote(payment)) is not None:
            return _quoted(quote)
        what = purpose_of(order)
        shown_quote = await self._shown.quote(ask.screen, what) if needs_quote else None
        if shown_quote is not None:
            return _answer_of_shown(shown_quote)
        payment.payment_id, is_outgoing = self._ids.of_quote(order, ask.screen), order.kind in OUTGOING
        quote = await (self._client.quote_outgoing if is_outgoing else self._client.quote)(payment)
        if needs_quote and quote.status_name == "ok":
            shown_quote = ShownQuote(
                what, base64.b64encode(quote.quote).decode(), quote.payee_name, quote.fee_minor,
                quote.payee_amount_minor, quote.payee_currency, quote.rate, quote.expire_time_ns,
                quote.is_name_withheld, quote.payee_number if is_outgoing else "", quote.institution_name,
                taxes_of(quote.taxes),
            )  # fmt: skip
            return replace(
                _answer_of_shown(await self._shown.keep(ask.screen, shown_quote)), earlier_ns=quote.earlier.pay_time_ns
            )
        return _quoted(quote)

    async def _pay(self, ask: asks.AskPay | asks.AskAnswerChallenge, *, pin: str = "", answer: str = "") -> Answer:
        order, step, offer = ask.order, ask.step, ask.offer
        request = payments_pb2.MakePaymentRequest(pin=pin)
        if order.secret or answer:  # Setting a field costs the same even if its value is empty.
            request.secret, request.answer = order.secret, answer
        payment = self._filled(request.payment, order)
        payment.payment_id = self._ids.of_payment(order, step)
        payment.question_max = payments_pb2.QUESTION_ID_DIGITS
        if order.kind is Kind.PAY_BILL:
            payment.save_biller = True
        shown_quote = await self._shown.quote(ask.screen, purpose_of(order)) if order.needs_quote else None
        if shown_quote is not None:
            payment.quote = shown_quote.sealed_quote
        if offer is not None:  # without an offer, the confirmation of a duplicate could not be remembered
            payment.refuse_repeat = True
            if offer.earlier_ns:
                payment.again, payment.as_of_ns = True, offer.earlier_ns
            if offer.fee_minor is not None and not order.to_currency:
                payment.quoted_fee_minor, payment.quoted_payee_account = offer.fee_minor, offer.payee_account
            if offer.borrow_minor:
                payment.borrow_max_minor, payment.borrow_fee_max_minor = offer.borrow_minor, offer.borrow_fee_minor
                payment.borrow_terms_number, payment.borrow_daily_fee_max_minor = offer.borrow_terms or (0, 0)
        if order.kind in OUTGOING and shown_quote is not None:
            payment.quoted_fee_minor = shown_quote.fee_minor
            payment.payee = order.payee or shown_quote.number  # a settlement goes only to the account that was shown
        elif order.kind in OUTGOING:
            payment.quote = _LOST_QUOTE
        outcome = await self._outcome(request)
        self._client.screen_reads.note_position(outcome.position)
        if outcome.duplicate and self._ids.is_of_another_session(outcome):
            request.payment.payment_id = self._ids.of_payment_fallback(order, step)
            # Without a confirmation screen of its own, the session may only be late copies of the other one's requests.
            if not request.payment.payment_id or (offer is None and self._ids.is_recent(outcome)):
                return Answer(SESSION_LOST)
            outcome = await self._outcome(request)
        self._reader.decided_ns = max(self._reader.decided_ns, outcome.timestamp_ns)
        if (
            outcome.duplicate
            and isinstance(ask, asks.AskPay)
            and ask.is_newest
            and await self._is_doubtful(outcome, order)
        ):
            return Answer(SESSION_LOST)
        if outcome.stop_until_ns and outcome.duplicate:
            # a retry returns the first outcome, not the current state
            return await self._look_up_payment(request.payment.payment_id)
        if order.kind is Kind.SETTLE_TO_BANK and outcome.status_name == "payee_not_found":
            return Answer("quote_has_expired")  # the registered account has changed since it was shown
        return _answer_of(outcome, shown_quote)

    async def _is_doubtful(self, outcome: payments_pb2.Outcome, order: Order) -> bool:
        """Return whether a result that the ledger already had may belong to another session with this number."""
        if self._ids.may_be_of_another_session(outcome) or self._ids.may_be_of_unseen_dial(outcome, order):
            return True
        # The refusal may be an earlier session's, while this one has paid under an ID that was lost with its record.
        if self._ids.is_start_known or not outcome.status or outcome.stop_until_ns:
            return False
        return await self._reader.last_pay_ms() > outcome.timestamp_ns // 1_000_000

    async def _outcome(self, request: payments_pb2.MakePaymentRequest) -> payments_pb2.Outcome:
        """Return the payment's outcome.

        If the step's quote was lost or replaced, the node sees a different request under the same ID. The node's first
        decision then stands, and without one the outcome is unknown.
        """
        outcome = await (self._pay_with_trail(request) if TRACER.is_on else self._client.pay(request))
        if outcome.status_name != "payment_id_used_for_another_payment":
            return outcome
        if not request.payment.payee_currency and int(request.payment.kind) not in OUTGOING:
            return outcome
        found = await self._client.lookup_payment(request.payment.payment_id, self._msisdn)
        if not found.found:
            return payments_pb2.Outcome(status_name=UNKNOWN)
        found.outcome.duplicate = True
        return found.outcome

    async def _pay_with_trail(self, request: payments_pb2.MakePaymentRequest) -> payments_pb2.Outcome:
        step = TRACER.begin(request.payment.payment_id)
        request.parent_span_id = step.span_id
        try:
            outcome = await self._client.pay(request)
        except BaseException as error:
            TRACER.end("pay", step, {ERROR: type(error).__name__})
            raise
        TRACER.end("pay", step, {"status": outcome.status_name, "duplicate": outcome.duplicate})
        return outcome

    async def _payment_id(self, order: Order, step: int) -> bytes:
        """Return the ID under which this step's payment was made."""
        payment_id, fallback_id = self._ids.of_payment(order, step), self._ids.of_payment_fallback(order, step)
        if fallback_id:
            found = await self._client.lookup_payment(payment_id, self._msisdn)
            if found.found and self._ids.is_of_another_session(found.outcome):
                return fallback_id
        return payment_id

    async def _look_up_payment(self, payment_id: bytes, unless_found: str = UNKNOWN) -> Answer:
        found = await self._client.lookup_payment(payment_id, self._msisdn)
        answer = _answer_of(found.outcome, None)
        if found.payment.kind == payments_pb2.PAYMENT_KIND_PAY_REQUEST:
            answer.request_reference = found.payment.reference
        if answer.status == PROCESSING:
            return replace(answer, status=_DELIVERY_ENDED.get(found.end, PROCESSING))
        if not found.found or answer.status != STOPPABLE:
            return answer if found.found else Answer(unless_found)
        return replace(answer, status=_ENDED.get(found.end, STOPPABLE), left_s=-(-found.stop_left_ms // 1_000))

    async def _stop(self, ask: asks.AskOfStop) -> Answer:
        if isinstance(ask, asks.AskPaymentState | asks.AskDroppedPayment):
            unless_found = answers.NOT_MADE if isinstance(ask, asks.AskDroppedPayment) else UNKNOWN
            return await self._look_up_payment(await self._payment_id(ask.order, ask.step), unless_found)
        if isinstance(ask, asks.AskStoppable):
            found = await self._client.stoppable(self._msisdn, self._currency)
            waiting = tuple(ListItem(one.number, one.payee_name, one.amount_minor) for one in found)
            return Answer("ok", waiting=waiting)
        request = payments_pb2.StopPaymentRequest(payer_msisdn=self._msisdn, currency=self._currency)
        if isinstance(ask, asks.AskStop):
            request.payment_id = await self._payment_id(ask.order, ask.step)
        else:
            request.number = ask.number
        stopped = await self._client.stop_payment(request)
        payment = stopped.payment
        return Answer(
            stopped.status_name,
            payment.payee_name,
            balance_minor=stopped.payer_available_minor,
            receipt=payment.receipt,
            amount_minor=payment.amount_minor,
        )
