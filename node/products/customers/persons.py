"""Finds all the accounts and registrations of one person, for a freeze, an export or an erasure.

Accounts belong to one person if they have the same ID and that is credible: the ID was verified for both, or both had
the same phone number. Anybody can type another person's ID number when registering by phone.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
from kibubu.customers.v1 import personal_data_pb2 as pb

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.commands import FORMER, PHONE
from node.products.customers.registration_state import claims_on
from node.service.accounts import customer_settings
from node.service.accounts.closings import is_closed
from node.service.accounts.customer_records import CUSTOMER, REGISTRATION, Customer, Identity, Registration
from node.service.accounts.customer_settings import NOTHING_OFFERED, CustomerSettings
from node.service.accounts.identity import ID_KINDS, read_id_number
from node.service.operations.paging import EVER, appended
from node.service.operations.personal_context import refused_registration_id
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

SCANNED_AT_ONCE = 4_096  # accounts


class Person(NamedTuple):
    currency: str
    accounts: Sequence[int]  # oldest first
    attempts: Sequence[Registration]  # the registrations that opened no account
    similar_accounts: Sequence[int]  # these have the person's ID or phone number, but may be somebody else's
    refused_msisdn: str = ""  # set if the person has only registrations that the API refused


def find_person(store: LedgerStore, wanted: pb.Person) -> Person:
    """Return the person. Raise InvalidRequestError unless exactly one matches. Call this in a thread."""
    if sum(map(bool, (wanted.account_number, wanted.msisdn, wanted.id_number))) != 1:
        raise InvalidRequestError("person: give exactly one of account_number, msisdn and id_number")
    if account := wanted.account_number:
        row = store.columns[account] if account <= store.accounts_total else None
        if row is None or row[Column.KIND] != AccountKind.CUSTOMER or int(row[Column.LEDGER]) not in BY_NUMBER:
            raise InvalidRequestError("account_number: must be the number of a customer's wallet")
        return holder_of(store, account)
    if wanted.currency not in CURRENCIES:
        raise InvalidRequestError(f"currency: must be {CURRENCY_RULE}")
    return _by_phone(store, wanted.currency, wanted.msisdn) if wanted.msisdn else _by_id(store, wanted)


def holder_of(store: LedgerStore, account: int) -> Person:
    """Return the person who holds a customer's wallet."""
    currency, customer = BY_NUMBER[store.columns.item(account, Column.LEDGER)].letters, CUSTOMER.read(store, account)
    if customer is None:
        return Person(currency, [account], [], [])
    others, accounts = _with_id(store, currency, customer.identity), [account]
    others.pop(account, None)
    phones, is_verified = set(phones_of(store, account)), customer.id_was_seen
    while same := [
        number for number, other in others.items()
        if (is_verified and other.id_was_seen) or not phones.isdisjoint(phones_of(store, number))
    ]:  # fmt: skip
        for number in same:
            is_verified |= others.pop(number).id_was_seen
            phones.update(phones_of(store, number))
        accounts += same
    attempts = [one for phone in sorted(phones) for one in _attempts(store, currency, phone) if _is_of(one, customer)]
    return Person(currency, sorted(accounts), attempts, sorted(others))


def other_open_wallets(store: LedgerStore, account: int) -> list[int]:
    accounts = holder_of(store, account).accounts if CUSTOMER.version(store, account) else ()
    return [one for one in accounts if one != account and not is_closed(store, one)]


def phones_of(store: LedgerStore, account: int, keys: Sequence[str] = (PHONE, FORMER + PHONE)) -> list[str]:
    profile = store.stored_profile(account)
    return [value for key, value in profile.handles if key in keys] if profile is not None else []


def settings_of(store: LedgerStore, currency: str) -> CustomerSettings:
    document = store.document(customer_settings.KIND, currency)
    return NOTHING_OFFERED if document is None else customer_settings.settings_from(document.body)


def _by_phone(store: LedgerStore, currency: str, typed: str) -> Person:
    if not (phone := normalised(typed, currency)):
        raise InvalidRequestError("msisdn: must be a phone number")
    ledger = CURRENCIES[currency].number
    former = [one for one in _closed_wallets(store, ledger) if phone in phones_of(store, one)]
    current = store.account_by_handle(ledger, PHONE, phone)
    if current and store.columns.item(current, Column.KIND) == AccountKind.CUSTOMER:
        person = holder_of(store, current)
        return person._replace(similar_accounts=sorted({*person.similar_accounts, *former} - {*person.accounts}))
    kept, attempts = [one for one in former if not store.personal.is_erased(one)], _attempts(store, currency, phone)
    if attempts and all(_is_of_later_holder(store, attempts[0], one) for one in kept):
        return Person(currency, [], [one for one in attempts if _is_of(one, attempts[0].customer)], former)
    if kept:
        return _only_person(store, kept, "msisdn")
    keys = store.personal.keys
    if keys and store.personal.wrapped_key(store.personal.key_id_of_registration(keys, refused_registration_id(phone))):
        return Person(currency, [], [], former, phone)
    if former:
        return _only_person(store, former, "msisdn")
    raise InvalidRequestError(
        f"msisdn: no customer in {currency} has this phone number or has closed an account with it"
    )


def _closed_wallets(store: LedgerStore, ledger: int) -> Iterator[int]:
    """Scan in chunks, so that other threads run in between. Only an empty wallet can be closed."""
    columns, end = store.columns, store.accounts_total + 1
    for first in range(1, end, SCANNED_AT_ONCE):
        numbers = np.arange(first, min(first + SCANNED_AT_ONCE, end))
        is_wallet = (columns[numbers, Column.KIND] == AccountKind.CUSTOMER) & (
            columns[numbers, Column.LEDGER] == ledger
        )
        empty = numbers[is_wallet & (columns[numbers, Column.CREDITS_POSTED] == columns[numbers, Column.DEBITS_POSTED])]
        yield from empty[columns[empty, Column.FLAGS] & AccountFlag.CLOSED > 0].tolist()


def _by_id(store: LedgerStore, wanted: pb.Person) -> Person:
    kind = wanted.id_kind or settings_of(store, wanted.currency).usual_id_kind
    if kind not in ID_KINDS:
        raise InvalidRequestError(f"id_kind: must be one of {', '.join(ID_KINDS)}")
    holders = _with_id(store, wanted.currency, Identity(kind, read_id_number(wanted.id_number), ""))
    if not holders:
        raise InvalidRequestError(f"id_number: no customer in {wanted.currency} has a {kind} with this number")
    return _only_person(store, [one for one in holders if holders[one].id_was_seen] or [*holders], "id_number")


def _only_person(store: LedgerStore, accounts: Sequence[int], field: str) -> Person:
    person = holder_of(store, accounts[0])
    if not set(accounts) <= set(person.accounts):
        raise InvalidRequestError(
            f"{field}: the accounts {listed(accounts)} may belong to different people; give one account's number"
        )
    return person


def listed(accounts: Iterable[int]) -> str:
    return ", ".join(f"#{account}" for account in accounts)


def _with_id(store: LedgerStore, currency: str, identity: Identity) -> dict[int, Customer]:
    """Return the open and closed accounts whose current KYC record has this ID."""
    claims = claims_on(store, currency, identity)
    accounts = sorted({one.account or store.personal.account_opened_by(one.registration_id) for one in claims} - {0})
    customers = ((account, CUSTOMER.read(store, account)) for account in accounts)
    return {account: one for account, one in customers if one and one.identity.key(currency) == identity.key(currency)}


def _attempts(store: LedgerStore, currency: str, phone: str) -> list[Registration]:
    """Return a phone's registrations that opened no account, newest first."""
    newest: dict[bytes, Registration] = {}
    for waiting in (version.value for version in appended(store, REGISTRATION, f"{currency}/{phone}", EVER)):
        customer = waiting.customer
        if not customer.is_erased and not store.personal.account_opened_by(customer.registration_id):
            newest.setdefault(customer.registration_id, waiting)
    return list(newest.values())


def _is_of_later_holder(store: LedgerStore, attempt: Registration, closed_account: int) -> bool:
    """Return whether a registration on a closed account's former phone was made later, by another person."""
    holder = CUSTOMER.read(store, closed_account)
    is_later = attempt.customer.register_time_ns > store.columns.item(closed_account, Column.CREATED_NS)
    return is_later and (holder is None or not _is_of(attempt, holder))


def _is_of(attempt: Registration, customer: Customer) -> bool:
    """Return whether a registration on the customer's phone is the customer's, possibly with a mistyped ID number."""
    typed, identity = attempt.customer, customer.identity
    is_namesake = (typed.name.casefold(), typed.identity.birth_date) == (customer.name.casefold(), identity.birth_date)
    return is_namesake or typed.identity.id_number == identity.id_number
