"""Builds a customer's statement, with one line for each payment, in the style that the `statements` setting sets.

Each transfer is traced back to the payment of which it is a leg. Counterparties are looked up by account, as a phone
number may have a new owner. A page is built within a time limit, and always ends between two payments.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby, takewhile
from typing import NamedTuple

import msgspec
from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.operator import current_operator
from kibubu_client.phones import masked, national
from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import FORMER, PHONE
from node.ledger.records import Records, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.document_rules import check_only_key, parse_toml
from node.service.accounts.sub_accounts import owner_of
from node.service.limits import STATEMENT_ISSUER_CHARACTERS_MAX
from node.service.payments import waits
from node.service.payments.history import (
    PaymentHistory,
    payment_id_of,
    receipt_text,
    reference_as_id,
    terms_in,
    whole_reference,
)
from node.service.payments.manual_debits import ManualReceipts
from node.service.payments.named_taxes import tax_name
from node.service.payments.parties import OutsideParty, outside_party
from node.service.records.in_force import InForce
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.report_threads import IsOver
from node.service.statements.periods import page_start
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
STYLE_KIND, STYLE_KEY = "statements", "all"
NUMBER_KEYS: dict[int, str] = {
    AccountKind.CUSTOMER: PHONE, AccountKind.AGENT: "agent", AccountKind.TILL: "till", AccountKind.PAYBILL: "paybill",
}  # fmt: skip
"""The handle by which the public knows an account. Accounts of all other kinds are the operator's own."""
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


@dataclass(frozen=True, slots=True)
class Move:
    """One transfer in an account's history, with the payment that it belongs to, if any."""

    transfer: StoredTransfer
    leg: StoredTransfer  # the transfer itself or, for a post or void, the reservation, which records the purpose
    payment: StoredPayment | None

    @property
    def flags(self) -> int:
        return int(self.transfer.record["flags"]) & ~int(TransferFlag.LINKED)

    @property
    def code(self) -> int:
        return int(self.leg.record["code"])

    @property
    def first_leg(self) -> int:
        """The reference of the payment's first leg, which identifies the whole payment."""
        offset = self.leg.offset if self.payment is None else int(self.payment.record["first_transfer"])
        return reference_of(self.leg.position, offset)

    def line_key(self) -> tuple[int, int, int]:
        """Return a key that is equal for adjacent moves that belong on one statement line."""
        return self.first_leg, self.transfer.position, self.flags

    def debits(self, account: int) -> bool:
        return int(self.leg.record["debit_account"]) == account

    def gain_minor(self, account: int) -> int:
        amount_minor = int(self.transfer.record["amount_minor"])
        return -amount_minor if self.debits(account) else amount_minor

    def balance_minor(self, account: int) -> int:
        return int(self.transfer.outcome["debit_balance_minor" if self.debits(account) else "credit_balance_minor"])


class Moves:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._payment = lru_cache(maxsize=1)(store.lookup_payment)  # A payment's legs are consecutive.

    def of(self, transfer: StoredTransfer) -> Move:
        is_end = int(transfer.record["flags"]) & _ENDS
        leg = self._store.transfer_at(int(transfer.outcome["original"])) if is_end else transfer
        payment_id = payment_id_of(leg)
        payment = self._payment(payment_id) if payment_id else None
        return Move(transfer, leg, payment if payment is not None and _is_leg_of(payment, leg) else None)


def _is_leg_of(payment: StoredPayment, transfer: StoredTransfer) -> bool:
    """Return whether the transfer really is a leg of the payment. A raw ledger client can use any group ID."""
    number = transfer.offset - int(payment.record["first_transfer"])
    return transfer.position == payment.position and 0 <= number < len(payment.transfers)


class StatementStyle(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The issuer's name and the masking options. Only individuals are masked, as businesses' details are public."""

    issuer: str = msgspec.field(default_factory=lambda: current_operator().brand)
    shorten_numbers: bool = False
    shorten_names: bool = False


def style_of(body: bytes) -> StatementStyle:
    """Parse a `statements` document. Raise ValueError, naming the field and the rule, if it is invalid."""
    try:
        style = msgspec.convert(parse_toml(body), StatementStyle)
    except msgspec.ValidationError as error:
        raise ValueError(f"{error}; the fields are {', '.join(StatementStyle.__struct_fields__)}") from error
    if not 0 < len(style.issuer) <= STATEMENT_ISSUER_CHARACTERS_MAX:
        raise ValueError(f"issuer: must be 1 to {STATEMENT_ISSUER_CHARACTERS_MAX} characters, not {len(style.issuer)}")
    return style


def check_style_document(key: str, body: bytes) -> str:
    """Validate a `statements` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, STYLE_KEY)
    style_of(body)
    return STYLE_KEY


def style_in_force(store: LedgerStore) -> InForce[StatementStyle]:
    return InForce(store, STYLE_KIND, STYLE_KEY, lambda one: style_of(one.body), StatementStyle())


class Party(NamedTuple):
    name: str = ""
    number: str = ""
    number_is_former: bool = False


class Names:
    """Formats names and numbers as the owner of the account `reader` may see them."""

    def __init__(self, store: LedgerStore, style: StatementStyle, reader: int) -> None:
        self._store, self._style, self._reader = store, style, reader
        currency = BY_NUMBER.get(int(store.columns[reader, Column.LEDGER]))
        self._currency = currency.letters if currency is not None else ""

    def of_account(self, account: int) -> Party:
        key, profile = NUMBER_KEYS.get(int(self._store.columns[account, Column.KIND])), self._store.profile(account)
        if key is None or profile is None:
            return Party()
        present = [value for name, value in profile.handles if name == key]
        former = [value for name, value in profile.handles if name == FORMER + key]
        number, is_former = (former[-1], True) if former and not present else (next(iter(present), ""), False)
        if key != PHONE:
            return Party(profile.name, number, is_former)
        if account == self._reader:
            return Party(profile.name, national(number, self._currency), is_former)
        # The ledger does not record which of several numbers was used, and an old payment must not reveal a new number.
        shown = self.phone(number, shorten=len({*present, *former}) > 1)
        return Party(_with_initials(profile.name) if self._style.shorten_names else profile.name, shown, is_former)

    def of_outsider(self, party: OutsideParty) -> Party:
        """Name somebody at a biller, a bank or another provider. A sender's details are shortened like a customer's."""
        name, number = party.name, party.number
        if party.is_payer:
            name = _with_initials(name) if self._style.shorten_names else name
            number = masked(number) if number and self._style.shorten_numbers else number
        return Party(", ".join(dict.fromkeys(filter(None, (name, party.institution_name)))), number)

    def phone(self, msisdn: str, *, shorten: bool = False) -> str:
        """Format a phone number in national form, such as 0712000002, or masked, such as 07*****002."""
        number = national(msisdn, self._currency)
        return masked(number) if number and (shorten or self._style.shorten_numbers) else number


def _with_initials(name: str) -> str:
    """Abbreviate all names but the first, such as Wanjiku N. K."""
    names = name.split()
    return " ".join([*names[:1], *(f"{one[0]}." for one in names[1:])])


class Lines:
    """Builds the statement lines of one account as of `to_ns`, or as of now if that is 0.

    A line combines a payment's legs in the account, with its counterparty and its amounts. It includes no narrative
    except a tax's name, because narratives contain the names of makers and analysts.
    """

    def __init__(self, store: LedgerStore, names: Names, account: int, to_ns: int) -> None:
        self._store, self._history, self._names = store, PaymentHistory(store), names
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
                share_minor = _payees_share_minor(move)
                line.in_minor += gain_minor + share_minor
                line.fee_minor += share_minor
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
            other = self._payee(payment) if pays != terms_in(payment).moves_to_payer else self._payer(payment)
            if (outside := outside_party(self._store, payment)) is not None and outside.is_payer != pays:
                line.reference, other = outside.note, self._names.of_outsider(outside)
        line.description = words[0 if pays else 1]
        line.other_name, line.other_number, line.other_number_is_former = other

    def _payee(self, payment: StoredPayment) -> Party:
        terms = terms_in(payment)
        if terms.ends_abroad:
            return self._names.of_account(int(payment.transfers["credit_account"][-1]))
        if terms.reference_is_payee:
            return Party(number=self._names.phone(whole_reference(self._store, payment)))
        return self._names.of_account(int(payment.record["payee_account"]))

    def _payer(self, payment: StoredPayment) -> Party:
        source = self._history.paid_by(payment)
        if source is not payment and terms_in(payment).hands_over_at_once:
            return self._payee(source)  # An agent meets the voucher's recipient, never its sender.
        return self._names.of_account(int(source.record["payer_account"]))

    def _reference(self, payment: StoredPayment) -> str:
        terms = terms_in(payment)
        if terms.reference_is_payment:
            original = self._history.named(reference_as_id(payment.record["reference"]))
            if original is None:
                return ""
            sent = self._history.paid_by(original)  # A voucher's sender knows it by the receipt for sending it.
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
