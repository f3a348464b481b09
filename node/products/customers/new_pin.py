"""The steps that all ways of setting a PIN share: validating the new PIN, storing it, and checking an ID number."""

from __future__ import annotations

import hmac

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus
from node.payments import pin as pin_rules
from node.products.customers.decisions import CustomerDecision, refused
from node.products.customers.permits import Permit, Purpose
from node.products.customers.registration_state import CustomerStates, Phone
from node.service.accounts.customer_records import Answer, Customer, Notice
from node.service.accounts.pin_origin import note_of_change
from node.service.limits import ID_TRIES_MAX
from node.service.payments.order import OK
from node.service.rpc.customer_statuses import CustomerStatus


def is_too_easy(pin: str, customer: Customer | None) -> bool:
    """Return whether the PIN is easy to guess or is the customer's birth year.

    The result can reveal the birth year, so show it only to a caller who has proved to be the customer.
    """
    return bool(pin_rules.problem_with(pin)) or (customer is not None and pin == customer.identity.birth_year)


def refusal_of(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> PaymentStatus:
    """Return why the new PIN is unacceptable, or OK. The result is the same before and after the permit is used.

    A caller who is resetting a forgotten PIN does not learn whether the new PIN equals the old one.
    """
    if not pin_rules.is_well_formed(pin):
        return PaymentStatus.PIN_MALFORMED
    ring, waiting = states.view.key_ring, states.registration(phone)
    customer = waiting.customer if waiting is not None else states.customer(phone.account)
    if customer is not None and permit.purpose is Purpose.FIRST and not permit.rests_on(ring, customer.registration_id):
        customer = None  # Somebody else has since registered with this number.
    if is_too_easy(pin, customer):
        return PaymentStatus.NEW_PIN_TOO_EASY
    is_old = any(permit.rests_on(ring, pin_rules.verifier(key, phone.account, pin)) for key in ring.all)
    return PaymentStatus.NEW_PIN_IS_THE_OLD_ONE if is_old else OK


def change(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
    """Change the PIN with a permit that was granted for the old PIN.

    Setting a PIN unlocks the account, so the permit is invalid if the account has been blocked since.
    """
    row = states.store.columns[phone.account].tolist()
    if (
        not permit.rests_on(states.view.key_ring, pin_rules.stored_verifier(row))
        or row[Column.PIN_SET_NS] > permit.issue_time_ns
        or row[Column.FLAGS] & (AccountFlag.PIN_LOCKED | AccountFlag.CLOSED)
    ):
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    commands = [set_pin_command(states, phone, pin), note_of_change(states.store, phone.account)]
    return CustomerDecision(with_notice(phone, feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED), commands=commands)


def set_pin_command(states: CustomerStates, phone: Phone, pin: str) -> raft_pb2.Command:
    verifier = pin_rules.verifier(states.view.pin_key, phone.account, pin)
    action = raft_pb2.SetPinVerifier(account_number=phone.account, pin_verifier=verifier)
    return raft_pb2.Command(set_pin_verifier=action)


def with_notice(phone: Phone, what: feed_pb2.AccountChange.ValueType) -> Answer:
    """Return a successful response that also sends an SMS notification to the phone."""
    return Answer(OK, notice=Notice(what, phone.currency, phone.msisdn, phone.account))


def wrong_id_number(customer: Customer, id_number: str, wrong_before: int) -> Answer | None:
    """Return the refusal for a wrong ID number, or None if the number is correct.

    The caller must log correct attempts too. Otherwise a log that rejects writes would reveal which guess is correct.
    """
    if hmac.compare_digest(customer.identity.id_number, id_number):
        return None
    left = ID_TRIES_MAX - wrong_before - 1
    return Answer(CustomerStatus.ID_NUMBER_WRONG if left else CustomerStatus.ID_TRIES_USED_UP, tries_left=left)
