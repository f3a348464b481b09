"""Lists incoming payments for staff, and builds the transfers that move them out of the suspense account.

All proposals for one payment share a transfer ID until the ledger refuses it, so the money leaves the account once.
"""

from __future__ import annotations

import re

import numpy as np
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_client.bank_references import narrative_of
from kibubu_client.country_clock import date_of_day
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.records import TRANSFER
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.rails import routes
from node.products.rails.incoming_states import ATTEMPTS_MAX, INCOMING, INDEX, Facts, allocation_of, standing_of
from node.products.rails.kinds import BUSINESS_KINDS
from node.products.rails.review import checked_reason
from node.products.rails.take_backs import REVIEW, open_reviews, source_of
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.blocked_parties import BlockedParties
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT
from node.service.records.record_type import RecordType
from node.service.rpc.audit_records import MANUAL_CODE
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

PAGE_MAX, READ_MAX = 200, 2_000  # payments returned, and index records read, in one call
EVIDENCE = RecordType("incoming-allocation", ID_KEY, TEXT)  # by incoming ID: the reason that staff gave
_ID = re.compile(r"[0-9a-f]{32}", re.ASCII)


def described(view: LedgerView, facts: Facts) -> pb.IncomingPayment:
    standing, allocated_to, left_minor = standing_of(view, facts), 0, 0
    if standing.received.result == pb.INCOMING_RESULT_IN_SUSPENSE:
        _, allocated_to, left_minor = allocation_of(view.store, facts, standing.account)
    review = REVIEW.read_or_empty(view.store, facts.incoming_id)
    standing.received.receive_time_ns = standing.received.receive_time_ns or facts.time_ns
    incoming = pb.Incoming(
        partner=facts.partner, reference=facts.reference, amount_minor=facts.amount_minor, currency=facts.currency,
        payee=facts.payee, payer_name=facts.payer_name, payer_account=facts.payer_account, may_refuse=facts.may_refuse,
        is_trust_deposit=facts.is_trust_deposit,
    )  # fmt: skip
    return pb.IncomingPayment(
        incoming_id=f"{facts.incoming_id:032x}", incoming=incoming, received=standing.received,
        payee_account=allocated_to or standing.account, is_in_suspense=left_minor > 0 and not allocated_to,
        recovered_minor=review.recovered_minor, shortfall_minor=review.shortfall_minor(facts),
        taken_back_minor=review.claimed_minor(facts),
    )  # fmt: skip


def listed(view: LedgerView, owner: int | str, after_key: str, end_key: str) -> pb.ListIncomingPaymentsResponse:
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
            payment = described(view, facts)
            if payment.is_in_suspense or isinstance(owner, int):
                response.payments.append(payment)
    return response


def allocating(view: LedgerView, request: pb.ProposeAllocationRequest, maker: str) -> tuple[raft_pb2.Command, bytes]:
    """Return the command and the transfer that an approval applies. Raises InvalidRequestError."""
    store, reason = view.store, checked_reason(request.reason)
    facts = INCOMING.read(store, int(request.incoming_id, 16)) if _ID.fullmatch(request.incoming_id) else None
    if facts is None or not (payment := described(view, facts)).is_in_suspense:
        raise InvalidRequestError("incoming_id: must name a payment that is in the suspense account")
    _check_sender(store, facts)
    ledger, suspense = CURRENCIES[facts.currency].number, payment.payee_account
    account = request.account_number or source_of(store, facts)
    if not 0 < account <= store.accounts_total or store.columns[account, Column.LEDGER] != ledger:
        raise InvalidRequestError(f"account_number: must be an account in {facts.currency}")
    kind = view.parties.kind_of(account)
    is_partner = f"/{routes.ACCOUNT_PREFIX}" in view.parties.handle_of(account, "system")
    if request.account_number and not (kind == AccountKind.CUSTOMER or kind in BUSINESS_KINDS or is_partner):
        raise InvalidRequestError("account_number: must belong to a customer, an agent, a business or a partner")
    # PRINCIPAL counts against a customer's maximum balance, and ISSUE shows finance that e-money was redeemed.
    codes = {int(AccountKind.CUSTOMER): TransferCode.PRINCIPAL, int(AccountKind.ISSUANCE): TransferCode.ISSUE}
    _check_final(store, facts, account, view.time_ns())
    transfer_id, _, left_minor = allocation_of(store, facts, suspense)
    narrative, code = narrative_of(facts.reference).encode(), codes.get(kind, MANUAL_CODE)
    leg = Leg(suspense, account, left_minor, code, ledger, transfer_id=transfer_id, narrative=narrative)
    group_id = facts.incoming_id + 2 * ATTEMPTS_MAX - 1 if is_partner else transfer_id  # for take_backs.incoming_of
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
    for number, review in open_reviews(store):
        debit = INCOMING.read_or_empty(store, number)
        is_equal = (review.currency, review.shortfall_minor(debit)) == (facts.currency, facts.amount_minor)
        if debit.is_trust_deposit and debit.is_awaited and is_equal:
            raise InvalidRequestError(
                f"incoming_id: the bank may have returned this deposit; first settle the review of {debit.reference}"
            )


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    _check_sender(store, facts := INCOMING.read_or_empty(store, int(proposed.commands[0].put_document.key, 16)))
    _check_final(store, facts, int(np.frombuffer(proposed.transfers, TRANSFER)[0]["credit_account"]), now_ns)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put, (transfer,) = proposed.commands[0].put_document, np.frombuffer(proposed.transfers, TRANSFER)
    facts = INCOMING.read_or_empty(store, int(put.key, 16))
    amount = money_text(int(transfer["ledger"]), int(transfer["amount_minor"]))
    what = f"Move {amount} from the suspense account to {account_text(store, int(transfer['credit_account']))}"
    sender = " ".join(filter(None, (facts.payer_name, facts.payer_account))) or "an unnamed sender"
    now = f'Received through {facts.partner} from {sender}, with the reference {facts.reference}, for "{facts.payee}".'
    if facts.deposit is not None and facts.deposit.reasons:
        now += f" Held because: {facts.deposit.reasons.replace('_', ' ')}."
    return Summary(what, now, f"{what}.\nEvidence: {EVIDENCE.decode(put.body)}")


ALLOCATION = ProposalPolicy("allocation", _summarise, APPROVERS, _check_approval)
