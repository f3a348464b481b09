"""What an account's owner knows and a stranger with its PIN and phone does not: digits that no screen shows."""

from __future__ import annotations

from itertools import islice
from typing import NamedTuple

from node.ledger import relations
from node.ledger.columns import AccountKind, Column
from node.ledger.features import FIRST_PIN_NS, HOUR_NS
from node.ledger.ruleset import RELATIONS
from node.ledger.statuses import PaymentKind, Question, TransferCode
from node.payments.questions import DIGITS
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.pin_origin import last_reset_ns
from node.service.limits import PROOF_NUMBERS_MAX, RECENT_WALK_MAX
from node.service.payments.history import reference_text
from node.service.payments.order import Order
from node.service.payments.payees.history_cache import Trails
from node.service.payments.payees.recent_payees import Payees
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredTransfer

OLD_NS = relations.YOUNG_H * HOUR_NS


class Proof(NamedTuple):
    question: Question = Question.NONE
    lifts_hold: bool = False


def proof_for(view: LedgerView, order: Order, now_ns: int) -> Proof:
    """The ID comes first, since the phone's contacts and receipts do not have it. But it also resets a PIN, so in the
    week after a reset it proves little."""
    created_ns = view.store.columns[order.payer_account, Column.CREATED_NS]
    was_reset = last_reset_ns(view.store, order.payer_account) > max(created_ns + FIRST_PIN_NS, now_ns - OLD_NS)
    has_id = order.question_max >= Question.ID_DIGITS and view.store.rules >= RELATIONS and id_endings(view, order)
    if has_id and not was_reset:
        return Proof(Question.ID_DIGITS, lifts_hold=True)
    if payee_endings(view, order, now_ns).secret:
        return Proof(Question.RECENT_DIGITS, lifts_hold=True)
    return Proof(Question.ID_DIGITS) if has_id else Proof()


def id_endings(view: LedgerView, order: Order) -> list[str]:
    customer = CUSTOMER.read(view.store, order.payer_account)
    digits = "".join(filter(str.isdecimal, customer.identity.id_number)) if customer is not None else ""
    return [digits[-DIGITS:]] if len(digits) >= DIGITS else []


class Endings(NamedTuple):
    secret: list[str]
    shown: set[str]  # by some screen within the last week, or typed by whoever paid then


def payee_endings(view: LedgerView, order: Order, now_ns: int) -> Endings:
    """Of the numbers that the payer has paid. A whole week counts, or a thief would read the menu's last payees and
    then push them off the list."""
    account, parties, old_ns = order.payer_account, view.parties, now_ns - OLD_NS
    least_minor = relations.usual_minor(view.store.columns[account], relations.OUT_WORD) // 2
    old, shown = [], [parties.handle_of(one, "msisdn") for one in (account, order.payee_account)]
    if view.store.columns[account, Column.CREATED_NS] > old_ns:
        return Endings([], set())
    for transfer in islice(view.past.transfers(account), RECENT_WALK_MAX):
        if int(transfer.record["debit_account"]) == account and (number := _number_paid(view, transfer)):
            if transfer.timestamp_ns > old_ns or not _is_shown_by_name(view, transfer):
                shown.append(number)
            elif int(transfer.record["amount_minor"]) >= least_minor and _has_moved(view, transfer):
                old.append(number[-DIGITS:])
    for as_of_ns in (old_ns, 0) if old else ():
        shown += [one.payee for one in Payees(view, account, as_of_ns, Trails()).habits(PaymentKind.SEND_MONEY).payees]
    endings = {number[-DIGITS:] for number in shown}
    return Endings([one for one in dict.fromkeys(old) if one not in endings][:PROOF_NUMBERS_MAX], endings)


def _number_paid(view: LedgerView, transfer: StoredTransfer) -> str:
    if int(transfer.record["code"]) in (TransferCode.AIRTIME, TransferCode.VOUCHER):
        stored = view.past.payment_of(transfer)
        return reference_text(stored) if stored is not None else ""
    is_principal = int(transfer.record["code"]) == TransferCode.PRINCIPAL
    return view.parties.handle_of(int(transfer.record["credit_account"]), "msisdn") if is_principal else ""


def _is_shown_by_name(view: LedgerView, transfer: StoredTransfer) -> bool:
    """The mini statement has the number where a name is missing or phones may lack its letters."""
    payee = int(transfer.record["credit_account"])
    name = view.parties.name_of(payee)
    return view.parties.kind_of(payee) == AccountKind.CUSTOMER and name.isascii() and name[:1].isalpha()


def _has_moved(view: LedgerView, transfer: StoredTransfer) -> bool:
    stored = view.past.payment_of(transfer)
    return stored is not None and view.past.moved(stored)
