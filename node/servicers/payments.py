"""Implements PaymentsService, through which the USSD edge and operators quote, make and look up payments."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.payments.v1 import payments_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import normalised
from node.installed import PRODUCTS
from node.ledger.columns import Column
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.payments.receipts import parse_receipt
from node.payments.tariffs import KIND_NAMES
from node.products.customers.rules.pins import is_too_easy
from node.products.vouchers import orders
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.status import block_mark, is_blocked, is_locked
from node.service.limits import PAYMENTS_IN_CALL_MAX, RECENT_PAYMENTS_MAX
from node.service.payments import manual_debits, pin_orders, waits
from node.service.payments.calls import Reply, response_of, unpacked
from node.service.payments.mini_statement import recent_payments
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.quotes import FirstQuotes, quote_of
from node.service.payments.stops import PaymentStops
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.auth import role_of
from node.service.rpc.codec import check_count, id_from_bytes, with_status
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, ServiceError
from node.service.rpc.guard import Guard, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.key_ring import KeyRing, KeySource
from node.servicers.self_service import SelfServiceServicer, check_names_one_payment

_OF_COMMAND = {
    CommandStatus.LANGUAGE_MALFORMED: PaymentStatus.LANGUAGE_MALFORMED,
    CommandStatus.ACCOUNT_CLOSED: PaymentStatus.PAYER_CLOSED,
    CommandStatus.REQUEST_ID_MUST_NOT_BE_ZERO: PaymentStatus.PAYMENT_ID_MUST_NOT_BE_ZERO,
    CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST: PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT,
}


class PaymentsServicer(SelfServiceServicer, payments_pb2_grpc.PaymentsServiceServicer):
    def __init__(
        self,
        view: LedgerView,
        pipeline: PaymentPipeline,
        barrier: ReadBarrier,
        guard: Guard,
        admission: Admission,
        pin_key: KeySource | bytes,
    ) -> None:
        super().__init__(view, pipeline, barrier, guard, admission)
        self._key_ring = KeyRing(view.store, pin_key)
        self._stops = PaymentStops(view)
        self._first_quotes = FirstQuotes(view.time_ns)

    async def QuotePayment(self, request: pb.QuotePaymentRequest, context: Any) -> pb.QuotePaymentResponse:
        await self._barrier()
        return await self._quoted(request.payment, context)

    async def QuotePayments(self, request: pb.QuotePaymentsRequest, context: Any) -> pb.QuotePaymentsResponse:
        check_count("payments", len(request.payments), PAYMENTS_IN_CALL_MAX)
        await self._barrier()
        quotes = await asyncio.gather(*(self._quoted(one, context) for one in request.payments))
        return pb.QuotePaymentsResponse(quotes=quotes)

    async def _quoted(self, payment: pb.Payment, context: Any) -> pb.QuotePaymentResponse:
        await self._find_originals([payment])
        quote = quote_of(self._view, payment)
        lookups = self._view.name_lookups
        is_limited = quote.payee_name and role_of(context.auth_context()) == "edge"
        if is_limited and not lookups.needs_no_record(payment) and not await lookups.record(payment, self._admission):
            quote.payee_name, quote.is_name_withheld = "", True
        self._first_quotes.note(payment.payment_id, quote)
        return quote

    @leader_only
    async def MakePayment(self, request: pb.MakePaymentRequest, context: Any) -> pb.MakePaymentResponse:
        (result,) = map(unpacked, await self._pay_all([request]))
        if isinstance(result, ServiceError):
            raise result
        return pb.MakePaymentResponse(outcome=result)

    @leader_only
    async def MakePayments(self, request: pb.MakePaymentsRequest, context: Any) -> pb.MakePaymentsResponse:
        check_count("payments", len(request.payments), PAYMENTS_IN_CALL_MAX)
        return response_of(await self._pay_all(request.payments))

    async def _pay_all(self, requests: Sequence[pb.MakePaymentRequest]) -> list[Reply]:
        asked = [(request, request.payment) for request in requests]
        term = self._barrier.term
        await self._find_originals([payment for _, payment in asked])
        answers = await self._pipeline.answer_all(asked)
        # A refusal that is not in the log may come from a replaced leader, whose successor has made the payment.
        if unlogged := [at for at, one in enumerate(answers) if type(one) is pb.Outcome and not one.position]:
            try:
                await self._barrier.since(term)
            except NotAppliedError as error:
                for at in unlogged:
                    answers[at] = error
        self._guard.count_answers(answers)
        return answers

    async def _find_originals(self, payments: Sequence[pb.Payment]) -> None:
        """Fill in `original_payment_id` for payments that name their original by receipt or number, if it is found."""
        for payment in payments:
            if payment.original_receipt.strip() and not payment.original_payment_id:
                payment.original_payment_id = await self._id_of_receipt(payment.original_receipt)
            elif payment.original_number and not payment.original_payment_id:
                payment.original_payment_id = await asyncio.to_thread(
                    self._returns.numbered, payment.currency, payment.payer_msisdn, payment.original_number
                )

    async def ListProducts(self, request: pb.ListProductsRequest, context: Any) -> pb.ListProductsResponse:
        view, currency = self._view, request.currency
        offered = [name for name, one in PRODUCTS.items() if one.is_offered and one.is_offered(view, currency)]
        if self._limit_raise_h(currency):
            offered.append("own_limits")
        closed = [name for name, one in PRODUCTS.items() if one.is_closed and one.is_closed(view, currency)]
        if (tariff := view.tariffs.in_force(view.tariffs.ledger_of(currency), view.time_ns())) is not None:
            closed += (name for kind, name in KIND_NAMES.items() if kind not in tariff.tables)
        return pb.ListProductsResponse(products=offered, closed=closed)

    async def LookupPayment(self, request: pb.LookupPaymentRequest, context: Any) -> pb.LookupPaymentResponse:
        if bool(request.payment_id) == bool(request.receipt):
            raise InvalidRequestError("payment_id: give either payment_id or receipt, but not both")
        place = parse_receipt(request.receipt) if request.receipt else None
        is_edge = role_of(context.auth_context()) == "edge"
        if is_edge and request.receipt and not request.msisdn:
            raise InvalidRequestError(
                "msisdn: is required when an edge looks up a receipt, and must be the payer's or the payee's number"
            )
        if request.receipt and place is None:
            raise InvalidRequestError("receipt: must be ten letters and digits, of which the first three encode a date")
        payment_id = id_from_bytes(request.payment_id, "payment_id") if place is None else 0
        await self._barrier()
        if place is not None:
            receipt = request.receipt.strip().upper()
            found = await asyncio.to_thread(self._stored.lookup_receipt, place, receipt)
            if not found.found and role_of(context.auth_context()) == "operator":
                found = await asyncio.to_thread(manual_debits.lookup_receipt, self._view, place, receipt)
        else:
            found = self._stored.lookup(payment_id)
        if not found.found:
            return pb.LookupPaymentResponse(first_quote=self._first_quotes.of(request.payment_id))
        return self._for_phone(found, request.msisdn) if is_edge else found

    def _for_phone(self, found: pb.LookupPaymentResponse, msisdn: str) -> pb.LookupPaymentResponse:
        """Return only the details of a payment that this phone may see.

        Edges of release 0.1.0 send no phone number. They look up a payment by an ID that they generated, and get only
        its outcome.
        """
        if not msisdn:
            found.ClearField("payment")
            return found
        payment = found.payment
        currencies = {payment.currency, payment.payee_currency or payment.currency}
        # Normalise only once, because a national number means a different person in each country.
        phone = normalised(msisdn, payment.currency)
        own = {self._view.parties.customer(currency, phone) for currency in currencies}
        payer, payee = self._stored.parties_of(payment.payment_id)
        if payer not in own:
            if payee not in own or not payee:
                return pb.LookupPaymentResponse()
            for of_payer in ("payer_balance_minor", "payer_available_minor", "voucher_secret"):
                found.outcome.ClearField(of_payer)
        return found

    @leader_only
    async def StopPayment(self, request: pb.StopPaymentRequest, context: Any) -> pb.StopPaymentResponse:
        check_names_one_payment(request)
        await self._barrier()
        if request.payment_id:
            id_from_bytes(request.payment_id, "payment_id")
        elif request.receipt:
            request.payment_id = await self._id_of_receipt(request.receipt)
        return await self._stops.stop(request, self._admission)

    async def ListStoppable(self, request: pb.ListStoppableRequest, context: Any) -> pb.ListStoppableResponse:
        """List the payments that can still be stopped.

        No PIN is needed, as a stop is urgent and only refunds the payer.
        """
        await self._barrier()
        return pb.ListStoppableResponse(payments=self._stops.of_customer(request.currency, request.msisdn))

    async def ListReturnable(self, request: pb.ListReturnableRequest, context: Any) -> pb.ListReturnableResponse:
        """List the payments that can be reversed. No PIN is needed, because the phone has received an SMS for each."""
        await self._barrier()
        found = await asyncio.to_thread(
            self._returns.of_customer, request.currency, request.msisdn, request.as_of_ns,
            with_received=request.with_received,
        )  # fmt: skip
        return pb.ListReturnableResponse(payments=found)

    @leader_only
    async def CheckBalance(self, request: pb.CheckBalanceRequest, context: Any) -> pb.CheckBalanceResponse:
        request_id = id_from_bytes(request.request_id, "request_id")
        order = pin_orders.check_balance(self._view, request_id, request.msisdn, request.currency)
        if isinstance(order, PaymentStatus):
            await self._barrier()
            return with_status(pb.CheckBalanceResponse, order)
        outcome = await self._pipeline.decide(order, request.pin)
        response = pb.CheckBalanceResponse(
            status=outcome.status, status_name=outcome.status_name, pin_tries_left=outcome.pin_tries_left
        )
        if outcome.status == PaymentStatus.OK:
            response.as_of_position = await self._barrier()
            row = self._view.store.applied_row(order.payer_account)
            response.balance_minor = int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])
            response.available_minor = response.balance_minor - int(row[Column.DEBITS_PENDING])
            waits.add_waiting(self._view.store, order.payer_account, response.waiting)
            response.name = self._view.parties.name_of(order.payer_account)
            if count := min(request.recent_max, RECENT_PAYMENTS_MAX):
                recent = recent_payments(self._view, order.payer_account, count, with_reserved=request.with_reserved)
                response.recent.extend(recent)
            if request.with_vouchers:
                response.vouchers.extend(orders.waiting(self._view, order.payer_account))
        return response

    @leader_only
    async def ChangePin(self, request: pb.ChangePinRequest, context: Any) -> pb.OwnAccountResponse:
        account = self._view.parties.customer(request.currency, request.msisdn)
        id_from_bytes(request.request_id, "request_id")
        change = self._key_ring.command(partial(pin_orders.pin_change, request, account))
        problem = PaymentStatus.OK
        if is_too_easy(request.new_pin, CUSTOMER.read(self._view.store, account)):
            problem = PaymentStatus.NEW_PIN_TOO_EASY
        elif request.new_pin == request.pin:
            problem = PaymentStatus.NEW_PIN_IS_THE_OLD_ONE
        return await self._own_account(request, change, problem)

    @leader_only
    async def BlockAccount(self, request: pb.BlockAccountRequest, context: Any) -> pb.OwnAccountResponse:
        command = raft_pb2.Command(block_account=raft_pb2.BlockAccount())
        response = await self._own_account(request, command, PaymentStatus.OK)
        # If a thief's guesses have locked the account, no PIN is compared. The owner must still be able to block it.
        store, account = self._view.store, command.block_account.account_number
        is_refused = response.status in (PaymentStatus.PIN_LOCKED, PaymentStatus.PIN_WRONG_AND_NOW_LOCKED)
        if is_refused and is_locked(store, account) and not is_blocked(store, account):
            await self._admission.submit(commands=[block_mark(store, account)])
        response.is_locked = is_locked(store, account)
        return response

    async def _own_account(
        self,
        request: pb.ChangePinRequest | pb.BlockAccountRequest,
        command: raft_pb2.Command,
        problem: PaymentStatus,
    ) -> pb.OwnAccountResponse:
        request_id = id_from_bytes(request.request_id, "request_id")
        command.request_id = request.request_id
        order = pin_orders.change(self._view, request_id, request.msisdn, request.currency, command, problem)
        if isinstance(order, PaymentStatus):
            await self._barrier()
            return with_status(pb.OwnAccountResponse, order)
        caller = _other_phone(request) if isinstance(request, pb.BlockAccountRequest) else ""
        if caller:
            order = pin_orders.from_other_phone(self._view, order, caller)
        outcome = await self._pipeline.decide(order, request.pin)
        status, tries_left = PaymentStatus(outcome.status), outcome.pin_tries_left
        if caller and status is PaymentStatus.PIN_WRONG:
            if warnings := pin_orders.warnings_to_owner(self._view, order):
                await self._admission.submit(commands=warnings)
            tries_left = pin_orders.callers_tries_left(self._view, order.ledger, caller)
            status = status if tries_left else PaymentStatus.PIN_LOCKED
        return with_status(pb.OwnAccountResponse, status, pin_tries_left=tries_left, position=outcome.position)

    @leader_only
    async def SetLanguage(self, request: pb.SetLanguageRequest, context: Any) -> pb.SetLanguageResponse:
        id_from_bytes(request.request_id, "request_id")
        account = self._view.parties.customer(request.currency, request.msisdn)
        if not account:
            await self._barrier()
            return with_status(pb.SetLanguageResponse, PaymentStatus.PAYER_NOT_FOUND)
        change = raft_pb2.SetLanguage(account_number=account, language=request.language)
        command = raft_pb2.Command(request_id=request.request_id, set_language=change)
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        status = _OF_COMMAND.get(CommandStatus(outcome.status), PaymentStatus.OK)
        return with_status(pb.SetLanguageResponse, status, position=outcome.position)

    async def GetLanguage(self, request: pb.GetLanguageRequest, context: Any) -> pb.GetLanguageResponse:
        # This call is frequent and involves no money, so it has no read barrier.
        return self._language(request)

    async def GetLanguages(self, request: pb.GetLanguagesRequest, context: Any) -> pb.GetLanguagesResponse:
        check_count("customers", len(request.customers), PAYMENTS_IN_CALL_MAX)
        return pb.GetLanguagesResponse(languages=[self._language(one) for one in request.customers])

    def _language(self, customer: pb.GetLanguageRequest) -> pb.GetLanguageResponse:
        account = self._view.parties.customer(customer.currency, customer.msisdn)
        return pb.GetLanguageResponse(language=self._view.parties.language_of(account))


def _other_phone(request: pb.BlockAccountRequest) -> str:
    """Return the calling phone's number, or "" if the call comes from the account's own phone."""
    caller, owner = (normalised(number, request.currency) for number in (request.from_msisdn, request.msisdn))
    return "" if caller == owner else caller or request.from_msisdn
