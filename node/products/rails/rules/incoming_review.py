"""Lists incoming payments for staff, and builds the proposals that settle them.

An allocation moves money out of the suspense account. A resolution ends a payment that is overdue or was taken back.

All proposals for one payment share a transfer ID until the ledger refuses it, so the money leaves the account once.
"""

from __future__ import annotations

import re
from itertools import islice

import numpy as np
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.bank_references import narrative_of
from kibubu_client.country_clock import date_of_day
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.records import TRANSFER
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.rails import terms
from node.products.rails.records import incoming
from node.products.rails.records.incoming import INCOMING, INDEX, REVIEW, Facts, Review, source_of, standing_of
from node.products.rails.rules import amendments
from node.products.rails.rules.review import checked_reason, is_outdated, to_propose
from node.products.rails.terms import BUSINESS_KINDS
from node.products.treasury.public import DEBIT, FloatLine, enter, near
from node.service.accounts.status import is_closed
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.screening import BlockedParties
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.audit import MANUAL_CODE
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

PAGE_MAX, READ_MAX = 200, 2_000  # payments returned, and index records read, in one call
EVIDENCE = RecordType("incoming-allocation", ID_KEY, TEXT)  # by incoming ID: the reason that staff gave
_ID = re.compile(r"[0-9a-f]{32}", re.ASCII)


def described_payment(view: LedgerView, facts: Facts) -> pb.IncomingPayment:
    standing, allocated_to, left_minor = standing_of(view, facts), 0, 0
    if standing.received.result == pb.INCOMING_RESULT_IN_SUSPENSE:
        _, allocated_to, left_minor = incoming.allocation_of(view.store, facts, standing.account)
    review = REVIEW.read_or_empty(view.store, facts.incoming_id)
    standing.received.receive_time_ns = standing.received.receive_time_ns or facts.time_ns
    reported = pb.Incoming(
        partner=facts.partner, reference=facts.reference, amount_minor=facts.amount_minor, currency=facts.currency,
        payee=facts.payee, payer_name=facts.payer_name, payer_account=facts.payer_account, may_refuse=facts.may_refuse,
        is_trust_deposit=facts.is_trust_deposit,
    )  # fmt: skip
    return pb.IncomingPayment(
        incoming_id=f"{facts.incoming_id:032x}", incoming=reported, received=standing.received,
        payee_account=allocated_to or standing.account, is_in_suspense=left_minor > 0 and not allocated_to,
        recovered_minor=review.recovered_minor, shortfall_minor=review.shortfall_minor(facts),
        taken_back_minor=review.claimed_minor(facts),
    )  # fmt: skip


def listed_payments(
    view: LedgerView, owner: int | str, after_key: str, end_key: str
) -> pb.ListIncomingPaymentsResponse:
    """Return one page of the index. Under a currency, it has only the payments that are still in suspense."""
    response, read = pb.ListIncomingPaymentsResponse(), 0
    for entry in (one for page in INDEX.pages(view.store, after_key) for one in page):
        if entry.key >= end_key:
            break
        if read == READ_MAX or len(response.payments) == PAGE_MAX:
            response.next_page_token = after_key.partition("/")[2]
            break
        read, after_key, facts = read + 1, entry.key, INCOMING.read(view.store, int(entry.value, 16))
        if facts is not None and facts.index_key(owner) == entry.key:  # Otherwise a concurrent repeat wrote the entry.
            payment = described_payment(view, facts)
            if payment.is_in_suspense or isinstance(owner, int):
                response.payments.append(payment)
    return response


def allocating(view: LedgerView, request: pb.ProposeAllocationRequest, maker: str) -> tuple[raft_pb2.Command, bytes]:
    """Return the command and the transfer that an approval applies. Raises InvalidRequestError."""
    store, reason = view.store, checked_reason(request.reason)
    facts = INCOMING.read(store, int(request.incoming_id, 16)) if _ID.fullmatch(request.incoming_id) else None
    if facts is None or not (payment := described_payment(view, facts)).is_in_suspense:
        raise InvalidRequestError("incoming_id: must name a payment that is in the suspense account")
    _check_sender(store, facts)
    ledger, suspense = CURRENCIES[facts.currency].number, payment.payee_account
    account = request.account_number or source_of(store, facts)
    if not 0 < account <= store.accounts_total or store.columns[account, Column.LEDGER] != ledger:
        raise InvalidRequestError(f"account_number: must be an account in {facts.currency}")
    if is_closed(store, account):
        named = f"account {account}" if request.account_number else "the partner's account"
        raise InvalidRequestError(f"account_number: {named} is closed, so it cannot be paid")
    kind = view.parties.kind_of(account)
    is_partner = f"/{terms.ACCOUNT_PREFIX}" in view.parties.handle_of(account, "system")
    if request.account_number and not (kind == AccountKind.CUSTOMER or kind in BUSINESS_KINDS or is_partner):
        raise InvalidRequestError("account_number: must belong to a customer, an agent, a business or a partner")
    # PRINCIPAL counts against a customer's maximum balance, and ISSUE shows finance that e-money was redeemed.
    codes = {int(AccountKind.CUSTOMER): TransferCode.PRINCIPAL, int(AccountKind.ISSUANCE): TransferCode.ISSUE}
    _check_final(store, facts, account, view.time_ns())
    transfer_id, _, left_minor = incoming.allocation_of(store, facts, suspense)
    narrative, code = narrative_of(facts.reference).encode(), codes.get(kind, MANUAL_CODE)
    leg = Leg(suspense, account, left_minor, code, ledger, transfer_id=transfer_id, narrative=narrative)
    # With this group ID, `incoming.incoming_of` finds the payment.
    group_id = facts.incoming_id + 2 * incoming.ATTEMPTS_MAX - 1 if is_partner else transfer_id
    return EVIDENCE.put(facts.incoming_id, reason, request_id=transfer_id, author=maker), pack_chain(group_id, [leg])


def _check_sender(store: LedgerStore, facts: Facts) -> None:
    """A blocked sender's money is neither paid out nor returned. The message must not reveal the compliance case."""
    if facts.is_from(BlockedParties(store)):
        raise InvalidRequestError("incoming_id: this payment cannot leave the suspense account at present")


def _check_final(store: LedgerStore, facts: Facts, account: int, now_ns: int) -> None:
    """A deposit is not paid out before its value date, nor while a debit may be its return."""
    if not facts.is_trust_deposit or account == source_of(store, facts):
        return
    if facts.deposit is not None and facts.deposit.value_day > CURRENCIES[facts.currency].clock.day_number(now_ns):
        raise InvalidRequestError(f"incoming_id: the deposit's value date is {date_of_day(facts.deposit.value_day)}")
    for number, review in incoming.open_reviews(store):
        debit = INCOMING.read_or_empty(store, number)
        is_equal = (review.currency, review.shortfall_minor(debit)) == (facts.currency, facts.amount_minor)
        if debit.is_trust_deposit and debit.is_awaited and is_equal:
            raise InvalidRequestError(
                f"incoming_id: the bank may have returned this deposit; first settle the review of {debit.reference}"
            )


def _check_allocation(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    _check_sender(store, facts := INCOMING.read_or_empty(store, int(proposed.commands[0].put_document.key, 16)))
    _check_final(store, facts, int(np.frombuffer(proposed.transfers, TRANSFER)[0]["credit_account"]), now_ns)


def _summarise_allocation(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put, (transfer,) = proposed.commands[0].put_document, np.frombuffer(proposed.transfers, TRANSFER)
    facts = INCOMING.read_or_empty(store, int(put.key, 16))
    amount = money_text(int(transfer["ledger"]), int(transfer["amount_minor"]))
    what = f"Move {amount} from the suspense account to {account_text(store, int(transfer['credit_account']))}"
    sender = " ".join(filter(None, (facts.payer_name, facts.payer_account))) or "an unnamed sender"
    now = f'Received through {facts.partner} from {sender}, with the reference {facts.reference}, for "{facts.payee}".'
    if facts.deposit is not None and facts.deposit.reasons:
        now += f" Held because: {facts.deposit.reasons.replace('_', ' ')}."
    return Summary(what, now, f"{what}.\nEvidence: {EVIDENCE.decode(put.body)}")


ALLOCATION = ProposalPolicy("allocation", _summarise_allocation, APPROVERS, _check_allocation)


def _is_debit(facts: Facts, review: Review) -> bool:
    """Return whether this is one debit on the trust account, which matches no deposit."""
    return facts.is_trust_deposit and facts.is_awaited and len(review.claims) == 1 and not review.doubts


def _has_closed_source(store: LedgerStore, facts: Facts) -> bool:
    """Return whether nothing can pay the credit. A missing account may yet be opened and pay it."""
    return bool(source := source_of(store, facts)) and is_closed(store, source)


def _described_review(view: LedgerView, facts: Facts, review: Review) -> pb.IncomingPayment:
    payment = described_payment(view, facts)
    payment.received.detail, is_credited = review.detail, bool(payment.payee_account)
    is_taken_back = is_credited and bool(review.claims)
    payment.review_reason = "taken_back" if is_taken_back else "unmatched" if review.is_open else "overdue"
    is_short = review.shortfall_minor(facts) > 0 and review.currency == facts.currency
    result, has_source = payment.received.result, incoming.has_source(view.store, facts)
    can_return = is_credited and has_source
    is_stuck = result == pb.INCOMING_RESULT_TRY_AGAIN and _has_closed_source(view.store, facts)
    possible = {
        pb.INCOMING_RESOLUTION_RELEASE: has_source and (facts.is_provisional or facts.refusal) and not facts.is_awaited,
        pb.INCOMING_RESOLUTION_CANCEL: result == pb.INCOMING_RESULT_RESERVED or is_stuck,
        pb.INCOMING_RESOLUTION_RECOVER: _is_debit(facts, review) or (can_return and review.owed_minor(facts)),
        pb.INCOMING_RESOLUTION_WRITE_OFF: can_return and is_short,
        pb.INCOMING_RESOLUTION_CLOSE: review.is_open,
    }
    payment.resolutions.extend(one for one, is_possible in possible.items() if is_possible)
    return payment


def listed_reviews(view: LedgerView, currency: str, after_key: str) -> pb.ListIncomingPaymentsResponse:
    own = (one for one in incoming.open_reviews(view.store, after_key) if one[1].currency == currency)
    payments = [
        _described_review(view, INCOMING.read_or_empty(view.store, number), review)
        for number, review in islice(own, PAGE_MAX)
    ]
    token = payments[-1].incoming_id if len(payments) == PAGE_MAX else ""
    return pb.ListIncomingPaymentsResponse(payments=payments, next_page_token=token)


def resolving(
    view: LedgerView, request: pb.ProposeIncomingResolutionRequest, maker: str
) -> tuple[list[raft_pb2.Command], bytes]:
    """Return the commands and the transfers that an approval applies. Raises InvalidRequestError."""
    store, resolution, reason = view.store, request.resolution, checked_reason(request.reason)
    number = int(request.incoming_id, 16) if _ID.fullmatch(request.incoming_id) else 0
    review_version, facts_version = REVIEW.version(store, number), INCOMING.version(store, number)
    review, facts = REVIEW.read_or_empty(store, number), INCOMING.read_or_empty(store, number)
    if not (review.is_open or review.is_overdue):
        raise InvalidRequestError("incoming_id: must name a payment that is in review")
    if resolution not in (payment := _described_review(view, facts, review)).resolutions:
        names = [pb.IncomingResolution.Name(one).split("_", 2)[2].lower() for one in payment.resolutions]
        raise InvalidRequestError(f"resolution: this payment allows {', '.join(names) or 'none'}")
    if resolution == pb.INCOMING_RESOLUTION_RECOVER and _is_debit(facts, review):
        closed = REVIEW.command(number, replace(review, is_open=False, detail=reason), maker, review_version)
        return [closed, *_assigning(view, facts, review, request.deposit_reference, maker)], b""
    if request.deposit_reference:
        raise InvalidRequestError("deposit_reference: must be empty, except to recover a debit on the trust account")
    commands, transfers = [], b""
    if resolution == pb.INCOMING_RESOLUTION_RECOVER:
        review, transfers = incoming.recovering(view, facts, review)
        if not transfers:
            raise InvalidRequestError("resolution: the payee holds no money that can be recovered")
    elif resolution in (pb.INCOMING_RESOLUTION_RELEASE, pb.INCOMING_RESOLUTION_CANCEL):
        is_released = resolution == pb.INCOMING_RESOLUTION_RELEASE  # It stays overdue until the job has credited it.
        review = replace(review, is_overdue=is_released)
        facts = facts.committed() if is_released else replace(facts, refusal=incoming.CANCELLED)
        commands.append(INCOMING.command(number, facts, maker, facts_version))
    else:
        if resolution == pb.INCOMING_RESOLUTION_WRITE_OFF:
            parts = {terms.system_account(store, facts.currency, "fees"): payment.shortfall_minor}
            review, transfers = incoming.returning(store, facts, review, parts)
        # A later credit is still recovered.
        settled_minor = review.claimed_minor(facts) if payment.payee_account else 0
        review = replace(review, settled_minor=settled_minor, doubted_minor=0, is_open=False)
    review = replace(review, is_open=review.shortfall_minor(facts) > 0, detail=reason)
    return [REVIEW.command(number, review, maker, review_version), *commands], transfers


def _assigning(view: LedgerView, debit: Facts, review: Review, reference: str, maker: str) -> list[raft_pb2.Command]:
    """Return the commands that make a debit the reversal of a deposit, which the crediting job then recovers."""
    transaction = Transaction(view.store, view.time_ns(), maker)
    found = [
        one for one in amendments.with_reference(view.store, replace(debit, reference=reference))
        if (one.amount_minor, one.currency) == (review.claimed_minor(debit), review.currency)
        and standing_of(view, one).received.result in (pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_IN_SUSPENSE)
        and transaction.read(REVIEW, one.incoming_id) is None
    ]  # fmt: skip
    found = [one for one in found if not one.reverses_debit] or found
    if len(found) != 1:
        raise InvalidRequestError("deposit_reference: must name one notified, unreversed deposit of the debit's amount")
    transaction.put(REVIEW, found[0].incoming_id, review)
    enter(transaction, debit.incoming_id, _line_of(debit, review))  # to warn whoever redeems it from a statement
    return to_propose(transaction)


def _line_of(debit: Facts, review: Review) -> FloatLine:
    currency, (name, minor) = CURRENCIES[review.currency], review.claims[0]
    day = currency.clock.day_number(debit.time_ns)
    return FloatLine(ledger=currency.number, amount_minor=-minor, reference=name, source=DEBIT, day=day)


def _check_resolution(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    if is_outdated(store, proposed):
        raise InvalidRequestError("proposal_id: the payment has changed since; reject this proposal")
    facts = INCOMING.read_or_empty(store, int(proposed.commands[0].put_document.key, 16))
    changed = INCOMING.written_by(proposed.commands[-1])  # only by a release or a cancellation
    is_cancelled = changed is not None and changed.refusal == incoming.CANCELLED
    if is_cancelled and not facts.is_provisional and not _has_closed_source(store, facts):
        raise InvalidRequestError("proposal_id: the partner's account has been replaced since; reject this proposal")
    if (proposed.transfers or changed is not None) and not is_cancelled and not incoming.has_source(store, facts):
        raise InvalidRequestError("proposal_id: the partner's account has been closed since; reject this proposal")


def _summarise_resolution(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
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
        deposit = INCOMING.read_or_empty(store, int(proposed.commands[1].put_document.key, 16))
        line = _line_of(facts, before)
        what = f'Take back the deposit {deposit.reference} of {shortfall} for "{deposit.payee}"'
        now = f"The bank has debited {shortfall} under the reference {line.reference}."
        if rivals := [str(one) for _, one in near(store, line) if line.may_repeat(one)]:
            now += f" Warning: e-money may already have been redeemed for it, under {', '.join(rivals)}."
    return Summary(what, now, f"{what}.\nEvidence: {after.detail}")


RESOLUTION = ProposalPolicy("incoming-payment", _summarise_resolution, APPROVERS, _check_resolution)
