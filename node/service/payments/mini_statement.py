"""The mini statement: an account's latest payments, each with its time, counterparty and total including fees.

An agent's commission is shown separately, so that the amounts match the agent's paper logbook.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, islice
from typing import NamedTuple

from kibubu.payments.v1 import payments_pb2

from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import TransferCode
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.history import payment_id_of, reference_text, terms_in
from node.service.payments.holdings import fund_accounts
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.payments.waits import is_of_wait
from node.storage.books.ledger_store import StoredPayment, StoredTransfer

_PENDING, _POST, _VOID = int(TransferFlag.PENDING), int(TransferFlag.POST), int(TransferFlag.VOID)
_TAKEN = (TransferCode.REVERSAL, TransferCode.COURT_HOLD, TransferCode.FRAUD_HOLD)


class _Move(NamedTuple):
    transfer: StoredTransfer
    leg: StoredTransfer  # The reservation if `transfer` posts one, or else `transfer` itself.


def recent_payments(
    view: LedgerView, account: int, count: int, *, with_reserved: bool
) -> list[payments_pb2.RecentPayment]:
    """Return the latest payments, newest first. At most RECENT_WALK_MAX transfers of each account are read."""
    lines: list[payments_pb2.RecentPayment] = []
    for source in fund_accounts(view.store, account):
        since_ns = lines[-1].timestamp_ns if 0 < count == len(lines) else 0
        moves = _moves(view, source, since_ns, with_reserved=with_reserved)
        if source != account:  # Savings add only what was taken from them without passing through the wallet.
            moves = (one for one in moves if int(one.leg.record["code"]) in _TAKEN)
        lines += (_line(view, account, source, [*group]) for _, group in islice(groupby(moves, _line_key), count))
        lines = sorted(lines, key=lambda one: -one.timestamp_ns)[:count]
    return lines


def _line_key(move: _Move) -> int | tuple[int, int]:
    """A draw has its payment's ID but its own line, or the two would add up to zero."""
    is_draw = int(move.leg.record["code"]) == TransferCode.OVERDRAFT_DRAW
    return (0 if is_draw else payment_id_of(move.leg)) or (move.leg.position, move.leg.offset)


def _moves(view: LedgerView, account: int, since_ns: int, *, with_reserved: bool) -> Iterator[_Move]:
    """Yield the transfers to show. Incoming money that is only reserved is left out."""
    for transfer in islice(view.history.transfers(account), RECENT_WALK_MAX):
        if transfer.timestamp_ns < since_ns:
            return
        flags = int(transfer.record["flags"])
        if flags & _POST:
            yield _Move(transfer, view.store.transfer_at(int(transfer.outcome["original"])))
        elif flags & _PENDING:
            waits = with_reserved and not view.store.pending_end(reference_of(transfer.position, transfer.offset))
            if waits and int(transfer.record["debit_account"]) == account and not is_of_wait(view.store, transfer):
                yield _Move(transfer, transfer)
        elif not flags & _VOID:
            yield _Move(transfer, transfer)


def _line(view: LedgerView, holder: int, account: int, moves: list[_Move]) -> payments_pb2.RecentPayment:
    """Build one line from a payment's legs. They come in reverse order, so the principal is the last."""
    principal, stored = moves[-1].transfer.record, view.history.payment_of(moves[-1].leg)
    waits = bool(int(principal["flags"]) & _PENDING)
    line = payments_pb2.RecentPayment(
        timestamp_ns=moves[0].transfer.timestamp_ns, waits=waits, is_from_savings=account != holder
    )
    for transfer, leg in moves:
        sign = -1 if int(transfer.record["debit_account"]) == account else 1
        if stored is not None and int(leg.record["code"]) == TransferCode.COMMISSION:
            line.commission_minor += sign * int(transfer.record["amount_minor"])
        else:
            line.amount_minor += sign * int(transfer.record["amount_minor"])
    if stored is None:
        other = int(principal["credit_account" if int(principal["debit_account"]) == account else "debit_account"])
        line.other_name, line.other_number = view.parties.shown(other)
        line.is_court_order = int(principal["code"]) == TransferCode.COURT_HOLD and not line.other_name
    else:
        line.kind = payments_pb2.PaymentKind.ValueType(int(stored.record["kind"]))
        line.other_name, line.other_number = counterparty(view, holder, stored)
    return line


def counterparty(view: LedgerView, account: int, stored: StoredPayment) -> tuple[str, str]:
    """Return the counterparty's name and number, also for a payment that passes through an operator's account."""
    terms, sent = terms_in(stored), view.history.paid_by(stored)
    if (outside := outside_party(view.store, stored)) is not None:
        return outside.name or outside.number, outside.number
    if sent is not stored and terms.hands_over_at_once:  # An agent redeemed a voucher.
        return reference_text(sent), reference_text(sent)
    if int(stored.record["payer_account"]) != account:
        return view.parties.shown(int(sent.record["payer_account"]))
    if terms.ends_abroad:
        return view.parties.shown(int(stored.transfers["credit_account"][-1]))
    if terms.reference_is_payee:
        return reference_text(stored), reference_text(stored)
    return view.parties.shown(int(stored.record["payee_account"]))
