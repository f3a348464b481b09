"""Gives a new ledger its first accounts and documents. IDs are fixed and no document is replaced, so it can repeat."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, currency_of_ledger
from kibubu_client.errors import InvalidRequestError
from kibubu_client.operator import current_operator
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.layout import CURRENCY
from kibubu_shared.admin.vocabulary import (
    CODE_ISSUE,
    COMMAND_DONE,
    DEBITS_MUST_NOT_EXCEED_CREDITS,
    LEDGER_KES,
    STATUS_OK,
    AccountKind,
)

LEDGER_UGX = 800
ISSUANCE = "KES/issuance"
SAMPLES = Path(__file__).resolve().parents[1] / "samples"
RULES_WAIT_S = 30.0
ENCRYPTION_WAIT_S = 20.0
_POLL_S = 0.05


class SeedError(Exception):
    """The ledger refused some initial data. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class FirstAccount:
    name: str
    key: str
    value: str
    kind: AccountKind
    flags: int = DEBITS_MUST_NOT_EXCEED_CREDITS
    pin: str = ""
    opening_minor: int = 0
    tier: int = 0
    phone: str = ""  # The phone from which an agent or a business dials.
    ledger: int = LEDGER_KES
    wallet_id: str = ""


def look_up(caller: Caller, handles: Sequence[tuple[str, str]], ledger: int = 0) -> Sequence[ledger_pb2.Account]:
    """Return the account for each (key, value) handle. An account number of 0 means that none exists."""
    ledger = ledger or CURRENCIES[current_operator().currency].number
    wanted = [ledger_pb2.Handle(key=key, value=value, ledger=ledger) for key, value in handles]
    return list(ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=wanted)).accounts)


def create_accounts(caller: Caller, accounts: list[FirstAccount], *, source: str = "") -> dict[str, int]:
    """Create the accounts with PINs and opening balances, and return their numbers by handle value.

    Balances come from `source`, which is one of `accounts`, or else from the issuance account. Raises SeedError.
    """
    created = ask_leader(caller, ledger_pb2.CreateAccountsRequest(accounts=map(new_account, accounts)))
    numbers: dict[str, int] = {}
    for account, result in zip(accounts, created.results, strict=True):
        if result.status not in COMMAND_DONE:
            raise SeedError(f"account {account.key}:{account.value}: {result.status_name}")
        numbers[account.value] = result.account_number
    _set_missing_pins(caller, accounts, numbers)
    _issue(caller, [account for account in accounts if account.opening_minor], numbers, source)
    return numbers


def new_account(account: FirstAccount) -> ledger_pb2.NewAccount:
    return ledger_pb2.NewAccount(
        request_id=fixed_id(f"account {account.key}:{account.value}"),
        ledger=account.ledger,
        kind=int(account.kind),
        flags=account.flags,
        name=account.name,
        handles=[ledger_pb2.Handle(key=key, value=value) for key, value in handles_of(account)],
        pin=account.pin,
        tier=account.tier,
        without_limits=account.kind == AccountKind.CUSTOMER and not account.tier,
    )


def handles_of(account: FirstAccount) -> list[tuple[str, str]]:
    handles = [(account.key, account.value), ("msisdn", account.phone), ("walletid", account.wallet_id)]
    return [(key, value) for key, value in handles if value]


def _set_missing_pins(caller: Caller, accounts: list[FirstAccount], numbers: dict[str, int]) -> None:
    """Set any PIN that is missing. A PIN is a second log entry, so a leader that failed after the first omitted it."""
    wanted = {numbers[account.value]: account for account in accounts if account.pin}
    if not wanted:
        return
    found = ask_leader(caller, ledger_pb2.LookupAccountsRequest(account_numbers=list(wanted)))
    updates = [
        ledger_pb2.AccountUpdate(request_id=fixed_id(f"pin {one.value}"), account_number=number, set_pin=one.pin)
        for (number, one), row in zip(wanted.items(), found.accounts, strict=True)
        if not row.pin_is_set
    ]
    if not updates:
        return
    for result in ask_leader(caller, ledger_pb2.UpdateAccountsRequest(updates=updates)).results:
        if result.status not in COMMAND_DONE:
            raise SeedError(f"PIN: {result.status_name}")


def _issue(caller: Caller, accounts: list[FirstAccount], numbers: dict[str, int], source: str) -> None:
    if not accounts:
        return
    ledgers = {account.ledger for account in accounts}
    issuances = {ledger: numbers.get(source) or issuance_account(caller, ledger) for ledger in ledgers}
    transfers = [
        ledger_pb2.Transfer(
            id=fixed_id(f"opening {account.key}:{account.value}"),
            debit_account=issuances[account.ledger],
            credit_account=numbers[account.value],
            amount_minor=account.opening_minor,
            ledger=account.ledger,
            code=CODE_ISSUE,
            narrative="opening balance",
        )
        for account in accounts
    ]
    answer = ask_leader(caller, ledger_pb2.CreateTransfersRequest(transfers=transfers))
    for account, result in zip(accounts, answer.results, strict=True):
        if result.status != STATUS_OK:
            raise SeedError(f"opening balance of {account.key}:{account.value}: {result.status_name}")


def issuance_account(caller: Caller, ledger: int) -> int:
    (found,) = look_up(caller, [("system", f"{BY_NUMBER[ledger].letters}/issuance")], ledger)
    if found.account_number == 0:
        raise SeedError("there is no issuance account; `kibubu up` makes it")
    return found.account_number


def has_document(caller: Caller, kind: str) -> bool:
    return bool(ask_leader(caller, config_pb2.ListDocumentsRequest(kind=kind, page_size=1)).documents)


def put_first(caller: Caller, kind: str, body: bytes, key: str = "") -> bool:
    """Store or propose a document, unless the ledger has one of its kind. Return whether it was stored now.

    Raises SeedError.
    """
    if has_document(caller, kind):
        return False
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(kind), kind=kind, key=key, body=body, author="demo", replaces_version=0
    )
    try:
        answer = ask_once_upgraded(caller, request)
    except InvalidRequestError as error:
        raise SeedError(f"{kind}: {error}") from error
    if answer.status not in COMMAND_DONE and not answer.proposal_id:
        raise SeedError(f"{kind}: {answer.status_name}")
    return not answer.proposal_id


def ask_once_upgraded(caller: Caller, request: Any) -> Any:
    """Call the leader, which refuses some documents in a new cluster until it has activated the newest ledger rules."""
    end_s = time.monotonic() + RULES_WAIT_S
    while True:
        try:
            return ask_leader(caller, request)
        except InvalidRequestError as error:
            if "older release" not in str(error) or time.monotonic() > end_s:
                raise
            time.sleep(0.2)


TIERS_FILE = SAMPLES / "tiers.toml"
SYSTEM_ACCOUNTS = (
    FirstAccount("E-money issued", "system", ISSUANCE, AccountKind.ISSUANCE, flags=0),
    FirstAccount("Fees", "system", "KES/fees", AccountKind.FEE_REVENUE),
    FirstAccount("Excise duty", "system", "KES/excise", AccountKind.EXCISE_DUTY),
    FirstAccount("Airtime", "system", "KES/airtime", AccountKind.AIRTIME),
    FirstAccount("Commissions paid", "system", "KES/commissions", AccountKind.OTHER, flags=0),
    FirstAccount("Vouchers", "system", "KES/vouchers", AccountKind.SUSPENSE),
)
# A node opens the accounts of customer protection at their first use, but the operator funds this one beforehand.
REIMBURSEMENTS = "fraud-reimbursements"
# For remittances to Uganda.
LIQUIDITY = (
    FirstAccount("Liquidity", "system", "KES/liquidity", AccountKind.LIQUIDITY),
    FirstAccount("E-money issued", "system", "UGX/issuance", AccountKind.ISSUANCE, flags=0, ledger=LEDGER_UGX),
    FirstAccount("Liquidity", "system", "UGX/liquidity", AccountKind.LIQUIDITY, ledger=LEDGER_UGX),
)


def has_system_accounts(caller: Caller, currency: str) -> bool:
    """Return whether the system accounts exist. They do not in a new ledger."""
    return look_up(caller, [("system", f"{currency}/issuance")], CURRENCIES[currency].number)[0].account_number != 0


def seed_system_accounts(caller: Caller) -> None:
    """Create the sample tiers and the system accounts, without customers or money."""
    put_first(caller, "tiers", TIERS_FILE.read_bytes())
    create_accounts(caller, [*SYSTEM_ACCOUNTS, *LIQUIDITY])


def seed_currency(caller: Caller, currency: str) -> None:
    """Create the system accounts in any currency, without sample data."""
    accounts = [
        replace(one, value=one.value.replace(CURRENCY, currency), ledger=CURRENCIES[currency].number)
        for one in (*SYSTEM_ACCOUNTS, LIQUIDITY[0])
    ]
    create_accounts(caller, accounts)


def first_currency(caller: Caller) -> str:
    """Return the currency of the ledger's first account, or "" for a new ledger."""
    (first,) = ask_leader(caller, ledger_pb2.LookupAccountsRequest(account_numbers=[1])).accounts
    return currency_of_ledger(first.ledger).letters if first.ledger else ""


def wait_until_encrypting(caller: Caller) -> bool:
    """Return whether the leader has started to encrypt, which it does once every node has the master key."""
    request = config_pb2.GetDocumentRequest(kind="encryption", key="master-key")
    end_s = time.monotonic() + ENCRYPTION_WAIT_S
    while not (has_started := bool(ask_leader(caller, request).found)) and time.monotonic() < end_s:
        time.sleep(_POLL_S)
    return has_started
