"""Finds accounts as people name them: a phone number as at home or in full, `till:123456`, `system:KES/fees`, or `#12`
for number 12."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.calls import Caller
from node.ledger.currencies import CURRENCIES

LEDGER_KES, HOME = 404, "KE"
HANDLE_KEYS = ("msisdn", "till", "paybill", "agent", "walletid", "system")


class AccountNameError(Exception):
    """No account has this name, or it is not the form of a name."""


def handle_of(name: str) -> ledger_pb2.Handle:
    key, colon, value = name.partition(":")
    if not colon:
        key, value = "msisdn", _in_full(name)
    if key not in HANDLE_KEYS:
        raise AccountNameError(f"{name}: {key!r} is no kind of handle; there are {', '.join(HANDLE_KEYS)}")
    if key == "msisdn" and not (value.isascii() and value.isdecimal() and 7 <= len(value) <= 15):
        raise AccountNameError(f"{name}: write a phone number (0712000001) or key:value (till:123456)")
    return ledger_pb2.Handle(key=key, value=value)


def _in_full(number: str) -> str:
    """0712 000 001 as 254712000001."""
    digits = number.replace(" ", "").replace("-", "").removeprefix("+")
    if not (digits.startswith("0") and digits.isascii() and digits.isdecimal()):
        return digits
    import phonenumbers  # slow to import, and most commands never get here

    try:
        parsed = phonenumbers.parse(digits, HOME)
    except phonenumbers.NumberParseException:
        return digits
    return f"{parsed.country_code}{phonenumbers.national_significant_number(parsed)}"


def find_account(caller: Caller, name: str) -> ledger_pb2.Account:
    """Of an owner's accounts in several currencies, the first in CURRENCIES. Raises AccountNameError when there is
    none."""
    if name.startswith("#"):
        if not (name[1:].isascii() and name[1:].isdecimal()):
            raise AccountNameError(f"{name}: an account number is digits after the #")
        request = ledger_pb2.LookupAccountsRequest(account_numbers=[int(name[1:])])
    else:
        handle = handle_of(name)
        handles = [ledger_pb2.Handle(key=handle.key, value=handle.value, ledger=c.number) for c in CURRENCIES.values()]
        request = ledger_pb2.LookupAccountsRequest(handles=handles)
    answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
    found = next((account for account in answer.accounts if account.account_number), None)
    if found is None:
        raise AccountNameError(f"there is no account {name}")
    return found
