"""Resets a forgotten or locked PIN by phone.

Entering the ID number starts a waiting period, and entering it again afterwards grants a permit to set a PIN. An ID
number is a weak secret that is often stolen with the phone. The real protection is the waiting period, in which the
owner can cancel the reset or block the account.
"""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from msgspec.structs import replace

from node.ledger.columns import AccountKind, Column
from node.ledger.tiers import NS
from node.products.customers.decisions import CustomerDecision, refused
from node.products.customers.new_pin import set_pin_command, with_notice, wrong_id_number
from node.products.customers.permits import Permit, Purpose, grant_of
from node.products.customers.registration_state import CustomerStates, Phone
from node.service.accounts import blocks
from node.service.accounts.customer_records import PIN_RESET, Answer, Customer, Notice, PinReset
from node.service.limits import ID_TRIES_MAX
from node.service.payments.order import OK
from node.service.rpc.customer_statuses import CustomerStatus

_HOUR_NS = 3_600 * NS


def check_id_number(states: CustomerStates, phone: Phone, id_number: str) -> CustomerDecision:
    customer, account = _who_may_reset(states, phone), phone.account
    if customer is None:
        return refused(CustomerStatus.RESET_NEEDS_CUSTOMER_CARE)
    reset = states.reset(account) or PinReset(states.column(account, Column.PIN_SET_NS), customer.registration_id)
    if reset.wrong_tries >= ID_TRIES_MAX:
        return refused(CustomerStatus.ID_TRIES_USED_UP)
    if wrong := wrong_id_number(customer, id_number, reset.wrong_tries):
        return CustomerDecision(wrong, [PIN_RESET.command(account, replace(reset, wrong_tries=reset.wrong_tries + 1))])
    answer = _to_right_number(states, phone, reset)
    ready_time_ns = reset.ready_time_ns or answer.reset_ready_time_ns
    return CustomerDecision(
        answer, [PIN_RESET.command(account, replace(reset, wrong_tries=0, ready_time_ns=ready_time_ns))]
    )


def _to_right_number(states: CustomerStates, phone: Phone, reset: PinReset) -> Answer:
    now_ns = states.view.time_ns()
    if not reset.ready_time_ns:
        ready_ns = now_ns + states.settings(phone.currency).pin_reset_wait_h * _HOUR_NS
        notice = Notice(feed_pb2.ACCOUNT_CHANGE_PIN_RESET_ASKED, phone.currency, phone.msisdn, phone.account, ready_ns)
        return Answer(CustomerStatus.RESET_WAITS, reset_ready_time_ns=ready_ns, notice=notice)
    if now_ns < reset.ready_time_ns:
        return Answer(CustomerStatus.RESET_WAITS, reset_ready_time_ns=reset.ready_time_ns)
    return Answer(OK, grant=grant_of(states.view.pin_key, Purpose.RESET, _basis(reset), now_ns))


def cancel(states: CustomerStates, phone: Phone) -> CustomerDecision:
    reset = states.reset(phone.account)
    if reset is None or not reset.ready_time_ns:
        return refused(CustomerStatus.NOTHING_TO_CANCEL)
    cancelled = replace(reset, ready_time_ns=0, cancel_time_ns=states.view.time_ns())
    return CustomerDecision(
        with_notice(phone, feed_pb2.ACCOUNT_CHANGE_PIN_RESET_CANCELLED), [PIN_RESET.command(phone.account, cancelled)]
    )


def finish(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
    reset = states.reset(phone.account) if _who_may_reset(states, phone) else None
    if reset is None or not permit.rests_on(states.view.key_ring, _basis(reset)):
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    ended = PIN_RESET.command(phone.account, replace(reset, ready_time_ns=0))
    return CustomerDecision(
        with_notice(phone, feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED), [ended], [set_pin_command(states, phone, pin)]
    )


def _who_may_reset(states: CustomerStates, phone: Phone) -> Customer | None:
    """Return the customer if a reset by phone is allowed.

    Returns None if the phone may be in other hands, or if the owner would not receive the warning SMS.
    """
    account = phone.account
    customer, reset = states.customer(account), states.reset(account)
    is_barred = (
        not states.settings(phone.currency).pin_reset_wait_h
        or customer is None
        or customer.msisdn != phone.msisdn
        or states.column(account, Column.KIND) != AccountKind.CUSTOMER
        or blocks.is_blocked(states.store, account)
        or states.is_dormant(account)
        or states.is_reset_barred(account, reset)
    )
    return None if is_barred else customer


def _basis(reset: PinReset) -> bytes:
    return reset.registration_id + b"%d" % reset.ready_time_ns
