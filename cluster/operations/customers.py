"""Opens accounts for customers and outlets, and formats a customer's registration for display."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.json_fields import fields_of
from cluster.operations.accounts import AccountNameError, find_account, handle_of
from cluster.output import Report
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import fixed_id, new_id
from kibubu_shared.admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind
from node.ledger.statuses import CommandStatus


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
        request = ledger_pb2.CreateAccountsRequest(accounts=[new])
        result = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateAccounts, request).results[0]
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
    request = ledger_pb2.CreateAccountsRequest(accounts=[new])
    return caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateAccounts, request).results[0]


def _is_outdated(caller: Caller, result: ledger_pb2.CommandResult, handle: ledger_pb2.Handle) -> bool:
    request = ledger_pb2.LookupAccountsRequest(handles=[handle])
    (holder,) = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request).accounts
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
    return f"{clock_of(currency).local(time_ns):%Y-%m-%d %H:%M}"
