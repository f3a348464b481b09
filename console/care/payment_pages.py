"""This module serves a payment's page and customer care's actions on it.

The facts come from the ledger, the search index, the SMS outboxes and the callback deliveries.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from kibubu.business.v1 import callbacks_pb2, keys_pb2
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2
from kibubu.review.v1 import review_pb2
from kibubu.staff.v1 import staff_pb2
from starlette.responses import Response

from console.care.search import parties_of
from console.care.timeline import Facts, state_of, steps_of
from console.database.audit_chain import ANYBODY
from console.errors import RefusedError
from console.index import queries
from console.index.tables import position_and_offset
from console.index.writer import PAID, RETURNS
from console.languages import N_, catalogue
from console.limits import DELIVERY_PAGES_MAX
from console.monitoring import fetch_sms, sms_records
from console.navigation import READ_ONLY, READERS
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.access.console_users import CARE
from kibubu_shared.admin.money import money
from node.ledger.statuses import FraudDecision, PaymentStatus
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.texts import Sentences
from ussd_edge.menu.words import Words

pages = Pages()
_FINAL = (
    *RETURNS, payments_pb2.PAYMENT_KIND_SAVE, payments_pb2.PAYMENT_KIND_WITHDRAW_SAVINGS,
    payments_pb2.PAYMENT_KIND_LOCK_SAVINGS, payments_pb2.PAYMENT_KIND_OVERDRAFT_REPAYMENT,
)  # fmt: skip


@pages.get("/stories/{id}", READERS)
def _story(ctx: RequestContext) -> Response:
    facts = _facts(ctx)
    payment, outcome, state = facts.found.payment, facts.found.outcome, state_of(facts.found)
    last = facts.events[-1] if facts.events else None
    places = [*_places(facts.events), *(row["place"] for row in facts.copies)]
    answers = fetch_sms(ctx.parts.config.file.watch.outboxes, places)
    facts.texts = sms_records(answers)
    if outcome.status == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED:
        with suppress(InvalidRequestError):  # The simulated airtime provider is no partner.
            facts.outgoing = ctx.ask(rails_pb2.GetOutgoingPaymentRequest(payment_id=payment.payment_id))
    is_through_partner = facts.outgoing is not None or bool(outcome.institution_name)
    if last is not None and outcome.receipt and ctx.role not in READ_ONLY:
        facts.deliveries += _deliveries(ctx, facts, {last["payer"], last["payee"]})
    detail = f"{outcome.receipt} {facts.payer} → {facts.payee}".strip()
    ctx.record("looked", f"/stories/{payment.payment_id.hex()}", detail, about=parties_of(facts.events) or [ANYBODY])
    steps = steps_of(facts, refusal_text(ctx, outcome, payment.currency))
    return ctx.page(
        "care/story.html", facts=facts, payment=payment, outcome=outcome, state=state, row=last, steps=steps,
        has_outboxes=bool(answers) and all(answers), is_held=outcome.status == PaymentStatus.HELD_FOR_REVIEW,
        may_reverse=ctx.role == CARE and state in PAID and payment.kind not in _FINAL and not is_through_partner,
        to_text=_parties_to_text(facts) if ctx.role == CARE else [],
        waits_as_reversal=outcome.status == PaymentStatus.REVERSAL_IS_RESERVED and state == feed_pb2.PAYMENT_STATE_HELD,
    )  # fmt: skip


def _facts(ctx: RequestContext) -> Facts:
    payment_id = ctx.id_in_path()
    found = ctx.ask_existing(payments_pb2.LookupPaymentRequest(payment_id=payment_id))
    with ctx.parts.index.reading() as db:
        was_asked = found.outcome.decision > FraudDecision.CHALLENGE
        events = queries.events_of(db, payment_id, found.outcome.position, was_asked=was_asked)
        later, copies = queries.payments_about(db, payment_id), queries.copies_of(db, _places(events))
    payment = found.payment
    payer = (events[0]["payer_name"] if events else "") or payment.payer_msisdn or payment.payer
    return Facts(found, payer, found.outcome.payee_name or payment.payee, events, later, copies)


def _places(events: Sequence[queries.Row]) -> list[int]:
    return [place for row in events for place in (row["place"], row["end_place"]) if place]


def refusal_text(ctx: RequestContext, outcome: payments_pb2.Outcome, letters: str) -> str:
    """Return the sentence that the USSD menu shows for a refusal."""
    if outcome.status == PaymentStatus.PIN_WRONG:
        return ctx.say(N_("Wrong PIN."))
    menu = catalogue(ctx.language, "kibubu")
    answer = Answer(
        outcome.status_name, limit_minor=outcome.payer_limit_minor, left_minor=outcome.payer_left_today_minor
    )
    return refused(Words(currency_of(letters), Sentences(menu.gettext, menu.ngettext)), answer)


def _parties_to_text(facts: Facts) -> list[str]:
    """Return the parties whose SMS about the last event can be resent: those on record, or both if none is on
    record.
    """
    places = _places(facts.events)
    known = {text.party for text in facts.texts if places and text.place == places[-1]}
    are_both_possible = not known and places and facts.found.outcome.receipt
    return [party for party in ("payer", "payee") if party in known or are_both_possible]


def _deliveries(ctx: RequestContext, facts: Facts, accounts: set[int]) -> Iterator[callbacks_pb2.Delivery]:
    requests = (keys_pb2.GetBusinessAccountRequest(account_number=number) for number in accounts)
    businesses = {ctx.ask(request).business for request in requests}
    last, payment_id = facts.events[-1], facts.found.payment.payment_id
    for business in filter(None, businesses):
        request = callbacks_pb2.ListDeliveriesRequest(
            business=business, since_time_ns=last["end_ns"] or last["time_ns"], page_size=100
        )
        for _ in range(DELIVERY_PAGES_MAX):
            page = ctx.ask(request)
            own = [
                one for one in page.deliveries
                if payment_id in (one.event.confirmation.payment_id, one.event.operation.operation_id)
            ]  # fmt: skip
            yield from own
            if own or not page.next_after_number:
                break
            request.after_number = page.next_after_number


@pages.post("/stories/{id}/text", (CARE,), back=_story)
def _text_again(ctx: RequestContext) -> Response:
    places, here = _places(_facts(ctx).events), f"/stories/{ctx.id_in_path().hex()}"
    if not places:
        raise RefusedError(N_("This payment is not in the search index yet. Try again in a moment."))
    position, offset = position_and_offset(places[-1])
    request = staff_pb2.TextAgainRequest(
        request_id=ctx.request_id, position=position, offset=offset, party=ctx.text("party")
    )
    ctx.ask(request)
    ctx.record("texted_again", here, ctx.text("party"))
    return ctx.done(here, N_("A copy of the SMS is being sent."))


@pages.post("/stories/{id}/reverse", (CARE,), back=_story)
def _propose_reversal(ctx: RequestContext) -> Response:
    facts, reason = _facts(ctx), ctx.needed("reason")
    payment, here = facts.found.payment, f"/stories/{ctx.id_in_path().hex()}"
    letters = payment.payee_currency or payment.currency  # a remittance is reversed in the recipient's currency
    amount_minor = ctx.amount_minor("amount", currency_of(letters), may_be_zero=True)
    received = money(letters, facts.found.outcome.payee_amount_minor or payment.amount_minor)
    whole = ctx.say(N_("The remainder of {amount}"), amount=received)
    summary = [
        (N_("Amount"), money(letters, amount_minor) if amount_minor else whole),
        (N_("Debited from"), f"{facts.payee} {payment.payee}"),
        (N_("Returned to"), f"{facts.payer} {payment.payer or payment.payer_msisdn}"),
        (N_("Also refund the fee"), ctx.say(N_("Yes") if ctx.text("fee") else N_("No"))),
        (N_("Reason"), reason),
    ]
    remark = N_("The money is put on hold now, and moves when another user approves.")
    ctx.confirm(N_("Request this reversal?"), summary, here, remark=remark)
    request = review_pb2.ProposeReversalRequest(
        payment_id=ctx.request_id, original_payment_id=payment.payment_id, amount_minor=amount_minor,
        return_fee=bool(ctx.text("fee")),
    )  # fmt: skip
    outcome = ctx.ask(request).outcome
    if outcome.status != PaymentStatus.REVERSAL_IS_RESERVED:
        raise RefusedError(
            N_("The ledger rejected the request: {rule}."),
            rule=refusal_text(ctx, outcome, payment.currency).rstrip("."),
        )
    there = f"/reversals/{request.payment_id.hex()}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
