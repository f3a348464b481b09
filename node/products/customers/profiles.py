"""Builds the profile that the first USSD screen needs. Every session requests it, so it reads no account history."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.usage import LAST_OUT
from node.payments import pin as pin_rules
from node.products.customers.registration_state import CustomerStates, Phone

_LOCKED, _TEMPORARY = int(AccountFlag.PIN_LOCKED), int(AccountFlag.PIN_TEMPORARY)
_BUSINESSES = (AccountKind.TILL, AccountKind.PAYBILL)


def profile_of(states: CustomerStates, phone: Phone, as_of_ns: int) -> payments_pb2.Profile:
    view, standing, account = states.view, states.of_phone(phone), phone.account
    if not account:
        waiting = states.registration(phone)
        language = waiting.customer.language if waiting is not None else ""
        return payments_pb2.Profile(as_of_ns=as_of_ns, standing=standing, language=language)
    row = states.rows_at_hand.get(account) or view.store.columns[account].tolist()
    kind = row[Column.KIND]
    return payments_pb2.Profile(
        has_account=True,
        is_agent=kind == AccountKind.AGENT,
        is_business=kind in _BUSINESSES,
        language=view.parties.language_of(account),
        pin_state=_pin_state(row),
        has_reserved=row[Column.DEBITS_PENDING] > 0,
        last_pay_time_ns=row[LAST_OUT],
        as_of_ns=as_of_ns,
        standing=standing,
        repeat_window_s=view.repeats.rule_s(account, kind),
    )


def _pin_state(row: list[int]) -> payments_pb2.PinState.ValueType:
    if not pin_rules.stored_verifier(row):
        return payments_pb2.PIN_STATE_NOT_SET
    if row[Column.FLAGS] & _LOCKED:
        return payments_pb2.PIN_STATE_LOCKED
    return payments_pb2.PIN_STATE_TEMPORARY if row[Column.FLAGS] & _TEMPORARY else payments_pb2.PIN_STATE_CHOSEN
