"""This module builds a payment's timeline from its facts, without any I/O. Events that one log entry decided have the
same time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from kibubu.business.v1 import callbacks_pb2
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.rails.v1 import rails_pb2

from console import labels
from console.index.writer import PAID, RETURNS
from console.languages import N_, Sentence
from console.monitoring import SmsRecord
from kibubu_shared.admin.money import money
from node.ledger.statuses import FraudDecision, PaymentStatus

_SCORED: dict[int, tuple[str, str]] = {
    FraudDecision.ALLOW: (N_("The fraud check found nothing unusual."), ""),
    FraudDecision.ALLOW_UNSCORED: (
        N_("The fraud check did not respond. The amount was small enough to be allowed."),
        "",
    ),
    FraudDecision.ALLOW_ANSWERED: (N_("The payer passed the step-up challenge."), ""),
    FraudDecision.HOLD: (N_("The fraud check held the payment for review."), "wait"),
    FraudDecision.HOLD_UNSCORED: (N_("The fraud check did not respond, so the payment was held for review."), "wait"),
    FraudDecision.HOLD_ANSWERED: (N_("The payer's answer sent the payment to an analyst for review."), "wait"),
    FraudDecision.REFUSE: (N_("The fraud check declined the payment."), "bad"),
    FraudDecision.REFUSE_ANSWERED: (N_("The fraud check declined the payment."), "bad"),
}
_RESERVED: dict[int, str] = {
    PaymentStatus.HELD_FOR_REVIEW: N_("{amount} was put on hold for review by an analyst."),
    PaymentStatus.REVERSAL_IS_RESERVED: N_("{amount} was put on hold until the recipient agrees or staff decide."),
    PaymentStatus.VOUCHER_WAITS: N_("{amount} was put on hold until the voucher is redeemed."),
    PaymentStatus.PROVIDER_HAS_NOT_ANSWERED: N_("{amount} was put on hold until the provider responds."),
    PaymentStatus.MAY_STILL_BE_STOPPED: N_("{amount} was put on hold while the payer could still stop the payment."),
}
_PAID = N_("{payee} received {amount}.")
_ENDED = {
    pb.PAYMENT_END_POSTED: feed_pb2.PAYMENT_STATE_RELEASED,
    pb.PAYMENT_END_VOIDED: feed_pb2.PAYMENT_STATE_CANCELLED,
    pb.PAYMENT_END_EXPIRED: feed_pb2.PAYMENT_STATE_EXPIRED,
}
_ENDINGS = {
    pb.PAYMENT_END_POSTED: _PAID,
    pb.PAYMENT_END_VOIDED: N_("The payment was cancelled. The money was returned to {payer}."),
    pb.PAYMENT_END_EXPIRED: N_("The payment expired without a decision. The money was returned to {payer}."),
}
_TEXTED = {
    "sent": (N_("An SMS to {name} was accepted by the SMS gateway."), "good"),
    "refused": (N_("The SMS gateway permanently rejected an SMS to {name}."), "bad"),
    "too_old": (N_("An SMS to {name} expired before it could be sent."), "bad"),
}
_NOT_TEXTED_YET = (N_("The SMS gateway did not accept an SMS to {name}. It will be retried."), "wait")
_CALLED = {
    callbacks_pb2.DELIVERY_STATE_DELIVERED: (N_("A callback was delivered to {host}."), "good"),
    callbacks_pb2.DELIVERY_STATE_PENDING: (N_("A callback to {host} is pending. Attempts so far: {count}."), "wait"),
    callbacks_pb2.DELIVERY_STATE_FAILED: (N_("The callback to {host} failed. Attempts: {count}."), "bad"),
    callbacks_pb2.DELIVERY_STATE_SWITCHED_OFF: (N_("Callbacks to {host} are disabled."), "bad"),
}


class Step(NamedTuple):
    time_ns: int  # 0 if not known yet
    title: str
    template: str
    tone: str = ""
    values: Mapping[str, object] | None = None
    link: str = ""

    @property
    def sentence(self) -> Sentence:
        return Sentence(self.template, self.values or {})


@dataclass(slots=True)
class Facts:
    """A payment's record in the ledger, with its rows in the search index, its SMS outcomes and its callbacks."""

    found: pb.LookupPaymentResponse
    payer: str
    payee: str
    events: Sequence[Any] = ()
    later: Sequence[Any] = ()  # reversals, refunds or redemptions of this payment
    copies: Sequence[Any] = ()
    texts: Sequence[SmsRecord] = ()
    deliveries: list[callbacks_pb2.Delivery] = field(default_factory=list)
    outgoing: rails_pb2.GetOutgoingPaymentResponse | None = None  # set if the payment goes through a partner

    @property
    def moves_to_payer(self) -> bool:
        return self.found.payment.kind == pb.PAYMENT_KIND_WITHDRAW_SAVINGS


def state_of(found: pb.LookupPaymentResponse) -> int:
    if found.end in _ENDED:
        return _ENDED[found.end]
    if found.outcome.status == PaymentStatus.PAYMENT_CHALLENGED:
        return feed_pb2.PAYMENT_STATE_CHALLENGED
    if found.outcome.status in _RESERVED:
        return feed_pb2.PAYMENT_STATE_HELD
    return feed_pb2.PAYMENT_STATE_REFUSED if found.outcome.status else feed_pb2.PAYMENT_STATE_DONE


def steps_of(facts: Facts, told: str) -> list[Step]:
    """Return the timeline in order of time. `told` is the refusal that the phone showed."""
    steps = [*_of_the_ledger(facts, told), *_of_the_partner(facts), *_of_later_payments(facts), *_of_messages(facts)]
    return sorted(steps, key=lambda step: step.time_ns or float("inf"))


def _of_the_ledger(facts: Facts, told: str) -> Iterator[Step]:
    payment, outcome = facts.found.payment, facts.found.outcome
    fields = {"payer": facts.payer, "payee": facts.payee, "amount": money(payment.currency, payment.amount_minor)}
    if facts.moves_to_payer:
        fields |= {"payer": facts.payee, "payee": facts.payer}
    paid = dict(fields)
    if outcome.payee_currency:
        paid["amount"] = money(outcome.payee_currency, outcome.payee_amount_minor)
    questions = [row["time_ns"] for row in facts.events if row["state"] == feed_pb2.PAYMENT_STATE_CHALLENGED]
    is_open = outcome.status == PaymentStatus.PAYMENT_CHALLENGED
    time_ns = outcome.timestamp_ns
    asked_ns = min([time_ns, *questions])
    yield Step(asked_ns, N_("Initiated"), N_("Payment of {amount} from {payer} to {payee}."), values=fields)
    if questions or is_open:
        yield Step(asked_ns, N_("Fraud check"), N_("The fraud check sent the payer a step-up challenge."), "wait")
    if outcome.decision in _SCORED:
        yield Step(time_ns, N_("Fraud check"), *_SCORED[outcome.decision])
    if is_open:
        yield Step(time_ns, N_("Not paid"), N_("The payer has not answered, so nothing was paid."), "wait")
    elif outcome.status in _RESERVED:
        yield Step(time_ns, N_("On hold"), _RESERVED[outcome.status], "wait", fields)
    elif outcome.status:
        yield Step(time_ns, N_("Failed"), N_("Nothing was paid. The payer saw: “{told}”"), "bad", {"told": told})
    else:
        yield Step(time_ns, N_("Paid"), _PAID, "good", paid)
    if facts.found.end in _ENDED:
        title, tone = labels.STATES[_ENDED[facts.found.end]]
        end_ns = next((row["end_ns"] for row in facts.events if row["end_ns"]), 0)
        yield Step(end_ns, title, _ENDINGS[facts.found.end], tone, paid)


def _of_the_partner(facts: Facts) -> Iterator[Step]:
    if facts.outgoing is None:
        return
    payment, before = facts.outgoing.payment, rails_pb2.STATE_RESERVED
    for change in facts.outgoing.changes:
        if change.state != before:
            title, tone = labels.PARTNER_STATES[before := change.state]
            fields = {"partner": payment.partner, "detail": change.detail or payment.provider_reference or "–"}
            yield Step(change.time_ns, title, N_("Partner {partner}: {detail}"), tone, fields)


def _of_later_payments(facts: Facts) -> Iterator[Step]:
    for row in facts.later:
        fields = {"receipt": row["receipt"], "amount": money(facts.found.payment.currency, row["amount_minor"])}
        template = N_("{receipt} refers to this payment: {amount}.")
        if row["state"] in PAID and row["kind"] in RETURNS:
            template = N_("{receipt} returned {amount} to the payer.")
        elif row["state"] == feed_pb2.PAYMENT_STATE_HELD:
            template = N_("{receipt} put {amount} on hold, pending a decision.")
        elif row["state"] in (feed_pb2.PAYMENT_STATE_CANCELLED, feed_pb2.PAYMENT_STATE_EXPIRED):
            template = N_("{receipt} tried to return {amount}, but did not succeed.")
        tone, link = labels.STATES[row["state"]][1], f"/stories/{row['id'].hex()}"
        yield Step(row["end_ns"] or row["time_ns"], labels.kind(row["kind"]), template, tone, fields, link)


def _of_messages(facts: Facts) -> Iterator[Step]:
    names = {"payer": facts.payer, "payee": facts.payee}
    for row in facts.copies:
        fields = {"person": row["author"], "name": names[row["party"]]}
        yield Step(row["time_ns"], N_("SMS copy requested"), N_("{person} requested a copy for {name}."), "", fields)
    for text in facts.texts:
        template, tone = _TEXTED.get(text.outcome, _NOT_TEXTED_YET)
        title = N_("SMS sent") if text.outcome == "sent" else N_("SMS not sent")
        yield Step(text.time_ns, title, template, tone, {"name": names.get(text.party, text.party)})
    for delivery in (one for one in facts.deliveries if one.state in _CALLED):
        template, tone = _CALLED[delivery.state]
        # omit the path, which may be a secret
        host = delivery.event.url.partition("://")[2].partition("/")[0].partition("?")[0]
        title = N_("Callback delivered") if tone == "good" else N_("Callback not delivered")
        time_ns = delivery.last_attempt.send_time_ns or delivery.queue_time_ns
        yield Step(time_ns, title, template, tone, {"host": host, "count": delivery.attempts})
