"""Finds an account by its name on the command line.

A name is a national or international phone number, a handle such as `till:123456` or `system:KES/fees`, or an account
number such as `#12`.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.environment import home_currency
from kibubu_client.currencies import CURRENCIES, RELEASED_CURRENCIES
from kibubu_shared.admin.calls import Caller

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
        found = [] if is_national else _having(caller, dict.fromkeys((currency, *CURRENCIES), at_home))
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
    found = _having(caller, others) if others else []
    if len(found) > 1:
        raise AccountNameError(f"{name} has an account in {len(found)} countries: write it with its country's code")
    return found


def _having(caller: Caller, by_currency: Mapping[str, ledger_pb2.Handle]) -> list[ledger_pb2.Account]:
    handles = [
        ledger_pb2.Handle(key=handle.key, value=handle.value, ledger=CURRENCIES[letters].number)
        for letters, handle in by_currency.items()
    ]
    return _looked_up(caller, ledger_pb2.LookupAccountsRequest(handles=handles))


def _looked_up(caller: Caller, request: ledger_pb2.LookupAccountsRequest) -> list[ledger_pb2.Account]:
    answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
    return [account for account in answer.accounts if account.account_number]
