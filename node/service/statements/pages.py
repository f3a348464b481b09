"""Builds one page of a customer's statement within a time limit. A page always ends between two payments."""

from __future__ import annotations

from itertools import groupby, takewhile

from kibubu.ledger.v1 import ledger_pb2

from node.ledger.columns import Column
from node.ledger.records import reference_of
from node.service.accounts.sub_accounts import owner_of
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.report_threads import IsOver
from node.service.statements.lines import Lines
from node.service.statements.moves import Move, Moves
from node.service.statements.names import NUMBER_KEYS, Names
from node.service.statements.periods import page_start
from node.service.statements.style import StatementStyle
from node.storage.books.ledger_store import LedgerStore


def customer_page(
    store: LedgerStore, style: StatementStyle, request: ledger_pb2.GetCustomerStatementRequest, before: int, size: int,
    is_over: IsOver,
) -> ledger_pb2.GetCustomerStatementResponse:  # fmt: skip
    """Return the statement page that follows the reference `before`, which comes from the page token.

    Raises InvalidRequestError for an operator's account, and UnknownReferenceError for a bad reference.
    """
    account, to_ns = request.account_number, request.to_time_ns
    holder = owner_of(store, account) or account
    if int(store.columns[holder, Column.KIND]) not in NUMBER_KEYS:
        raise InvalidRequestError(
            f"account_number: {account} is one of the operator's own accounts, which have no customer statement"
        )
    names = Names(store, style, holder)
    lines = Lines(store, names, account, to_ns)
    page = ledger_pb2.GetCustomerStatementResponse(owner_number=names.of_account(holder).number, issuer=style.issuer)
    if holder != account:
        page.owner_name = names.of_account(holder).name
    history = store.history(account, page_start(store, account, before, to_ns))
    transfers = takewhile(lambda one: one.timestamp_ns >= request.from_time_ns, history)
    for _, of_payment in groupby(map(Moves(store).of, transfers), Move.line_key):
        moves = list(of_payment)
        oldest = moves[-1].transfer
        if (not to_ns or oldest.timestamp_ns < to_ns) and (line := lines.of(moves)) is not None:
            page.lines.append(line)
        if len(page.lines) == size or is_over():
            page.next_page_token = str(reference_of(oldest.position, oldest.offset))
            break
    return page
