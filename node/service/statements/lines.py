"""Combines a payment's legs in one account into a statement line, with its counterparty and its amounts.

A line includes no narrative except a tax's name, because narratives contain the names of makers and analysts.
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine

from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.records import Records, TransferFlag
from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.kinds import KindTerms, terms_of
from node.service.payments import waits
from node.service.payments.history import PaymentHistory, receipt_text, reference_as_id
from node.service.payments.long_references import whole_reference
from node.service.payments.manual_debits import ManualReceipts
from node.service.payments.named_taxes import tax_name
from node.service.payments.outside import outside_party
from node.service.statements.moves import Move
from node.service.statements.names import Names, Party
from node.storage.books.ledger_store import LedgerStore, StoredPayment

WORDS: dict[int, tuple[str, str]] = {  # for the payer and for the payee; products add their kinds
    PaymentKind.SEND_MONEY: ("Money sent", "Money received"),
    PaymentKind.PAY_TILL: ("Goods paid", "Payment for goods"),
    PaymentKind.PAY_BILL: ("Bill paid", "Payment of a bill"),
    PaymentKind.BUY_AIRTIME: ("Airtime bought", "Airtime sold"),
    PaymentKind.CASH_IN: ("Customer's deposit", "Cash deposited"),
    PaymentKind.CASH_OUT: ("Cash withdrawn", "Customer's withdrawal"),
    PaymentKind.AGENT_FLOAT: ("Float sent", "Float received"),
    PaymentKind.MERCHANT_PAYOUT: ("Pay-out sent", "Pay-out received"),
}
TRANSFER_WORDS: dict[int, tuple[str, str]] = {  # for transfers without a payment, by code; products add theirs
    TransferCode.ISSUE: ("Money taken out", "Money paid in"),
}
_OF_TRANSFER = "Transfer out", "Transfer in"
_FEE_CODES = frozenset({
    TransferCode.FEE, TransferCode.EXCISE_DUTY, TransferCode.PAYEE_FEE, TransferCode.FEE_RETURNED,
    TransferCode.EXCISE_RETURNED,
})  # fmt: skip
_NOT_MOVED = int(TransferFlag.PENDING | TransferFlag.VOID)


class Lines:
    """Builds the statement lines of one account as of `to_ns`, or as of now if that is 0."""

    def __init__(self, store: LedgerStore, names: Names, account: int, to_ns: int) -> None:
        self._store, self._past, self._names = store, PaymentHistory(store), names
        self._account, self._to_ns, self._manual = account, to_ns, ManualReceipts(store)

    def of(self, moves: Sequence[Move], *, is_posted: bool = False) -> StatementLine | None:
        """Return the line for one payment's moves, given newest first.

        Returns None for incoming money that has not arrived, because the payee must neither rely on it nor learn of a
        fraud hold. `is_posted` means that the moves are a reservation that has since been posted. A recipient's wait
        has no line either, because it is no payment.
        """
        first = moves[-1]
        pays = first.debits(self._account)
        is_unmoved = first.flags & _NOT_MOVED and not is_posted
        if is_unmoved and (not pays or waits.is_of_wait(self._store, first.leg)):
            return None
        line = StatementLine(
            timestamp_ns=first.transfer.timestamp_ns,
            balance_minor=moves[0].balance_minor(self._account),
            reservation=first.first_leg if first.flags else 0,
            state=LINE_STATE_PAID,
        )
        if is_unmoved:
            is_free = first.flags & TransferFlag.VOID or self._has_run_out(first)
            line.state = LINE_STATE_CANCELLED if is_free else LINE_STATE_RESERVED
            line.reserved_minor = sum(int(one.leg.record["amount_minor"]) for one in moves if one.debits(self._account))
        else:
            self._add_amounts(line, moves)
        self._add_words(line, first, pays=pays)
        return line

    def _has_run_out(self, move: Move) -> bool:
        """Return whether the reservation had expired by the statement's end.

        An expiry leaves no transfer in the history.
        """
        due_ns = move.leg.timestamp_ns + int(move.leg.record["timeout_s"]) * 1_000_000_000
        return (not self._to_ns or due_ns < self._to_ns) and self._store.pending_end(move.first_leg) == layout.EXPIRED

    def _add_amounts(self, line: StatementLine, moves: Sequence[Move]) -> None:
        for move in reversed(moves):
            gain_minor = move.gain_minor(self._account)
            if move.code == TransferCode.COMMISSION:
                line.commission_minor += gain_minor
            elif move.code in _FEE_CODES:
                line.fee_minor -= gain_minor
                if move.code != TransferCode.PAYEE_FEE or gain_minor > 0:  # The payer only passes on the payee's taxes.
                    self._add_tax(line, move.leg.record, -gain_minor)
            elif gain_minor > 0:
                line.in_minor += gain_minor + _payees_share_minor(move)
                line.fee_minor += (share_minor := _payees_share_minor(move))
                for leg in move.payment.transfers if share_minor and move.payment is not None else ():
                    if int(leg["code"]) == TransferCode.PAYEE_FEE:
                        self._add_tax(line, leg, int(leg["amount_minor"]))
            else:
                line.out_minor += _payees_share_minor(move) - gain_minor
                line.fee_minor -= _payees_share_minor(move)

    def _add_tax(self, line: StatementLine, leg: Records, amount_minor: int) -> None:
        """A raw transfer can copy a tax's mark, so one side must also be a tax account."""
        if name := tax_name(leg):
            sides = [leg["debit_account"], leg["credit_account"]]
            if AccountKind.EXCISE_DUTY in self._store.columns[sides, Column.KIND].tolist():
                line.taxes.add(name=name, amount_minor=amount_minor)

    def _add_words(self, line: StatementLine, move: Move, *, pays: bool) -> None:
        payment = move.payment
        if payment is None:
            words = TRANSFER_WORDS.get(move.code, _OF_TRANSFER)
            line.receipt = self._manual.of(move.leg)
            other = self._names.of_account(int(move.leg.record["credit_account" if pays else "debit_account"]))
        else:
            line.kind, line.receipt = int(payment.record["kind"]), receipt_text(self._store, payment)
            line.reference = self._reference(payment)
            words = WORDS.get(line.kind, _OF_TRANSFER)
            other = self._payee(payment) if pays != _terms(payment).moves_to_payer else self._payer(payment)
            if (outside := outside_party(self._store, payment)) is not None and outside.is_payer != pays:
                line.reference, other = outside.note, self._names.of_outsider(outside)
        line.description = words[0 if pays else 1]
        line.other_name, line.other_number, line.other_number_is_former = other

    def _payee(self, payment: StoredPayment) -> Party:
        terms = _terms(payment)
        if terms.ends_abroad:
            return self._names.of_account(int(payment.transfers["credit_account"][-1]))
        if terms.reference_is_payee:
            return Party(number=self._names.phone(whole_reference(self._store, payment)))
        return self._names.of_account(int(payment.record["payee_account"]))

    def _payer(self, payment: StoredPayment) -> Party:
        source = self._past.paid_by(payment)
        if source is not payment and _terms(payment).hands_over_at_once:
            return self._payee(source)  # An agent meets the voucher's recipient, never its sender.
        return self._names.of_account(int(source.record["payer_account"]))

    def _reference(self, payment: StoredPayment) -> str:
        terms = _terms(payment)
        if terms.reference_is_payment:
            original = self._past.named(reference_as_id(payment.record["reference"]))
            if original is None:
                return ""
            sent = self._past.paid_by(original)  # A voucher's sender knows it by the receipt for sending it.
            return receipt_text(self._store, sent if int(sent.record["payer_account"]) == self._account else original)
        return "" if terms.reference_is_payee else whole_reference(self._store, payment)


def _payees_share_minor(move: Move) -> int:
    """Return the merchant's share of the fee, which the ledger deducts from the principal.

    Statements, like receipts, show the whole amount as paid, and this share as the merchant's fee.
    """
    if move.payment is None or move.leg.offset != int(move.payment.record["first_transfer"]):
        return 0
    if move.code == TransferCode.REVERSAL:  # The rest of its amount comes from savings.
        return 0
    return int(move.payment.record["amount_minor"]) - int(move.leg.record["amount_minor"])


def _terms(payment: StoredPayment) -> KindTerms:
    return terms_of(int(payment.record["kind"]), int(payment.record["signer"]))
