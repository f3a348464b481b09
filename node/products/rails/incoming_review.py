"""Lists the incoming payments that are overdue or were taken back, and builds the proposals that settle them."""

from __future__ import annotations

import re
from itertools import islice

import numpy as np
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.records import TRANSFER
from node.products.rails import amendments, routes, suspense, take_backs
from node.products.rails.incoming_states import CANCELLED, INCOMING, Facts, standing_of
from node.products.rails.review import checked_reason
from node.products.rails.take_backs import REVIEW, Review
from node.products.treasury.public import DEBIT, FloatLine, enter, near
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore


def _is_debit(facts: Facts, review: Review) -> bool:
    """Return whether this is one debit on the trust account, which matches no deposit."""
    return facts.is_trust_deposit and facts.is_awaited and len(review.claims) == 1 and not review.doubts


def _described(view: LedgerView, facts: Facts, review: Review) -> pb.IncomingPayment:
    payment = suspense.described(view, facts)
    payment.received.detail, is_credited = review.detail, bool(payment.payee_account)
    is_taken_back = is_credited and bool(review.claims)
    payment.review_reason = "taken_back" if is_taken_back else "unmatched" if review.is_open else "overdue"
    is_short = review.shortfall_minor(facts) > 0 and review.currency == facts.currency
    possible = {
        pb.INCOMING_RESOLUTION_RELEASE: (facts.is_provisional or facts.refusal) and not facts.is_awaited,
        pb.INCOMING_RESOLUTION_CANCEL: payment.received.result == pb.INCOMING_RESULT_RESERVED,
        pb.INCOMING_RESOLUTION_RECOVER: _is_debit(facts, review) or (is_credited and review.owed_minor(facts)),
        pb.INCOMING_RESOLUTION_WRITE_OFF: is_credited and is_short,
        pb.INCOMING_RESOLUTION_CLOSE: review.is_open,
    }
    payment.resolutions.extend(one for one, is_possible in possible.items() if is_possible)
    return payment


def listed(view: LedgerView, currency: str, after_key: str) -> pb.ListIncomingPaymentsResponse:
    own = (one for one in take_backs.open_reviews(view.store, after_key) if one[1].currency == currency)
    payments = [
        _described(view, INCOMING.read_or_empty(view.store, number), review)
        for number, review in islice(own, suspense.PAGE_MAX)
    ]
    token = payments[-1].incoming_id if len(payments) == suspense.PAGE_MAX else ""
    return pb.ListIncomingPaymentsResponse(payments=payments, next_page_token=token)


def resolving(
    view: LedgerView, request: pb.ProposeIncomingResolutionRequest, maker: str
) -> tuple[list[raft_pb2.Command], bytes]:
    """Return the commands and the transfers that an approval applies. Raises InvalidRequestError."""
    store, resolution, reason = view.store, request.resolution, checked_reason(request.reason)
    number = int(request.incoming_id, 16) if re.fullmatch("[0-9a-f]{32}", request.incoming_id) else 0
    review_version, facts_version = REVIEW.version(store, number), INCOMING.version(store, number)
    review, facts = REVIEW.read_or_empty(store, number), INCOMING.read_or_empty(store, number)
    if not (review.is_open or review.is_overdue):
        raise InvalidRequestError("incoming_id: must name a payment that is in review")
    if resolution not in (payment := _described(view, facts, review)).resolutions:
        names = [pb.IncomingResolution.Name(one).split("_", 2)[2].lower() for one in payment.resolutions]
        raise InvalidRequestError(f"resolution: this payment allows {', '.join(names) or 'none'}")
    if resolution == pb.INCOMING_RESOLUTION_RECOVER and _is_debit(facts, review):
        closed = REVIEW.command(number, replace(review, is_open=False, detail=reason), maker, review_version)
        return [closed, *_assigning(view, facts, review, request.deposit_reference, maker)], b""
    if request.deposit_reference:
        raise InvalidRequestError("deposit_reference: must be empty, except to recover a debit on the trust account")
    commands, transfers = [], b""
    if resolution == pb.INCOMING_RESOLUTION_RECOVER:
        review, transfers = take_backs.recovering(view, facts, review)
        if not transfers:
            raise InvalidRequestError("resolution: the payee holds no money that can be recovered")
    elif resolution in (pb.INCOMING_RESOLUTION_RELEASE, pb.INCOMING_RESOLUTION_CANCEL):
        is_released = resolution == pb.INCOMING_RESOLUTION_RELEASE  # It stays overdue until the job has credited it.
        review = replace(review, is_overdue=is_released)
        facts = facts.committed() if is_released else replace(facts, refusal=CANCELLED)
        commands.append(INCOMING.command(number, facts, maker, facts_version))
    else:
        if resolution == pb.INCOMING_RESOLUTION_WRITE_OFF:
            parts = {routes.system_account(store, facts.currency, "fees"): payment.shortfall_minor}
            review, transfers = take_backs.returning(store, facts, review, parts)
        settled_minor = (
            review.claimed_minor(facts) if payment.payee_account else 0
        )  # A later credit is still recovered.
        review = replace(review, settled_minor=settled_minor, doubted_minor=0, is_open=False)
    review = replace(review, is_open=review.shortfall_minor(facts) > 0, detail=reason)
    return [REVIEW.command(number, review, maker, review_version), *commands], transfers


def _assigning(view: LedgerView, debit: Facts, review: Review, reference: str, maker: str) -> list[raft_pb2.Command]:
    """Return the commands that make a debit the reversal of a deposit, which the job of incoming.py then recovers."""
    transaction = Transaction(view.store, view.time_ns(), maker)
    found = [
        one for one in amendments.namesakes(view.store, replace(debit, reference=reference))
        if (one.amount_minor, one.currency) == (review.claimed_minor(debit), review.currency)
        and standing_of(view, one).received.result in (pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_IN_SUSPENSE)
        and transaction.read(REVIEW, one.incoming_id) is None
    ]  # fmt: skip
    if len(found) != 1:
        raise InvalidRequestError("deposit_reference: must name one notified, unreversed deposit of the debit's amount")
    transaction.put(REVIEW, found[0].incoming_id, review)
    enter(transaction, debit.incoming_id, _line_of(debit, review))  # to warn whoever redeems it from a statement
    commands = transaction.commands()
    for command in commands:
        command.request_id = b""  # so that a retry is the same proposal
    return commands


def _line_of(debit: Facts, review: Review) -> FloatLine:
    currency, (name, minor) = CURRENCIES[review.currency], review.claims[0]
    day = currency.clock.day_number(debit.time_ns)
    return FloatLine(ledger=currency.number, amount_minor=-minor, reference=name, source=DEBIT, day=day)


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    puts = [one.put_document for one in proposed.commands]
    if any(store.document_version(one.kind, one.key) != one.replaces_version for one in puts):
        raise InvalidRequestError("proposal_id: the payment has changed since; reject this proposal")


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    facts, after = INCOMING.read_or_empty(store, number := int(put.key, 16)), REVIEW.decode(put.body)
    before, ledger = REVIEW.at(store, number, put.replaces_version).value, CURRENCIES[after.currency].number
    named = f"the incoming payment {facts.reference} from {facts.partner}"
    parts = [
        f"{money_text(ledger, int(one['amount_minor']))} from {account_text(store, int(one['debit_account']))}"
        for one in np.frombuffer(proposed.transfers, TRANSFER)
    ]
    what = f"Take {' and '.join(parts)} for {named}" if parts else f"Close the review of {named}, and move no money"
    if len(proposed.commands) > 1:
        what = f"{'Release' if after.is_overdue else 'Cancel'} {named}"
    amount, shortfall = (money_text(ledger, one) for one in (facts.amount_minor, before.shortfall_minor(facts)))
    now = f'{amount} for "{facts.payee}". The shortfall is {shortfall}.'
    if len(proposed.commands) > 1 and _is_debit(facts, before):
        deposit, line = (
            INCOMING.read_or_empty(store, int(proposed.commands[1].put_document.key, 16)),
            _line_of(facts, before),
        )
        what = f'Take back the deposit {deposit.reference} of {shortfall} for "{deposit.payee}"'
        now = f"The bank has debited {shortfall} under the reference {line.reference}."
        if rivals := [str(one) for _, one in near(store, line) if line.may_repeat(one)]:
            now += f" Warning: e-money may already have been redeemed for it, under {', '.join(rivals)}."
    return Summary(what, now, f"{what}.\nEvidence: {after.detail}")


RESOLUTION = ProposalPolicy("incoming-payment", _summarise, APPROVERS, _check_approval, lambda store, one: one)
