"""Decides whether a payer knows the destination of a payment through a partner: a phone, a meter or an account.

An account's row remembers only the partner, so the fraud model treats every destination as new. The payer's history is
read only when the model would stop the payment, so that other payments cost nothing more.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from node.ledger import layout, relations
from node.ledger.columns import AccountKind
from node.ledger.features import HOUR_NS, OUTSIDE_KINDS
from node.ledger.statuses import PaymentKind
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.extensions import REVERSAL_FINDERS
from node.service.payments.fraud_labels import is_labelled_fraud
from node.service.payments.history import reference_text
from node.service.payments.order import Order
from node.service.payments.outside import OutsideParty, outside_party
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

PARTNER_KINDS = (AccountKind.AIRTIME, AccountKind.LIQUIDITY)
_RAILS = (PaymentKind.BUY_AIRTIME, *OUTSIDE_KINDS)
_YOUNG_NS = relations.YOUNG_H * HOUR_NS


def is_own_phone(view: LedgerView, order: Order) -> bool:
    """Return whether the order buys airtime for the payer's own phone."""
    is_airtime = order.terms.kind is PaymentKind.BUY_AIRTIME
    return is_airtime and order.reference.decode() == view.parties.handle_of(order.payer_account, "msisdn")


def is_own_bank(view: LedgerView, order: Order, earlier: Iterable[StoredPayment]) -> bool:
    """Return whether the bank's sealed look-up gave the customer's own names, in any order. Nobody can type that name.

    A fraud label on one of the `earlier` payments to the account ends this.
    """
    if order.terms.kind is not PaymentKind.SEND_TO_BANK or (outside := order.promise.outside) is None:
        return False
    names, payer = _words(outside.name), order.payer_account
    if len(names) <= 1 or view.parties.kind_of(payer) != AccountKind.CUSTOMER:
        return False
    return names == _words(view.parties.name_of(payer)) and not any(
        is_labelled_fraud(view.store, one) for one in earlier
    )


def _words(name: str) -> list[str]:
    return sorted(name.casefold().replace(",", " ").split())


def is_known(view: LedgerView, order: Order, now_ns: int, earlier: Iterable[StoredPayment] | None = None) -> bool:
    """Return whether the destination gets, within a week, at most twice the largest amount that it received earlier.

    Only delivered payments that are over a week old count as earlier, so a thief cannot quickly make a destination
    known. The payer's own phone counts as having received the payer's usual amount. A payment that is labelled as
    fraud makes its destination unknown, or a reported theft would vouch for the next one.
    """
    if order.terms.kind not in _RAILS:
        return False
    row, recent_minor = view.store.columns[order.payer_account], order.amount_minor
    largest_minor = relations.usual_minor(row, relations.OUT_WORD) if is_own_phone(view, order) else 0
    for stored in _earlier_payments(view, order) if earlier is None else earlier:
        if is_labelled_fraud(view.store, stored):
            return False
        amount_minor = int(stored.record["amount_minor"])
        if stored.timestamp_ns > now_ns - _YOUNG_NS:
            recent_minor += 0 if view.past.end(stored) in (layout.VOIDED, layout.EXPIRED) else amount_minor
        elif amount_minor > largest_minor and was_delivered(view, stored):
            largest_minor = amount_minor
    return bool(recent_minor <= 2 * largest_minor)


def _earlier_payments(view: LedgerView, order: Order) -> Iterator[StoredPayment]:
    """Yield the payer's recent payments to the order's destination, through any partner."""
    store, payer = view.store, order.payer_account
    wanted = identity(order.promise.outside, order.reference.decode())
    for debit in store.debits(payer, store.newest_move(payer)[1], RECENT_WALK_MAX):
        if debit.code != order.terms.code or view.parties.kind_of(debit.payee) not in PARTNER_KINDS:
            continue
        stored = view.past.payment_of(store.transfer_at(debit.reference))
        if stored is None or int(stored.record["kind"]) != order.terms.kind:
            continue
        if identity(outside_party(store, stored), reference_text(stored)) == wanted:
            yield stored


def identity(party: OutsideParty | None, reference: str) -> tuple[str, str]:
    """Return the institution and the number, because the same number elsewhere belongs to somebody else."""
    return (party.institution, party.number) if party is not None else ("", reference)


def was_delivered(view: LedgerView, stored: StoredPayment) -> bool:
    is_reversed = view.past.asked_back_ns(stored) or any(find(view, stored) for find in REVERSAL_FINDERS)
    return view.past.moved(stored) and not is_reversed
