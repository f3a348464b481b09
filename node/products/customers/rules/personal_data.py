"""Finds all the accounts and registrations of one person, and erases them or places legal holds on them.

An erasure, and the release of a legal hold, need a second approver.
"""

from __future__ import annotations

from calendar import isleap
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from functools import partial
from typing import NamedTuple

import numpy as np
from kibubu.customers.v1 import personal_data_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from kibubu_client.phones import normalised
from node.ledger import ruleset
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.commands import FORMER, PHONE
from node.ledger.encrypted_text import KEY_ID_BYTES
from node.ledger.records import OFFSET_BITS
from node.products.customers.records import claims_on
from node.service.accounts import customer_settings
from node.service.accounts.customer_records import (
    CUSTOMER,
    LEGAL_HOLD,
    NOT_ERASABLE,
    REGISTRATION,
    Customer,
    Identity,
    LegalHolds,
    Registration,
    erased_by,
)
from node.service.accounts.customer_settings import NOTHING_OFFERED, CustomerSettings
from node.service.accounts.identity import ID_KINDS, read_id_number
from node.service.accounts.status import close_time_ns, is_closed
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.operations.paging import ALL_TIME, appended
from node.service.operations.personal_data import refused_registration_id
from node.service.payments.holdings import all_accounts
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

SCANNED_AT_ONCE = 4_096  # accounts
REFERENCE_LENGTH_MAX, HOLDS_MAX = 64, 20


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
    """Return the person who holds a customer's wallet.

    Accounts belong to one person if they have the same ID and that is credible: the ID was verified for both, or both
    had the same phone number. Anybody can type another person's ID number when registering by phone.
    """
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


def _settings_of(store: LedgerStore, currency: str) -> CustomerSettings:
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
        is_wallet = columns[numbers, Column.KIND] == AccountKind.CUSTOMER
        is_empty = columns[numbers, Column.CREDITS_POSTED] == columns[numbers, Column.DEBITS_POSTED]
        empty = numbers[is_wallet & is_empty & (columns[numbers, Column.LEDGER] == ledger)]
        yield from empty[columns[empty, Column.FLAGS] & AccountFlag.CLOSED > 0].tolist()


def _by_id(store: LedgerStore, wanted: pb.Person) -> Person:
    kind = wanted.id_kind or _settings_of(store, wanted.currency).usual_id_kind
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
            f"{field}: the accounts {_listed(accounts)} may belong to different people; give one account's number"
        )
    return person


def _listed(accounts: Iterable[int]) -> str:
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
    for waiting in (version.value for version in appended(store, REGISTRATION, f"{currency}/{phone}", ALL_TIME)):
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


def hold_keys(store: LedgerStore, person: Person) -> list[str]:
    """Return the record keys for what is not erased yet. An account inherits its registration's key with its holds."""
    personal = store.personal
    accounts = [account for account in person.accounts if not personal.is_erased(account)]
    if (keys := personal.keys) is None:
        return [*map(str, accounts)]
    registrations = [one.customer.registration_id for one in person.attempts]
    registrations += [refused_registration_id(person.refused_msisdn)] if person.refused_msisdn else []
    key_ids = [personal.key_id_of_account(keys, account) for account in accounts]
    key_ids += (personal.key_id_of_registration(keys, one) for one in registrations)
    return [*map(str, accounts), *(one.hex() for one in key_ids if personal.wrapped_key(one) != b"")]


def hold_references_of(store: LedgerStore, keys: Iterable[str]) -> list[str]:
    return sorted({reference for key in keys for reference in LEGAL_HOLD.read_or_empty(store, key).references})


def hold_commands(
    store: LedgerStore, keys: Iterable[str], reference: str, author: str, *, is_held: bool
) -> list[raft_pb2.Command]:
    """Return the writes that add or remove a hold where that is still needed. Raises InvalidRequestError."""
    if not 0 < len(reference) <= REFERENCE_LENGTH_MAX or not reference.isprintable() or reference != reference.strip():
        raise InvalidRequestError(
            f"reference: must be 1 to {REFERENCE_LENGTH_MAX} printable characters, without a space at either end"
        )
    if store.rules < ruleset.ATOMIC_GROUPS:
        raise InvalidRequestError("person: a legal hold needs every node to be upgraded, because older ones ignore it")
    commands = []
    for key in keys:
        version, held = LEGAL_HOLD.version(store, key), LEGAL_HOLD.read_or_empty(store, key).references
        if (reference in held) == is_held:
            continue
        if is_held and len(held) >= HOLDS_MAX:
            raise InvalidRequestError(f"reference: a person can have at most {HOLDS_MAX} legal holds")
        changed = LegalHolds(references=tuple(sorted({*held} ^ {reference})))
        commands.append(LEGAL_HOLD.put(key, changed, author=author or None, replaces_version=version))
    return commands


def _check_release_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    for put in (one.put_document for one in proposed.commands):
        if LEGAL_HOLD.version(store, put.key) != put.replaces_version:
            raise InvalidRequestError("proposal_id: the person's legal holds have changed; propose the release again")


def _summarise_release(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    puts = [one.put_document for one in proposed.commands]
    accounts = [int(put.key) for put in puts if len(put.key) < 2 * KEY_ID_BYTES]
    before = LEGAL_HOLD.at(store, puts[0].key, puts[0].replaces_version).value.references
    (released,) = {*before} - {*LEGAL_HOLD.decode(puts[0].body).references}
    whose = f"account {_listed(accounts)}" if accounts else "a registration"
    result = f"The hold {released} no longer prevents an erasure.\n"
    return Summary(f"Release a legal hold on {whose}", f"holds: {', '.join(before)}\n", result)


HOLD_RELEASE = ProposalPolicy("legal-hold", _summarise_release, check_approval=_check_release_approval)


def erasure_commands(store: LedgerStore, person: Person, now_ns: int) -> list[raft_pb2.Command]:
    """Return the commands that erase the person. Raise InvalidRequestError, with the reason, if that is not allowed."""
    if (keys := store.personal.keys) is None:
        raise InvalidRequestError(
            "person: data cannot be erased until the cluster encrypts it; upgrade every node, and give each the "
            "master key"
        )
    accounts = [account for account in person.accounts if not store.personal.is_erased(account)]
    if not (accounts or person.attempts or person.refused_msisdn):
        raise InvalidRequestError(f"person: the personal data of account {_listed(person.accounts)} is already erased")
    if holds := hold_references_of(store, hold_keys(store, person)):
        raise InvalidRequestError(f"person: the data is under legal hold ({', '.join(holds)}); release that first")
    _check_erasable(store, person, now_ns)
    phones = {one.customer.msisdn for one in person.attempts}.union(*(phones_of(store, one) for one in accounts))
    phones.update(filter(None, [person.refused_msisdn]))
    key_id_of = partial(store.personal.key_id_of_registration, keys)
    # An attempt from before encryption may have no key. The mark of that key's destruction then hides its plain text.
    key_ids = [key_id_of(one.customer.registration_id) for one in person.attempts]
    refused = (key_id_of(refused_registration_id(one)) for one in sorted(phones))  # shared by a number's holders
    key_ids += (
        one for one in refused if store.personal.wrapped_key(one) and not hold_references_of(store, [one.hex()])
    )
    return [
        *(raft_pb2.Command(erase_account=raft_pb2.EraseAccount(account_number=account)) for account in accounts),
        *(raft_pb2.Command(destroy_key=raft_pb2.DestroyKey(key_id=key_id)) for key_id in key_ids),
    ]


def _check_erasable(store: LedgerStore, person: Person, now_ns: int) -> None:
    for account in person.accounts:
        if not is_closed(store, account):
            raise InvalidRequestError(f"person: account #{account} is still open{_unsettled(store, account)}")
    if hold_references_of(store, hold_keys(store, person)):
        raise InvalidRequestError(NOT_ERASABLE)
    for one in person.attempts:
        if now_ns <= one.expire_time_ns and one == REGISTRATION.read(store, f"{person.currency}/{one.customer.msisdn}"):
            raise InvalidRequestError("person: a registration is still pending; it must be cancelled or expire first")
    if not person.accounts:
        return
    years = _settings_of(store, person.currency).retention_years
    if years is None:
        raise InvalidRequestError(
            f"person: no account can be erased until the `customers` document of {person.currency} sets retention_years"
        )
    clock = CURRENCIES[person.currency].clock
    ended = clock.date_of(max(_end_ns(store, account) for account in person.accounts))
    if years and clock.date_of(now_ns) <= (last_day := _years_after(ended, years)):
        raise InvalidRequestError(
            f"person: the data must be retained until {last_day} (retention_years = {years}, counted from {ended}); "
            f"it can be erased from {last_day + timedelta(days=1)}"
        )


def _unsettled(store: LedgerStore, wallet: int) -> str:
    """Describe what keeps an open account from being closed. The ledger closes no account that has any of these."""
    held_minor = owed_minor = pending_minor = 0
    for account in all_accounts(store, wallet):
        row = store.columns[account].tolist()
        balance_minor = row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED]
        if row[Column.KIND] == AccountKind.DEBT or balance_minor < 0:
            owed_minor += abs(balance_minor)
        else:
            held_minor += balance_minor
        pending_minor += row[Column.DEBITS_PENDING] + row[Column.CREDITS_PENDING]
    ledger = store.columns.item(wallet, Column.LEDGER)
    amounts = {"a balance of": held_minor, "a debt of": owed_minor, "pending payments of": pending_minor}
    found = " and ".join(f"{what} {money_text(ledger, minor)}" for what, minor in amounts.items() if minor)
    return f", with {found}; settle that and close the account first" if found else "; close it first"


def _end_ns(store: LedgerStore, wallet: int) -> int:
    """Return the time of a closed account's closing or last transaction, whichever is later.

    Earlier releases recorded no closing time. Their closings precede the current rules, so that time is used instead.
    """
    rules = store.document(ruleset.KIND, ruleset.KEY)
    closed_ns = close_time_ns(store, wallet) or (rules.timestamp_ns if rules is not None else store.last_timestamp_ns)
    last = max(store.columns.item(one, Column.LAST_REFERENCE) for one in all_accounts(store, wallet))
    used_ns = store.timestamp_at(last >> OFFSET_BITS) if last else store.columns.item(wallet, Column.CREATED_NS)
    return max(closed_ns, used_ns)


def _years_after(day: date, years: int) -> date:
    year = day.year + years
    return date(year, 3, 1) if (day.month, day.day) == (2, 29) and not isleap(year) else day.replace(year=year)


def _accounts_in(proposed: raft_pb2.Proposed) -> list[int]:
    return [one.erase_account.account_number for one in proposed.commands if one.HasField("erase_account")]


def _check_erasure_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    """Apply the rules again, because the person may have opened an account, or the period may have been extended."""
    if hold_references_of(store, erased_by(proposed.commands)):
        raise InvalidRequestError(NOT_ERASABLE)
    for account in _accounts_in(proposed):
        _check_erasable(store, holder_of(store, account), now_ns)


def _summarise_erasure(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    accounts, lines = _accounts_in(proposed), []
    for account in accounts:
        currency = BY_NUMBER[store.columns.item(account, Column.LEDGER)]
        ended = currency.clock.date_of(_end_ns(store, account))
        years = _settings_of(store, currency.letters).retention_years
        lines.append(f"{account_text(store, account)}: closed by {ended}, retention_years = {years}\n")
    if attempts := len(proposed.commands) - len(accounts):
        lines.append(f"registrations that opened no account: {attempts}\n")
    whose = f"account {_listed(accounts)}" if accounts else "a registration that opened no account"
    result = "The name, the ID number and the date of birth are erased. This cannot be undone.\n"
    return Summary(f"Erase the personal data of {whose}", "".join(lines), result)


ERASURE = ProposalPolicy("erasure", _summarise_erasure, APPROVERS, _check_erasure_approval)
