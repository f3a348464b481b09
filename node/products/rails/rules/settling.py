"""Settles differences with a partner: by staff with a second approver, or when a lost payment is made again.

A settlement also writes its payment's record. The approval therefore fails if the partner's news arrives first, and
later news cannot move the same money a second time.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from itertools import count

import numpy as np
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import reconciliation_pb2 as pb
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.records import TRANSFER
from node.ledger.statuses import TransferCode
from node.payments.limits import available_minor
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.rails.records.incoming import INCOMING, INDEX, REVIEW, Facts, Review, incoming_id
from node.products.rails.records.outgoing import FOLLOW_UP, PROGRESS, Outgoing, OutgoingState, Progress, Standing
from node.products.rails.rules import booking, books
from node.products.rails.rules.books import DAY, DIFFERENCE, Difference, account_of, key_of_payment, key_of_reference
from node.products.rails.rules.review import checked_reason, is_outdated, to_propose
from node.products.rails.terms import BUSINESS_KINDS, routes_of
from node.service.accounts.status import SHUT
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.screening import BlockedParties
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.audit import MANUAL_CODE
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

SETTLEMENTS_MAX = 100
DIFFERENCE_ID = re.compile(r"[0-9]{1,12}-[pr][0-9a-f]{32}", re.ASCII)
_REPEATED = "not sent again: the partner received it before the restore"
_CHARGED = f"{_REPEATED}, and staff have already charged an account for it"


def settling(view: LedgerView, request: pb.ProposeSettlementRequest, maker: str) -> raft_pb2.Proposed:
    """Return the commands and transfers that an approval applies. Raises InvalidRequestError."""
    reason, keys = checked_reason(request.reason), {one.difference_id for one in request.settlements}
    if not 0 < len(keys) == len(request.settlements) <= SETTLEMENTS_MAX:
        raise InvalidRequestError(f"settlements: must name 1 to {SETTLEMENTS_MAX} differences, each of them once")
    transaction = Transaction(view.store, view.time_ns(), maker)
    for one in request.settlements:
        _settle(view, transaction, one, reason)
    return _checked(view.store, raft_pb2.Proposed(commands=to_propose(transaction), transfers=transaction.transfers))


def _settle(view: LedgerView, transaction: Transaction, asked: pb.Settlement, reason: str) -> None:
    key = asked.difference_id
    stored = transaction.read(DIFFERENCE, key) if DIFFERENCE_ID.fullmatch(key) else None
    if stored is None or not (item := books.item_of(view, key, stored)).shown.open_minor:
        raise InvalidRequestError(f"difference_id: must name an open difference, is {key[:50]!r}")
    minor = asked.amount_minor or item.shown.open_minor
    if not min(0, item.shown.open_minor) <= minor <= max(0, item.shown.open_minor):
        raise InvalidRequestError(f"amount_minor: must be between 0 and the open amount, {item.shown.open_minor}")
    is_missed = stored.is_incoming and minor > 0 and not item.shown.receipt and asked.by == pb.SETTLED_BY_CUSTOMER
    account = 0 if is_missed and not asked.account_number else _account(view, asked, item.shown)
    if account and item.is_outdated:
        raise InvalidRequestError(f"difference_id: the payment of {key} has changed; import a newer statement first")
    if asked.by == pb.SETTLED_BY_CUSTOMER and not is_missed and stored.is_incoming == (minor > 0):
        _check_credit(view, item, account)
    if is_missed or (item.shown.is_pending and account):  # The payment's own entry then explains the difference.
        (_receive if is_missed else _end_as_delivered)(view, transaction, item, (account, minor), reason)
        transaction.put(DIFFERENCE, key, replace(stored, reason=reason))
        return
    transaction.put(DIFFERENCE, key, replace(stored, settled=(*stored.settled, (account, minor)), reason=reason))
    if not account:
        return
    _move(view, transaction, key, [(account, minor)], is_incoming=stored.is_incoming)
    if (standing := item.outgoing) is not None:
        _require_same(transaction.read_or_empty(FOLLOW_UP, standing.payment.key) == standing.follow_up)
        closed = replace(
            standing.follow_up, payment_id=stored.payment_id, is_contradicted=True, detail=reason,
            is_open=standing.follow_up.is_open and minor != item.shown.open_minor,
        )  # fmt: skip
        transaction.put(FOLLOW_UP, standing.payment.key, closed)
    elif item.incoming is not None and minor < 0:
        review = transaction.read(REVIEW, item.incoming.incoming_id) or Review(currency=item.incoming.currency)
        transaction.put(REVIEW, item.incoming.incoming_id, replace(review, settled_minor=review.settled_minor - minor))


def _check_credit(view: LedgerView, item: books.OpenItem, account: int) -> None:
    """A credit must not get around a freeze or a block. The message must not reveal a compliance case."""
    own = item.shown.customer_account
    if own not in (0, account) and not view.store.columns[own, Column.FLAGS] & AccountFlag.CLOSED:
        raise InvalidRequestError(f"account_number: this money belongs to {account_text(view.store, own)}")
    if item.incoming is not None and item.incoming.is_from(view.cached(BlockedParties)):
        raise InvalidRequestError(f"difference_id: {item.shown.difference_id} cannot be credited at present")


def _receive(
    view: LedgerView, transaction: Transaction, item: books.OpenItem, credit: tuple[int, int], reason: str
) -> None:
    """Have the job of jobs/crediting.py credit the payment, so that the partner's own report of it is only a repeat."""
    (account, minor), shown, facts = credit, item.shown, item.incoming
    partner_account = account_of(shown.difference_id)
    payee = view.parties.handle_of(account, "msisdn") if account else shown.mismatch.party
    if account and not payee:
        raise InvalidRequestError("account_number: must have a phone number; without one, the money goes to suspense")
    if facts is None or facts.is_awaited:
        currency = books.currency_of(view, partner_account)
        if not routes_of(view).partner(currency, shown.partner, transaction.now_ns).receives:
            raise InvalidRequestError(f"by: {shown.partner} must have `receives = true` to credit a customer")
        if INCOMING.version(view.store, incoming_id(shown.partner, shown.mismatch.reference, is_trust_deposit=True)):
            raise InvalidRequestError(f"by: must be nobody, because {shown.mismatch.reference} is a trust deposit")
        recorded = DIFFERENCE.at(view.store, shown.difference_id, 1)  # With its time, a retry is the same proposal.
        facts = Facts(
            partner=shown.partner, partner_name=shown.partner, reference=shown.mismatch.reference, amount_minor=minor,
            currency=currency, payee=payee, payee_account=view.parties.customer(currency, payee),
            time_ns=recorded.timestamp_ns, is_from_statement=True,
        )  # fmt: skip
        transaction.put(INDEX, facts.index_key(partner_account), f"{facts.incoming_id:032x}")
    elif shown.is_pending or minor != facts.amount_minor or account not in (0, facts.payee_account):
        raise InvalidRequestError(f"difference_id: the payment of {shown.difference_id} must be resolved first")
    _require_same(transaction.read(INCOMING, number := facts.incoming_id) == item.incoming)
    transaction.put(INCOMING, number, facts.committed())
    review = transaction.read(REVIEW, number) or Review(currency=facts.currency)
    transaction.put(REVIEW, number, replace(review, is_overdue=True, detail=reason))


def _account(view: LedgerView, asked: pb.Settlement, shown: pb.Difference) -> int:
    """Return the account that bears or gets the difference, or 0 if no money moves."""
    store, account = view.store, asked.account_number or shown.customer_account
    ledger = int(store.columns[account_of(shown.difference_id), Column.LEDGER])
    if asked.by not in (pb.SETTLED_BY_CUSTOMER, pb.SETTLED_BY_OPERATOR, pb.SETTLED_BY_NOBODY):
        raise InvalidRequestError("by: must be the customer, the operator or nobody")
    if asked.by != pb.SETTLED_BY_CUSTOMER and asked.account_number:
        raise InvalidRequestError("account_number: must be empty unless the customer settles the difference")
    if asked.by == pb.SETTLED_BY_NOBODY:
        return 0
    if asked.by == pb.SETTLED_BY_OPERATOR:
        if not (account := view.parties.system(ledger, "fees")):
            raise InvalidRequestError("by: the operator has no fee account in this currency")
        return account
    exists = 0 < account <= store.accounts_total and store.columns[account, Column.LEDGER] == ledger
    if not exists or view.parties.kind_of(account) not in {AccountKind.CUSTOMER, *BUSINESS_KINDS}:
        raise InvalidRequestError(
            f"account_number: must name a customer, an agent or a business in the currency of {shown.difference_id}"
        )
    return account


def _end_as_delivered(
    view: LedgerView, transaction: Transaction, item: books.OpenItem, charge: tuple[int, int], reason: str
) -> None:
    standing = item.outgoing
    if (
        standing is None
        or standing.progress.is_final
        or not (standing.may_have_left or is_repeat(view.store, standing.payment))
        or charge != (standing.payment.payer_account, standing.payment.amount_minor)
    ):
        raise InvalidRequestError(f"difference_id: the payment of {item.shown.difference_id} must be resolved first")
    _require_same(transaction.read(PROGRESS, standing.payment.key) in (None, standing.progress))
    reference = standing.progress.provider_reference or item.shown.mismatch.reference
    final = replace(
        standing.progress, state=OutgoingState.SETTLED, detail=reason, provider_reference=reference,
        send_time_ns=standing.progress.send_time_ns or standing.payment.create_time_ns,
    )  # fmt: skip
    transaction.put(PROGRESS, standing.payment.key, final)
    transaction.transfers += booking.pack_end(view.store, standing.payment, final)


def _move(
    view: LedgerView, transaction: Transaction, key: str, parts: list[tuple[int, int]], *, is_incoming: bool
) -> None:
    """Add a transfer between the partner and each part's account."""
    partner, legs = account_of(key), []
    ledger = int(view.store.columns[partner, Column.LEDGER])
    ids = (derived_id(0, f"settlement {key}", attempt) for attempt in count())
    for account, minor in parts:
        debit, credit = (partner, account) if is_incoming == (minor > 0) else (account, partner)
        # Incoming money counts against a customer's maximum balance, but a refund does not.
        is_counted = is_incoming and view.parties.kind_of(credit) == AccountKind.CUSTOMER
        code = TransferCode.PRINCIPAL if is_counted else MANUAL_CODE
        number = next(one for one in ids if view.store.lookup_transfer(one) is None)
        legs.append(Leg(debit, credit, abs(minor), code, ledger, transfer_id=number, narrative=b"Reconciliation"))
    transaction.transfers += pack_chain(legs[0].transfer_id, legs)


def is_repeat(store: LedgerStore, unsent: Outgoing) -> bool:
    """Return whether a statement shows that the partner received this payment before a restore."""
    key = key_of_payment(unsent.partner_account, unsent.payment_id)
    return bool(store.generation.position and DIFFERENCE.version(store, key))


def stop_repeat(view: LedgerView, transaction: Transaction, standing: Standing, reference: str = "") -> bool:
    """Keep an unsent payment from a partner that received it before a restore, and return whether it was one.

    The payer is charged through the repeated payment, so whoever staff have charged meanwhile gets that money back.
    `reference` is an ID that the connector derives from ours, and that the statement shows in its place.
    """
    payment = standing.payment
    key = key_of_payment(payment.partner_account, payment.payment_id)
    if reference:
        key = key_of_reference(payment.partner_account, reference, is_incoming=False)
    if not view.store.generation.position or (stored := transaction.read(DIFFERENCE, key)) is None:
        return False
    kept, detail = tuple(one for one in stored.settled if not one[0]), _REPEATED
    if booked := [(account, -minor) for account, minor in stored.settled if account]:
        _move(view, transaction, key, booked, is_incoming=False)
        if _obstacle(view.store, transaction.transfers):  # Otherwise every claim would log a refused group.
            kept, detail, transaction.transfers = stored.settled, _CHARGED, b""
    transaction.put(DIFFERENCE, key, replace(stored, settled=kept, payment_id=f"{payment.payment_id:032x}"))
    is_delivered = stored.theirs_minor == payment.amount_minor and not kept
    progress = replace(
        standing.progress, state=OutgoingState.SETTLED if is_delivered else OutgoingState.NEEDS_REVIEW,
        send_time_ns=transaction.now_ns, provider_reference=stored.reference, detail=detail,
    )  # fmt: skip
    transaction.put(PROGRESS, payment.key, progress)
    if is_delivered:
        booking.add_end(view.store, transaction, payment, progress)
    return True


def is_stopped_repeat(progress: Progress) -> bool:
    return progress.detail.startswith(_REPEATED)


def _require_same(is_same: bool) -> None:
    if not is_same:
        raise InvalidRequestError("settlements: a difference or its payment has changed; propose the settlement again")


def _checked(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    _require_same(not is_outdated(store, proposed))
    if obstacle := _obstacle(store, proposed.transfers):
        raise InvalidRequestError(f"settlements: {obstacle}")
    return proposed


def _obstacle(store: LedgerStore, packed: bytes) -> str:
    """Name the usual reasons for which the ledger would refuse the whole group."""
    taken, transfers = Counter[int](), np.frombuffer(packed, TRANSFER)
    moves = transfers[np.isin(transfers["code"], (MANUAL_CODE, TransferCode.PRINCIPAL))]
    for debit, credit, minor in moves[["debit_account", "credit_account", "amount_minor"]].tolist():
        taken.update({debit: minor, credit: -minor})
        for account in (debit, credit):
            row, name = store.applied_row(account).tolist(), account_text(store, account)
            if row[Column.FLAGS] & SHUT:
                return f"{name} is frozen or closed"
            if row[Column.FLAGS] & AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS and taken[account] > available_minor(row):
                has = money_text(row[Column.LEDGER], available_minor(row))
                return f"{name} has only {has}; settle a part, or use another account"
    return ""


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    puts = [one.put_document for one in proposed.commands if one.put_document.kind == DIFFERENCE.name]
    lines, sources = [], set[str]()
    received = iter(filter(None, map(INCOMING.written_by, proposed.commands)))
    for put in puts:
        after, before = DIFFERENCE.decode(put.body), DIFFERENCE.at(store, put.key, put.replaces_version)
        lines.append(_line(store, account_of(put.key), before.value, after, received))
        sources.add(f"Recorded by {before.author}")  # An unfinished import changes differences, but not the day's file.
        days = (DAY.newest(store, f"{account_of(put.key)}/{one.day}") for one in after.days)
        sources.update(f"{one.value.source}, imported by {one.author}" for one in days if one is not None)
    what = "Settle a difference with a partner" if len(puts) == 1 else f"Settle {len(puts)} differences with partners"
    return Summary(what, "\n".join(sorted(sources)), "\n".join([*lines, f"Evidence: {after.reason}"]))


def _line(store: LedgerStore, partner: int, before: Difference, after: Difference, received: Iterator[Facts]) -> str:
    ledger, action = int(store.columns[partner, Column.LEDGER]), "End the payment as delivered, and charge its payer"
    if after.settled != before.settled:
        account, minor = after.settled[-1]
        amount, verb = money_text(ledger, abs(minor)), "Credit" if after.is_incoming == (minor > 0) else "Charge"
        action = (
            f"{verb} {amount} to {account_text(store, account)}" if account else f"Close {amount} without a transfer"
        )
    elif after.is_incoming:
        facts = next(received)
        payee = account_text(store, facts.payee_account) if facts.payee_account else "the suspense account"
        action = f"Receive {money_text(ledger, facts.amount_minor)} for {payee}"
    payment = f"{'Incoming' if after.is_incoming else 'Outgoing'} payment {after.reference or after.payment_id}"
    amounts = f"ours {money_text(ledger, after.ours_minor)}, theirs {money_text(ledger, after.theirs_minor)}"
    return f"{payment} at {account_text(store, partner)}: {amounts}. {action}."


SETTLEMENT = ProposalPolicy("settlement", _summarise, APPROVERS, complete=_checked)
