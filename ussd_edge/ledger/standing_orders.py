"""This module answers the menu's queries about standing orders."""

from __future__ import annotations

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.taxes import taxes_of
from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, StandingOrder
from ussd_edge.menu.asks import (
    AskChangeStandingOrder,
    AskCreateStandingOrder,
    AskOfStandingOrder,
    AskQuoteStandingOrder,
    AskStandingOrders,
)
from ussd_edge.menu.standing_order_journeys import shown_payee
from ussd_edge.step_ids import StepIds

_STATE_PREFIX = "ORDER_STATE_"


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOfStandingOrder) -> Answer:
    """A request's ID depends on the confirmation screen, so a PIN that is entered again creates no second order."""
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskStandingOrders():
            listed = await client.standing_orders(pb.ListStandingOrdersRequest(msisdn=msisdn, currency=currency))
            for one in listed.orders:  # The list needs no PIN.
                one.terms.payee = shown_payee(one.terms.kind, one.terms.payee, currency)
            return Answer("ok", standing_orders=tuple(map(_order, listed.orders)))
        case AskQuoteStandingOrder(order):
            quote = pb.QuoteStandingOrderRequest(msisdn=msisdn, terms=_terms(order, currency))
            response = await client.quote_standing_order(quote)
        case AskCreateStandingOrder(order, pin, screen, digest):
            what = f"standing order {digest} {order.amount_minor} {order.every_days} {order.reference}"
            create = pb.CreateStandingOrderRequest(
                request_id=ids.of(screen, what), msisdn=msisdn, terms=_terms(order, currency), pin=pin,
                quote_digest=digest,
            )  # fmt: skip
            response = await client.create_standing_order(create)
        case AskChangeStandingOrder(number, state, pin, screen, digest):
            change = pb.ChangeStandingOrderRequest(
                request_id=ids.of(screen, f"standing order {number}"), msisdn=msisdn, currency=currency, number=number,
                state=pb.OrderState.Value(_STATE_PREFIX + state.upper()), pin=pin, quote_digest=digest,
            )  # fmt: skip
            response = await client.change_standing_order(change)
    orders = (_order(response.order),) if response.HasField("order") else ()
    return Answer(response.status_name, tries_left=response.pin_tries_left, standing_orders=orders)


def _terms(order: StandingOrder, currency: str) -> pb.Terms:
    return pb.Terms(
        kind=order.kind, payee=order.payee, reference=order.reference, amount_minor=order.amount_minor,
        currency=currency, every_days=order.every_days, every_months=order.every_months,
        day_of_month=order.day_of_month,
    )  # fmt: skip


def _order(listed: pb.StandingOrder) -> StandingOrder:
    terms = listed.terms
    return StandingOrder(
        terms.kind, terms.payee, terms.reference, terms.amount_minor, terms.every_days, terms.every_months,
        terms.day_of_month, last_day=terms.last_day, number=listed.number, payee_name=listed.payee_name,
        state=pb.OrderState.Name(listed.state).removeprefix(_STATE_PREFIX).lower(), fee_minor=listed.fee_minor,
        next_day=listed.next_day, quote_digest=listed.quote_digest, taxes=taxes_of(listed.taxes),
    )  # fmt: skip
