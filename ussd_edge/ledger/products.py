"""This module answers the menu's queries about standing orders, consents, savings and overdrafts."""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from kibubu_client.taxes import taxes_of
from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu.answers import Answer, Consent, Overdraft, OverdraftTerms, Savings, SavingsTerms, StandingOrder
from ussd_edge.menu.asks import (
    AskApproveConsent,
    AskChangeStandingOrder,
    AskConsents,
    AskCreateStandingOrder,
    AskEndConsent,
    AskOfConsent,
    AskOfSavings,
    AskOfStandingOrder,
    AskOverdraft,
    AskQuoteStandingOrder,
    AskSavingsTerms,
    AskStandingOrders,
)
from ussd_edge.menu.journeys import standing_order_payee
from ussd_edge.step_ids import StepIds

_STATE_PREFIX = "ORDER_STATE_"


async def answer_standing_order(holder: PhoneReader, ids: StepIds, ask: AskOfStandingOrder) -> Answer:
    """A request's ID depends on the confirmation screen, so a PIN that is entered again creates no second order."""
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskStandingOrders():
            listed = await client.standing_orders(
                standing_orders_pb2.ListStandingOrdersRequest(msisdn=msisdn, currency=currency)
            )
            for one in listed.orders:  # The list needs no PIN.
                one.terms.payee = standing_order_payee(one.terms.kind, one.terms.payee, currency)
            return Answer("ok", standing_orders=tuple(map(_standing_order, listed.orders)))
        case AskQuoteStandingOrder(order):
            quote = standing_orders_pb2.QuoteStandingOrderRequest(
                msisdn=msisdn, terms=_standing_order_terms(order, currency)
            )
            response = await client.quote_standing_order(quote)
        case AskCreateStandingOrder(order, pin, screen, digest):
            what = f"standing order {digest} {order.amount_minor} {order.every_days} {order.reference}"
            create = standing_orders_pb2.CreateStandingOrderRequest(
                request_id=ids.of(screen, what), msisdn=msisdn, terms=_standing_order_terms(order, currency), pin=pin,
                quote_digest=digest,
            )  # fmt: skip
            response = await client.create_standing_order(create)
        case AskChangeStandingOrder(number, state, pin, screen, digest):
            change = standing_orders_pb2.ChangeStandingOrderRequest(
                request_id=ids.of(screen, f"standing order {number}"), msisdn=msisdn, currency=currency, number=number,
                state=standing_orders_pb2.OrderState.Value(_STATE_PREFIX + state.upper()), pin=pin, quote_digest=digest,
            )  # fmt: skip
            response = await client.change_standing_order(change)
    orders = (_standing_order(response.order),) if response.HasField("order") else ()
    return Answer(response.status_name, tries_left=response.pin_tries_left, standing_orders=orders)


def _standing_order_terms(order: StandingOrder, currency: str) -> standing_orders_pb2.Terms:
    return standing_orders_pb2.Terms(
        kind=order.kind, payee=order.payee, reference=order.reference, amount_minor=order.amount_minor,
        currency=currency, every_days=order.every_days, every_months=order.every_months,
        day_of_month=order.day_of_month,
    )  # fmt: skip


def _standing_order(listed: standing_orders_pb2.StandingOrder) -> StandingOrder:
    terms = listed.terms
    return StandingOrder(
        terms.kind, terms.payee, terms.reference, terms.amount_minor, terms.every_days, terms.every_months,
        terms.day_of_month, last_day=terms.last_day, number=listed.number, payee_name=listed.payee_name,
        state=standing_orders_pb2.OrderState.Name(listed.state).removeprefix(_STATE_PREFIX).lower(),
        fee_minor=listed.fee_minor,
        next_day=listed.next_day, quote_digest=listed.quote_digest, taxes=taxes_of(listed.taxes),
    )  # fmt: skip


async def answer_consent(holder: PhoneReader, ids: StepIds, ask: AskOfConsent) -> Answer:
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskConsents():
            return Answer("ok", consents=tuple(map(_consent, await client.phone_consents(msisdn, currency))))
        case AskEndConsent(number):
            return Answer((await client.end_consent(msisdn, currency, number)).status_name)
        case AskApproveConsent(number, pin, step):
            request = consents_pb2.ApproveConsentRequest(
                request_id=ids.of(step, f"consent {number}"), msisdn=msisdn, currency=currency, number=number, pin=pin
            )
            response = await client.approve_consent(request)
            return Answer(response.status_name, tries_left=response.pin_tries_left, secret=response.code)


def _consent(listed: consents_pb2.PhoneConsent) -> Consent:
    terms = listed.terms
    return Consent(
        number=listed.number,
        name=listed.business_name,
        business_number=listed.business_number,
        waits=listed.state == consents_pb2.CONSENT_STATE_WAITING,
        is_code=listed.kind == consents_pb2.CONSENT_KIND_CODE,
        may_pull=terms.may_pull,
        may_push=terms.may_push,
        may_read=terms.may_read,
        amount_max_minor=terms.amount_max_minor,
        is_amount_exact=terms.is_amount_exact,
        payments_max=terms.payments_max,
        every_days=terms.frequency.days,
        every_months=terms.frequency.months,
        start_date=terms.start_date,
        end_date=terms.end_date,
        lifetime_s=terms.lifetime_s,
        first_due_date=listed.first_due_date,
    )


async def answer_savings(holder: PhoneReader, ids: StepIds, ask: AskOfSavings) -> Answer:
    if isinstance(ask, AskSavingsTerms):
        terms = await holder.client.savings_terms(holder.currency)
        bands = tuple((one.from_minor, one.rate_bps) for one in terms.bands)
        locks = tuple((one.days, one.rate_bps) for one in terms.locks)
        return Answer("ok", savings_terms=SavingsTerms(terms.bank, bands, terms.withholding_tax_bps, locks))
    request = savings_pb2.ManageSavingsRequest(
        request_id=ids.of(ask.step, f"savings {ask.action} {ask.lock_days} {ask.target_minor}"), msisdn=holder.msisdn,
        currency=holder.currency, pin=ask.pin, lock_days=ask.lock_days,
        target_minor=ask.target_minor, action=savings_pb2.SavingsAction.Value(f"SAVINGS_ACTION_{ask.action}"),
    )  # fmt: skip
    response = await holder.client.manage_savings(request)
    found = response.savings
    savings = Savings(
        found.savings_account > 0, found.balance_minor - found.reserved_minor, found.declines_interest,
        found.locked_minor - found.locked_reserved_minor, found.target_minor, found.release_time_ns,
        found.reserved_minor + found.locked_reserved_minor,
    )  # fmt: skip
    return Answer(
        response.status_name, tries_left=response.pin_tries_left, savings=None if response.status else savings
    )


_OVERDRAFT_ACTIONS = {
    None: overdraft_pb2.ACTION_UNSPECIFIED,
    True: overdraft_pb2.ACTION_OPT_IN,
    False: overdraft_pb2.ACTION_OPT_OUT,
}


async def overdraft_terms(holder: PhoneReader) -> Answer:
    found = await holder.client.overdraft_terms(holder.currency)
    shown = OverdraftTerms(found.lender_name, found.due_days, found.cost_max_bps)
    return Answer("ok", overdraft_terms=shown if found.due_days else None)


async def answer_overdraft(holder: PhoneReader, ids: StepIds, ask: AskOverdraft) -> Answer:
    action = _OVERDRAFT_ACTIONS[ask.opts_in]
    request = overdraft_pb2.ManageOverdraftRequest(
        request_id=ids.of(ask.step, f"overdraft {action}"), msisdn=holder.msisdn, currency=holder.currency,
        pin=ask.pin, action=action,
    )  # fmt: skip
    response = await holder.client.manage_overdraft(request)
    if response.status:
        return Answer(response.status_name, tries_left=response.pin_tries_left)
    own = response.overdraft
    shown = Overdraft(
        own.has_opted_in, own.limit_minor, own.available_minor, own.owed_minor, own.due_time_ns, own.is_overdue
    )
    return Answer("ok", overdraft=shown)
