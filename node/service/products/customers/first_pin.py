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
from node.service.accounts.customer_records import CUSTOMER, REGISTRATION, Answer, Registration
from node.service.limits import ID_TRIES_MAX
from node.service.payments.order import OK
from node.service.products.customers.decisions import Decision, refused
from node.service.products.customers.names import marked
from node.service.products.customers.new_pin import setting, with_notice, wrong_id_number
from node.service.products.customers.permits import Permit, Purpose, grant_of
from node.service.products.customers.registration_state import Phone, Standings
from node.service.rpc.customer_statuses import CustomerStatus


def check_id_number(standings: Standings, phone: Phone, waiting: Registration, id_number: str) -> Decision:
    if waiting.wrong_tries >= ID_TRIES_MAX:
        return refused(CustomerStatus.ID_TRIES_USED_UP)
    if wrong := wrong_id_number(waiting.customer, id_number, waiting.wrong_tries):
        return Decision(wrong, [REGISTRATION.command(phone.key, replace(waiting, wrong_tries=waiting.wrong_tries + 1))])
    view = standings.view
    grant = grant_of(view.pin_key, Purpose.FIRST, waiting.customer.registration_id, view.time_ns())
    return Decision(Answer(OK, grant=grant), [REGISTRATION.command(phone.key, waiting)])


def cancel(standings: Standings, phone: Phone) -> Decision:
    waiting = standings.registration(phone)
    if waiting is None:
        return refused(CustomerStatus.NOTHING_TO_CANCEL)
    return Decision(Answer(OK), [REGISTRATION.command(phone.key, replace(waiting, expire_time_ns=0))])


def open_account(standings: Standings, phone: Phone, permit: Permit) -> Decision:
    waiting = _permitted(standings, phone, permit)
    if waiting is None:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    customer, settings = waiting.customer, standings.settings(phone.currency)
    if not settings.offers_registration(by_agent=customer.id_was_seen):
        return refused(CustomerStatus.REGISTRATION_NOT_OFFERED)
    if standings.id_is_used(phone.currency, customer):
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
    return Decision(
        Answer(OK),
        [standings.with_claim(phone.currency, customer), REGISTRATION.command(phone.key, waiting)],
        [command],
    )


def finish(standings: Standings, phone: Phone, permit: Permit, pin: str) -> Decision:
    waiting = _permitted(standings, phone, permit)
    if waiting is None or not phone.account:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    commands = [setting(standings, phone, pin)]
    if waiting.customer.language:
        language = raft_pb2.SetLanguage(account_number=phone.account, language=waiting.customer.language)
        commands.append(raft_pb2.Command(set_language=language))
    return Decision(
        with_notice(phone, feed_pb2.ACCOUNT_CHANGE_OPENED),
        [CUSTOMER.command(phone.account, waiting.customer)],
        commands,
    )


def _permitted(standings: Standings, phone: Phone, permit: Permit) -> Registration | None:
    waiting = standings.registration(phone)
    is_meant = waiting is not None and permit.rests_on(standings.view.key_ring, waiting.customer.registration_id)
    return waiting if is_meant else None
