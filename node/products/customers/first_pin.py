"""Turns a pending registration into an account with a PIN.

The phone's user must enter the ID number, which the holder of a mistyped phone number would not know. A PIN verifier is
bound to the account number, so two log entries are needed: one opens the account, and the next sets the PIN. The
registration stays pending between them, and a retry or the next session completes it.
"""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind
from node.products.customers.decisions import CustomerDecision, refused
from node.products.customers.names import marked
from node.products.customers.new_pin import set_pin_command, with_notice, wrong_id_number
from node.products.customers.permits import Permit, Purpose, grant_of
from node.products.customers.registration_state import CustomerStates, Phone
from node.service.accounts.customer_records import CUSTOMER, REGISTRATION, Answer, Registration
from node.service.limits import ID_TRIES_MAX
from node.service.payments.order import OK
from node.service.rpc.customer_statuses import CustomerStatus


def check_id_number(states: CustomerStates, phone: Phone, waiting: Registration, id_number: str) -> CustomerDecision:
    if waiting.wrong_tries >= ID_TRIES_MAX:
        return refused(CustomerStatus.ID_TRIES_USED_UP)
    if wrong := wrong_id_number(waiting.customer, id_number, waiting.wrong_tries):
        return CustomerDecision(
            wrong, [REGISTRATION.command(phone.key, replace(waiting, wrong_tries=waiting.wrong_tries + 1))]
        )
    view = states.view
    grant = grant_of(view.pin_key, Purpose.FIRST, waiting.customer.registration_id, view.time_ns())
    return CustomerDecision(Answer(OK, grant=grant), [REGISTRATION.command(phone.key, waiting)])


def cancel(states: CustomerStates, phone: Phone) -> CustomerDecision:
    waiting = states.registration(phone)
    if waiting is None:
        return refused(CustomerStatus.NOTHING_TO_CANCEL)
    return CustomerDecision(Answer(OK), [REGISTRATION.command(phone.key, replace(waiting, expire_time_ns=0))])


def open_account(states: CustomerStates, phone: Phone, permit: Permit) -> CustomerDecision:
    waiting = _permitted(states, phone, permit)
    if waiting is None:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    customer, settings = waiting.customer, states.settings(phone.currency)
    if not settings.offers_registration(by_agent=customer.id_was_seen):
        return refused(CustomerStatus.REGISTRATION_NOT_OFFERED)
    if states.id_is_used(phone.currency, customer):
        return refused(CustomerStatus.ID_USED_BEFORE)
    new = raft_pb2.CreateAccount(
        ledger=CURRENCIES[phone.currency].number,
        kind=AccountKind.CUSTOMER,
        flags=AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS,
        name=customer.name if customer.id_was_seen else marked(customer.name, settings.unverified_mark),
        tier=customer.tier,
        handles=[raft_pb2.AccountHandle(key="msisdn", value=phone.msisdn)],
    )
    command = raft_pb2.Command(request_id=customer.registration_id, create_account=new)
    # Rewrite the registration unchanged, so that no concurrent request can replace or cancel it.
    return CustomerDecision(
        Answer(OK),
        [states.with_claim(phone.currency, customer), REGISTRATION.command(phone.key, waiting)],
        [command],
    )


def finish(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
    waiting = _permitted(states, phone, permit)
    if waiting is None or not phone.account:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    commands = [set_pin_command(states, phone, pin)]
    if waiting.customer.language:
        language = raft_pb2.SetLanguage(account_number=phone.account, language=waiting.customer.language)
        commands.append(raft_pb2.Command(set_language=language))
    return CustomerDecision(
        with_notice(phone, feed_pb2.ACCOUNT_CHANGE_OPENED),
        [CUSTOMER.command(phone.account, waiting.customer)],
        commands,
    )


def _permitted(states: CustomerStates, phone: Phone, permit: Permit) -> Registration | None:
    waiting = states.registration(phone)
    is_meant = waiting is not None and permit.rests_on(states.view.key_ring, waiting.customer.registration_id)
    return waiting if is_meant else None
