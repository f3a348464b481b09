"""Sets, changes and resets PINs, and issues the permits for doing so.

A permit is a short-lived token that allows an authenticated phone to set one PIN.
"""

from __future__ import annotations

import hmac
import struct
from dataclasses import dataclass
from enum import IntEnum

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.features import HOUR_NS
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.products.customers.records import CustomerDecision, CustomerStates, Phone, refused
from node.service.accounts import status
from node.service.accounts.customer_records import PIN_RESET, Answer, Customer, Notice, PinReset, note_of_pin_change
from node.service.limits import ID_TRIES_MAX, PERMIT_S
from node.service.payments.order import OK
from node.service.rpc.codec import CustomerStatus
from node.service.settings.key_ring import KeyRing, keyed_hash

_TAG_BYTES, _SIGNATURE_BYTES = 6, 10  # Short, because a USSD session carries them. They can only be guessed online.
_GRANT = struct.Struct(f"<Bq{_TAG_BYTES}s")


class Purpose(IntEnum):
    CHANGE = 1
    FIRST = 2
    RESET = 3


@dataclass(frozen=True, slots=True)
class Permit:
    """A verified permit to set one PIN.

    A permit is signed with the PIN key, so any leader accepts it. It is bound to its basis (the old PIN, a registration
    or a reset), and becomes invalid when that basis changes.
    """

    purpose: Purpose
    issue_time_ns: int
    tag: bytes

    def rests_on(self, ring: KeyRing, basis: bytes) -> bool:
        return any(hmac.compare_digest(self.tag, _tag(key, basis, self.issue_time_ns)) for key in ring.all)


def grant_of(key: bytes, purpose: Purpose, basis: bytes, issue_time_ns: int) -> bytes:
    return _GRANT.pack(purpose, issue_time_ns, _tag(key, basis, issue_time_ns))


def signed_permit(key: bytes, grant: bytes, phone: str) -> str:
    return (grant + keyed_hash(key, b"permit", grant, phone.encode())[:_SIGNATURE_BYTES]).hex()


def permit_in(ring: KeyRing, text: str, phone: str, now_ns: int) -> Permit | None:
    """Verify and parse a permit. Return None if it was not issued to this phone or has expired."""
    try:
        grant = bytes.fromhex(text[: 2 * _GRANT.size])
    except ValueError:
        return None
    keys = ring.accepted(PERMIT_S, now_ns)
    if not any(hmac.compare_digest(signed_permit(key, grant, phone).encode(), text.encode()) for key in keys):
        return None
    purpose, issue_time_ns, tag = _GRANT.unpack(grant)
    return Permit(Purpose(purpose), issue_time_ns, tag) if now_ns <= issue_time_ns + PERMIT_S * NS else None


def _tag(key: bytes, basis: bytes, issue_time_ns: int) -> bytes:
    return keyed_hash(key, b"basis", basis, b"%d" % issue_time_ns)[:_TAG_BYTES]


def is_too_easy(pin: str, customer: Customer | None) -> bool:
    """Return whether the PIN is easy to guess or is the customer's birth year.

    The result can reveal the birth year, so show it only to a caller who has proved to be the customer.
    """
    return bool(pin_rules.problem_with(pin)) or (customer is not None and pin == customer.identity.birth_year)


def refusal_of_pin(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> PaymentStatus:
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


def change_pin(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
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
    commands = [set_pin_command(states, phone, pin), note_of_pin_change(states.store, phone.account)]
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


def check_id_for_reset(states: CustomerStates, phone: Phone, id_number: str) -> CustomerDecision:
    """Take a step towards resetting a forgotten or locked PIN by phone.

    Entering the ID number starts a waiting period, and entering it again afterwards grants a permit to set a PIN. An ID
    number is a weak secret that is often stolen with the phone. The real protection is the waiting period, in which the
    owner can cancel the reset or block the account.
    """
    customer, account = _who_may_reset(states, phone), phone.account
    if customer is None:
        return refused(CustomerStatus.RESET_NEEDS_CUSTOMER_CARE)
    reset = states.reset(account) or PinReset(states.column(account, Column.PIN_SET_NS), customer.registration_id)
    if reset.wrong_tries >= ID_TRIES_MAX:
        return refused(CustomerStatus.ID_TRIES_USED_UP)
    if wrong := wrong_id_number(customer, id_number, reset.wrong_tries):
        return CustomerDecision(wrong, [PIN_RESET.command(account, replace(reset, wrong_tries=reset.wrong_tries + 1))])
    now_ns, ready_ns = states.view.time_ns(), reset.ready_time_ns
    if not ready_ns:
        ready_ns = now_ns + states.settings(phone.currency).pin_reset_wait_h * HOUR_NS
        notice = Notice(feed_pb2.ACCOUNT_CHANGE_PIN_RESET_ASKED, phone.currency, phone.msisdn, account, ready_ns)
        answer = Answer(CustomerStatus.RESET_WAITS, reset_ready_time_ns=ready_ns, notice=notice)
    elif now_ns < ready_ns:
        answer = Answer(CustomerStatus.RESET_WAITS, reset_ready_time_ns=ready_ns)
    else:
        answer = Answer(OK, grant=grant_of(states.view.pin_key, Purpose.RESET, _reset_basis(reset), now_ns))
    return CustomerDecision(answer, [PIN_RESET.command(account, replace(reset, wrong_tries=0, ready_time_ns=ready_ns))])


def cancel_reset(states: CustomerStates, phone: Phone) -> CustomerDecision:
    reset = states.reset(phone.account)
    if reset is None or not reset.ready_time_ns:
        return refused(CustomerStatus.NOTHING_TO_CANCEL)
    cancelled = PIN_RESET.command(phone.account, replace(reset, ready_time_ns=0, cancel_time_ns=states.view.time_ns()))
    return CustomerDecision(with_notice(phone, feed_pb2.ACCOUNT_CHANGE_PIN_RESET_CANCELLED), [cancelled])


def finish_reset(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
    reset = states.reset(phone.account) if _who_may_reset(states, phone) else None
    if reset is None or not permit.rests_on(states.view.key_ring, _reset_basis(reset)):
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
        or status.is_blocked(states.store, account)
        or states.is_dormant(account)
        or states.is_reset_barred(account, reset)
    )
    return None if is_barred else customer


def _reset_basis(reset: PinReset) -> bytes:
    return reset.registration_id + b"%d" % reset.ready_time_ns
