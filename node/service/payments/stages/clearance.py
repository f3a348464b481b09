"""Stage 3, clearance: the state of both accounts, then the PIN, then repeats, funds and limits. Nothing here waits, so
a whole round is judged on one state of the ledger."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.ledger.statuses import PaymentStatus, PinVerdict, TransferCode
from node.ledger.tiers import Tiers
from node.payments import pin as pin_rules
from node.payments.kinds import KindTerms, Signer
from node.payments.limits import available_minor, limit_broken
from node.payments.pin_tries import PIN_TRIES_MAX
from node.service.accounts import blocks
from node.service.payments.order import OK, Order, first_broken
from node.service.payments.stages.price import Price, price_all
from node.service.payments.view import LedgerView
from node.service.settings.key_ring import KeyRing

# Plain numbers: an operation on an enum's flags costs more than the rule that it is for.
_FROZEN, _CLOSED, _LOCKED = int(AccountFlag.FROZEN), int(AccountFlag.CLOSED), int(AccountFlag.PIN_LOCKED)
_TEMPORARY, _SHUT = int(AccountFlag.PIN_TEMPORARY), _FROZEN | _CLOSED
_FLAGS, _TRIES = int(Column.FLAGS), int(Column.PIN_TRIES)
_KIND, _CUSTOMER = int(Column.KIND), int(AccountKind.CUSTOMER)
_OF_PAYEE = [_FLAGS, _KIND]
_NEEDED = int(Column.FEATURES)  # the columns before the fraud features
_NOBODY, _NOT_CHECKED, _RIGHT = Signer.NOBODY, PinVerdict.NOT_CHECKED, PinVerdict.RIGHT


class Clearance(Struct, frozen=True, gc=False):
    order: Order
    price: Price
    refusal: PaymentStatus  # of all stages so far
    pin_verdict: PinVerdict


def clear_all(
    view: LedgerView, orders: Sequence[Order], prices: Sequence[Price], pins: Sequence[str], now_ns: int
) -> list[Clearance]:
    """At most one order of a signer may be among them, or its PIN would be tried twice against one count."""
    if not orders:
        return []
    columns, tiers = view.store.columns, view.store.tiers
    rows, payers, payees = _rows_of(view, orders)
    clearances = []
    for at, (order, price, pin, payer, payee) in enumerate(zip(orders, prices, pins, payers, payees, strict=True)):
        terms, verdict = order.terms, _NOT_CHECKED
        refusal = first_broken(order.refusal, price.refusal)
        refusal = refusal or refusal_of_parties(terms, tiers.rules, payer[_FLAGS], payee)
        if order.signing.last_look is not None:
            refusal = order.signing.last_look() or refusal
        if order.signing.is_authorised:
            refusal = refusal or (PaymentStatus.PIN_LOCKED if _is_barred(view, order) else order.signing.refusal)
        elif refusal is OK and terms.signer is not _NOBODY:
            is_payer = order.signer_account == order.payer_account
            signer = payer if is_payer else columns[order.signer_account, :_NEEDED].tolist()
            refusal, verdict = _of_pin(view.key_ring, order, signer, pin)
        if refusal is OK and terms.moves_money:
            refusal = first_broken(_of_funds(order, price, payer), _of_limits(rows, at, tiers, order, now_ns))
            if verdict is _RIGHT and view.cap_probes.is_barred(order.payer_account, order.payee_account, now_ns):
                refusal = first_broken(refusal, PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED)
            is_checked = order.refuses_repeat or payer[_KIND] != _CUSTOMER
            if is_checked and view.repeats.is_refused(order, payer[_KIND], now_ns):
                refusal = PaymentStatus.SAME_PAYMENT_WAS_JUST_MADE  # before funds: the first one may have taken them
        clearances.append(Clearance(order, price, refusal, verdict))
    return clearances


def _rows_of(view: LedgerView, orders: Sequence[Order]) -> tuple[Int64s, list[list[int]], list[list[int]]]:
    """The rows of payer and payee, order by order; and what nearly every rule needs of each, as plain lists."""
    rows = view.store.columns[[account for order in orders for account in (order.payer_account, order.payee_account)]]
    return rows, rows[::2, :_NEEDED].tolist(), rows[1::2].take(_OF_PAYEE, axis=1).tolist()


def dry_run(view: LedgerView, orders: Sequence[Order], now_ns: int, pin: str = "") -> list[Clearance]:
    """The price and the refusal that each would get now. Nothing is logged, so a wrong PIN must not be revealed."""
    return clear_all(view, orders, price_all(view, orders, now_ns), [pin] * len(orders), now_ns)


def refusal_before_pin(view: LedgerView, order: Order, price: Price, now_ns: int) -> PaymentStatus:
    """Return the refusal that a quote may show. Neither the payer's funds nor the payee's balance cap are checked,
    because both would reveal a balance without the PIN. An agent's float is no secret."""
    tiers, terms = view.store.tiers, order.terms
    rows, (payer,), (payee,) = _rows_of(view, [order])
    refusal = first_broken(order.refusal, price.refusal)
    refusal = first_broken(refusal, refusal_of_parties(terms, tiers.rules, payer[_FLAGS], payee))
    if terms.too_little is not PaymentStatus.INSUFFICIENT_FUNDS:
        refusal = first_broken(refusal, _of_funds(order, price, payer))
    refusal = refusal or _of_limits(rows, 0, tiers, order, now_ns)
    return OK if refusal is PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED else refusal


def refusal_of_parties(terms: KindTerms, rules: int, payer_flags: int, payee: list[int]) -> PaymentStatus:
    payee_flags, payee_kind = payee
    if (payer_flags | payee_flags) & _SHUT and (refusal := _of_flags(terms, rules, payer_flags, payee_flags)):
        return refusal
    if terms.payee_kinds and payee_kind not in terms.payee_kinds:
        return PaymentStatus.PAYEE_IS_NO_CUSTOMER
    return OK


def _of_flags(terms: KindTerms, rules: int, payer_flags: int, payee_flags: int) -> PaymentStatus:
    if payer_flags & _CLOSED:
        return PaymentStatus.PAYER_CLOSED
    if not terms.moves_money:
        return OK
    # Money can be taken back out of a frozen account, and into one. Its holder gives nothing away, though, not even
    # back: whoever paid it may be a friend, and somebody else the victim. Nor does its holder ask others for money.
    is_taken_back = terms.code is TransferCode.REVERSAL and rules >= RETURNS_AND_NUMBERS
    if payer_flags & _FROZEN and not (is_taken_back and terms.signer is not Signer.PAYER):
        return PaymentStatus.PAYER_FROZEN
    if payee_flags & _CLOSED:
        return PaymentStatus.PAYEE_CLOSED
    if payee_flags & _FROZEN and not (is_taken_back and terms.signer is not Signer.PAYEE):
        return PaymentStatus.PAYEE_FROZEN
    return OK


def _is_barred(view: LedgerView, order: Order) -> bool:
    """Of a payment without a PIN. A cashier's wrong PINs say nothing about a key: only a block stops a business."""
    account = order.payee_account if order.terms.signer is Signer.PAYEE else order.payer_account
    if not blocks.is_locked(view.store, account):
        return False
    return view.parties.kind_of(account) == _CUSTOMER or blocks.is_blocked(view.store, account)


def _of_pin(ring: KeyRing, order: Order, signer: list[int], pin: str) -> tuple[PaymentStatus, PinVerdict]:
    signing, flags = order.signing, signer[_FLAGS]
    if signing.answer:  # the PIN was right when the question was asked; a lock since then counts
        return PaymentStatus.PIN_LOCKED if flags & _LOCKED else signing.refusal, _NOT_CHECKED
    stored = pin_rules.stored_verifier(signer)
    if not stored:
        return PaymentStatus.PIN_NOT_SET, _NOT_CHECKED
    if not pin_rules.is_well_formed(pin):
        return PaymentStatus.PIN_MALFORMED, _NOT_CHECKED
    if flags & _LOCKED:
        return PaymentStatus.PIN_LOCKED, _NOT_CHECKED
    if ring.is_right(order.signer_account, pin, stored):
        must_change = flags & _TEMPORARY and not order.terms.takes_temporary_pin
        return PaymentStatus.PIN_IS_TEMPORARY if must_change else signing.refusal, _RIGHT
    if signing.if_wrong is not None:  # counted apart from the account's own tries
        return PaymentStatus.PIN_WRONG, _NOT_CHECKED
    locks = signer[_TRIES] + 1 >= PIN_TRIES_MAX
    return PaymentStatus.PIN_WRONG_AND_NOW_LOCKED if locks else PaymentStatus.PIN_WRONG, PinVerdict.WRONG


def _of_funds(order: Order, price: Price, payer: list[int]) -> PaymentStatus:
    has_it = order.posting.is_covered or available_minor(payer) >= order.amount_minor + price.fee.fee_minor
    return OK if has_it else order.terms.too_little


def _of_limits(rows: Int64s, at: int, tiers: Tiers, order: Order, now_ns: int) -> PaymentStatus:
    return limit_broken(rows, tiers, 2 * at, 2 * at + 1, order.amount_minor, order.terms.code, now_ns)
