"""Pays the victim of an upheld report after maker-checker approval, from the holds or from the operator's fund.

Each repayment takes its payment's `Loss.claim_id`, and has as its reference the amount that then counts as reversed.
Money from a later payee also counts against the payment that this payee received, so nobody gives it back twice.
"""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.columns import Column
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.fraud_reports.notices import notify
from node.products.fraud_reports.rules import holds
from node.products.fraud_reports.rules.holds import amount_of, loss_of, payment_at, totals
from node.service.accounts.freezes import has_legal_freeze
from node.service.accounts.status import is_closed
from node.service.accounts.suspense import find_system_account
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.reservations import letters_of
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.fraud_reports import REPORT, FraudReport, ReportHold
from node.service.payments.history import PaymentHistory
from node.service.records.codecs import ID_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

FUND = "fraud-reimbursements"


class FraudPayout(JsonRecord, frozen=True, kw_only=True):
    number: int = 0  # of the report
    amount_minor: int = 0
    holders: tuple[tuple[int, int], ...] = ()  # who gives back how much; empty for a reimbursement


PAYOUT = RecordType("fraud-payout", ID_KEY, versioned_json(FraudPayout), is_finished=always)  # by request ID


def check_closing(store: LedgerStore, account: int) -> None:
    ledger = store.columns.item(account, Column.LEDGER)
    if account in (find_system_account(store, ledger, handle) for handle in (holds.ACCOUNT, FUND)):
        raise InvalidRequestError(f"account_number: account {account} cannot be closed, because fraud reports need it")


class ReportLosses:
    """Divides a report's present loss into the part that its holds cover, and the rest."""

    def __init__(self, store: LedgerStore, report: FraudReport) -> None:
        active = holds.active_holds(store, report)
        keys = dict.fromkeys([*report.payments, *(one.through for one in active)])
        self.losses = {key: loss_of(store, payment_at(store, key)) for key in keys}
        self.returnable: dict[ReportHold, int] = {}
        left = {key: loss.amount_minor for key, loss in self.losses.items()}
        for hold in active:
            minor = self.returnable[hold] = min(hold.amount_minor, left[hold.disputed], left[hold.through])
            for key in {hold.disputed, hold.through}:
                left[key] -= minor
        self.reimbursable = {key: left[key] for key in report.payments}


def payout_of(
    store: LedgerStore, report: FraudReport, losses: ReportLosses, amount_minor: int, *, reimburses: bool
) -> FraudPayout:
    """Return the payout that is possible now. Raises InvalidRequestError."""
    if report.state != pb.REPORT_STATE_UPHELD:
        raise InvalidRequestError("number: must be that of an upheld report")
    holders = +totals((hold.holder, minor) for hold, minor in losses.returnable.items() if not reimburses)
    for account in (report.account, *holders):
        if is_closed(store, account) or has_legal_freeze(store, account):
            raise InvalidRequestError(f"number: nothing can be paid, because account {account} is closed or frozen")
    if not reimburses:
        if not holders:
            raise InvalidRequestError("number: none of this report's loss is held; upholding it again renews its holds")
        return FraudPayout(number=report.number, amount_minor=holders.total(), holders=(*holders.items(),))
    most_minor, ledger = sum(losses.reimbursable.values()), store.columns.item(report.account, Column.LEDGER)
    if not 0 < (amount_minor := amount_minor or most_minor) <= most_minor:
        raise InvalidRequestError(
            f"amount_minor: must be positive, and at most the loss that is not held, {money_text(ledger, most_minor)}"
        )
    if PaymentHistory(store).available_minor(find_system_account(store, ledger, FUND)) < amount_minor:
        raise InvalidRequestError(
            f"amount_minor: the account {letters_of(ledger)}/{FUND} has too little; fund it first"
        )
    return FraudPayout(number=report.number, amount_minor=amount_minor)


def _return(store: LedgerStore, transaction: Transaction, report: FraudReport, losses: ReportLosses) -> FraudReport:
    parts, ledger, legs = losses.returnable.items(), store.columns.item(report.account, Column.LEDGER), []
    onward = totals((hold.through, minor) for hold, minor in parts if hold.through != hold.disputed)
    for hold, minor in parts:
        legs.append(holds.ending_leg(hold, minor))
        if minor and (total_minor := onward.pop(hold.through, 0)):
            legs[-1] = replace(legs[-1], transfer_id=losses.losses[hold.through].claim_id, reference=total_minor)
    legs += (
        Leg(find_system_account(store, ledger, holds.ACCOUNT), report.account, minor, holds.CODE, ledger,
            transfer_id=losses.losses[key].claim_id, reference=minor)
        for key, minor in (+totals((hold.disputed, minor) for hold, minor in parts)).items()
    )  # fmt: skip
    transaction.transfers = pack_chain(holds.new_id(), legs)
    taken = totals((hold.holder, minor) for hold, minor in parts)
    for holder, held_minor in totals((hold.holder, hold.amount_minor) for hold, _ in parts).items():
        occasion = pb.REPORT_OCCASION_TAKEN_BACK if taken[holder] else pb.REPORT_OCCASION_RELEASED
        notify(transaction, report, holder, occasion, taken[holder] or held_minor)
    notify(transaction, report, report.account, pb.REPORT_OCCASION_RETURNED, taken.total())
    returned = +totals([*report.returned, *((hold.through, minor) for hold, minor in parts)])
    return replace(report, holds=(), hold_end_ns=0, returned=(*returned.items(),))


def _reimburse(
    store: LedgerStore, transaction: Transaction, report: FraudReport, losses: ReportLosses, amount_minor: int
) -> FraudReport:
    ledger, left_minor, legs = store.columns.item(report.account, Column.LEDGER), amount_minor, []
    fund = find_system_account(store, ledger, FUND)
    for key, lost_minor in losses.reimbursable.items():
        if minor := min(left_minor, lost_minor):
            stored, left_minor = payment_at(store, key), left_minor - minor
            counted_minor = -(-minor * PaymentHistory(store).received(stored).amount_minor // amount_of(stored))
            leg = Leg(fund, report.account, minor, TransferCode.REIMBURSEMENT, ledger)
            legs.append(replace(leg, transfer_id=losses.losses[key].claim_id, reference=counted_minor))
    transaction.transfers = pack_chain(holds.new_id(), legs)
    notify(transaction, report, report.account, pb.REPORT_OCCASION_REIMBURSED, amount_minor)
    return replace(report, reimbursed_minor=report.reimbursed_minor + amount_minor)


def _completed(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    put = proposed.commands[0].put_document
    payout, transaction = PAYOUT.decode(put.body), Transaction(store, store.last_timestamp_ns, put.author)
    report = transaction.read_or_empty(REPORT, payout.number)
    losses = ReportLosses(store, report)
    if payout_of(store, report, losses, payout.amount_minor, reimburses=not payout.holders) != payout:
        raise InvalidRequestError("proposal_id: the loss or the holds have changed; reject this proposal")
    if payout.holders:
        report = _return(store, transaction, report, losses)
    else:
        report = _reimburse(store, transaction, report, losses, payout.amount_minor)
    transaction.put(REPORT, report.number, report)
    return raft_pb2.Proposed(commands=[*proposed.commands, *transaction.commands()], transfers=transaction.transfers)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    payout = PAYOUT.decode(proposed.commands[0].put_document.body)
    report = REPORT.read_or_empty(store, payout.number)
    ledger = store.columns.item(report.account, Column.LEDGER)
    what = f"{money_text(ledger, payout.amount_minor)} to {account_text(store, report.account)}"
    givers = payout.holders or [(find_system_account(store, ledger, FUND), payout.amount_minor)]
    return Summary(
        f"{'Return' if payout.holders else 'Reimburse'} {what} for fraud report {report.number}",
        f"{money_text(ledger, report.disputed_minor)} is disputed\n",
        "".join(f"{money_text(ledger, minor)} is taken from {account_text(store, one)}\n" for one, minor in givers),
    )


POLICY = ProposalPolicy("fraud-payout", _summarise, APPROVERS, complete=_completed)
