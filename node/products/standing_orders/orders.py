"""Builds the payment of one order and due day.

An instalment is an ordinary send, till payment, bill payment or savings deposit. The approval replaces only the PIN, so
tariffs, KYC limits, the fraud check and its cool-downs apply as to a payment from the phone.
"""

from __future__ import annotations

from functools import partial

from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.raft.v1 import raft_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from msgspec.structs import replace

from node.ledger import fraud_stops
from node.ledger.columns import Column
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.usage import SIM_SHIFT
from node.payments.plan import derived_id
from node.service.operations.personal_data import is_looked_up
from node.service.payments.challenges import OLD_NS
from node.service.payments.order import OK, Order, Signing
from node.service.payments.stages.intake import order_of
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, versioned_proto
from node.service.records.record_type import RecordType, always

# by account
NOTICE = RecordType("standing-order-notice", NUMBER_KEY, versioned_proto(pb.StandingOrderEvent), is_finished=always)
_LABELLED = (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL)


def id_of(stored: pb.StoredOrder, purpose: str, day: int = 0) -> int:
    return derived_id(int.from_bytes(stored.order_id, "big"), purpose, day)


def payment_id(stored: pb.StoredOrder, day: int) -> int:
    """Return the only ID under which this day's instalment is ever attempted."""
    return id_of(stored, "instalment", day)


def claim_of(stored: pb.StoredOrder) -> int:
    """Return the claim that is held while the order is being paid or changed, so that the two never overlap."""
    return id_of(stored, "claim")


def credentials_of(view: LedgerView, account: int) -> tuple[int, int]:
    """Return when the account's PIN was last set, and when its SIM was last swapped."""
    columns = view.store.columns
    return columns.item(account, Column.PIN_SET_NS), columns.item(account, Column.TIER) >> SIM_SHIFT


def has_new_credentials(view: LedgerView, stored: pb.StoredOrder) -> bool:
    """Return whether the PIN or SIM has changed since the approval. The owner may have recovered a stolen account."""
    return credentials_of(view, stored.account_number) != (stored.pin_set_ns, stored.sim_swap_s)


def payment_of(view: LedgerView, stored: pb.StoredOrder) -> Payment:
    terms = stored.terms
    label = f"Standing order {stored.number}"[:20] if terms.kind in _LABELLED else ""
    return Payment(
        kind=terms.kind, payer_msisdn=view.parties.handle_of(stored.account_number, "msisdn"), payee=terms.payee,  # type: ignore[arg-type]
        amount_minor=terms.amount_minor, currency=terms.currency, reference=terms.reference or label,
        quoted_fee_minor=stored.fee_max_minor, quoted_payee_account=stored.payee_account,
    )  # fmt: skip


def instalment(view: LedgerView, stored: pb.StoredOrder, day: int, *, is_too_late: bool) -> Order | PaymentStatus:
    """Return the instalment's order, or a status if the payer has no phone number to be paid from."""
    order = order_of(view, payment_id(stored, day), payment_of(view, stored))
    if isinstance(order, PaymentStatus):
        return order
    signing = Signing(
        is_authorised=True,
        recheck=partial(_obstacle, view, stored, is_too_late),
        if_refused=partial(_not_paid, view, stored, day),
    )
    return replace(order, signing=signing)


def _obstacle(view: LedgerView, stored: pb.StoredOrder, is_too_late: bool) -> PaymentStatus:
    if is_too_late:
        return PaymentStatus.REQUEST_EXPIRED
    if has_new_credentials(view, stored):
        return PaymentStatus.PIN_NOT_SET
    # The fraud check stops holding payments a few days after an unanswered proof, but still asks for the proof at the
    # phone. An order that was made around that time must not be a way to avoid the question.
    row = view.store.columns[stored.account_number]
    is_overdue = fraud_stops.standing(row, view.time_ns()) == fraud_stops.ChallengeState.OVERDUE
    if is_overdue and stored.approve_time_ns > fraud_stops.changed_ns(row) - OLD_NS:
        return PaymentStatus.REFUSED_BY_FRAUD_CHECK
    return OK


def _not_paid(view: LedgerView, stored: pb.StoredOrder, day: int, status: PaymentStatus) -> raft_pb2.Command:
    event = event_of(view, stored, pb.OCCASION_NOT_PAID, stored.state, day)
    event.status_name = status.name.lower()
    return notice_command(view, stored, event, id_of(stored, "not paid", day))


def notice_command(
    view: LedgerView, stored: pb.StoredOrder, event: pb.StandingOrderEvent, request_id: bytes | int
) -> raft_pb2.Command:
    """Return the command that publishes an event. The change feed adds the name of a payee who is a customer."""
    if is_looked_up(view.store, stored.payee_account):
        event.order.payee_name = ""
    return NOTICE.put(stored.account_number, event, request_id=request_id)


def payee_name(view: LedgerView, stored: pb.StoredOrder) -> str:
    return view.parties.name_of(stored.payee_account) if stored.terms.payee and not stored.hides_name else ""


def event_of(
    view: LedgerView, stored: pb.StoredOrder, occasion: pb.Occasion.ValueType, state: pb.OrderState.ValueType, day: int
) -> pb.StandingOrderEvent:
    order = pb.StandingOrder(
        number=stored.number, terms=stored.terms, state=state, payee_name=payee_name(view, stored),
        fee_minor=stored.fee_max_minor, next_day=day,
    )  # fmt: skip
    return pb.StandingOrderEvent(
        occasion=occasion, order=order, account_number=stored.account_number, payee_account=stored.payee_account
    )
