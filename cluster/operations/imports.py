"""Imports accounts and fraud labels from a table, after checking them against the ledger.

Existing entries are skipped, so an interrupted import can simply be repeated.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc

from cluster.operations import labels
from cluster.output import Report
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import ID_BYTES, new_id
from kibubu_shared.admin.status_texts import refusal_text
from kibubu_shared.admin.tables.accounts import TIER, Customer
from kibubu_shared.admin.tables.columns import PHONE, refuse_doubles
from kibubu_shared.admin.tables.labels import PAYMENT, Label
from kibubu_shared.admin.vocabulary import COMMAND_DONE, DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind
from kibubu_shared.tables.header import folded
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import Line, Table

PAGE_ACCOUNTS = 500
Customers = Sequence[tuple[Line, Customer]]


def without_account(caller: Caller, table: Table, customers: Customers) -> tuple[Customers, int]:
    """Return the customers who need an account, and the number who already have one.

    Conflicts go into `table.problems`.
    """
    tiers = {(one["number"], one["currency"]) for one in _document(caller, "tiers", "tiers").get("tier", ())}
    new, there = [], 0
    for page in _pages("checking numbers", customers):
        request = ledger_pb2.LookupAccountsRequest(handles=[_handle(one) for _, one in page])
        answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
        for (line, one), account in zip(page, answer.accounts, strict=True):
            if account.account_number and folded(account.name) == folded(one.name):
                there += 1
            elif account.account_number:
                table.refuse(line, PHONE, f"is the number of {quoted(account.name)} (#{account.account_number})")
            elif one.tier and (one.tier, one.currency) not in tiers:
                table.refuse(line, TIER, f"there is no tier {one.tier} in {one.currency}")
            else:
                new.append((line, one))
    return new, there


def open_accounts(caller: Caller, table: Table, customers: Customers) -> int:
    """Open the accounts and return how many were opened. The ledger allows one per number, whatever the request ID."""
    opened = 0
    for page in _pages("opening accounts", customers):
        request = ledger_pb2.CreateAccountsRequest(accounts=[_new_account(one) for _, one in page])
        answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateAccounts, request)
        for (line, _), result in zip(page, answer.results, strict=True):
            if result.status in COMMAND_DONE:
                opened += 1
            else:
                table.refuse(line, PHONE, refusal_text(result.status_name, "CommandStatus"))
    return opened


def _pages(label: str, customers: Customers) -> Iterator[Customers]:
    with progress.bar(label, len(customers)) as bar:
        for at in range(0, len(customers), PAGE_ACCOUNTS):
            bar.done = at
            yield customers[at : at + PAGE_ACCOUNTS]


def _handle(customer: Customer) -> ledger_pb2.Handle:
    return ledger_pb2.Handle(key="msisdn", value=customer.msisdn, ledger=CURRENCIES[customer.currency].number)


def _new_account(customer: Customer) -> ledger_pb2.NewAccount:
    handle = _handle(customer)
    return ledger_pb2.NewAccount(
        request_id=new_id(), ledger=handle.ledger, kind=int(AccountKind.CUSTOMER), flags=DEBITS_MUST_NOT_EXCEED_CREDITS,
        name=customer.name, tier=customer.tier, without_limits=not customer.tier, handles=[handle],
    )  # fmt: skip


def labels_by_payment(caller: Caller, table: Table, read: Sequence[tuple[Line, Label]]) -> dict[bytes, Label]:
    """Return the valid labels by payment ID. Duplicates are found even if one line gives the ID and another the
    receipt.
    """
    found = [
        (line, _payment_id(caller, one.payment), one)
        for line, one in progress.counted("finding payments", read, len(read))
    ]
    for line, payment_id, one in found:
        if not payment_id:
            table.refuse(line, PAYMENT, f"there is no payment {one.payment}")
    refuse_doubles(table, PAYMENT, ((line, payment_id) for line, payment_id, _ in found))
    refused = table.refused()
    return {payment_id: one for line, payment_id, one in found if line.number not in refused}


def _payment_id(caller: Caller, named: str) -> bytes:
    """Return the ID of the payment with this ID or receipt, or b"" if it does not exist."""
    is_id = len(named) == 2 * ID_BYTES
    request = payments_pb2.LookupPaymentRequest(
        payment_id=bytes.fromhex(named) if is_id else b"", receipt="" if is_id else named
    )
    try:
        return caller.leader(
            lambda c: payments_pb2_grpc.PaymentsServiceStub(c).LookupPayment, request
        ).payment.payment_id
    except KibubuError as error:
        if "receipt:" not in str(error):
            raise
        return b""  # The receipt is malformed.


def put_labels(caller: Caller, by_payment: Mapping[bytes, Label], author: str) -> Iterator[Report]:
    """Store each label and yield a report.

    An unchanged label is skipped, because storing it would reset its maturity.
    """
    for payment_id, one in progress.counted("labelling", by_payment.items(), len(by_payment)):
        before = _document(caller, labels.KIND, payment_id.hex())
        if before == {"label": one.label, "source": one.source, "comment": one.comment}:
            yield Report(f"{payment_id.hex()} counts as {one.label} already", status="exists", label=one.label)
        else:
            yield labels.label(caller, payment_id, one.label, one.source, one.comment, author)


def _document(caller: Caller, kind: str, key: str) -> dict[str, Any]:
    request = config_pb2.GetDocumentRequest(kind=kind, key=key)
    found = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetDocument, request)
    return tomllib.loads(found.document.body.decode())
