"""Turns the ledger's numbers into names: an account into its owner and handle, and a transfer code into its kind."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.payments.v1.payments_pb2 import Payment

from kibubu_client.currencies import currency_of, currency_of_ledger
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import CODE_BENCH, CODE_CHAOS, CODE_INTEREST, CODE_OPERATOR, TAX_MARK
from node.ledger.statuses import PaymentKind, TransferCode

_KINDS: dict[int, str] = {
    **{code: code.name.lower().replace("_", " ") for code in TransferCode},
    TransferCode.ISSUE: "e-money issue",
    TransferCode.PRINCIPAL: "payment",
    TransferCode.VERDICT: "end of hold",
    TransferCode.VOUCHER_END: "end of voucher",
    TransferCode.REVERSAL_END: "end of reversal",
    TransferCode.PROVIDER_END: "end of purchase",
    TransferCode.CONVERTED: "remittance",
    TransferCode.SAVINGS_RELEASED: "savings",
    TransferCode.STOP_END: "end of wait",
    CODE_OPERATOR: "manual transfer",
    CODE_BENCH: "benchmark",
    CODE_CHAOS: "chaos run",
    CODE_INTEREST: "interest",
}
_NAMED_TAXES: dict[int, str] = {
    TransferCode.EXCISE_DUTY: "tax",
    TransferCode.PAYEE_FEE: "tax",
    TransferCode.EXCISE_RETURNED: "tax returned",
}
_PAYMENT_KINDS: dict[int, str] = {kind: kind.name.lower().replace("_", " ") for kind in PaymentKind}
_HANDLES = ("till", "paybill", "agent", "msisdn", "walletid")  # In order of preference: a shop's till before its phone.


def kind_of(transfer: ledger_pb2.Transfer, payment_kind: int = 0) -> str:
    """Return the display name of a transfer's kind.

    Codes that ledger clients define themselves are shown as numbers.
    """
    code = transfer.code
    if transfer.reference == TAX_MARK and code in _NAMED_TAXES:
        return _NAMED_TAXES[code]
    if code == TransferCode.PRINCIPAL and payment_kind in _PAYMENT_KINDS:
        return _PAYMENT_KINDS[payment_kind]
    return _KINDS.get(code, f"transfer, code {code}")


def handle_text(account: ledger_pb2.Account) -> str:
    """Return the account's handle in the form that commands accept, or "" for a named system account."""
    values = {handle.key: handle.value for handle in account.handles}
    for key in filter(values.__contains__, _HANDLES):
        return f"{key}:{values[key]}".removeprefix("msisdn:")
    return "" if "system" in values and account.name else f"#{account.account_number}"


def party_text(account: ledger_pb2.Account) -> str:
    return f"{account.name} {handle_text(account)}".strip()


def party_fields(account: ledger_pb2.Account) -> dict[str, Any]:
    return {
        "account_number": account.account_number,
        "name": account.name,
        "currency": currency_of_ledger(account.ledger).letters,
    }


def accounts_numbered(caller: Caller, numbers: Collection[int]) -> dict[int, ledger_pb2.Account]:
    """Return these accounts by number.

    An account that does not exist, as in a refused transfer, has only its number.
    """
    found = {number: ledger_pb2.Account(account_number=number) for number in numbers}
    if any(numbers):
        request = ledger_pb2.LookupAccountsRequest(account_numbers=sorted(numbers))
        answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
        found |= {account.account_number: account for account in answer.accounts}
    return found


def payer_name(caller: Caller, payment: Payment) -> str:
    """Return the name of a looked-up payment's payer, or "" if the payer's current handles do not identify one."""
    value, ledger = payment.payer_msisdn or payment.payer, currency_of(payment.currency).number
    if not value:
        return ""
    keys = ("msisdn",) if payment.payer_msisdn else ("till", "paybill", "agent")
    request = ledger_pb2.LookupAccountsRequest(
        handles=[ledger_pb2.Handle(key=key, value=value, ledger=ledger) for key in keys]
    )
    answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
    names = {account.name for account in answer.accounts if account.account_number}
    return names.pop() if len(names) == 1 else ""
