"""Builds an account's statement for the API, with one entry per payment that names both parties.

It uses the lines of node/service/statements. A payee therefore sees no money that has not arrived, and phone numbers
are masked if the operator has configured that.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import groupby, takewhile
from typing import NamedTuple

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_INVALID, REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_RESERVED, StatementLine
from kibubu.payments.v1.payments_pb2 import PaymentKind

from kibubu_client.phones import normalised
from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import TransferCode
from node.service.api_keys.keys import ApiKey
from node.service.limits import WINDOW_DEFAULT, WINDOW_MAX, WINDOW_WALK_MAX
from node.service.operations import paging, parties, stored
from node.service.operations.reading import Transactions
from node.service.operations.refusals import RefusedError
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.statements.customer_statements import Lines, Move, Moves, Names, style_in_force
from node.service.statements.periods import page_start
from node.storage.books.ledger_store import StoredPayment, UnknownReferenceError

_OF_TRANSFER = re.compile(r"T([0-9a-f]{32})")


class Line(NamedTuple):
    line: StatementLine
    first: Move


class Statement:
    """One account's statement, as shown to an API key that may read it."""

    def __init__(self, view: LedgerView, key: ApiKey, account: int) -> None:
        self._view, self._store, self._key, self._account = view, view.store, key, account
        self._currency = parties.currency_of(view, account)
        self._lines = Lines(view.store, Names(view.store, style_in_force(view.store)(), account), account, 0)

    def walk(self, window: pb.Window) -> Iterator[Line | None]:
        """Yield the window's lines, newest first, and None for each skipped one.

        An ended reservation appears at its end.
        """
        return (Line(line, first) if line is not None else None for line, first in self.walk_from(window, 0))

    def walk_from(self, window: pb.Window, before: int) -> Iterator[tuple[StatementLine | None, Move]]:
        """Like `walk`, but start behind the transfer with the reference `before`, and yield each line's oldest move."""
        store, account = self._store, self._account
        history = store.history(account, page_start(store, account, before, max(window.to_time_ns, 0)))
        transfers = takewhile(lambda one: one.timestamp_ns >= window.from_time_ns, history)
        for _, of_payment in groupby(map(Moves(store).of, transfers), Move.line_key):
            moves = list(of_payment)
            line = self._lines.of(moves) if paging.is_within(window, moves[0].transfer.timestamp_ns) else None
            has_ended = line is not None and line.state == LINE_STATE_RESERVED and store.pending_end(line.reservation)
            yield None if has_ended else line, moves[-1]

    def of_moves(self, moves: list[Move]) -> Line | None:
        """Return the account's line for one payment, given all its legs oldest first, or None if it has no line."""
        own = [move for move in moves if self._account in _sides(move)]
        if not own:
            return None
        end = self._store.pending_end(own[0].first_leg) if own[0].flags & TransferFlag.PENDING else 0
        line = self._lines.of(own[::-1], is_posted=end == layout.POSTED)
        if line is not None and end == layout.VOIDED:
            line.state = LINE_STATE_CANCELLED
        return Line(line, own[0]) if line is not None else None

    def kind_of(self, found: Line) -> PaymentKind.ValueType:
        """Return the line's payment kind. A paid request is reported as a till or paybill payment."""
        if found.line.kind != PaymentKind.PAYMENT_KIND_PAY_REQUEST:
            return PaymentKind.ValueType(found.line.kind)
        is_bill = self._view.parties.kind_of(_sides(found.first)[1]) == AccountKind.PAYBILL
        return PaymentKind.PAYMENT_KIND_PAY_BILL if is_bill else PaymentKind.PAYMENT_KIND_PAY_TILL

    def entry(self, found: Line) -> pb.Entry:
        line, first = found
        pays, transfer = first.debits(self._account), first.transfer.record
        own, other = parties.party_of(self._view, self._account), self._other(line, _sides(first)[pays])
        if first.payment is not None and (outside := outside_party(self._store, first.payment)) is not None:
            # The line has a sender's details in the form that the operator's privacy settings allow.
            sender = parties.outside_sender(line.other_name, line.other_number, outside.institution_name)
            other = sender if outside.is_payer else parties.outside_payee(line.kind, outside)
        ordered = first.payment.record if first.payment is not None else first.leg.record
        operation = stored.of_payment(self._store, first.payment) if first.payment is not None else None
        # Savings may supply a part of a reversal.
        ordered = first.leg.record if pays and first.code == TransferCode.REVERSAL else ordered
        return pb.Entry(
            entry_id=line.receipt or f"T{int(transfer['id_hi']):016x}{int(transfer['id_lo']):016x}",
            kind=self.kind_of(found),
            state=line.state,
            amount_minor=(line.out_minor if pays else line.in_minor) or int(ordered["amount_minor"]),
            currency=self._currency,
            payer=own if pays else other,
            payee=other if pays else own,
            fee_minor=line.fee_minor,
            taxes=line.taxes,
            description=line.description,
            reference=line.reference,
            receipt=line.receipt,
            time_ns=line.timestamp_ns,
            other_name=line.other_name,
            operation_id=operation.operation_id if operation and parties.concerns(self._key, operation) else b"",
        )

    def _other(self, line: StatementLine, account: int) -> Party:
        """Return the counterparty, without a former number, because a program would pay that number's new owner."""
        if not line.other_number or line.other_number_is_former:
            return Party(name=line.other_name)
        party = parties.party_of(self._view, account)
        if party.number == line.other_number:
            return party
        number = normalised(line.other_number, self._currency) or line.other_number
        return Party(kind="msisdn", number=number, name=line.other_name)


def moves_of(view: LedgerView, payment: StoredPayment) -> list[Move]:
    """Return the payment's legs as moves, or an empty list if the ledger refused the payment."""
    if payment.legs["status"].any():
        return []
    first, moves = int(payment.record["first_transfer"]), Moves(view.store)
    references = (reference_of(payment.position, first + leg) for leg in range(len(payment.legs)))
    return [moves.of(view.store.transfer_at(reference)) for reference in references]


def _sides(move: Move) -> tuple[int, int]:
    return int(move.leg.record["debit_account"]), int(move.leg.record["credit_account"])


async def list_entries(view: LedgerView, key: ApiKey, request: pb.ListEntriesRequest) -> pb.ListEntriesResponse:
    account = parties.require_account(view, key, request.account, request.currency).account_number
    parties.require_reading(view, key, account)
    statement = Statement(view, key, account)

    def matching(found: Line | None) -> Line | None:
        if found is None or (request.state and found.line.state != request.state):
            return None
        return found if not request.kinds or statement.kind_of(found) in request.kinds else None

    lines, count = await paging.page_of(map(matching, statement.walk(request.window)), request.window)
    return pb.ListEntriesResponse(entries=[statement.entry(one) async for one in paging.paced(lines)], **count)


async def list_lines(
    view: LedgerView, key: ApiKey, request: pb.ListStatementLinesRequest
) -> pb.ListStatementLinesResponse:
    parties.require(key, RIGHT_READ)
    account = parties.require_own_account(view, key, request.account, request.currency, "account").account_number
    if request.window.offset or request.window.limit > WINDOW_MAX:
        raise RefusedError(REASON_INVALID, "window", f"must have no offset, and a limit of at most {WINDOW_MAX}")
    page, walked = pb.ListStatementLinesResponse(), 0
    try:
        async for line, first in paging.paced(
            Statement(view, key, account).walk_from(request.window, request.page_token)
        ):
            walked += 1
            if line is not None:
                page.lines.append(line)
            if len(page.lines) == (request.window.limit or WINDOW_DEFAULT) or walked == WINDOW_WALK_MAX:
                page.next_page_token = reference_of(first.transfer.position, first.transfer.offset)
                break
    except UnknownReferenceError:
        raise RefusedError(REASON_INVALID, "page_token", "must come from an earlier page of this account") from None
    return page


async def get_entry(view: LedgerView, key: ApiKey, request: pb.GetEntryRequest) -> pb.GetEntryResponse:
    parties.require(key, RIGHT_READ)
    moves = _named(view, request.entry_id)
    accounts = dict.fromkeys(account for move in moves for account in _sides(move))
    for account in sorted(accounts, key=lambda account: parties.own_account(key, account) is None):
        if parties.may_read(view, key, account):
            statement = Statement(view, key, account)
            if (line := statement.of_moves(moves)) is not None:
                return pb.GetEntryResponse(entry=statement.entry(line))
    raise RefusedError(REASON_NOT_FOUND, "entry_id", "no account that this API key may read has such an entry")


def _named(view: LedgerView, entry_id: str) -> list[Move]:
    if (named := _OF_TRANSFER.fullmatch(entry_id)) is None:
        payment = Transactions(view).by_receipt(entry_id)
        return moves_of(view, payment) if payment is not None else []
    transfer = view.store.lookup_transfer(int(named[1], 16))
    return [Moves(view.store).of(transfer)] if transfer is not None and not int(transfer.outcome["status"]) else []
