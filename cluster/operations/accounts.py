"""Finds an account by its name on the command line, opens accounts, and formats a customer's registration.

A name is a national or international phone number, a handle such as `till:123456` or `system:KES/fees`, or an account
number such as `#12`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.environment import home_currency
from cluster.output import TO_MINUTE, Report, fields_of, local_time
from kibubu_client.currencies import BY_NUMBER, CURRENCIES, RELEASED_CURRENCIES
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id, new_id
from kibubu_shared.admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind
from node.ledger.statuses import CommandStatus

HANDLE_KEYS = ("msisdn", "till", "paybill", "agent", "walletid", "system")


class AccountNameError(Exception):
    """The account name is malformed, or no account has it."""


def handle_of(name: str, currency: str = "") -> ledger_pb2.Handle:
    """Parse an account name into a handle. A national phone number is read as in `currency`, by default at home."""
    key, colon, value = name.partition(":")
    key, value = (key.strip().lower(), value.strip()) if colon else ("msisdn", name)
    if key not in HANDLE_KEYS:
        raise AccountNameError(f"{name}: {key!r} is not a kind of handle; use one of {', '.join(HANDLE_KEYS)}")
    return ledger_pb2.Handle(key=key, value=_in_full(value, currency) if key == "msisdn" else value)


def _in_full(number: str, currency: str) -> str:
    from kibubu_client.phones import MsisdnError, read_phone  # slow to import, and most commands never get here

    try:
        return read_phone(number, currency)
    except MsisdnError as error:
        digits = number.replace(" ", "").replace("-", "").removeprefix("+")
        if digits.isascii() and digits.isdecimal() and 7 <= len(digits) <= 15:
            return digits  # Keep an account reachable even if its number range is no longer valid.
        raise AccountNameError(f"{number}: write a phone number or key:value (till:123456); {error}") from error


def find_account(caller: Caller, name: str) -> ledger_pb2.Account:
    """Return the account with this name, or raise AccountNameError.

    If the owner has accounts in several currencies, the cluster's currency wins, and then the order of CURRENCIES.
    """
    if name.startswith("#"):
        if not (name[1:].isascii() and name[1:].isdecimal()):
            raise AccountNameError(f"{name}: an account number is digits after the #")
        if len(name[1:].lstrip("0")) > 18:
            raise AccountNameError(f"there is no account {name}")
        found = _looked_up(caller, ledger_pb2.LookupAccountsRequest(account_numbers=[int(name[1:])]))
    else:
        currency = home_currency()
        at_home = handle_of(name, currency)
        # Not a valid number in the home country.
        is_national = at_home.key == "msisdn" and at_home.value.startswith("0")
        found = [] if is_national else _holders_of(caller, dict.fromkeys((currency, *CURRENCIES), at_home))
        found = found or _abroad(caller, name, at_home)
    if not found:
        raise AccountNameError(f"there is no account {name}")
    return found[0]


def _abroad(caller: Caller, name: str, at_home: ledger_pb2.Handle) -> list[ledger_pb2.Account]:
    """Look up a national phone number in the other countries. Raises AccountNameError if it matches more than one."""
    readings = {}
    for letters in RELEASED_CURRENCIES:  # Loading every country's numbering plan would be slow.
        with suppress(AccountNameError):
            readings[letters] = handle_of(name, letters)
    others = {letters: handle for letters, handle in readings.items() if handle != at_home}
    found = _holders_of(caller, others) if others else []
    if len(found) > 1:
        raise AccountNameError(f"{name} has an account in {len(found)} countries: write it with its country's code")
    return found


def _holders_of(caller: Caller, by_currency: Mapping[str, ledger_pb2.Handle]) -> list[ledger_pb2.Account]:
    handles = [
        ledger_pb2.Handle(key=handle.key, value=handle.value, ledger=CURRENCIES[letters].number)
        for letters, handle in by_currency.items()
    ]
    return _looked_up(caller, ledger_pb2.LookupAccountsRequest(handles=handles))


def _looked_up(caller: Caller, request: ledger_pb2.LookupAccountsRequest) -> list[ledger_pb2.Account]:
    answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
    return [account for account in answer.accounts if account.account_number]


def open_account(caller: Caller, msisdn: str, name: str, tier: int | None, currency: str) -> ledger_pb2.CommandResult:
    """Open a customer's account. Repeating the call returns the same account.

    The request ID is derived from the phone number. IDs that earlier holders of the number have used are skipped.
    """
    handle = ledger_pb2.Handle(key="msisdn", value=msisdn, ledger=CURRENCIES[currency].number)
    new = ledger_pb2.NewAccount(
        ledger=handle.ledger, kind=int(AccountKind.CUSTOMER), flags=DEBITS_MUST_NOT_EXCEED_CREDITS, name=name,
        tier=tier or 0, without_limits=tier == 0, handles=[handle],
    )  # fmt: skip
    purpose = f"account {currency} msisdn:{msisdn}"
    while True:
        new.request_id = fixed_id(purpose)
        result = _create(caller, new)
        if not result.status or not _is_outdated(caller, result, handle):
            return result
        purpose += " again"


def open_outlet(
    caller: Caller, kind: str, number: str, name: str, phone: str, pin: str, currency: str
) -> ledger_pb2.CommandResult:
    """Open an agent, till or paybill account. The ledger allows one account per number, whatever the request ID."""
    handles = [ledger_pb2.Handle(key=kind, value=number)]
    handles += [handle_of(f"msisdn:{phone}", currency)] if phone else []
    new = ledger_pb2.NewAccount(
        request_id=new_id(), ledger=CURRENCIES[currency].number, kind=int(AccountKind[kind.upper()]),
        flags=DEBITS_MUST_NOT_EXCEED_CREDITS, name=name, handles=handles, pin=pin,
    )  # fmt: skip
    return _create(caller, new)


def _create(caller: Caller, new: ledger_pb2.NewAccount) -> ledger_pb2.CommandResult:
    request = ledger_pb2.CreateAccountsRequest(accounts=[new])
    return caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateAccounts, request).results[0]


def _is_outdated(caller: Caller, result: ledger_pb2.CommandResult, handle: ledger_pb2.Handle) -> bool:
    found: ledger_pb2.LookupAccountsResponse = ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=[handle]))
    (holder,) = found.accounts
    if result.status == CommandStatus.EXISTS:
        return result.account_number != holder.account_number
    if result.status == CommandStatus.HANDLE_USED_BY_ANOTHER_ACCOUNT:
        return not holder.account_number or holder.create_time_ns > result.timestamp_ns
    return result.status == CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST


def registration_of(caller: Caller, name: str, currency: str) -> Report:
    """Report the registration of a phone number, which needs no account yet, or of `#number`.

    Raises AccountNameError.
    """
    if name.startswith("#"):
        account = find_account(caller, name)
        currency = BY_NUMBER.get(account.ledger, CURRENCIES[currency]).letters
        request = customers_pb2.GetRegistrationRequest(account_number=account.account_number)
    else:
        request = customers_pb2.GetRegistrationRequest(msisdn=handle_of(name, currency).value, currency=currency)
    found = caller.leader(lambda c: customers_pb2_grpc.CustomersServiceStub(c).GetRegistration, request)
    if not found.found and found.account_number:
        raise AccountNameError(f"{name} has no ID on record: see `kibubu account record-id`")
    if not found.found:
        raise AccountNameError(f"{name} has no account in {currency}, and no pending registration")
    return Report("\n".join(_lines(caller, found, currency)), **fields_of(found, "found"))


def _lines(caller: Caller, found: customers_pb2.GetRegistrationResponse, currency: str) -> Iterator[str]:
    one, identity = found.registration, found.registration.identity
    number = f"#{found.account_number}" if found.account_number else "no account yet"
    yield f"{one.name} ({number}), {one.msisdn}"
    yield f"  ID          {identity.id_kind} {identity.id_number}{', photo missing' if one.photo_is_missing else ''}"
    yield f"  born        {identity.birth_date}"
    yield f"  recorded    {_time(one.register_time_ns, currency)} by {_registrar(caller, one)}, tier {one.tier}"
    yield f"  PIN         {_pin(found, currency)}"


def _registrar(caller: Caller, registration: customers_pb2.Registration) -> str:
    if number := registration.agent_account:
        return f"agent {find_account(caller, f'#{number}').name} (#{number})"
    return registration.operator or "the customer (self-registered; nobody has checked the ID)"


def _pin(found: customers_pb2.GetRegistrationResponse, currency: str) -> str:
    one, standing = found.registration, found.standing
    if one.expire_time_ns:
        return f"to be chosen by {_time(one.expire_time_ns, currency)}; wrong ID numbers: {one.wrong_tries}"
    if not standing.pin_state:
        return "the account has no phone"
    state = customers_pb2.PinState.Name(standing.pin_state).removeprefix("PIN_STATE_").lower().replace("_", " ")
    if standing.reset_ready_time_ns:
        return f"{state}; a new one was asked for, from {_time(standing.reset_ready_time_ns, currency)}"
    return state


def _time(time_ns: int, currency: str) -> str:
    return local_time(time_ns, currency, TO_MINUTE)
