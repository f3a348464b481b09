"""Decides whether a person's data may be erased, and describes the erasure to its second approver."""

from __future__ import annotations

from calendar import isleap
from datetime import date, timedelta
from functools import partial

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger import ruleset
from node.ledger.columns import AccountKind, Column
from node.ledger.records import OFFSET_BITS
from node.products.customers.legal_holds import hold_keys, references_of
from node.products.customers.persons import Person, holder_of, listed, phones_of, settings_of
from node.service.accounts.closings import close_time_ns, is_closed
from node.service.accounts.customer_records import REGISTRATION
from node.service.accounts.legal_holds import NOT_ERASABLE, erased_by
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.operations.personal_context import refused_registration_id
from node.service.payments.holdings import all_accounts
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore


def erasure_commands(store: LedgerStore, person: Person, now_ns: int) -> list[raft_pb2.Command]:
    """Return the commands that erase the person. Raise InvalidRequestError, with the reason, if that is not allowed."""
    if (keys := store.personal.keys) is None:
        raise InvalidRequestError(
            "person: data cannot be erased until the cluster encrypts it; upgrade every node, and give each the "
            "master key"
        )
    accounts = [account for account in person.accounts if not store.personal.is_erased(account)]
    if not (accounts or person.attempts or person.refused_msisdn):
        raise InvalidRequestError(f"person: the personal data of account {listed(person.accounts)} is already erased")
    if holds := references_of(store, hold_keys(store, person)):
        raise InvalidRequestError(f"person: the data is under legal hold ({', '.join(holds)}); release that first")
    _check(store, person, now_ns)
    phones = {one.customer.msisdn for one in person.attempts}.union(*(phones_of(store, one) for one in accounts))
    phones.update(filter(None, [person.refused_msisdn]))
    key_id_of = partial(store.personal.key_id_of_registration, keys)
    # An attempt from before encryption may have no key. The mark of that key's destruction then hides its plain text.
    key_ids = [key_id_of(one.customer.registration_id) for one in person.attempts]
    refused = (key_id_of(refused_registration_id(one)) for one in sorted(phones))  # shared by a number's holders
    key_ids += (one for one in refused if store.personal.wrapped_key(one) and not references_of(store, [one.hex()]))
    return [
        *(raft_pb2.Command(erase_account=raft_pb2.EraseAccount(account_number=account)) for account in accounts),
        *(raft_pb2.Command(destroy_key=raft_pb2.DestroyKey(key_id=key_id)) for key_id in key_ids),
    ]


def _check(store: LedgerStore, person: Person, now_ns: int) -> None:
    for account in person.accounts:
        if not is_closed(store, account):
            raise InvalidRequestError(f"person: account #{account} is still open{_unsettled(store, account)}")
    if references_of(store, hold_keys(store, person)):
        raise InvalidRequestError(NOT_ERASABLE)
    for one in person.attempts:
        if now_ns <= one.expire_time_ns and one == REGISTRATION.read(store, f"{person.currency}/{one.customer.msisdn}"):
            raise InvalidRequestError("person: a registration is still pending; it must be cancelled or expire first")
    if not person.accounts:
        return
    years = settings_of(store, person.currency).retention_years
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


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    """Apply the rules again, because the person may have opened an account, or the period may have been extended."""
    if references_of(store, erased_by(proposed.commands)):
        raise InvalidRequestError(NOT_ERASABLE)
    for account in _accounts_in(proposed):
        _check(store, holder_of(store, account), now_ns)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    accounts, lines = _accounts_in(proposed), []
    for account in accounts:
        currency = BY_NUMBER[store.columns.item(account, Column.LEDGER)]
        ended = currency.clock.date_of(_end_ns(store, account))
        years = settings_of(store, currency.letters).retention_years
        lines.append(f"{account_text(store, account)}: closed by {ended}, retention_years = {years}\n")
    if attempts := len(proposed.commands) - len(accounts):
        lines.append(f"registrations that opened no account: {attempts}\n")
    whose = f"account {listed(accounts)}" if accounts else "a registration that opened no account"
    result = "The name, the ID number and the date of birth are erased. This cannot be undone.\n"
    return Summary(f"Erase the personal data of {whose}", "".join(lines), result)


ERASURE = ProposalPolicy("erasure", _summarise, APPROVERS, _check_approval)
