"""This module answers the menu's queries about standing orders, consents, savings and overdrafts."""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu import asks
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.journeys import standing_order_payee
from ussd_edge.step_ids import StepIds

_OVERDRAFT_ACTIONS = {
    None: overdraft_pb2.ACTION_UNSPECIFIED,
    True: overdraft_pb2.ACTION_OPT_IN,
    False: overdraft_pb2.ACTION_OPT_OUT,
}


async def answer_standing_order(reader: PhoneReader, ids: StepIds, ask: asks.AskOfStandingOrder) -> Answer:
    """A request's ID depends on the confirmation screen, so a PIN that is entered again creates no second order."""
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskStandingOrders():
            query = standing_orders_pb2.ListStandingOrdersRequest(msisdn=msisdn, currency=currency)
            listed = await client.standing_orders(query)
            for one in listed.orders:  # The list needs no PIN.
                one.terms.payee = standing_order_payee(one.terms.kind, one.terms.payee, currency)
            return Answer("ok", standing_orders=listed.orders)
        case asks.AskQuoteStandingOrder(terms):
            quote = standing_orders_pb2.QuoteStandingOrderRequest(msisdn=msisdn, terms=terms)
            response = await client.quote_standing_order(quote)
        case asks.AskCreateStandingOrder(terms, pin, screen, digest):
            what = f"standing order {digest} {terms.amount_minor} {terms.every_days} {terms.reference}"
            create = standing_orders_pb2.CreateStandingOrderRequest(
                request_id=ids.of(screen, what), msisdn=msisdn, terms=terms, pin=pin, quote_digest=digest
            )
            response = await client.create_standing_order(create)
        case asks.AskChangeStandingOrder(number, state, pin, screen, digest):
            change = standing_orders_pb2.ChangeStandingOrderRequest(
                request_id=ids.of(screen, f"standing order {number}"), msisdn=msisdn, currency=currency, number=number,
                state=state, pin=pin, quote_digest=digest,
            )  # fmt: skip
            response = await client.change_standing_order(change)
    orders = (response.order,) if response.HasField("order") else ()
    return Answer(response.status_name, tries_left=response.pin_tries_left, standing_orders=orders)


async def answer_product(reader: PhoneReader, ids: StepIds, ask: asks.AskOfProduct) -> Answer:
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskConsents():
            return Answer("ok", consents=await client.phone_consents(msisdn, currency))
        case asks.AskEndConsent(number):
            return Answer((await client.end_consent(msisdn, currency, number)).status_name)
        case asks.AskApproveConsent(number, pin, step):
            request = consents_pb2.ApproveConsentRequest(
                request_id=ids.of(step, f"consent {number}"), msisdn=msisdn, currency=currency, number=number, pin=pin
            )
            response = await client.approve_consent(request)
            return Answer(response.status_name, tries_left=response.pin_tries_left, secret=response.code)
        case asks.AskSavingsTerms():
            return Answer("ok", savings_terms=await client.savings_terms(currency))
        case asks.AskManageSavings():
            return await _manage_savings(reader, ids, ask)
        case asks.AskOverdraftTerms():
            terms = await client.overdraft_terms(currency)
            return Answer("ok", overdraft_terms=terms if terms.due_days else None)
        case asks.AskOverdraft():
            return await _manage_overdraft(reader, ids, ask)


async def _manage_savings(reader: PhoneReader, ids: StepIds, ask: asks.AskManageSavings) -> Answer:
    request = savings_pb2.ManageSavingsRequest(
        request_id=ids.of(ask.step, f"savings {ask.action} {ask.lock_days} {ask.target_minor}"), msisdn=reader.msisdn,
        currency=reader.currency, pin=ask.pin, lock_days=ask.lock_days,
        target_minor=ask.target_minor, action=savings_pb2.SavingsAction.Value(f"SAVINGS_ACTION_{ask.action}"),
    )  # fmt: skip
    response = await reader.client.manage_savings(request)
    savings = None if response.status else response.savings
    return Answer(response.status_name, tries_left=response.pin_tries_left, savings=savings)


async def _manage_overdraft(reader: PhoneReader, ids: StepIds, ask: asks.AskOverdraft) -> Answer:
    action = _OVERDRAFT_ACTIONS[ask.opts_in]
    request = overdraft_pb2.ManageOverdraftRequest(
        request_id=ids.of(ask.step, f"overdraft {action}"), msisdn=reader.msisdn, currency=reader.currency,
        pin=ask.pin, action=action,
    )  # fmt: skip
    response = await reader.client.manage_overdraft(request)
    if response.status:
        return Answer(response.status_name, tries_left=response.pin_tries_left)
    return Answer("ok", overdraft=response.overdraft)
