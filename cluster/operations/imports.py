"""Reads tables of accounts and of fraud labels, checks them against the ledger, and imports them.

Existing entries are skipped, so an interrupted import can simply be repeated.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1.payments_pb2 import LookupPaymentRequest

from cluster.operations import documents, labels
from cluster.output import Report
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import ID_BYTES, new_id
from kibubu_shared.admin.status_texts import refusal_text
from kibubu_shared.admin.tables import columns
from kibubu_shared.admin.tables.columns import CURRENCY, PHONE, phone, refuse_doubles
from kibubu_shared.admin.vocabulary import COMMAND_DONE, DEBITS_MUST_NOT_EXCEED_CREDITS, TIER_MAX, AccountKind
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, spellings
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, Table, read_table

NAME_BYTES_MAX = 64
_NAME = Column("name", f"customer name, {columns.NAME_TITLES}", is_needed=True)
TIER = Column("tier", columns.TIER_TITLES)


class Customer(NamedTuple):
    msisdn: str
    name: str
    tier: int
    currency: str


def read_customers(
    path: Path, currency: str, tier: int | None, saved: ReadOptions = AS_FOUND
) -> tuple[Table, list[tuple[Line, Customer]]]:
    """Return the table and its valid lines. `currency` and `tier` are defaults for empty cells. Raises TableError."""
    table = read_table(path, (PHONE, _NAME, TIER, CURRENCY), saved)
    read = [(line, _customer(table, line, currency, tier)) for line in table.lines]
    refuse_doubles(table, PHONE, ((line, (one.msisdn, one.currency)) for line, one in read if one.msisdn))
    refused = table.refused()
    return table, [(line, one) for line, one in read if line.number not in refused]


def _customer(table: Table, line: Line, currency: str, tier: int | None) -> Customer:
    currency = table.value(line, CURRENCY, values.currency) or currency
    msisdn, name = phone(table, line, currency), table.text(line, _NAME)
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX or not name.isprintable():
        table.refuse(line, _NAME, f"1 to {NAME_BYTES_MAX} bytes that can be printed, is {quoted(name)}")
    if table.text(line, TIER):
        tier = table.value(line, TIER, lambda text: values.whole(text, 0, TIER_MAX))
    elif tier is None:  # an empty cell must not open an account without limits
        table.refuse(line, TIER, "missing: write it here, or pass --tier for all lines without one")
    return Customer(msisdn or "", name, tier or 0, currency)


COMMENT_LETTERS_MAX = 500
PAYMENT = Column(
    "payment",
    "payment id, transaction id, receipt, risiti, malipo, reçu, paiement, rasit, rìsíìtì, recibo, pagamento",
    is_needed=True,
)
_LABEL = Column(
    "label", "verdict, fraud, is fraud, uamuzi, ulaghai, étiquette, fraude, hukunci, ìdájọ́, rótulo", is_needed=True
)
_SOURCE, _COMMENT = Column("source", "chanzo, tushe, orísun, fonte"), Column("comment", columns.NOTE_TITLES)
_LABELS = {
    "fraud": spellings("yes, true, ulaghai, ndiyo, fraude, oui, vrai, zamba, jìbìtì, sim, verdadeiro"),
    "honest": spellings(
        "no, false, not fraud, halali, hapana, honnête, non, faux, halal, olóòótọ́, honesto, não, falso"
    ),
}
_NUMBERED = {"1": "fraud", "1.0": "fraud", "0": "honest", "0.0": "honest"}
_SOURCES = {
    "customer_report": spellings("customer"),
    "confirmed": spellings("analyst, verdict"),
    "reversal": spellings(""),
}
_ID_OR_RECEIPT = re.compile(r"[0-9A-F]{32}|[0-9A-Z]{10}")


class Label(NamedTuple):
    payment: str  # 32 hexadecimal digits, or a receipt
    label: str
    source: str
    comment: str


def read_labels(path: Path, saved: ReadOptions = AS_FOUND) -> tuple[Table, list[tuple[Line, Label]]]:
    """Return the table and its valid lines. Raises TableError."""
    table = read_table(path, (PAYMENT, _LABEL, _SOURCE, _COMMENT), saved)
    read = [(line, _label(table, line)) for line in table.lines]
    refused = table.refused()
    return table, [(line, one) for line, one in read if line.number not in refused]


def _label(table: Table, line: Line) -> Label:
    named, comment = table.text(line, PAYMENT), table.text(line, _COMMENT)
    payment = named.upper().replace("-", "").replace(" ", "")
    if not _ID_OR_RECEIPT.fullmatch(payment):
        table.refuse(line, PAYMENT, f"must be a receipt or 32 hexadecimal digits, is {quoted(named)}")
    if len(comment) > COMMENT_LETTERS_MAX or not comment.isprintable():
        table.refuse(line, _COMMENT, f"at most {COMMENT_LETTERS_MAX} letters that can be printed")
    label = table.value(line, _LABEL, lambda text: _NUMBERED.get(text) or values.choice(text, _LABELS))
    source = table.value(line, _SOURCE, lambda text: values.choice(text, _SOURCES))
    return Label(payment, label or "", source or "customer_report", comment)


PAGE_ACCOUNTS = 500
Customers = Sequence[tuple[Line, Customer]]


def without_account(caller: Caller, table: Table, customers: Customers) -> tuple[Customers, int]:
    """Return the customers who need an account, and the number who already have one.

    Conflicts go into `table.problems`.
    """
    defined = documents.content(documents.get_document(caller, "tiers", "tiers")).get("tier", ())
    tiers = {(one["number"], one["currency"]) for one in defined}
    new, there = [], 0
    for page in _pages("checking numbers", customers):
        answer = ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=[_handle(one) for _, one in page]))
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
        answer = ask_leader(caller, ledger_pb2.CreateAccountsRequest(accounts=[_new_account(one) for _, one in page]))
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
    request = LookupPaymentRequest(payment_id=bytes.fromhex(named)) if is_id else LookupPaymentRequest(receipt=named)
    try:
        return bytes(ask_leader(caller, request).payment.payment_id)
    except KibubuError as error:
        if "receipt:" not in str(error):
            raise
        return b""  # The receipt is malformed.


def put_labels(caller: Caller, by_payment: Mapping[bytes, Label], author: str) -> Iterator[Report]:
    """Store each label and yield a report.

    An unchanged label is skipped, because storing it would reset its maturity.
    """
    for payment_id, one in progress.counted("labelling", by_payment.items(), len(by_payment)):
        before = documents.content(documents.get_document(caller, labels.KIND, payment_id.hex()))
        if before == {"label": one.label, "source": one.source, "comment": one.comment}:
            yield Report(f"{payment_id.hex()} counts as {one.label} already", status="exists", label=one.label)
        else:
            yield labels.label(caller, payment_id, one.label, one.source, one.comment, author)
