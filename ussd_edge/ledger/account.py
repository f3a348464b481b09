"""This module answers the menu's queries for an account's balance, lists and terms, and ends consents and requests."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2
from kibubu.standing_orders.v1.standing_orders_pb2 import ListStandingOrdersRequest, QuoteStandingOrderRequest

from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu import asks
from ussd_edge.menu.answers import Answer, ListItem, PastPayees, PastPayment
from ussd_edge.menu.journeys import OF_KIND, standing_order_payee
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.payment_texts import shown_reference
from ussd_edge.step_ids import StepIds

_KINDS = {int(one): one for one in Kind}  # Calling an enum is slow.


async def answer_account(reader: PhoneReader, ids: StepIds, ask: asks.AskOfAccount) -> Answer:
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskPastPayees(only):
            return Answer("ok", past_payees=_past_payees(await reader.habits(only or 0)))
        case asks.AskBalance():
            return await _balance(reader, ids, ask)
        case asks.AskIdentity(number):
            return Answer("ok", payable_as=_payable_as(await client.identify(number, currency)))
        case asks.AskReturnable():
            found = await client.returnable(msisdn, currency, with_received=True)
            return Answer("ok", waiting=tuple(map(_returnable, found)))
        case asks.AskPaymentRequests():
            newest_first = reversed((await client.waiting(msisdn, currency)).requests)
            return Answer("ok", waiting=tuple(map(_pay_request, newest_first)))
        case asks.AskDeclineRequest(request):
            declined = await client.decline_pay_request(b"", msisdn, number=request, currency=currency)
            return Answer(declined.status_name)
        case asks.AskTokens():
            return Answer("ok", purchases=await client.tokens(msisdn, currency))


async def answer_product(reader: PhoneReader, ask: asks.AskOfProduct) -> Answer:
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskStandingOrders():
            listed = await client.standing_orders(ListStandingOrdersRequest(msisdn=msisdn, currency=currency))
            for one in listed.orders:  # The list needs no PIN.
                one.terms.payee = standing_order_payee(one.terms.kind, one.terms.payee, currency)
            return Answer("ok", standing_orders=listed.orders)
        case asks.AskQuoteStandingOrder(terms):
            quote = await client.quote_standing_order(QuoteStandingOrderRequest(msisdn=msisdn, terms=terms))
            return Answer(quote.status_name, response=quote)
        case asks.AskConsents():
            return Answer("ok", consents=await client.phone_consents(msisdn, currency))
        case asks.AskEndConsent(number):
            return Answer((await client.end_consent(msisdn, currency, number)).status_name)
        case asks.AskSavingsTerms():
            return Answer("ok", savings_terms=await client.savings_terms(currency))
        case asks.AskOverdraftTerms():
            offered = await client.overdraft_terms(currency)
            return Answer("ok", overdraft_terms=offered if offered.due_days else None)


async def _balance(reader: PhoneReader, ids: StepIds, ask: asks.AskBalance) -> Answer:
    request = payments_pb2.CheckBalanceRequest(
        request_id=ids.of(ask.step, "balance"),
        msisdn=reader.msisdn,
        currency=reader.currency,
        pin=ask.pin,
        recent_max=ask.recent,
        with_reserved=True,
        with_vouchers=ask.with_vouchers,
    )
    found = await reader.client.check_balance(request)
    return Answer(
        found.status_name,
        balance_minor=found.balance_minor,
        available_minor=found.available_minor,
        tries_left=found.pin_tries_left,
        waiting_minor=found.waiting.amount_minor,
        wait_until_ns=found.waiting.until_time_ns,
        recent=found.recent,
        vouchers=found.vouchers,
    )


def _pay_request(one: payments_pb2.PayRequest) -> ListItem:
    reference = shown_reference(one)
    return ListItem(one.number, one.merchant_name, one.amount_minor, other_number=one.merchant, reference=reference)


def _returnable(one: payments_pb2.Returnable) -> ListItem:
    return ListItem(
        one.number, one.other_name, one.amount_minor, one.is_asked, one.pay_time_ns, one.other_number, one.receipt,
        one.expire_time_ns, is_received=one.is_received,
    )  # fmt: skip


def recent_payees(payees: Sequence[payments_pb2.PastPayment]) -> Answer:
    return Answer("ok", past_payees=PastPayees(tuple(map(_past_payment, payees))))


def _past_payees(found: payments_pb2.Habits) -> PastPayees:
    return PastPayees(
        payees=tuple(map(_past_payment, found.payees)),
        tills=tuple(map(_past_payment, found.tills)),
        billers=tuple(map(_past_payment, found.billers)),
        last=_past_payment(found.last) if int(found.last.kind) in OF_KIND else None,
    )


def _past_payment(past: payments_pb2.PastPayment) -> PastPayment:
    return PastPayment(Order(_KINDS[past.kind], past.payee, past.amount_minor, past.reference), past.payee_name)


def _payable_as(found: payments_pb2.NumberIdentity) -> tuple[tuple[Kind, str], ...]:
    numbers = {Kind.PAY_TILL: found.till, Kind.PAY_BILL: found.paybill, Kind.CASH_OUT: found.agent}
    if found.has_account and not any(numbers.values()):
        numbers[Kind.SEND_MONEY] = found.msisdn
    return tuple((kind, number) for kind, number in numbers.items() if number)
